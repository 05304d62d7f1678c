//! Guests.

use serde::Deserialize;

use super::enums::{choice, variant};
use super::files::PathKind;
use super::{Lowerer, clip, sorted};
use crate::plan::entry_problem;
use crate::plan::model::{
    AddedFile, Artifact, GuestSource, GuestSpec, ReadinessProbe, RestartPolicy,
};
use crate::plan::user::GuestUser;
use crate::scenario::block::{GUEST_SOURCE_KEYS, ScenarioBlock};
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::Spanned;

/// The keys of [`GUEST_SOURCE_KEYS`].
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
enum GuestSourceKind {
    Crate,
    Binary,
    Initrd,
    Directory,
    Packages,
    Image,
}

impl Lowerer<'_> {
    /// Lowers all guests.
    pub(super) fn guests(&mut self, body: &ScenarioBlock) {
        let blocks: Vec<_> = body.blocks("guest").cloned().collect();
        for block in blocks {
            let Some(name) = &block.name else { continue };
            if let Some((_, first)) = self.guests.get(&name.value) {
                let first = *first;
                self.duplicate_name("guest", &name.value, name.span, first);
                continue;
            }
            let first_pending = self.pending_texts.len();
            let Some(program) = self.program(&block, name) else {
                // The name is known even though the guest can't be made: one mistake, one message.
                let program = GuestSource::Binary {
                    file: Artifact::Content {
                        blake3: String::new(),
                        size_bytes: 0,
                    },
                };
                self.guests.insert(
                    name.value.clone(),
                    (guest(&block, program, Vec::new()), name.span),
                );
                continue;
            };
            let files = self.added_files(&block);
            self.defer_texts(&block, &["command", "args"], &["env"]);
            let mut guest = guest(&block, program, files);
            guest.ready = self.guest_ready(&block);
            self.check_user_and_paths(&block);
            self.set_pending_guest(first_pending, &name.value);
            self.guests.insert(name.value.clone(), (guest, name.span));
        }
    }

    fn program(&mut self, block: &ScenarioBlock, name: &Spanned<String>) -> Option<GuestSource> {
        let written: Vec<&str> = GUEST_SOURCE_KEYS
            .iter()
            .copied()
            .filter(|k| block.has(k))
            .collect();
        let kind = match written.as_slice() {
            [one] => *one,
            [] => {
                self.push(
                    Diag::error(
                        codes::MISSING_SOURCE,
                        format!(
                            "nothing says what the guest `{}` is made of",
                            clip(&name.value)
                        ),
                    )
                    .label(
                        block.span,
                        "one of `crate`, `binary`, `initrd`, `directory`, `packages` or `image` is \
                         missing",
                    )
                    .help("e.g. `guest \"app\" crate=\"guests/app\"`"),
                );
                return None;
            }
            [one, other, ..] => {
                self.push(
                    Diag::error(
                        codes::CONFLICTING_KEYS,
                        format!(
                            "the guest `{}` has `{one}` and `{other}`",
                            clip(&name.value)
                        ),
                    )
                    .label(block.span_of(other), "this")
                    .label(block.span_of(one), "and this")
                    .help("a guest is made of one thing; define two guests and give a node both"),
                );
                return None;
            }
        };
        self.reject_inapplicable_keys(block, kind);
        let mut artifact = |file_kind| Some(self.artifact(block, kind, file_kind)?.1);
        Some(match variant(kind) {
            GuestSourceKind::Crate => self.cargo_crate(block, &name.value)?,
            GuestSourceKind::Packages => self.packages(block)?,
            GuestSourceKind::Binary => GuestSource::Binary {
                file: artifact(PathKind::File)?,
            },
            GuestSourceKind::Initrd => GuestSource::Initrd {
                file: artifact(PathKind::File)?,
            },
            GuestSourceKind::Image => GuestSource::Image {
                file: artifact(PathKind::ContainerImage)?,
            },
            GuestSourceKind::Directory => GuestSource::Directory {
                tree: artifact(PathKind::Tree)?,
            },
        })
    }

    /// A guest that cargo builds.
    fn cargo_crate(&mut self, block: &ScenarioBlock, guest: &str) -> Option<GuestSource> {
        let (bin, source) = self.artifact(block, "crate", PathKind::Crate)?;
        let path = block.spanned_text("crate")?;
        let dir = self.sources.resolve(path.value, path.span);
        self.crate_dirs.insert(guest.to_owned(), dir);
        Some(GuestSource::Crate {
            source,
            bin: block.text("bin").unwrap_or(&bin).to_owned(),
            features: sorted(block.texts("features")),
            sancov: block.bool("sancov"),
        })
    }

    /// Complains about keys that guests of another kind have.
    fn reject_inapplicable_keys(&mut self, block: &ScenarioBlock, kind: &str) {
        let trees: &[&str] = &["directory", "packages", "image"];
        for (key, of, others) in [
            ("bin", "crates", &["crate"][..]),
            ("features", "crates", &["crate"]),
            ("sancov", "crates", &["crate"]),
            ("without", "packages", &["packages"]),
            ("root", "directories, packages and images", trees),
            ("tests", "directories, packages and images", trees),
        ] {
            if !others.contains(&kind) && block.has(key) {
                let title = format!("`{key}` is for {of}");
                self.push(
                    Diag::error(codes::CONFLICTING_KEYS, title)
                        .label(block.span_of(key), "has no meaning here")
                        .label(
                            block.span_of(kind),
                            format!("the guest is made of a {kind}"),
                        )
                        .help("remove it"),
                );
            }
        }
    }

    /// A guest made of Debian packages.
    fn packages(&mut self, block: &ScenarioBlock) -> Option<GuestSource> {
        let without = block.texts("without").into_iter();
        let without = without.map(|name| Spanned::new(format!("-{}", name.value), name.span));
        let entries: Vec<_> = block.texts("packages").into_iter().chain(without).collect();
        for entry in &entries {
            if let Some(why) = entry_problem(&entry.value) {
                let name = entry.value.trim_start_matches('-');
                let title = format!("`{}` is not the name of a Debian package", clip(name));
                let diag = Diag::error(codes::BAD_VALUE, title)
                    .label(entry.span, why)
                    .help("e.g. `packages \"redis-server\"`");
                self.push(diag);
                return None;
            }
        }
        for entry in &entries {
            let location = self.location(entry.span);
            let packages = &mut self.origins.packages;
            packages.entry(entry.value.clone()).or_insert(location);
        }
        let suite = self.suite.iter().map(|suite| format!("@{suite}"));
        let packages: Vec<String> = suite.chain(sorted(entries)).collect();
        match self.files.packages(&packages) {
            Ok(tree) => Some(GuestSource::Packages { packages, tree }),
            Err(problem) => {
                let diag = Diag::error(codes::BAD_FILE, format!("`packages`: {problem}"))
                    .label(block.span_of("packages"), "these packages");
                self.push(diag.help("`chaosrun artifact clean` removes what is damaged"));
                None
            }
        }
    }

    /// Complains about a user that can't be one, and a directory without a place.
    fn check_user_and_paths(&mut self, block: &ScenarioBlock) {
        if let Some(user) = block.spanned_text("user")
            && GuestUser::parse(user.value).is_none()
        {
            let title = format!("`{}` is not a user", clip(user.value));
            let diag = Diag::error(codes::BAD_VALUE, title).label(user.span, "who runs the guest");
            self.push(diag.help("write a name such as `postgres`, or numbers as in `1000:1000`"));
        }
        let cwd = block.spanned_text("cwd");
        let cwd = cwd.map(|cwd| Spanned::new(cwd.value.to_owned(), cwd.span));
        self.require_absolute(cwd, "where the guest starts", "e.g. `cwd \"/var/lib/app\"`");
        let help = "e.g. `collect \"/var/log/*.log\"`";
        self.require_absolute(block.texts("collect"), "what is in the reports", help);
    }

    /// Complains about paths in a guest that are not absolute.
    fn require_absolute(
        &mut self,
        paths: impl IntoIterator<Item = Spanned<String>>,
        label: &'static str,
        help: &'static str,
    ) {
        for path in paths
            .into_iter()
            .filter(|path| !path.value.starts_with('/'))
        {
            let title = format!("`{}` is not an absolute path", clip(&path.value));
            let diag = Diag::error(codes::BAD_VALUE, title).label(path.span, label);
            self.push(diag.help(help));
        }
    }

    /// How to find out that a guest is ready, if its block says so.
    fn guest_ready(&mut self, block: &ScenarioBlock) -> Option<ReadinessProbe> {
        let ready = block.block("ready").cloned()?;
        self.defer_texts(&ready, &["command"], &[]);
        let command = ready.texts("command").into_iter().map(|text| text.value);
        let command: Vec<String> = command.collect();
        let port = ready
            .unsigned("port")
            .and_then(|port| u16::try_from(port).ok());
        if ready.bool("notify") {
            if let Some(other) = ["port", "command"].into_iter().find(|key| ready.has(key)) {
                let title = format!("`notify` does not go with `{other}`");
                let diag = Diag::error(codes::CONFLICTING_KEYS, title)
                    .label(ready.span_of(other), "this")
                    .label(ready.span_of("notify"), "and this");
                self.push(
                    diag.help("a program that tells when it is ready needs nobody who looks"),
                );
            }
            return Some(ReadinessProbe::Notify);
        }
        match (port, command.is_empty()) {
            (Some(port), true) => Some(ReadinessProbe::Port(port)),
            (None, false) => Some(ReadinessProbe::Command(command)),
            (Some(port), false) => Some(ReadinessProbe::PortThenCommand(port, command)),
            (None, true) => {
                let title = "nothing says when the guest is ready";
                let diag = Diag::error(codes::MISSING_SOURCE, title)
                    .label(ready.span, "`port`, `command` or `notify` is needed");
                self.push(diag.help("e.g. `ready port=5432`, or `ready command=\"pg_isready\"`"));
                None
            }
        }
    }
}

fn guest(block: &ScenarioBlock, program: GuestSource, files: Vec<AddedFile>) -> GuestSpec {
    let texts = |key: &str| block.texts(key).into_iter().map(|t| t.value).collect();
    let written = |key: &str| Some(block.spanned_text(key)?.value.to_owned());
    GuestSpec {
        program,
        command: texts("command"),
        args: texts("args"),
        env: block
            .map("env")
            .into_iter()
            .map(|(k, v)| (k.value, v))
            .collect(),
        files,
        restart: choice(block, "restart").unwrap_or(RestartPolicy::Never),
        // Only what is written replaces what the image of a container says.
        user: written("user"),
        cwd: written("cwd"),
        ready: None,
        needs: texts("needs"),
        tests: written("tests"),
        collect: texts("collect"),
        covered: block.bool("covered"),
        root: choice(block, "root").unwrap_or_default(),
    }
}
