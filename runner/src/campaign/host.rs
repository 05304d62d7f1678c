//! Checks that this host can run a plan (memory, CPU pinning, KVM), and the choice of engine for nodes
//! with `engine "auto"`.

use chaosrun_artifact::node_image::NodeImage;
use chaosrun_language::plan::Plan;
use chaosrun_language::plan::kernel::KernelName;
use chaosrun_language::plan::model::{EngineSetting, NodeSpec};
use chaosrun_simulator::host_memory::estimate::{MemoryRefused, check_memory};
use chaosrun_simulator::host_memory::monitor::{MonitorHooks, start_monitor};
use chaosrun_vmm::affinity::{self, AffinityError};
use chaosrun_vmm::engine::EngineKind;
use miette::Diagnostic;
use thiserror::Error;

use super::context::{Campaign, notify_process};
use super::error::{CampaignError, Classify, ErrorClass};
use crate::doctor;

/// A node requests the KVM engine, which cannot run it on this host.
#[derive(Debug, Error, Diagnostic)]
#[error(
    "node `{node}` of `{scenario}` requests the kvm engine, but this host's KVM cannot run \
     {what}: {why}"
)]
#[diagnostic(
    code(chaosrun::run::engine_refused),
    help("`engine \"exact\"` runs on every host; run `chaosrun doctor` for details")
)]
struct KvmRefused {
    scenario: String,
    node: String,
    what: &'static str,
    why: String,
}

/// A node is pinned to a host CPU that does not exist or is not available to this process.
#[derive(Debug, Error, Diagnostic)]
#[error("cannot pin node `{node}` of `{scenario}` to host CPU {cpu}")]
#[diagnostic(
    code(chaosrun::run::pin),
    help(
        "`nproc` and `taskset -p $$` show the available CPUs; removing `pin` does not change the result"
    )
)]
struct PinError {
    scenario: String,
    node: String,
    cpu: u32,
    source: std::io::Error,
}

impl Campaign {
    /// Fails if machines with these RAM sizes cannot fit in the host's memory. Otherwise starts the process's
    /// memory monitor. `runs_linux` takes an index into `ram`.
    pub(crate) fn check_memory(
        &self,
        subject: &str,
        ram: &[u64],
        runs_linux: impl Fn(usize) -> bool,
    ) -> Result<(), CampaignError> {
        check_memory(subject, ram, runs_linux).map_err(|error| match error {
            MemoryRefused::TooLarge { .. } => CampaignError::new(ErrorClass::Host, error),
            MemoryRefused::Variable(_) => CampaignError::new(ErrorClass::Usage, error),
        })?;
        self.subscribe();
        start_monitor(MonitorHooks {
            print: notify_process,
            exit: self.options().exit_when_out_of_memory,
        });
        Ok(())
    }

    /// Resolves `engine "auto"`, and rejects a plan that this host certainly cannot run, before anything is
    /// built for it.
    pub(super) fn select_engines(&self, plan: &mut Plan) -> Result<(), CampaignError> {
        check_pinning(plan)?;
        let has_auto = plan
            .nodes
            .iter()
            .any(|node| node.engine == EngineSetting::Auto);
        // A node that stays `Auto` runs on the exact engine.
        if has_auto
            && self.options().probe_kvm
            && doctor::auto_engine().classify(ErrorClass::Host)? == EngineKind::Kvm
        {
            for node in &mut plan.nodes {
                if node.engine == EngineSetting::Auto {
                    node.engine = EngineSetting::Kvm;
                }
            }
        }
        // Every built-in kernel is Linux. Kernel files are inspected later, by `check_images`.
        self.check_host(plan, |_, node| node.kernel.name != KernelName::File)
    }

    /// Checks that this host can run the kernels in `images`, on their engines and within its memory.
    pub(super) fn check_images(
        &self,
        plan: &Plan,
        images: &[NodeImage],
    ) -> Result<(), CampaignError> {
        self.check_host(plan, |index, _| {
            images
                .get(index)
                .is_some_and(|image| is_linux(&image.kernel))
        })
    }

    /// Checks the memory of all nodes, and the kernels of the nodes that run on KVM.
    fn check_host(
        &self,
        plan: &Plan,
        runs_linux: impl Fn(usize, &NodeSpec) -> bool,
    ) -> Result<(), CampaignError> {
        let ram: Vec<u64> = plan.nodes.iter().map(|node| node.memory_bytes).collect();
        let subject = format!("scenario {:?}", plan.name);
        self.check_memory(&subject, &ram, |index| {
            runs_linux(index, &plan.nodes[index])
        })?;
        for (index, node) in plan.nodes.iter().enumerate() {
            if node.engine != EngineSetting::Kvm || !self.options().probe_kvm {
                continue;
            }
            let (what, blocker) = match runs_linux(index, node) {
                true => ("Linux", doctor::kvm_linux_blocker()),
                false => ("any guest", doctor::kvm_bare_blocker()),
            };
            if let Some(why) = blocker.classify(ErrorClass::Host)? {
                let (scenario, node) = (plan.name.clone(), node.name.clone());
                return Err(KvmRefused {
                    scenario,
                    node,
                    what,
                    why,
                })
                .classify(ErrorClass::Host);
            }
        }
        Ok(())
    }
}

/// Checks that every host CPU that a node is pinned to is available.
fn check_pinning(plan: &Plan) -> Result<(), CampaignError> {
    for node in &plan.nodes {
        let refused = |AffinityError { cpu, source }| PinError {
            scenario: plan.name.clone(),
            node: node.name.clone(),
            cpu,
            source,
        };
        affinity::check(&node.pin)
            .map_err(refused)
            .classify(ErrorClass::Host)?;
    }
    Ok(())
}

/// The first node whose kernel is known to read the host's time stamp counter, so that no two runs are equal.
pub(super) fn host_counter_reader(plan: &Plan) -> Option<&NodeSpec> {
    plan.nodes.iter().find(|node| {
        node.engine == EngineSetting::Kvm
            && !matches!(node.kernel.name, KernelName::TinyKvm | KernelName::File)
    })
}

/// The likely cause if two runs on KVM differ.
pub(crate) const KVM_DIVERGENCE: &str = "on KVM, a guest can read the host's time stamp counter unless \
    its kernel is `tiny-kvm`; the exact engine always repeats";

/// Whether any node runs on KVM.
pub(super) fn uses_kvm(plan: &Plan) -> bool {
    plan.nodes
        .iter()
        .any(|node| node.engine == EngineSetting::Kvm)
}

/// The help text for two runs with the same inputs that differ.
pub(crate) fn divergence_help(on_kvm: bool) -> &'static str {
    match on_kvm {
        true => KVM_DIVERGENCE,
        false => "this is a bug in chaosrun; please report it with the command and its inputs",
    }
}

/// Whether a kernel is Linux: either a compressed image, or an ELF file that contains the Linux
/// version banner.
pub(crate) fn is_linux(kernel: &[u8]) -> bool {
    const BANNER: &[u8] = b"Linux version ";
    !kernel.starts_with(b"\x7fELF") || memchr::memmem::find(kernel, BANNER).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn linux_is_recognized_by_its_banner_or_by_compression() {
        assert!(is_linux(b"MZ\0\0"));
        assert!(is_linux(b"\x7fELF....Linux version 6.12"));
        assert!(!is_linux(b"\x7fELF....hello"));
    }
}
