//! Lowering of guests that are container images.

use std::collections::BTreeMap;
use std::path::Path;

use super::enums::variant;
use super::{Lowerer, clip};
use crate::plan::ModelRule;
use crate::plan::artifacts::{ArtifactLookupError, ImageOrigin, ImageRequest};
use crate::plan::container::{
    ContainerSpec, PostStartCommand, ResourceLimit, TESTS_DIRECTORY, signal_number,
};
use crate::plan::model::{GuestSource, GuestSpec, ProcessSpec, ReadinessProbe, RootStorage};
use crate::scenario::access::registry_reference;
use crate::scenario::block::ScenarioBlock;
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::{Span, Spanned};

/// The file that pins images, next to the file that names them.
const LOCK_FILE: &str = "chaosrun.lock";

fn texts(block: &ScenarioBlock, key: &str) -> Vec<String> {
    block
        .texts(key)
        .into_iter()
        .map(|text| text.value)
        .collect()
}

fn post_start_commands(block: &ScenarioBlock) -> Vec<PostStartCommand> {
    let hooks = block.blocks("post-start").map(|hook| PostStartCommand {
        command: texts(hook, "command"),
        user: hook.text("user").map(str::to_owned),
        cwd: hook.text("cwd").map(str::to_owned),
        env: hook
            .map("env")
            .into_iter()
            .map(|(name, value)| (name.value, value))
            .collect(),
    });
    hooks.collect()
}

impl Lowerer<'_> {
    /// Finds, pulls or builds a guest's image, and fills in `container`.
    pub(super) fn image(
        &mut self,
        block: &ScenarioBlock,
        guest: &str,
        container: &mut ContainerSpec,
    ) -> Option<GuestSource> {
        let build = block.block("build-image");
        let text = build.map_or(block.spanned_text("image"), |build| {
            build.spanned_text("context")
        })?;
        let path = self.sources.resolve(text.value, text.span);
        let origin = self.image_origin(block, text, &path)?;
        if let Some(build) = build.filter(|_| path.is_dir()) {
            self.check_dockerfile(build, &path)?;
        }
        if let ImageOrigin::Registry { reference, .. } = origin {
            let references = &mut self.origins.image_references;
            references.insert(guest.to_owned(), reference.to_owned());
        }
        let tag = block.text("image-tag");
        let wants_facts = self.has(ModelRule::Containers);
        let request = ImageRequest {
            guest,
            path,
            origin,
            tag,
            wants_facts,
        };
        let image = self
            .files
            .image(&request)
            .map_err(|problem| {
                let (code, why) = match &problem {
                    ArtifactLookupError::Missing(why) => (codes::MISSING_FILE, why),
                    ArtifactLookupError::Wrong(why) => (codes::BAD_FILE, why),
                };
                let (why, help) = why
                    .split_once('\n')
                    .unwrap_or((why, super::files::path_help(text.value)));
                let diag = Diag::error(
                    code,
                    format!("`image`: can't use `{}`: {why}", clip(text.value)),
                );
                self.push(diag.label(text.span, "this image").help(help));
            })
            .ok()?;
        self.origins
            .files
            .insert(image.file.hash().to_owned(), image.path);
        self.image_volumes.extend(
            block
                .amount("image-volumes")
                .map(|size| (guest.to_owned(), size)),
        );
        *container = ContainerSpec {
            tag: tag.map(str::to_owned),
            groups: texts(block, "groups"),
            init: block.bool("init"),
            stop_signal: self.stop_signal(block),
            stop_grace_ns: block.amount("stop-grace"),
            post_start: post_start_commands(block),
            facts: image.facts,
            limits: self.resource_limits(block),
            may_exit: false,
            read_only: block.bool("read-only"),
        };
        if wants_facts && block.blocks("file").any(|file| self.adds_tests(file)) {
            let facts = &mut container.facts;
            facts.has_only_added_tests |=
                !facts.is_for_antithesis && self.has(ModelRule::AntithesisDetection);
            facts.has_tests = true;
            facts.is_for_antithesis = true;
        }
        Some(GuestSource::Image { file: image.file })
    }

    /// Reports the Dockerfile of a build if it cannot be read.
    fn check_dockerfile(&mut self, build: &ScenarioBlock, context: &Path) -> Option<()> {
        let (name, span, path) = match build.spanned_text("dockerfile") {
            Some(file) => (
                file.value,
                file.span,
                self.sources.resolve(file.value, file.span),
            ),
            None if context.join("Containerfile").exists()
                || context.join("dockerfile").exists() =>
            {
                return Some(());
            }
            None => (
                "Dockerfile",
                build.span_of("context"),
                context.join("Dockerfile"),
            ),
        };
        let Err(ArtifactLookupError::Missing(why) | ArtifactLookupError::Wrong(why)) =
            self.files.file(&path)
        else {
            return Some(());
        };
        let diag = Diag::error(
            codes::MISSING_FILE,
            format!("can't build from `{}`: {why}", clip(name)),
        );
        let help =
            "name the file in `dockerfile`; in a Compose file, it is relative to the build context";
        self.push(diag.label(span, "this build").help(help));
        None
    }

    fn resource_limits(&mut self, guest: &ScenarioBlock) -> BTreeMap<String, ResourceLimit> {
        let limits = guest.blocks("ulimit").filter_map(|limit| {
            let soft = limit.int("soft")?;
            let hard = limit.int("hard").unwrap_or(soft);
            if soft.cast_unsigned() > hard.cast_unsigned() {
                let diag = Diag::error(codes::OUT_OF_RANGE, "the soft limit is above the hard one");
                self.push(
                    diag.label(limit.span, "this limit")
                        .help("raise `hard`; -1 means unlimited"),
                );
            }
            Some((
                limit.text("resource")?.to_owned(),
                ResourceLimit { soft, hard },
            ))
        });
        limits.collect()
    }

    /// Reports the `bind` keys of files that cannot be bind mounts.
    pub(super) fn check_binds(&mut self, owner: &ScenarioBlock, is_image: bool) {
        for file in owner.blocks("file") {
            if !is_image || !file.has("from") || file.has("build") {
                self.reject_keys(
                    file,
                    &["bind"],
                    "applies only to an image's files that are copied with `from`",
                );
            }
        }
    }

    /// Whether `guest` is an image that runs beside another one, which is among the `earlier` processes.
    pub(super) fn is_sidecar(&self, earlier: &[ProcessSpec], guest: &str) -> bool {
        let is_image = |name: &str| {
            self.guests
                .get(name)
                .is_some_and(|(guest, _)| matches!(guest.program, GuestSource::Image { .. }))
        };
        self.has(ModelRule::Sidecars)
            && is_image(guest)
            && earlier.iter().any(|process| is_image(&process.guest))
    }

    pub(super) fn check_sidecar(&mut self, name: &str, span: Span) {
        let guest = &self.guests[name].0;
        if !guest.container.post_start.is_empty() || guest.root == RootStorage::Memory {
            let title = "a sidecar can't have `post-start` or its root in memory";
            let diag = Diag::error(codes::CONFLICTING_KEYS, title)
                .label(span, "not the node's first image");
            self.push(diag.help("list this guest first, or give it a node of its own"));
        }
    }

    fn image_origin<'b>(
        &self,
        block: &'b ScenarioBlock,
        text: Spanned<&'b str>,
        path: &Path,
    ) -> Option<ImageOrigin<'b>> {
        let build = block.block("build-image");
        let origin = match (build, registry_reference(text.value, path)) {
            (Some(build), _) => ImageOrigin::Build {
                dockerfile: build
                    .spanned_text("dockerfile")
                    .map(|file| self.sources.resolve(file.value, file.span)),
                target: build.text("target"),
                args: build
                    .map("arg")
                    .into_iter()
                    .map(|(name, value)| (name.value, value))
                    .collect(),
            },
            (None, Some(reference)) => ImageOrigin::Registry {
                reference,
                pull: variant(block.text("pull")?),
                lock_file: self.sources.resolve(LOCK_FILE, text.span),
            },
            (None, None) => ImageOrigin::File,
        };
        Some(origin)
    }

    /// Whether a `file` block puts something into the directory of test commands.
    fn adds_tests(&self, file: &ScenarioBlock) -> bool {
        let path = Path::new(file.text("path").unwrap_or_default());
        let below = Path::new(TESTS_DIRECTORY)
            .strip_prefix(path)
            .ok()
            .zip(file.spanned_text("from"));
        path.starts_with(TESTS_DIRECTORY)
            || below.is_some_and(|(rest, from)| {
                self.sources
                    .resolve(from.value, from.span)
                    .join(rest)
                    .is_dir()
            })
    }

    fn stop_signal(&mut self, block: &ScenarioBlock) -> Option<i32> {
        let name = block.spanned_text("stop-signal")?;
        signal_number(name.value).or_else(|| {
            let diag = Diag::error(
                codes::BAD_VALUE,
                format!("`{}` is not a signal", clip(name.value)),
            );
            self.push(
                diag.label(name.span, "unknown signal")
                    .help("e.g. `stop-signal \"SIGQUIT\"`"),
            );
            None
        })
    }

    /// Whether any guest runs as a container, and so may have a stop signal.
    pub(in crate::plan) fn has_containers(&self) -> bool {
        self.has(ModelRule::Containers)
            && self
                .guests
                .values()
                .any(|(guest, _)| matches!(guest.program, GuestSource::Image { .. }))
    }
}

/// Uses an image's test commands and health check, unless the scenario `body` or the guest's `block` has
/// its own.
pub(super) fn apply_facts(
    guest: &mut GuestSpec,
    block: &ScenarioBlock,
    body: &ScenarioBlock,
    model: u32,
) {
    let facts = &guest.container.facts;
    if facts.has_tests {
        guest
            .tests
            .get_or_insert_with(|| TESTS_DIRECTORY.to_owned());
    }
    let has_signal = |ready: &ScenarioBlock| {
        ["console", "event", "after"]
            .iter()
            .any(|key| ready.has(key))
    };
    let wants_health = match block.block("ready") {
        Some(ready) => {
            guest.ready == Some(ReadinessProbe::Started) && ready.text("state") == Some("healthy")
        }
        // The health check is for the image's own program.
        None => {
            !block.has("command") && !body.block("ready").is_some_and(|ready| has_signal(ready))
        }
    };
    if wants_health && !facts.health_command.is_empty() {
        guest.ready = Some(ReadinessProbe::Command(facts.health_command.clone()));
        guest.ready_timeout_ns = guest.ready_timeout_ns.or(facts.health_timeout_ns);
        // A job often reuses the image of a server.
        guest.container.may_exit = ModelRule::AwaitedJobs.applies_to(model)
            && block.has("ready")
            && (block.has("command") || block.has("args"));
    }
}
