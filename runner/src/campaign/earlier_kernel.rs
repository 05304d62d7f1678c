//! Finding the plan of a search of release 678e370 after Debian has updated its kernel.
//!
//! Such a search stores only its plan's hash, which covers the kernel's hash. Its scenario now compiles to a
//! plan with the updated kernel.

use std::collections::BTreeSet;

use chaosrun_artifact::debian::exact::find_earlier_kernel;
use chaosrun_artifact::{ArtifactError, ArtifactStore, KernelArtifact};
use chaosrun_language::plan::Plan;
use chaosrun_language::plan::kernel::{DebianKernel, KernelName};
use chaosrun_language::plan::model::{Artifact, KernelSpec};

use super::SelectedScenario;
use crate::explore::checkpoint::plan_hash;

/// The scenario whose plan has the hash `wanted` with earlier Debian kernels. `findings` are the plans of
/// the search's findings.
///
/// # Errors
/// The earlier kernels are needed, and cannot be fetched.
pub(super) fn with_earlier_kernels(
    store: &ArtifactStore,
    scenarios: &[SelectedScenario],
    findings: &[&Plan],
    wanted: &str,
) -> Result<Option<SelectedScenario>, ArtifactError> {
    let matching = |kernels: &[(&DebianKernel, &Artifact)]| {
        scenarios.iter().find_map(|scenario| {
            let mut scenario = scenario.clone();
            for kernel in scenario
                .compiled
                .plan
                .nodes
                .iter_mut()
                .map(|node| &mut node.kernel)
            {
                let earlier = kernels.iter().find(|(choice, _)| **choice == kernel.choice);
                if let (KernelName::Debian, Some((_, image))) = (kernel.name, earlier) {
                    kernel.image = (*image).clone();
                }
            }
            (plan_hash(scenario.plan()) == wanted).then_some(scenario)
        })
    };
    // A finding has the search's kernels, so no other ones can match.
    if !findings.is_empty() {
        let kernels = findings.iter().flat_map(|plan| debian_kernels(plan));
        return Ok(matching(&Vec::from_iter(
            kernels.map(|kernel| (&kernel.choice, &kernel.image)),
        )));
    }
    let kernels = scenarios
        .iter()
        .flat_map(|scenario| debian_kernels(scenario.plan()));
    for choice in BTreeSet::from_iter(kernels.map(|kernel| &kernel.choice)) {
        let with_kernel = |kernel: &KernelArtifact| {
            let image = Artifact::Content {
                blake3: kernel.hash.clone(),
                size_bytes: kernel.bytes,
            };
            matching(&[(choice, &image)])
        };
        if let Some(kernel) =
            find_earlier_kernel(store, choice, &|kernel| with_kernel(kernel).is_some())?
        {
            return Ok(with_kernel(&kernel));
        }
    }
    Ok(None)
}

fn debian_kernels(plan: &Plan) -> impl Iterator<Item = &KernelSpec> {
    let kernels = plan.nodes.iter().map(|node| &node.kernel);
    kernels.filter(|kernel| kernel.name == KernelName::Debian)
}
