//! What the nodes of a recorded run booted: stored with new recordings, and restored from old ones.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use std::sync::OnceLock;

use miette::Diagnostic;
use thiserror::Error;

use super::artifact::open_store;
use super::progress::say;
use super::sweep::SelectedScenario;
use super::{Exit, Failure, engines, files};
use crate::artifact::node_image::{NodeImage, node_images};
use crate::artifact::provenance::{self, DebugProgram, Provenance};
use crate::artifact::{ArtifactError, ArtifactStore};
use crate::outcome::text::shell_line;
use crate::plan::PlanOrigins;
use crate::recording::{self, Bundle, BundleContents, BundleError, Recording, SnapshotFile};

/// How many bytes the recordings of one scenario may embed together. Beyond it they share one copy.
const EMBEDDED_MAX: u64 = 64 << 20;

/// Set to 1, this lets recordings without embedded programs build them from the project.
const ALLOW_BUILD: &str = "CHAOSRUN_ALLOW_BUILD";

/// The cache, for plans that come from a recording, snapshot or search. Such a file may be somebody else's,
/// so neither `build` commands nor cargo run for it.
pub(super) fn store_for_stored_plans() -> Result<ArtifactStore, Failure> {
    let store = open_store()?;
    let is_allowed = std::env::var_os(ALLOW_BUILD).is_some_and(|value| value == "1");
    Ok(match is_allowed && !files::no_build() {
        true => store,
        false => store.without_commands(),
    })
}

/// The restored inputs of a recorded run.
pub(super) struct RecordedInputs {
    pub images: Vec<NodeImage>,
    /// The programs that the recording has, by guest.
    programs: BTreeMap<String, DebugProgram>,
    /// Where they came from, unless the recording is older than bundles.
    bundle: Option<Bundle>,
}

/// The bytes that a recorded run booted are not available.
#[derive(Debug, Error)]
#[error("cannot restore what the nodes of `{path}` booted")]
struct InputsUnavailable {
    path: String,
    is_snapshot: bool,
    advice: &'static str,
    source: MissingInput,
}

impl Diagnostic for InputsUnavailable {
    fn code(&self) -> Option<Box<dyn Display + '_>> {
        Some(Box::new(match self.is_snapshot {
            true => "chaosrun::snapshot::other_artifacts",
            false => "chaosrun::recording::other_artifacts",
        }))
    }

    fn help(&self) -> Option<Box<dyn Display + '_>> {
        let current = shell_line(&["chaosrun", "reproduce", "--current", &self.path]);
        Some(Box::new(format!(
            "{}`{current}` runs the recorded faults against today's build instead",
            self.advice
        )))
    }
}

#[derive(Debug, Error)]
enum MissingInput {
    #[error(transparent)]
    Bundle(#[from] BundleError),
    #[error("`{0}` has changed since the run")]
    Changed(String),
    #[error(
        "the kernel `{0}` has been updated since the run, and the cache no longer has the old one"
    )]
    Kernel(String),
    #[error(transparent)]
    Artifact(ArtifactError),
    #[error("{0} differs from the recorded one: init or a program was built by another toolchain")]
    Image(String),
    #[error(transparent)]
    Packed(#[from] recording::RecordingFileError),
}

impl From<ArtifactError> for MissingInput {
    fn from(error: ArtifactError) -> Self {
        match error {
            ArtifactError::Changed { path } => Self::Changed(path.display().to_string()),
            ArtifactError::OtherKernel { name } => Self::Kernel(name),
            other => Self::Artifact(other),
        }
    }
}

fn origins(recording: &Recording) -> PlanOrigins {
    PlanOrigins {
        files: recording.files.clone(),
        ..PlanOrigins::default()
    }
}

/// The error for a recording at `path` whose inputs are missing.
fn unavailable(path: &Path, recording: &Recording, source: MissingInput) -> Failure {
    let advice = match source {
        MissingInput::Bundle(_) | MissingInput::Packed(_) => "",
        MissingInput::Artifact(ArtifactError::NotRun { .. }) if !recording.lacks_payload() => {
            "a recording may be somebody else's, so nothing is built for it. If you trust the project, \
             run its scenario once or set CHAOSRUN_ALLOW_BUILD=1. "
        }
        _ if recording.lacks_payload() => {
            "it was separated from the `recorded-objects` folder of its run; `chaosrun pack` makes a \
             single file of it where that folder is. "
        }
        _ => "it does not embed its programs, so it needs the project and the cache as they were. ",
    };
    let error = InputsUnavailable {
        path: path.display().to_string(),
        is_snapshot: SnapshotFile::has_magic(path),
        advice,
        source,
    };
    Failure::new(Exit::HostCannot, error)
}

impl RecordedInputs {
    /// Restores the inputs of the recording at `path`: from the file if it has them, or else from the
    /// project.
    pub fn restore(path: &Path, recording: &Recording) -> Result<Self, Failure> {
        let store = store_for_stored_plans()?;
        let inputs = Self::find(&store, recording);
        let inputs = inputs.map_err(|missing| unavailable(path, recording, missing))?;
        check_recorded_images(path, recording, &inputs.images)?;
        engines::check_images(&recording.plan, &inputs.images)?;
        Ok(inputs)
    }

    fn find(store: &ArtifactStore, recording: &Recording) -> Result<Self, MissingInput> {
        let bundle = recording.bundle();
        let BundleContents { images, programs } = match &bundle {
            Some(bundle) => bundle.open(Some(store))?,
            None => BundleContents {
                images: match recording.unpack()? {
                    Some(images) => images,
                    None => node_images(store, &recording.plan, &origins(recording))?,
                },
                programs: BTreeMap::new(),
            },
        };
        Ok(Self {
            images,
            programs,
            bundle,
        })
    }

    /// The programs of crate and binary guests. For a recording without a bundle they come from the project
    /// if it is unchanged, or else from the initial RAM disks, without the debug information of crates.
    pub fn programs(&self, recording: &Recording) -> BTreeMap<String, DebugProgram> {
        let mut programs = self.programs.clone();
        if let (None, Ok(store)) = (&self.bundle, store_for_stored_plans()) {
            programs = provenance::programs(&store, &recording.plan, &origins(recording));
        }
        for guest in recording.plan.guests.keys() {
            if !programs.contains_key(guest)
                && let Some(loaded) = self.images.iter().find_map(|image| image.program(guest))
            {
                let program = DebugProgram {
                    loaded: loaded.into(),
                    symbols: loaded.into(),
                    sources: None,
                };
                programs.insert(guest.clone(), program);
            }
        }
        programs
    }

    /// The same inputs for another recording.
    pub fn bundle(&self, recording: &Recording) -> Result<Bundle, BundleError> {
        match &self.bundle {
            Some(bundle) => Ok(bundle.clone()),
            None => self.pack(recording),
        }
    }

    /// A bundle that embeds Debian's parts too.
    pub fn pack(&self, recording: &Recording) -> Result<Bundle, BundleError> {
        let provenance = Provenance {
            programs: self.programs(recording),
            ..Provenance::default()
        };
        Bundle::build(&self.images, &provenance)
    }
}

/// Makes sure that `images` are what the recording at `path` booted.
pub(super) fn check_recorded_images(
    path: &Path,
    recording: &Recording,
    images: &[NodeImage],
) -> Result<(), Failure> {
    match recording.image_mismatch(images) {
        None => Ok(()),
        Some(what) => Err(unavailable(path, recording, MissingInput::Image(what))),
    }
}

/// Bundles the images of a scenario when its first recording is written.
pub(super) struct ImageBundler<'a> {
    pub selected: &'a SelectedScenario,
    pub images: &'a [NodeImage],
    bundle: OnceLock<Option<Bundle>>,
    /// Whether the payload is in the object store.
    shared: OnceLock<bool>,
}

impl<'a> ImageBundler<'a> {
    pub fn new(selected: &'a SelectedScenario, images: &'a [NodeImage]) -> Self {
        Self {
            selected,
            images,
            bundle: OnceLock::new(),
            shared: OnceLock::new(),
        }
    }

    /// Embeds the images in a recording.
    pub fn embed(&self, recording: &mut Recording) {
        if let Some(bundle) = self.bundle() {
            recording.embed(bundle);
        }
    }

    /// Adds the images to one of up to `copies` recordings below the output folder `root`.
    pub fn attach(&self, recording: &mut Recording, copies: usize, root: &Path) {
        let Some(bundle) = self.bundle() else { return };
        let is_large = bundle.bytes().saturating_mul(copies as u64) > EMBEDDED_MAX;
        let share = || recording::share(root, bundle).is_ok();
        match is_large && *self.shared.get_or_init(share) {
            true => recording.refer_to(bundle),
            false => recording.embed(bundle),
        }
    }

    fn bundle(&self) -> Option<&Bundle> {
        let build = || {
            let recorded = self.selected.recorded.as_ref();
            if let Some(bundle) = recorded.and_then(|inputs| inputs.bundle.clone()) {
                return Some(bundle);
            }
            let compiled = &self.selected.compiled;
            let known =
                |store: ArtifactStore| Provenance::of(&store, &compiled.plan, &compiled.origins);
            let store = recorded.map_or_else(open_store, |_| store_for_stored_plans());
            let provenance = store.map(known).unwrap_or_default();
            let warn = |error: &BundleError| {
                say(&format!(
                    "chaosrun: recordings of {} will need the project's files as they are now: {error}",
                    compiled.plan.name
                ));
            };
            Bundle::build(self.images, &provenance)
                .inspect_err(warn)
                .ok()
        };
        self.bundle.get_or_init(build).as_ref()
    }
}
