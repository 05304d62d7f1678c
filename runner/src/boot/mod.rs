//! Runs a single machine without a scenario, as `chaosrun boot` and `chaosrun check-determinism KERNEL` do.
//!
//! [`boot`] runs a kernel or resumes a machine snapshot, and streams its console to a
//! [`MachineListener`]. [`verify`] boots a kernel several times and compares the state hashes. Both take
//! a [`Campaign`] for the artifact store, the engine options, warnings and cancellation.

mod determinism;
mod guest;
mod run_loop;
mod start;

use std::path::PathBuf;
use std::time::Duration;

use chaosrun_language::plan::kernel::KernelName;
use chaosrun_sandbox::SandboxPolicy;
use chaosrun_vmm::engine::{EngineKind, HOST_COUNTER_CAVEAT};

use self::guest::{MachineRunError, engine_failed, start_log};
use self::start::BootSession;
use crate::campaign::error::Classify;
use crate::campaign::{BootMode, Campaign, CampaignError, ErrorClass, clock};
use crate::recording::MachineSpec;

pub use determinism::{KernelRun, verify};
pub use guest::{MachineEngine, MachineOptions};
pub use run_loop::{MachineEnd, MachineLimits, MachineListener, MachineSummary};

pub(crate) use guest::{DEFAULT_CMDLINE, class_of_artifact};

fn confine(campaign: &Campaign, spec: &MachineSpec) -> Result<(), CampaignError> {
    campaign.confine(SandboxPolicy {
        kvm: spec.engine == EngineKind::Kvm,
        ..SandboxPolicy::default()
    })
}

/// The files that [`boot`] writes. Start from the default and assign fields.
#[derive(Debug, Clone, Default)]
pub struct BootOutputs {
    /// The path for a determinism log.
    pub dlog: Option<PathBuf>,
    /// The path for a snapshot of the machine at the end of the run.
    pub snapshot: Option<PathBuf>,
    /// Whether to take the snapshot only if the run reaches its time limit.
    pub snapshot_needs_time_limit: bool,
}

/// The result of [`boot`].
#[derive(Debug)]
pub struct BootResult {
    /// How the run ended.
    pub summary: MachineSummary,
    /// The virtual time since power-on, in nanoseconds.
    pub virtual_time_ns: u64,
    /// The instructions retired since power-on.
    pub instructions: u64,
    /// The part of `instructions` that came from a snapshot instead of being executed.
    pub restored_instructions: u64,
    /// The host time spent executing.
    pub wall_time: Duration,
    /// The bytes of console output that overflowed the machine's buffer.
    pub console_bytes_lost: u64,
    /// The reasons why this run is not deterministic; empty on the exact engine.
    pub caveats: Vec<String>,
    /// The first failure to write one of the [`BootOutputs`].
    pub unwritten: Option<CampaignError>,
}

/// Runs one machine until the guest stops or a limit is reached.
///
/// With [`BootMode::Once`], a long boot is cached, and an identical later one resumes from that
/// snapshot. `listener` receives the console from power-on in either case.
///
/// # Errors
/// Fails if the machine cannot be created or its engine fails. A guest that crashes is a result.
pub fn boot(
    campaign: &Campaign,
    options: MachineOptions,
    limits: &MachineLimits,
    outputs: &BootOutputs,
    listener: &mut dyn MachineListener,
) -> Result<BootResult, CampaignError> {
    // A determinism log has to cover every instruction, so it cannot start from a cached snapshot.
    let use_cache = campaign.options().boot == BootMode::Once && outputs.dlog.is_none();
    let hides_counter = options.kernel == KernelName::TinyKvm.name();
    let mut session = BootSession::new(campaign, options, limits, use_cache)?;
    if let Some(path) = &outputs.dlog {
        start_log(&mut session.machine, path, &session.spec.title()).classify(ErrorClass::Usage)?;
    }
    confine(campaign, &session.spec)?;
    let restored_instructions = session.machine.retired();
    tracing::info!(restored_instructions, "booting one machine");
    let started = clock::now();
    let result = run_loop::resume(
        campaign,
        &mut session.machine,
        &mut session.log,
        limits,
        listener,
    );
    let wall_time = started.elapsed();
    let saved = match &result {
        Ok(summary) if outputs.snapshot_needs_time_limit && summary.end != MachineEnd::TimeUp => {
            let end = summary.end.clone();
            Err(MachineRunError::EndedEarly { end }).classify(ErrorClass::Usage)
        }
        Ok(_) => {
            let executed = session.machine.retired() - restored_instructions;
            session.save(campaign, outputs.snapshot.as_deref(), executed)
        }
        Err(_) => Ok(()),
    };
    let machine = &mut session.machine;
    let result = result.and_then(|summary| {
        run_loop::hash_last(machine, &session.log, limits, listener)?;
        Ok(summary)
    });
    let log_error = machine.finish_log().err().zip(outputs.dlog.clone());
    let log_error = log_error.map(|(source, path)| {
        CampaignError::new(ErrorClass::Host, MachineRunError::Log { path, source })
    });
    let mut caveats = machine.caveats();
    caveats.retain(|caveat| !(hides_counter && caveat == HOST_COUNTER_CAVEAT));
    Ok(BootResult {
        summary: result.map_err(engine_failed)?,
        virtual_time_ns: machine.now().as_nanos(),
        instructions: machine.retired(),
        restored_instructions,
        wall_time,
        console_bytes_lost: machine.console_lost(),
        caveats,
        unwritten: saved.err().or(log_error),
    })
}
