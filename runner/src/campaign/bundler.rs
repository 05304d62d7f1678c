//! Embedding of a scenario's boot images in its recordings and snapshots, so that they replay without the
//! project.

use std::path::Path;
use std::sync::OnceLock;

use chaosrun_artifact::ArtifactStore;
use chaosrun_artifact::provenance::Provenance;

use super::context::Campaign;
use super::images::ScenarioImages;
use super::scenario::SelectedScenario;
use crate::recording;
use crate::recording::{Bundle, BundleError, Recording};

/// The most bytes that all recordings of one scenario may embed in total. Above this they share one
/// copy.
const EMBEDDED_MAX: u64 = 64 << 20;

/// Embeds a scenario's boot images in its recordings. The bundle is built on first use.
pub(crate) struct ImageBundler<'a> {
    campaign: &'a Campaign,
    pub selected: &'a SelectedScenario,
    pub images: &'a ScenarioImages,
    bundle: OnceLock<Option<Bundle>>,
    /// Whether the bundle's payload was written to the shared object store.
    shared: OnceLock<bool>,
}

impl<'a> ImageBundler<'a> {
    pub fn new(
        campaign: &'a Campaign,
        selected: &'a SelectedScenario,
        images: &'a ScenarioImages,
    ) -> Self {
        Self {
            campaign,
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

    /// Adds the images to one of up to `copies` recordings below the output directory `root`. Large
    /// bundles are stored once and referenced.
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
            let programs = match recorded {
                Some(inputs) => inputs.programs.clone(),
                None => self.images.debug_programs(&compiled.plan),
            };
            let provenance_in =
                |store: ArtifactStore| Provenance::of(&store, &compiled.plan, programs);
            let provenance = self.campaign.store().map(provenance_in).unwrap_or_default();
            let warn = |error: &BundleError| {
                self.campaign.note(&format!(
                    "recordings of {} will depend on the project's current files: {error}",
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
