//! Lowering of `guest` blocks: the program's source, user, paths and readiness probe.

use serde::Deserialize;

use super::enums::{choice, variant};
use super::files::PathKind;
use super::{Lowerer, clip, image, sorted};
use crate::plan::container::ContainerSpec;
use crate::plan::model::{
    AddedFile, Artifact, GuestSource, GuestSpec, ReadinessProbe, RestartPolicy,
};
use crate::plan::user::GuestUser;
use crate::plan::{ModelRule, entry_problem};
use crate::scenario::block::{GUEST_SOURCE_KEYS, ScenarioBlock};
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::Spanned;
use crate::scenario::vocab::IMAGE_KEYS;

/// One variant for each of the [`GUEST_SOURCE_KEYS`].
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
enum GuestSourceKind {
    Crate,
    Binary,
    Initrd,
    Directory,
    Packages,
    Image,
    BuildImage,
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
            let mut container = ContainerSpec::default();
            let Some(program) = self.program(&block, name, &mut container) else {
                // Register the name despite the error, so that references to the guest cause no
                // further errors.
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
            guest.container = container;
            image::apply_facts(&mut guest, &block, body, self.model);
            self.check_binds(&block, matches!(guest.program, GuestSource::Image { .. }));
            if guest.literal {
                self.pending_texts.truncate(first_pending);
            }
            self.check_user_and_paths(&block);
            self.set_pending_guest(first_pending, &name.value);
            self.guests.insert(name.value.clone(), (guest, name.span));
        }
    }

    fn program(
        &mut self,
        block: &ScenarioBlock,
        name: &Spanned<String>,
        container: &mut ContainerSpec,
    ) -> Option<GuestSource> {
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
                        format!("guest `{}` has no source", clip(&name.value)),
                    )
                    .label(
                        block.span,
                        "missing `crate`, `binary`, `initrd`, `directory`, `packages` or `image`",
                    )
                    .help(match block.has("file") {
                        true => "to run a static program from a `file`, add `packages \"busybox\"`",
                        false => "e.g. `guest \"app\" crate=\"guests/app\"`",
                    }),
                );
                return None;
            }
            [one, other, ..] => {
                self.push(
                    Diag::error(
                        codes::CONFLICTING_KEYS,
                        format!(
                            "guest `{}` can't have both `{one}` and `{other}`",
                            clip(&name.value)
                        ),
                    )
                    .label(block.span_of(other), "this key")
                    .label(block.span_of(one), "conflicts with this key")
                    .help("a guest has one source; define two guests and add both to the node"),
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
            GuestSourceKind::Image | GuestSourceKind::BuildImage => {
                self.image(block, &name.value, container)?
            }
            GuestSourceKind::Directory => GuestSource::Directory {
                tree: artifact(PathKind::Tree)?,
            },
        })
    }

    /// Lowers a guest that cargo builds.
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

    /// Reports keys that do not apply to a guest with the source `kind`.
    fn reject_inapplicable_keys(&mut self, block: &ScenarioBlock, kind: &str) {
        let trees: &[&str] = &["directory", "packages", "image", "build-image"];
        let of_images = IMAGE_KEYS
            .iter()
            .map(|key| (key.name, "images", &trees[2..]));
        for (key, of, others) in [
            ("bin", "crates", &["crate"][..]),
            ("features", "crates", &["crate"]),
            ("sancov", "crates", &["crate"]),
            ("without", "packages", &["packages"]),
            ("suite", "packages", &["packages"]),
            ("root", "directories, packages and images", trees),
            ("tests", "directories, packages and images", trees),
        ]
        .into_iter()
        .chain(of_images)
        {
            if !others.contains(&kind) && block.has(key) {
                let title = format!("`{key}` applies only to {of}");
                self.push(
                    Diag::error(codes::CONFLICTING_KEYS, title)
                        .label(block.span_of(key), "does not apply to this guest")
                        .label(
                            block.span_of(kind),
                            format!("the guest's source is `{kind}`"),
                        )
                        .help("remove this key"),
                );
            }
        }
    }

    /// Lowers a guest that consists of Debian packages.
    fn packages(&mut self, block: &ScenarioBlock) -> Option<GuestSource> {
        let without = block.texts("without").into_iter();
        let without = without.map(|name| Spanned::new(format!("-{}", name.value), name.span));
        let entries: Vec<_> = block.texts("packages").into_iter().chain(without).collect();
        for entry in &entries {
            if let Some(why) = entry_problem(&entry.value) {
                let name = entry.value.trim_start_matches('-');
                let title = format!("`{}` is not a valid Debian package name", clip(name));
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
        let suite = self.suite(block).or_else(|| self.suite.clone());
        let suite = suite.iter().map(|suite| format!("@{suite}"));
        let packages: Vec<String> = suite.chain(sorted(entries)).collect();
        match self.files.packages(&packages) {
            Ok(tree) => Some(GuestSource::Packages { packages, tree }),
            Err(problem) => {
                let diag = Diag::error(codes::BAD_FILE, format!("`packages`: {problem}"))
                    .label(block.span_of("packages"), "can't resolve these packages");
                self.push(
                    diag.help("run `chaosrun artifact clean` to remove damaged cache entries"),
                );
                None
            }
        }
    }

    /// Validates the `user`, `cwd` and `collect` keys.
    fn check_user_and_paths(&mut self, block: &ScenarioBlock) {
        if let Some(user) = block.spanned_text("user")
            && GuestUser::parse(user.value).is_none()
            // Docker has more forms, which are checked against the image.
            && (!self.has(ModelRule::Containers)
                || !block.has("image") && !block.has("build-image"))
        {
            let title = format!("`{}` is not a valid user", clip(user.value));
            let diag = Diag::error(codes::BAD_VALUE, title).label(user.span, "invalid user");
            self.push(
                diag.help("write a name such as `postgres`, or numeric IDs such as `1000:1000`"),
            );
        }
        let cwd = block.spanned_text("cwd");
        let cwd = cwd.map(|cwd| Spanned::new(cwd.value.to_owned(), cwd.span));
        self.require_absolute(
            cwd,
            "invalid working directory",
            "e.g. `cwd \"/var/lib/app\"`",
        );
        let help = "e.g. `collect \"/var/log/*.log\"`";
        self.require_absolute(block.texts("collect"), "invalid path to collect", help);
    }

    /// Reports guest paths that are not absolute.
    pub(super) fn require_absolute(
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

    /// Lowers the guest's `ready` block, if it has one.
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
                let title = format!("`notify` can't be combined with `{other}`");
                let diag = Diag::error(codes::CONFLICTING_KEYS, title)
                    .label(ready.span_of(other), "this key")
                    .label(ready.span_of("notify"), "conflicts with this key");
                self.push(diag.help(
                    "remove one of them; a program that announces its readiness needs no probe",
                ));
            }
            return Some(ReadinessProbe::Notify);
        }
        match (port, command.is_empty()) {
            (Some(port), true) => Some(ReadinessProbe::Port(port)),
            (None, false) => Some(ReadinessProbe::Command(command)),
            (Some(port), false) => Some(ReadinessProbe::PortThenCommand(port, command)),
            (None, true) if ready.has("state") => Some(match ready.text("state") {
                Some("completed") => ReadinessProbe::Completed,
                _ => ReadinessProbe::Started,
            }),
            (None, true) => {
                let title = "the guest's `ready` block has no probe";
                let diag = Diag::error(codes::MISSING_SOURCE, title)
                    .label(ready.span, "missing `port`, `command` or `notify`");
                self.push(diag.help("e.g. `ready port=5432`, or `ready command=\"pg_isready\"`"));
                None
            }
        }
    }
}

pub(super) fn guest(
    block: &ScenarioBlock,
    program: GuestSource,
    files: Vec<AddedFile>,
) -> GuestSpec {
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
        // Ignore the vocabulary's defaults: only explicit keys override a container image's
        // settings.
        user: written("user"),
        cwd: written("cwd"),
        ready: None,
        needs: texts("needs"),
        tests: written("tests"),
        collect: texts("collect"),
        ready_timeout_ns: block
            .block("ready")
            .and_then(|ready| ready.amount("timeout")),
        literal: block.has("placeholders") && !block.bool("placeholders"),
        container: ContainerSpec::default(),
        covered: block.bool("covered"),
        root: choice(block, "root").unwrap_or_default(),
    }
}
