//! Whether this host can run the nodes of a plan, and on which engine.

use chaosrun_vmm::affinity::{self, AffinityError};
use chaosrun_vmm::engine::{EngineKind, EngineOptions};
use miette::Diagnostic;
use thiserror::Error;

use super::progress::say;
use super::{Exit, Failure, OrExit, doctor};
use crate::artifact::node_image::NodeImage;
use crate::plan::Plan;
use crate::plan::kernel::KernelName;
use crate::plan::model::{EngineSetting, NodeSpec};
use crate::run::host_memory::{self, MemoryRefused, MonitorHooks};

/// What becomes of a guest that has to be stopped at a point that is not a function of its inputs.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub(super) struct EngineArgs {
    /// Go on when a guest had to be stopped at a point that is not a function of its inputs.
    #[arg(long)]
    allow_nondeterminism: bool,
    /// Milliseconds of processor time that a guest may go without an exit on the host's KVM.
    #[arg(long, value_name = "MS", hide = true)]
    patience: Option<u64>,
    /// Have the exact engine execute guests without compiling them, which changes nothing but speed.
    #[arg(long)]
    interpret: bool,
}

impl EngineArgs {
    /// What an engine is told.
    pub(super) fn options(&self) -> EngineOptions {
        let options = if self.allow_nondeterminism {
            EngineOptions::NONDETERMINISTIC
        } else {
            EngineOptions::default()
        };
        EngineOptions {
            patience_ms: self.patience.unwrap_or(options.patience_ms),
            compile_after: if self.interpret {
                0
            } else {
                options.compile_after
            },
            ..options
        }
    }
}

/// A plan asks for an engine that this host can't offer it.
#[derive(Debug, Error, Diagnostic)]
#[error(
    "node `{node}` of `{scenario}` asks for the kvm engine, and this host's KVM cannot run {what}: {why}"
)]
#[diagnostic(
    code(chaosrun::run::engine_refused),
    help("`engine \"exact\"` runs on every host; `chaosrun doctor` tells more")
)]
struct KvmRefused {
    scenario: String,
    node: String,
    what: &'static str,
    why: String,
}

/// A node is to be bound to a processor that this host does not have or does not give.
#[derive(Debug, Error, Diagnostic)]
#[error("node `{node}` of `{scenario}` cannot be bound to processor {cpu} of this host")]
#[diagnostic(
    code(chaosrun::run::pin),
    help("`nproc` and `taskset -p $$` tell which there are; without `pin` the result is the same")
)]
struct PinError {
    scenario: String,
    node: String,
    cpu: u32,
    source: std::io::Error,
}

/// Refuses a plan whose nodes are to be bound to processors that this host does not have or does not
/// give, before anything is built for it.
///
/// # Errors
/// There is such a node.
fn check_pinning(plan: &Plan) -> Result<(), Failure> {
    for node in &plan.nodes {
        let refused = |AffinityError { cpu, source }| PinError {
            scenario: plan.name.clone(),
            node: node.name.clone(),
            cpu,
            source,
        };
        affinity::check(&node.pin)
            .map_err(refused)
            .or_exit(Exit::HostCannot)?;
    }
    Ok(())
}

/// Refuses machines with these sizes of RAM if they cannot fit in memory, and otherwise watches memory from
/// now on. `runs_linux` is given an index into `ram`.
///
/// # Errors
/// They cannot fit.
pub(super) fn check_memory(
    subject: &str,
    ram: &[u64],
    runs_linux: impl Fn(usize) -> bool,
) -> Result<(), Failure> {
    host_memory::check_memory(subject, ram, runs_linux).map_err(|error| match error {
        MemoryRefused::TooLarge { .. } => Failure::new(Exit::HostCannot, error),
        MemoryRefused::Variable(_) => Failure::new(Exit::Usage, error),
    })?;
    host_memory::start_monitor(MonitorHooks {
        print: say,
        exit: || {
            crate::artifact::end_programs();
            std::process::exit(Exit::HostCannot as i32)
        },
    });
    Ok(())
}

/// Decides for the nodes of a plan that leave it open, and refuses what this host can't do for sure,
/// before anything is built for it.
///
/// # Errors
/// The nodes ask for KVM, processors or memory that this host can't offer.
pub(super) fn select_engines(plan: &mut Plan) -> Result<(), Failure> {
    check_pinning(plan)?;
    let has_auto = plan
        .nodes
        .iter()
        .any(|node| node.engine == EngineSetting::Auto);
    // What is left as it is runs on the exact engine.
    if has_auto && doctor::auto_engine()? == EngineKind::Kvm {
        for node in &mut plan.nodes {
            if node.engine == EngineSetting::Auto {
                node.engine = EngineSetting::Kvm;
            }
        }
    }
    // The kernels that chaosrun knows by name are all Linux; what is in a file is seen later.
    check_host(plan, |_, node| node.kernel.name != KernelName::File)
}

/// Whether this host runs the kernels that the nodes of a plan boot.
///
/// # Errors
/// A node asks for KVM, which can't run its kernel here, or its kernel needs more memory than there is.
pub(super) fn check_images(plan: &Plan, images: &[NodeImage]) -> Result<(), Failure> {
    check_host(plan, |index, _| {
        images
            .get(index)
            .is_some_and(|image| is_linux(&image.kernel))
    })
}

/// Checks the memory of all nodes, and the kernels of those that are to run on KVM.
fn check_host(plan: &Plan, runs_linux: impl Fn(usize, &NodeSpec) -> bool) -> Result<(), Failure> {
    let ram: Vec<u64> = plan.nodes.iter().map(|node| node.memory_bytes).collect();
    let subject = format!("scenario {:?}", plan.name);
    check_memory(&subject, &ram, |index| {
        runs_linux(index, &plan.nodes[index])
    })?;
    for (index, node) in plan.nodes.iter().enumerate() {
        if node.engine != EngineSetting::Kvm {
            continue;
        }
        let (what, obstacle) = if runs_linux(index, node) {
            ("Linux", doctor::kvm_linux_blocker()?)
        } else {
            ("any guest", doctor::kvm_bare_blocker()?)
        };
        if let Some(why) = obstacle {
            return Err(KvmRefused {
                scenario: plan.name.clone(),
                node: node.name.clone(),
                what,
                why,
            })
            .or_exit(Exit::HostCannot);
        }
    }
    Ok(())
}

/// Whether a kernel is Linux: a compressed image, or an executable with its banner.
pub(super) fn is_linux(kernel: &[u8]) -> bool {
    const BANNER: &[u8] = b"Linux version ";
    !kernel.starts_with(b"\x7fELF") || kernel.windows(BANNER.len()).any(|part| part == BANNER)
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

    #[test]
    fn flags_map_to_engine_options() {
        let strict = EngineArgs::default().options();
        let lax = EngineArgs {
            allow_nondeterminism: true,
            ..EngineArgs::default()
        };
        assert!(!strict.allow_nondeterminism);
        assert!(lax.options().allow_nondeterminism);
        assert!(lax.options().patience_ms < strict.patience_ms);
        let explicit = EngineArgs {
            patience: Some(7),
            ..lax
        };
        assert_eq!(explicit.options().patience_ms, 7);
        let interpreted = EngineArgs {
            interpret: true,
            ..EngineArgs::default()
        };
        assert_ne!(strict.compile_after, 0);
        assert_eq!(interpreted.options().compile_after, 0);
    }
}
