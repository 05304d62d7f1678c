//! The ids and record layouts of tracepoints, which differ between kernels and so are read from tracefs.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{Mode, OFlags, openat};
use rustix::io::Errno;
use rustix::mount::{FsMountFlags, FsOpenFlags, MountAttrFlags, fsconfig_create, fsmount, fsopen};

use crate::KvmTraceError;
use crate::event::{KvmEventField, KvmEventKind};

/// The root directory of tracefs.
pub(super) struct Tracefs(OwnedFd);

impl Tracefs {
    /// Uses the host's mount if there is one, or else a detached mount that no other process sees.
    pub fn open() -> Result<Self, KvmTraceError> {
        // The older location in debugfs is avoided, because looking there triggers an automount.
        let mounted = Path::new("/sys/kernel/tracing");
        if mounted.join("events").is_dir()
            && let Ok(root) = File::open(mounted)
        {
            return Ok(Self(root.into()));
        }
        let mount = fsopen("tracefs", FsOpenFlags::FSOPEN_CLOEXEC).and_then(|context| {
            fsconfig_create(&context)?;
            fsmount(
                &context,
                FsMountFlags::FSMOUNT_CLOEXEC,
                MountAttrFlags::MOUNT_ATTR_RDONLY,
            )
        });
        mount
            .map(Self)
            .map_err(|error| KvmTraceError::host("open tracefs", error))
    }

    /// Reads the tracepoint `GROUP:GROUP_NAME`. Returns `None` if the kernel lacks it.
    pub fn tracepoint(&self, group: &str, name: &str) -> Result<Option<Tracepoint>, KvmTraceError> {
        let path = format!("events/{group}/{group}_{name}/format");
        let text = match openat(
            &self.0,
            &path,
            OFlags::RDONLY | OFlags::CLOEXEC,
            Mode::empty(),
        ) {
            Ok(file) => io::read_to_string(File::from(file)),
            Err(Errno::NOENT) => return Ok(None),
            Err(error) => Err(error.into()),
        };
        let text = text.map_err(|error| KvmTraceError::host("read tracefs", error))?;
        let unknown = || KvmTraceError::Unsupported(format!("cannot parse `{path}` in tracefs"));
        Tracepoint::parse(name, &text).map(Some).ok_or_else(unknown)
    }
}

pub(super) struct Tracepoint {
    pub id: u64,
    pub kind: Arc<KvmEventKind>,
    /// The offset of each field of `kind` in the kernel's record.
    offsets: Vec<i16>,
}

impl Tracepoint {
    /// Parses a `format` file, leaving out arrays and the fields that all tracepoints share.
    fn parse(name: &str, text: &str) -> Option<Self> {
        let values = |key| {
            text.lines()
                .filter_map(move |line| line.trim().strip_prefix(key))
        };
        let print_format = values("print fmt:").next().unwrap_or_default();
        let (mut fields, mut offsets) = (Vec::new(), Vec::new());
        for line in values("field:") {
            let (declaration, attributes) = line.split_once(';')?;
            let attribute = |key| {
                attributes
                    .split(';')
                    .find_map(|part| part.trim().strip_prefix(key))
            };
            let name = declaration.rsplit(' ').next()?;
            if name.starts_with("common_") || declaration.contains('[') {
                continue;
            }
            offsets.push(attribute("offset:")?.parse().ok()?);
            fields.push(KvmEventField {
                name: name.to_owned(),
                size: attribute("size:")?
                    .parse()
                    .ok()
                    .filter(|size| [1, 2, 4, 8].contains(size))?,
                signed: attribute("signed:")? == "1",
                symbols: symbol_tables(print_format, name),
            });
        }
        let id = values("ID:").next()?.trim().parse().ok()?;
        let name = name.to_owned();
        Some(Self {
            id,
            kind: Arc::new(KvmEventKind { name, fields }),
            offsets,
        })
    }

    /// Each field with its offset.
    pub fn layout(&self) -> impl Iterator<Item = (&KvmEventField, i16)> {
        self.kind.fields.iter().zip(self.offsets.iter().copied())
    }
}

/// Extracts the tables of `__print_symbolic(REC->field, { 1, "NAME" }, …)`. They only affect how values are
/// shown, so entries in other forms are skipped.
fn symbol_tables(print_format: &str, field: &str) -> Vec<BTreeMap<u64, String>> {
    let calls = print_format.split("__print_symbolic(REC->").skip(1);
    calls
        .filter_map(|call| {
            let rest = call.strip_prefix(field)?;
            let entries = rest.trim_start_matches(" & 0xffff").strip_prefix(',')?;
            let (entries, _) = entries.split_once("})")?;
            Some(entries.split('{').filter_map(symbol).collect())
        })
        .collect()
}

/// Parses an entry such as `0x40 + 14, "PF" " excp" }`.
fn symbol(entry: &str) -> Option<(u64, String)> {
    let (sum, literals) = entry.split_once(',')?;
    let value = sum.split('+').try_fold(0u64, |sum, term| {
        let term = term.trim().trim_end_matches(['u', 'l', 'U', 'L']);
        let (digits, radix) = term
            .strip_prefix("0x")
            .map_or((term, 10), |digits| (digits, 16));
        sum.checked_add(u64::from_str_radix(digits, radix).ok()?)
    })?;
    let name: String = literals.split('"').skip(1).step_by(2).collect();
    Some((value, name.replace(' ', "_")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORMAT: &str = "name: kvm_exit\nID: 55\nformat:\n\
        \tfield:int common_pid;\toffset:4;\tsize:4;\tsigned:1;\n\n\
        \tfield:unsigned int why;\toffset:8;\tsize:4;\tsigned:0;\n\
        \tfield:char comm[8];\toffset:12;\tsize:8;\tsigned:0;\n\
        \tfield:__data_loc char[] text;\toffset:20;\tsize:4;\tsigned:0;\n\
        \tfield:long wh;\toffset:24;\tsize:8;\tsigned:1;\n\n\
        print fmt: \"%s\", x ? __print_symbolic(REC->why & 0xffff, { 12, \"H\" \"LT\" }) : \
        __print_symbolic(REC->why, { 0x040 + 14, \"PF excp\" }, { -1ull, \"bad\" }, {0x80ull, \"b\"})\n";

    #[test]
    fn a_format_gives_the_integer_fields_and_their_symbols() {
        let tracepoint = Tracepoint::parse("exit", FORMAT).unwrap();
        assert_eq!((tracepoint.id, &tracepoint.offsets[..]), (55, &[8, 24][..]));
        let symbols = serde_json::json!([{"12": "HLT"}, {"78": "PF_excp", "128": "b"}]);
        let expected = serde_json::json!([
            {"name": "why", "size": 4, "signed": false, "symbols": symbols},
            {"name": "wh", "size": 8, "signed": true},
        ]);
        assert_eq!(
            serde_json::to_value(&tracepoint.kind.fields).unwrap(),
            expected
        );
    }

    #[test]
    fn an_unknown_layout_is_rejected() {
        for (from, to) in [
            ("ID:", "id:"),
            ("offset:8", "offset:x"),
            ("size:4", "size:3"),
        ] {
            assert!(
                Tracepoint::parse("exit", &FORMAT.replace(from, to)).is_none(),
                "{to}"
            );
        }
    }
}
