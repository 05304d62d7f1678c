//! Execution engines: the [`Engine`] trait and its two implementations, `exact` and `kvm`.
//!
//! An engine owns only the vCPUs. RAM, devices, interrupt controllers and the clock belong to the
//! machine and are the same for every engine; the machine lends its RAM and bus for the duration of
//! a call. No code outside this module names a concrete engine type.

pub mod doctor;
mod exact;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod kvm;
mod probe;

use chaosrun_x86::{
    ActivityState, Bus, CodeCache, CodeStore, CpuExit, CpuMemory, CpuModel, CpuSnapshot, CpuState,
    WatchSet,
};

use crate::model::MachineModel;
use crate::ram::WarmCaches;
pub use chaosrun_x86::ProgramPages;
pub use chaosrun_x86::{CoverageScope, EdgeHit};
use serde::{Deserialize, Serialize};

/// The available engines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EngineKind {
    /// The software CPU: deterministic to the instruction on any host.
    #[default]
    Exact,
    /// The host's KVM: faster, and deterministic only as far as the host lets it be.
    Kvm,
}

/// The [caveat](Engine::caveats) of every machine on KVM.
pub const HOST_COUNTER_CAVEAT: &str =
    "RDTSC reads the host's time stamp counter: stock KVM can't trap it";

/// Engine settings other than the CPU model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EngineOptions {
    /// Continue after stopping a guest at a nondeterministic point, instead of failing with
    /// [`EngineError::NotDeterministic`]. Irrelevant to the exact engine.
    pub allow_nondeterminism: bool,
    /// The KVM watchdog's limit: milliseconds of host CPU time that a guest may run without an
    /// exit. It has no effect on guests that exit in time.
    pub watchdog_ms: u64,
    /// The JIT threshold: executions of a block before it is compiled; 0 disables the JIT. Affects
    /// speed only.
    pub compile_after: u8,
    /// The guest code for which the exact engine collects edge coverage, for
    /// [`World::take_coverage`](crate::world::World::take_coverage). Affects speed only.
    pub coverage: CoverageScope,
}

/// A class of instructions at which guest threads interact, and before which a timeslice may end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum PreemptionPoint {
    /// Atomic instructions and futex calls.
    Synchronization,
    /// Stores to a page that another vCPU also uses.
    SharedStore,
}

impl EngineOptions {
    /// Options that accept nondeterministic stops. The watchdog's limit is short, because a busy
    /// guest's timers advance only when it is stopped.
    pub const NONDETERMINISTIC: Self = Self {
        allow_nondeterminism: true,
        watchdog_ms: 10,
        compile_after: CodeCache::COMPILE_AFTER,
        coverage: CoverageScope::Nothing,
    };
}

impl Default for EngineOptions {
    fn default() -> Self {
        Self {
            allow_nondeterminism: false,
            watchdog_ms: 10_000,
            compile_after: CodeCache::COMPILE_AFTER,
            coverage: CoverageScope::Nothing,
        }
    }
}

/// An engine failure. Unlike an [`CpuExit`], it is not caused by the guest.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EngineError {
    /// This host can't run the engine.
    #[error("the {engine} engine can't be used on this host: {why}")]
    Unavailable {
        /// The engine's name.
        engine: &'static str,
        /// The missing requirement and how to meet it.
        why: String,
    },
    /// The engine does not support a requested feature.
    #[error("the {engine} engine does not support {feature}")]
    Lacks {
        /// The engine's name.
        engine: &'static str,
        /// The missing feature.
        feature: &'static str,
    },
    /// A host call failed or behaved unexpectedly.
    #[error("the {engine} engine failed on vCPU {vcpu}: {description}")]
    Host {
        /// The engine's name.
        engine: &'static str,
        /// The index of the vCPU.
        vcpu: u32,
        /// A description, with the guest's RIP where that helps.
        description: String,
    },
    /// The watchdog stopped the guest at a nondeterministic point.
    #[error(
        "vCPU {vcpu} ran for {ran_ms} ms without an exit and was stopped at {rip:#x}; from here on the \
         run is not deterministic. On KVM, time stands still while a guest spins: use the exact engine or \
         `--allow-nondeterminism`"
    )]
    NotDeterministic {
        /// The index of the vCPU.
        vcpu: u32,
        /// Milliseconds of host time without an exit.
        ran_ms: u64,
        /// The instruction pointer.
        rip: u64,
    },
    /// The machine could not be created from a snapshot, or when its replayed boot ended.
    #[error("cannot create the machine: {why}")]
    NotMade {
        /// The underlying error.
        why: String,
    },
    /// A restore failed partway.
    #[error("the machine is unusable after a failed snapshot restore")]
    Poisoned,
}

/// The saved state of a vCPU, restorable on any engine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VcpuSnapshot {
    /// From the exact engine: architectural state plus the TLB.
    Exact(Box<CpuSnapshot>),
    /// Architectural state only, from an engine that cannot save its TLB.
    Architectural(Box<CpuState>),
}

impl VcpuSnapshot {
    /// The architectural state.
    pub fn state(&self) -> &CpuState {
        match self {
            Self::Exact(saved) => saved.state(),
            Self::Architectural(state) => state,
        }
    }

    /// Whether this state is valid for `ram_bytes` of RAM. State from a file must be checked before
    /// it is restored.
    pub fn fits(&self, ram_bytes: u64) -> bool {
        match self {
            Self::Exact(saved) => saved.fits(ram_bytes),
            Self::Architectural(_) => true,
        }
    }
}

/// The vCPUs of one machine and the means of executing them.
///
/// *Progress* drives virtual time. On the exact engine it is retired instructions; an engine that
/// cannot count those charges its exits instead. Progress must be a deterministic function of the
/// machine's inputs.
pub trait Engine: Send {
    /// The engine's name, for reports.
    fn name(&self) -> &'static str;

    /// The number of vCPUs.
    fn vcpus(&self) -> u32;

    /// Runs `vcpu` until the bus asks it to stop, an exit needs the caller, or it has made `budget`
    /// units of progress. An engine that cannot stop inside guest code stops at the first exit that
    /// reaches the budget, which is still deterministic. Any other stop must be reported as
    /// [`EngineError::NotDeterministic`].
    ///
    /// # Errors
    /// If the engine itself failed.
    fn run(
        &mut self,
        vcpu: u32,
        memory: &mut CpuMemory,
        bus: &mut dyn Bus,
        budget: u64,
    ) -> Result<CpuExit, EngineError>;

    /// Whether `vcpu` would take a maskable interrupt now.
    fn interruptible(&self, vcpu: u32) -> bool;

    /// Whether `vcpu` would take an NMI now.
    fn nmi_acceptable(&self, vcpu: u32) -> bool;

    /// Sets or clears the request that `run` return [`CpuExit::InterruptWindow`] as soon as `vcpu` is
    /// interruptible.
    fn request_interrupt_window(&mut self, vcpu: u32, wanted: bool);

    /// Delivers the maskable interrupt `vector` and wakes the vCPU. Only for an interruptible vCPU.
    /// The result is `Some` if the delivery ended in a triple fault or in something unimplemented.
    ///
    /// # Errors
    /// If the engine itself failed.
    fn inject_interrupt(
        &mut self,
        vcpu: u32,
        memory: &mut CpuMemory,
        bus: &mut dyn Bus,
        vector: u8,
    ) -> Result<Option<CpuExit>, EngineError>;

    /// Delivers a non-maskable interrupt, as [`Self::inject_interrupt`] does.
    ///
    /// # Errors
    /// If the engine itself failed.
    fn inject_nmi(
        &mut self,
        vcpu: u32,
        memory: &mut CpuMemory,
        bus: &mut dyn Bus,
    ) -> Result<Option<CpuExit>, EngineError>;

    /// INIT: resets `vcpu` and leaves it waiting for a start-up IPI.
    ///
    /// # Errors
    /// If the engine itself failed.
    fn init(&mut self, vcpu: u32) -> Result<(), EngineError>;

    /// Delivers a start-up IPI, which a vCPU ignores unless it is waiting for one.
    ///
    /// # Errors
    /// If the engine itself failed.
    fn sipi(&mut self, vcpu: u32, vector: u8) -> Result<(), EngineError>;

    /// Units of progress that `vcpu` has made since power-on.
    fn retired(&self, vcpu: u32) -> u64;

    /// The activity state of `vcpu`: running, halted and so on.
    fn activity(&self, vcpu: u32) -> ActivityState;

    /// A copy of the architectural state of `vcpu`.
    ///
    /// # Errors
    /// If the engine itself failed.
    fn state(&self, vcpu: u32) -> Result<CpuState, EngineError>;

    /// Replaces the architectural state of `vcpu`.
    ///
    /// # Errors
    /// If the engine itself failed or does not support the state.
    fn set_state(&mut self, vcpu: u32, state: &CpuState) -> Result<(), EngineError>;

    /// Saves `vcpu` between two calls of [`Self::run`].
    ///
    /// # Errors
    /// If the engine itself failed.
    fn save(&self, vcpu: u32) -> Result<VcpuSnapshot, EngineError> {
        Ok(VcpuSnapshot::Architectural(Box::new(self.state(vcpu)?)))
    }

    /// Restores `vcpu`; RAM must be restored first. Clears any interrupt-window request. A vCPU
    /// that was saved on another engine starts with an empty TLB.
    ///
    /// # Errors
    /// If the engine itself failed or does not support the state.
    fn restore(&mut self, vcpu: u32, saved: &VcpuSnapshot) -> Result<(), EngineError> {
        self.set_state(vcpu, saved.state())?;
        self.request_interrupt_window(vcpu, false);
        Ok(())
    }

    /// Feeds all state that affects the future behavior of `vcpu` to `sink`. Equal states produce
    /// equal bytes.
    ///
    /// # Errors
    /// If the engine itself failed.
    fn hash_into(&self, vcpu: u32, sink: &mut dyn FnMut(&[u8])) -> Result<(), EngineError>;

    /// Marks pages as dirty in `memory` that only the engine knows to be written, such as those in
    /// KVM's dirty log.
    ///
    /// # Errors
    /// If the engine itself failed.
    fn collect_dirty(&mut self, memory: &mut CpuMemory) -> Result<(), EngineError>;

    /// Gives up the engine's code caches, if any, for reuse by another engine. This engine must not
    /// be used afterwards.
    fn bequeath(&mut self) -> Option<WarmCaches> {
        None
    }

    /// Sets breakpoints and watchpoints: [`Self::run`] returns [`CpuExit::Watched`] on each hit, until
    /// `vcpu` is restored or its state is set. This uses the guest's debug registers.
    ///
    /// # Errors
    /// If the engine does not support breakpoints.
    fn watch(&mut self, vcpu: u32, watched: &WatchSet) -> Result<(), EngineError> {
        let _ = (vcpu, watched);
        Err(EngineError::Lacks {
            engine: self.name(),
            feature: "breakpoints or watchpoints; use the exact engine",
        })
    }

    /// Makes the next [`Self::run`] return [`CpuExit::Paused`] before an instruction of the class
    /// `wanted`. Engines without preemption points ignore this.
    fn pause_at(&mut self, vcpu: u32, wanted: Option<PreemptionPoint>) {
        let _ = (vcpu, wanted);
    }

    /// Like [`Self::pause_at`], before a load from or a store to a page that another vCPU has written.
    fn pause_at_shared_access(&mut self, vcpu: u32) {
        let _ = vcpu;
    }

    /// Changes the general registers and RIP of a `vcpu` that the bus has stopped at a system call. Engines
    /// that do not report system calls ignore this.
    fn edit_registers(&mut self, vcpu: u32, edit: &mut dyn FnMut(&mut [u64; 16], &mut u64)) {
        let _ = (vcpu, edit);
    }

    /// Sets the coverage edges, in ascending order, after which vCPUs stop and report to the bus.
    fn watch_edges(&mut self, edges: &[u32]) {
        let _ = edges;
    }

    /// Makes the next [`Self::run`] stop and report to the bus before a user-mode store to these addresses.
    fn guard_stores(&mut self, vcpu: u32, ranges: Vec<std::ops::Range<u64>>) {
        let _ = (vcpu, ranges);
    }

    /// Halts a running `vcpu` until its next interrupt.
    fn halt(&mut self, vcpu: u32) {
        let _ = vcpu;
    }

    /// Enables or disables [coverage](EngineOptions::coverage) collection for `vcpu`.
    fn cover(&mut self, vcpu: u32, counts: bool) {
        let _ = (vcpu, counts);
    }

    /// Starts tracking whether `vcpu` writes to the pages of these linear addresses, until it is
    /// restored or its state is set.
    fn glance(&mut self, vcpu: u32, addresses: &[u64]) {
        let _ = (vcpu, addresses);
    }

    /// Whether `vcpu` may have written to a page tracked by [`Self::glance`] since the last call.
    fn glimpsed(&mut self, vcpu: u32) -> bool {
        let _ = vcpu;
        true
    }

    /// Sources of nondeterminism in this run, one line each, for the report. Empty if the engine
    /// isolates the guest from the host completely.
    fn caveats(&self) -> Vec<String> {
        Vec::new()
    }
}

/// Creates an engine with vCPU 0 in its power-on state and the others waiting for a start-up IPI.
/// The JIT, if any, stores compiled code in `code`.
///
/// # Errors
/// If this host cannot run the engine, or the engine lacks a feature of `model`.
pub(crate) fn build(
    machine: MachineModel,
    kind: EngineKind,
    model: &CpuModel,
    options: &EngineOptions,
    code: &CodeStore,
) -> Result<Box<dyn Engine>, EngineError> {
    match kind {
        EngineKind::Exact => {
            let exact = exact::ExactEngine::new(model, code, options.compile_after);
            Ok(Box::new(exact))
        }
        EngineKind::Kvm => build_kvm(machine, model, options),
    }
}

/// Creates an exact engine from the caches of a dropped one, or returns `None` if they are
/// incompatible. The caller must restore the vCPUs.
pub(crate) fn build_from_warm_caches(
    caches: WarmCaches,
    model: &CpuModel,
    options: &EngineOptions,
    code: &CodeStore,
) -> Option<Box<dyn Engine>> {
    let exact = exact::ExactEngine::from_warm_caches(caches, model, code, options.compile_after)?;
    Some(Box::new(exact))
}

#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
fn build_kvm(
    machine: MachineModel,
    model: &CpuModel,
    options: &EngineOptions,
) -> Result<Box<dyn Engine>, EngineError> {
    Ok(Box::new(kvm::KvmEngine::new(machine, model, options)?))
}

#[cfg(not(all(target_os = "linux", target_arch = "x86_64")))]
fn build_kvm(
    _machine: MachineModel,
    _model: &CpuModel,
    _options: &EngineOptions,
) -> Result<Box<dyn Engine>, EngineError> {
    Err(EngineError::Unavailable {
        engine: "kvm",
        why: "it requires x86-64 Linux".to_owned(),
    })
}

/// Test helpers for other modules.
#[cfg(test)]
pub(crate) mod tests {
    #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
    pub(crate) use super::kvm::has_kvm;
}
