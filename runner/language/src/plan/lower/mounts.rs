//! Validation of a node's mount points: they must be distinct, and a disk mounted at `/` must be
//! usable as the writable overlay of the root file system.

use super::Lowerer;
use crate::plan::disk::{DiskSource, DiskSpec, Filesystem};
use crate::plan::guest::{GuestSource, RootStorage};
use crate::plan::kernel::KernelName;
use crate::plan::model::ProcessSpec;
use crate::scenario::block::ScenarioBlock;
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::Span;

impl Lowerer<'_> {
    /// Reports mounts that are invalid on this node.
    pub(super) fn check_mounts(
        &mut self,
        node: &ScenarioBlock,
        disks: &[DiskSpec],
        workloads: &[ProcessSpec],
        kernel: KernelName,
    ) {
        let mut taken: Vec<(&str, Span)> = Vec::new();
        for block in node.blocks("disk") {
            let name = block.name.as_ref().map(|name| &name.value);
            let Some(disk) = disks.iter().find(|disk| Some(&disk.name) == name) else {
                continue;
            };
            let Some(path) = disk.mount.as_deref() else {
                continue;
            };
            let span = block.span_of("mount");
            if let Some((_, first)) = taken.iter().find(|(other, _)| *other == path) {
                let diag = Diag::error(
                    codes::CONFLICTING_KEYS,
                    "two disks have the same mount point",
                )
                .label(span, "hides the other disk")
                .label_opt(
                    Some(*first).filter(|first| *first != span),
                    "the other disk is mounted here",
                );
                self.push(diag.help("mount each disk at a different directory"));
            }
            taken.push((path, span));
            if disk.is_root_overlay()
                && let Some((title, help)) = self.root_overlay_problem(disk, workloads, kernel)
            {
                let diag = Diag::error(codes::CONFLICTING_KEYS, title);
                let label = "mounted as the writable layer of the root file system";
                self.push(diag.label(span, label).help(help));
            }
        }
    }

    /// Returns a message and a help text if the disk can't be the writable overlay of this node's
    /// root file system.
    fn root_overlay_problem(
        &self,
        disk: &DiskSpec,
        workloads: &[ProcessSpec],
        kernel: KernelName,
    ) -> Option<(String, &'static str)> {
        let ext4 = DiskSource::Formatted {
            filesystem: Filesystem::Ext4,
        };
        if disk.source != ext4 || disk.read_only {
            let title = "a disk mounted at `/` must be an empty, writable ext4";
            let help = "write `filesystem=\"ext4\"` without an image or `read-only`; the node's initial \
             files come from its guest";
            return Some((title.to_owned(), help));
        }
        if !matches!(kernel, KernelName::Debian | KernelName::File) {
            let title = format!("kernel `{}` does not support overlayfs", kernel.name());
            return Some((
                title,
                "use `kernel \"debian\"`, or mount the disk elsewhere",
            ));
        }
        let mut guests = workloads
            .iter()
            .filter_map(|workload| Some((&workload.guest, &self.guests.get(&workload.guest)?.0)));
        guests.find_map(|(name, guest)| match guest.program {
            GuestSource::Initrd { .. } => Some((
                format!("guest `{name}` has its own init"),
                "remove `mount`; the guest's init must mount the disk itself",
            )),
            _ if guest.root == RootStorage::Memory => Some((
                format!("guest `{name}` has its root file system in memory"),
                "remove `root \"memory\"` from the guest",
            )),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::plan::{NameOnlyResolver, compile_all};
    use crate::scenario::load_text;
    use crate::scenario::source::ScenarioSyntax;

    /// Returns the diagnostics for a node with these disks, extra guest settings and kernel.
    fn problems(disks: &str, guest: &str, kernel: &str) -> Vec<String> {
        let text = format!(
            r#"scenario "a" schema=1 {{
                kernel "{kernel}"
                guest "web" {{ packages "nginx"; command "nginx"; {guest} }}
                node "a" {{ guest "web"; {disks} }}
                run duration="1s"
            }}"#
        );
        let mut loaded = load_text(&text, ScenarioSyntax::Kdl, "a.kdl", Path::new(""));
        let _ = compile_all(&mut loaded, &NameOnlyResolver);
        let diags = std::mem::take(&mut loaded.diags).into_sorted();
        diags.into_iter().map(|diag| diag.message).collect()
    }

    #[test]
    fn a_root_overlay_needs_an_empty_ext4_disk() {
        let good = r#"disk "root" size="1GiB" filesystem="ext4" mount="/""#;
        let none: [&str; 0] = [];
        assert_eq!(problems(good, "", "debian"), none);
        let memory = problems(good, r#"root "memory""#, "debian");
        assert_eq!(memory, ["guest `web` has its root file system in memory"]);
        let tiny = problems(good, "", "tiny");
        assert_eq!(tiny, ["kernel `tiny` does not support overlayfs"]);
        let xfs = r#"disk "root" size="1GiB" filesystem="xfs" mount="/""#;
        let read_only = format!("{good} read-only=#true");
        for wrong in [xfs, &read_only] {
            let empty = "a disk mounted at `/` must be an empty, writable ext4";
            assert_eq!(problems(wrong, "", "debian"), [empty], "{wrong}");
        }
    }

    #[test]
    fn mount_points_must_be_distinct() {
        let disk = |name: &str, at: &str| {
            format!(r#"disk "{name}" size="1GiB" filesystem="ext4" mount="{at}"; "#)
        };
        let both = |second: &str| problems(&(disk("a", "/a") + &disk("b", second)), "", "debian");
        assert!(both("/a/b").is_empty());
        assert_eq!(both("/a"), ["two disks have the same mount point"]);
    }
}
