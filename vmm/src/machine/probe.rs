//! Probes: callbacks through which a debugger observes a running machine.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chaosrun_x86::{BusAccess, CpuMemory, ExecutedBlock, UserContext};

use super::platform::MachinePlatform;
use super::sched::Timeslice;
use super::{BreakpointSet, Machine};
use crate::devices::DeviceDeadline;
use crate::devices::sdk::paging::AddressSpaceView;
use crate::engine::EngineError;
use crate::time::VirtTime;
use crate::trace::ThreadIdentity;

/// An observer of one node on the exact engine; see [`World::set_probe`](crate::world::World::set_probe).
///
/// It does not affect the run, unless it sets breakpoints or changes a thread's registers. Times are
/// nanoseconds of world time. A boot that is restored from the cache is not observed.
pub trait MachineProbe: Send {
    /// The breakpoints and watchpoints to set, as by [`Machine::watch`].
    fn breakpoints(&self) -> Option<&BreakpointSet> {
        None
    }

    /// The guest-physical ranges whose writes are reported. Watching them costs almost nothing.
    fn watched_ranges(&self) -> &[Range<u64>] {
        &[]
    }

    /// Whether to fill [`ProbedSlice::blocks`], which slows user code down.
    fn logs_blocks(&self) -> bool {
        false
    }

    /// Whether to fill [`ThreadIdentity::call`].
    fn describes_calls(&self) -> bool {
        false
    }

    /// Whether to call [`Self::on_store`], which makes such stores thousands of times slower.
    fn watches_stores(&self) -> bool {
        false
    }

    /// A thread is about to store to a mapped file on a disk. Changes to its registers have no effect.
    fn on_store(&mut self, _: &ProbedThread<'_>) {}

    /// The maximum length of the next slice.
    fn max_instructions(&self) -> u64 {
        u64::MAX
    }

    /// A vCPU has executed a slice of instructions.
    fn on_slice(&mut self, _: &ProbedSlice<'_>) {}

    /// A device has written the watched range with this index.
    fn on_device_write(&mut self, _at_ns: u64, _range: usize) {}

    /// A thread makes a system call, or returns to user mode for any reason.
    fn on_transition(&mut self, _: &mut ProbedThread<'_>) {}
}

/// Instructions that one vCPU has just executed.
pub struct ProbedSlice<'a> {
    /// The machine afterwards.
    pub machine: &'a Machine,
    /// Its RAM.
    pub memory: &'a CpuMemory,
    /// The index of the vCPU.
    pub vcpu: u32,
    /// The start and end of the slice.
    pub span_ns: Range<u64>,
    /// The index of a watched range that it wrote.
    pub written: Option<usize>,
    /// If it ended at a breakpoint or watchpoint, [which one](super::BreakpointHit::data).
    pub hit: Option<Option<u8>>,
    /// The user code that it executed, if that is logged.
    pub blocks: &'a [ExecutedBlock],
}

/// A thread at the boundary between user mode and the kernel.
pub struct ProbedThread<'a> {
    /// Whether it makes a system call rather than returns.
    pub is_call: bool,
    /// The time before the SYSCALL, SYSRET or IRET instruction.
    pub at_ns: u64,
    /// The index of the vCPU.
    pub vcpu: u32,
    /// Which thread it is.
    pub identity: ThreadIdentity,
    /// The general registers, in the order of their encoding. Changes take effect.
    pub regs: [u64; 16],
    /// Where it continues in user mode. A change takes effect when it returns.
    pub rip: u64,
    /// Its page table.
    pub cr3: u64,
    /// An address and bytes to write there, before the kernel executes the call.
    pub write: Option<(u64, Vec<u8>)>,
    memory: &'a CpuMemory,
}

impl ProbedThread<'_> {
    /// Reads the thread's memory. Returns `None` if any of it is not paged in.
    pub fn read(&self, address: u64, length: usize) -> Option<Vec<u8>> {
        let mut bytes = vec![0; length];
        AddressSpaceView::with_root(self.cr3)
            .read(self.memory, address, &mut bytes)
            .ok()?;
        Some(bytes)
    }
}

/// A probe that a node lends to its machine.
pub(crate) struct AttachedProbe {
    pub probe: Arc<Mutex<dyn MachineProbe>>,
    pub world_ns: Box<dyn Fn(VirtTime) -> u64 + Send + Sync>,
}

impl AttachedProbe {
    pub fn watches_stores(&self) -> bool {
        self.lock().watches_stores()
    }

    fn lock(&self) -> MutexGuard<'_, dyn MachineProbe + 'static> {
        self.probe.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl MachinePlatform {
    pub(super) fn probe_store(&mut self, at: &BusAccess, user: &UserContext<'_>, address: u64) {
        let now = self.access_time(at);
        if let Some(attached) = self.probe.as_ref().filter(|it| it.watches_stores())
            && let Some(identity) = self
                .tracer
                .as_mut()
                .and_then(|it| it.identify_store(user, address))
        {
            attached.lock().on_store(&ProbedThread {
                is_call: false,
                at_ns: (attached.world_ns)(now),
                vcpu: at.vcpu,
                identity,
                regs: *user.regs,
                rip: user.rip,
                cr3: user.cr3,
                write: None,
                memory: user.memory,
            });
        }
    }

    /// Reports a transition, and returns the registers and RIP that the probe has left.
    #[cold]
    pub(super) fn probe_transition(
        &mut self,
        at: &mut BusAccess,
        user: &UserContext<'_>,
        is_call: bool,
    ) -> Option<([u64; 16], u64)> {
        let attached = self.probe.as_ref()?;
        let mut probe = attached.lock();
        at.stop |= probe.logs_blocks();
        let mut thread = ProbedThread {
            is_call,
            at_ns: (attached.world_ns)(self.access_time(at)),
            vcpu: at.vcpu,
            identity: self
                .tracer
                .as_mut()?
                .identify(user, is_call && probe.describes_calls())?,
            regs: *user.regs,
            rip: user.rip,
            cr3: user.cr3,
            write: None,
            memory: user.memory,
        };
        probe.on_transition(&mut thread);
        if let Some((address, bytes)) = thread.write {
            self.probe_write = Some((user.cr3, address, bytes));
            at.stop = true;
        }
        Some((thread.regs, thread.rip))
    }
}

impl Machine {
    /// Applies a probe's settings, or removes those of the previous one.
    pub(crate) fn attach_probe(
        &mut self,
        attached: Option<&Arc<AttachedProbe>>,
    ) -> Result<(), EngineError> {
        self.platform.probe = attached.cloned();
        let Some(probe) = attached.map(|attached| attached.lock()) else {
            self.ram.watch_writes(&[]);
            return Ok(());
        };
        if self.engine.name() != "exact" {
            let feature = "probes for debugging; use the exact engine";
            return Err(EngineError::Lacks {
                engine: self.engine.name(),
                feature,
            });
        }
        self.ram.watch_writes(probe.watched_ranges());
        // An input may have arrived since the last run.
        drop(probe);
        self.probe_device_writes();
        Ok(())
    }

    pub(super) fn probe_device_writes(&mut self) {
        if let Some(attached) = &self.platform.probe
            && let Some(range) = self.ram.take_watched_write()
        {
            attached
                .lock()
                .on_device_write((attached.world_ns)(self.now()), range);
        }
    }

    /// Runs a timeslice, or as much of it as the probe allows, and reports it.
    #[cold]
    pub(super) fn run_probed_timeslice(
        &mut self,
        attached: &AttachedProbe,
        mut timeslice: Timeslice,
        deadline: DeviceDeadline,
        until: VirtTime,
    ) -> Result<(), EngineError> {
        let probe = attached.lock();
        let from = self.now();
        if let Some(breakpoints) = probe.breakpoints() {
            self.watch(breakpoints)?;
        }
        self.ram.log_user_blocks(probe.logs_blocks());
        timeslice.budget = timeslice.budget.min(probe.max_instructions());
        drop(probe);
        self.run_timeslice(timeslice, deadline, until)?;
        if let Some((cr3, address, bytes)) = self.platform.probe_write.take() {
            // If it fails, so does the call that needs the bytes.
            _ = AddressSpaceView::with_root(cr3).write_all(&mut self.ram, address, &bytes);
        }
        if let Some(edited) = self.platform.edited_call.take() {
            self.engine
                .edit_registers(timeslice.vcpu, &mut |regs, _| *regs = edited);
        }
        attached.lock().on_slice(&ProbedSlice {
            vcpu: timeslice.vcpu,
            span_ns: (attached.world_ns)(from)..(attached.world_ns)(self.now()),
            written: self.ram.take_watched_write(),
            hit: self.take_hits().pop().map(|hit| hit.data),
            blocks: &self.ram.log_user_blocks(false),
            memory: &self.ram,
            machine: self,
        });
        Ok(())
    }
}
