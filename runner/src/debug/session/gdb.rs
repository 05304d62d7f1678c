//! A gdb remote stub for one node, with reverse execution. gdb sees each vCPU as a thread, and each
//! descheduled user thread as another.
//!
//! The recorded run is read-only. When gdb writes registers or memory, as it does to call a
//! function, the writes go to a copy of the cluster. The copy is discarded when gdb resumes with
//! the original registers.

mod breakpoints;
mod condition;
mod connection;
mod files;

pub(crate) use connection::GdbStream;

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::net::TcpStream;
use std::num::NonZeroUsize;
use std::rc::Rc;

use chaosrun_vmm::machine::{BreakpointHit, Machine};
use chaosrun_vmm::{CpuState, WatchSet, Watchpoint};
use gdbstub::common::{Signal, Tid};
use gdbstub::conn::ConnectionExt;
use gdbstub::outputln;
use gdbstub::stub::run_blocking::{BlockingEventLoop, Event, WaitForStopReasonError};
use gdbstub::stub::{GdbStub, MultiThreadStopReason as StopReason};
use gdbstub::target::ext::auxv::AuxvOps;
use gdbstub::target::ext::base::BaseOps;
use gdbstub::target::ext::base::multithread::{
    MultiThreadBase, MultiThreadResume, MultiThreadResumeOps, MultiThreadSchedulerLocking,
    MultiThreadSchedulerLockingOps, MultiThreadSingleStep, MultiThreadSingleStepOps,
};
use gdbstub::target::ext::base::reverse_exec::{
    ReplayLogPosition, ReverseCont, ReverseContOps, ReverseStep, ReverseStepOps,
};
use gdbstub::target::ext::breakpoints::{BreakpointsOps, WatchKind};
use gdbstub::target::ext::exec_file::ExecFileOps;
use gdbstub::target::ext::host_io::HostIoOps;
use gdbstub::target::ext::monitor_cmd::{ConsoleOutput, MonitorCmd, MonitorCmdOps};
use gdbstub::target::ext::section_offsets::{Offsets, SectionOffsets, SectionOffsetsOps};
use gdbstub::target::ext::thread_extra_info::{ThreadExtraInfo, ThreadExtraInfoOps};
use gdbstub::target::{Target, TargetError, TargetResult};
use gdbstub_arch::x86::X86_64_SSE;
use gdbstub_arch::x86::reg::{X86_64CoreRegs, X86SegmentRegs};

use super::threads::{GuestThread, ProcessTable};
use super::vcpu::in_user_mode;
use super::{DebugError, DebugSession};
use crate::outcome::text;
use condition::AgentExpression;
use connection::{GdbConnection, LastPacket};
use files::DebuggedProgram;

/// The hardware register numbers, in gdb's order.
const GDB_REGISTER_ORDER: [usize; 16] = [0, 3, 1, 2, 6, 7, 5, 4, 8, 9, 10, 11, 12, 13, 14, 15];

/// The maximum packet size, in bytes.
const PACKET_MAX: usize = 1 << 17;

/// The maximum number of earlier event times at which to search for a program's load address.
const BASE_PROBES_MAX: usize = 30;

/// gdb's pending resume request.
#[derive(Debug, Clone, Copy)]
enum ResumeAction {
    Continue {
        forward: bool,
    },
    Step {
        vcpu: usize,
        forward: bool,
    },
    /// A step of a descheduled thread: runs until an instruction at its current `rip` executes.
    Resume {
        rip: u64,
        forward: bool,
    },
}

/// The gdbstub target for one node.
struct GdbTarget<'s, 'a> {
    session: &'s mut DebugSession<'a>,
    node: usize,
    /// The conditions of each breakpoint, by address. A breakpoint triggers if it has none or if
    /// any holds.
    breakpoints: BTreeMap<u64, Vec<AgentExpression>>,
    /// The aligned ranges that are watched.
    watchpoints: Vec<Watchpoint>,
    /// For each entry of `watchpoints`, the address and kind that gdb requested.
    watch_kinds: Vec<(u64, WatchKind)>,
    /// The last packet received from gdb.
    packet: LastPacket,
    action: ResumeAction,
    base: Option<u64>,
    /// The descheduled threads, as of `threads_at_ns`.
    waiting: Vec<GuestThread>,
    threads_at_ns: Option<u64>,
    /// The program to describe to gdb, if gdb was not started with one.
    program: Option<DebuggedProgram>,
    /// The files that gdb has opened, by descriptor.
    open: Vec<Option<Rc<Vec<u8>>>>,
    /// The original registers of the vCPUs that gdb has modified.
    original_registers: BTreeMap<usize, X86_64CoreRegs>,
}

impl DebugSession<'_> {
    /// Serves a node to gdb until it disconnects.
    ///
    /// If gdb `has_program`, `base` is the load address of a position-independent executable.
    /// Otherwise the stub tells gdb which program is running and serves the guest's files.
    ///
    /// # Errors
    /// The node does not exist, the connection broke, or the simulation failed.
    pub fn serve_gdb(
        &mut self,
        node: &str,
        has_program: bool,
        base: Option<u64>,
        connection: TcpStream,
    ) -> Result<(), DebugError> {
        // This only lowers the latency, and a broken socket fails the first read.
        let _ = connection.set_nodelay(true);
        self.serve_gdb_on(node, has_program, base, Box::new(connection))
    }

    pub(crate) fn serve_gdb_on(
        &mut self,
        node: &str,
        has_program: bool,
        base: Option<u64>,
        connection: Box<dyn GdbStream>,
    ) -> Result<(), DebugError> {
        let node = self.node(node)?;
        let running = match has_program {
            true => ProcessTable::default(),
            // A node that is off or has its own init cannot list its processes.
            false => self.process_table(node).unwrap_or_default(),
        };
        let mut target = GdbTarget {
            session: self,
            node,
            breakpoints: BTreeMap::new(),
            watchpoints: Vec::new(),
            watch_kinds: Vec::new(),
            packet: LastPacket::default(),
            action: ResumeAction::Continue { forward: true },
            base,
            waiting: Vec::new(),
            threads_at_ns: None,
            program: DebuggedProgram::of(&running),
            open: Vec::new(),
            original_registers: BTreeMap::new(),
        };
        // gdb transfers files in chunks of half the packet size.
        let wire = GdbConnection::new(connection, Rc::clone(&target.packet));
        let stub = GdbStub::builder(wire).packet_buffer_size(PACKET_MAX);
        let stub = stub.build().expect("the packet buffer can be allocated");
        match stub.run_blocking::<GdbEventLoop<'_, '_>>(&mut target) {
            Ok(_) => Ok(()),
            Err(error) => Err(DebugError::unavailable(format!(
                "the connection to gdb failed: {error}"
            ))),
        }
    }

    /// Finds the load address of a position-independent executable on a node. It is visible only
    /// while the program is on a vCPU, so this tries the current time and then the node's recent
    /// events. Returns `None` if the program has fixed addresses or was not found.
    ///
    /// # Errors
    /// The node does not exist, or the simulation failed.
    pub fn load_address(&mut self, node: &str, program: &[u8]) -> Result<Option<u64>, DebugError> {
        /// The ELF type of a position-independent executable.
        const ET_DYN: Option<&u8> = Some(&3);
        let (index, now) = (self.node(node)?, self.now_ns());
        let Some(elf_header) = program.get(..64).filter(|_| program.get(16) == ET_DYN) else {
            return Ok(None);
        };
        let events = self.outcome.events.iter().rev();
        let earlier =
            events.filter(|event| event.node.as_deref() == Some(node) && event.vtime_ns <= now);
        let mut times: Vec<u64> = earlier
            .map(|event| event.vtime_ns)
            .take(BASE_PROBES_MAX)
            .collect();
        times.insert(0, now);
        let mut found = None;
        for time in times {
            self.timeline.go_to(time)?;
            let search = |machine: &chaosrun_vmm::machine::Machine| {
                let cpus = machine.cpu_states().unwrap_or_default();
                cpus.iter()
                    .find_map(|cpu| machine.find_linear(cpu, elf_header))
            };
            found = self.timeline.inspect(index, search)?.flatten();
            if found.is_some() {
                break;
            }
        }
        self.timeline.go_to(now)?;
        Ok(found)
    }
}

impl GdbTarget<'_, '_> {
    /// Performs the pending resume action and returns the stop reason. Returns `None` if
    /// `keep_running` interrupted it.
    fn run_until_stop(
        &mut self,
        keep_running: &mut dyn FnMut() -> bool,
    ) -> Result<Option<StopReason<u64>>, DebugError> {
        self.return_to_run()?;
        let (forward, vcpu) = match self.action {
            ResumeAction::Continue { forward } | ResumeAction::Resume { forward, .. } => {
                (forward, None)
            }
            ResumeAction::Step { vcpu, forward } => (forward, Some(vcpu)),
        };
        let back = match self.action {
            ResumeAction::Resume { rip, .. } => Some(rip),
            ResumeAction::Continue { .. } | ResumeAction::Step { .. } => None,
        };
        let stop_points = self.stop_points(back);
        if let Some(vcpu) = vcpu {
            let stepped = self.session.step(self.node, vcpu, forward)?;
            return Ok(Some(match stepped {
                true => StopReason::SignalWithThread {
                    tid: vcpu_tid(vcpu),
                    signal: Signal::SIGTRAP,
                },
                false => end_of_recording(forward),
            }));
        }
        let mut interrupted = false;
        let found = match stop_points.what == WatchSet::default() {
            true => None,
            false => {
                let mut keep_running = || {
                    interrupted = interrupted || !keep_running();
                    !interrupted
                };
                let timeline = &mut self.session.timeline;
                timeline.find_hit(self.node, &stop_points, forward, &mut keep_running)?
            }
        };
        let Some(hit) = found else {
            if interrupted {
                return Ok(None);
            }
            let to = if forward {
                self.session.timeline.end_ns()
            } else {
                0
            };
            self.session.timeline.go_to(to)?;
            return Ok(Some(end_of_recording(forward)));
        };
        self.session.timeline.go_to(hit.time.as_nanos())?;
        if hit.data.is_some() && !forward {
            // In reverse, stop before the write took effect.
            self.session.step(self.node, hit.vcpu as usize, false)?;
        }
        Ok(Some(self.stop_reason(hit)))
    }

    /// Updates the list of descheduled threads for the current time.
    fn refresh_threads(&mut self) {
        let now = self.session.now_ns();
        if self.threads_at_ns == Some(now) {
            return;
        }
        self.threads_at_ns = Some(now);
        // A node that is off or has its own init cannot list its threads.
        let mut threads = self
            .session
            .process_table(self.node)
            .unwrap_or_default()
            .threads;
        threads.retain(|thread| thread.runs_on.is_none() && thread.cpu.is_some());
        self.waiting = threads;
    }

    fn waiting_thread(&self, tid: Tid) -> Option<&GuestThread> {
        let mut waiting = self.waiting.iter();
        waiting.find(|thread| thread.thread as usize == tid.get())
    }

    /// The registers of a gdb thread: those of a vCPU, or the saved ones of a descheduled thread.
    fn cpu(&mut self, tid: Tid) -> Option<CpuState> {
        if let Some(thread) = self.waiting_thread(tid) {
            return thread.cpu.clone();
        }
        let cpus = self.session.vcpu_states(self.node).ok()?;
        cpus.into_iter().nth(tid.get() - 1)
    }

    /// The action that single-steps a gdb thread.
    fn step_action(&self, tid: Tid, forward: bool) -> ResumeAction {
        match self
            .waiting_thread(tid)
            .and_then(|thread| thread.cpu.as_ref())
        {
            Some(cpu) => ResumeAction::Resume {
                rip: cpu.rip,
                forward,
            },
            None => ResumeAction::Step {
                vcpu: tid.get() - 1,
                forward,
            },
        }
    }

    /// Discards the modified copy of the cluster, unless changed registers show that gdb is calling
    /// a function.
    fn return_to_run(&mut self) -> Result<(), DebugError> {
        if self.session.timeline.is_diverted() {
            let cpus = self.session.vcpu_states(self.node)?;
            let mut left = self.original_registers.iter();
            if left.all(|(vcpu, before)| cpus.get(*vcpu).map(registers).as_ref() == Some(before)) {
                self.session.timeline.return_to_run()?;
            }
        }
        Ok(())
    }

    /// Applies `change` to the node in a copy of the cluster.
    fn modify<R>(
        &mut self,
        change: impl FnOnce(&mut Machine) -> R,
    ) -> Result<R, TargetError<DebugError>> {
        if !self.session.timeline.is_diverted() {
            self.original_registers.clear();
        }
        let node = self.node;
        let changed = self
            .session
            .timeline
            .divert(|world| world.modify(node, change));
        // A node that is still booting cannot be modified.
        changed.ok().flatten().ok_or(TargetError::NonFatal)
    }

    fn stop_reason(&self, hit: BreakpointHit) -> StopReason<u64> {
        let tid = vcpu_tid(hit.vcpu as usize);
        let data = hit
            .data
            .and_then(|data| self.watch_kinds.get(usize::from(data)));
        match data {
            Some(&(addr, kind)) => StopReason::Watch { tid, kind, addr },
            None => StopReason::SwBreak(tid),
        }
    }
}

/// The stop reason for reaching the end, or the start, of the recording.
fn end_of_recording(forward: bool) -> StopReason<u64> {
    let pos = match forward {
        true => ReplayLogPosition::End,
        false => ReplayLogPosition::Begin,
    };
    StopReason::ReplayLog { tid: None, pos }
}

/// Converts a vCPU's registers to gdb's layout.
fn registers(cpu: &CpuState) -> X86_64CoreRegs {
    let [es, cs, ss, ds, fs, gs] = cpu.segments.map(|segment| u32::from(segment.selector));
    X86_64CoreRegs {
        regs: GDB_REGISTER_ORDER.map(|register| cpu.gpr[register]),
        rip: cpu.rip,
        eflags: cpu.rflags as u32,
        segments: X86SegmentRegs {
            cs,
            ss,
            ds,
            es,
            fs,
            gs,
        },
        xmm: cpu
            .xmm
            .map(|[low, high]| u128::from(high) << 64 | u128::from(low)),
        mxcsr: cpu.mxcsr,
        ..Default::default()
    }
}

/// The gdb thread id of a vCPU. Thread ids start at 1.
fn vcpu_tid(vcpu: usize) -> Tid {
    NonZeroUsize::MIN.saturating_add(vcpu)
}

/// The gdbstub event loop, which runs the node while polling the connection for an interrupt.
struct GdbEventLoop<'s, 'a>(PhantomData<(&'s (), &'a ())>);

impl<'s, 'a: 's> BlockingEventLoop for GdbEventLoop<'s, 'a> {
    type Target = GdbTarget<'s, 'a>;
    type Connection = GdbConnection;
    type StopReason = StopReason<u64>;

    fn wait_for_stop_reason(
        target: &mut Self::Target,
        connection: &mut GdbConnection,
    ) -> Result<Event<StopReason<u64>>, WaitForStopReasonError<DebugError, std::io::Error>> {
        let stopped = target.run_until_stop(&mut || matches!(connection.peek(), Ok(None)));
        match stopped.map_err(WaitForStopReasonError::Target)? {
            Some(reason) => Ok(Event::TargetStopped(reason)),
            None => Ok(Event::IncomingData(
                connection
                    .read()
                    .map_err(WaitForStopReasonError::Connection)?,
            )),
        }
    }

    fn on_interrupt(_: &mut Self::Target) -> Result<Option<StopReason<u64>>, DebugError> {
        Ok(Some(StopReason::Signal(Signal::SIGINT)))
    }
}

impl Target for GdbTarget<'_, '_> {
    type Arch = X86_64_SSE;
    type Error = DebugError;

    fn base_ops(&mut self) -> BaseOps<'_, Self::Arch, Self::Error> {
        BaseOps::MultiThread(self)
    }

    fn support_breakpoints(&mut self) -> Option<BreakpointsOps<'_, Self>> {
        Some(self)
    }

    fn support_monitor_cmd(&mut self) -> Option<MonitorCmdOps<'_, Self>> {
        Some(self)
    }

    fn support_exec_file(&mut self) -> Option<ExecFileOps<'_, Self>> {
        match self.program {
            Some(_) => Some(self),
            None => None,
        }
    }

    fn support_auxv(&mut self) -> Option<AuxvOps<'_, Self>> {
        match self.program {
            Some(_) => Some(self),
            None => None,
        }
    }

    fn support_host_io(&mut self) -> Option<HostIoOps<'_, Self>> {
        match self.program {
            Some(_) => Some(self),
            None => None,
        }
    }

    fn support_section_offsets(&mut self) -> Option<SectionOffsetsOps<'_, Self>> {
        match self.base {
            Some(_) => Some(self),
            None => None,
        }
    }
}

impl SectionOffsets for GdbTarget<'_, '_> {
    fn get_section_offsets(&mut self) -> Result<Offsets<u64>, DebugError> {
        Ok(Offsets::Segments {
            text_seg: self.base.unwrap_or(0),
            data_seg: None,
        })
    }
}

impl MultiThreadBase for GdbTarget<'_, '_> {
    fn read_registers(&mut self, into: &mut X86_64CoreRegs, tid: Tid) -> TargetResult<(), Self> {
        let cpu = self.cpu(tid).ok_or(TargetError::NonFatal)?;
        *into = registers(&cpu);
        Ok(())
    }

    fn write_registers(&mut self, from: &X86_64CoreRegs, tid: Tid) -> TargetResult<(), Self> {
        // Only a vCPU in user mode can call a function. A descheduled thread's registers are in
        // kernel memory.
        let cpu = self.cpu(tid).filter(in_user_mode);
        let cpu = cpu.filter(|_| self.waiting_thread(tid).is_none());
        let mut cpu = cpu.ok_or(TargetError::NonFatal)?;
        let before = registers(&cpu);
        if before == *from {
            return Ok(());
        }
        for (register, value) in GDB_REGISTER_ORDER.into_iter().zip(from.regs) {
            cpu.gpr[register] = value;
        }
        cpu.rip = from.rip;
        cpu.rflags = u64::from(from.eflags);
        cpu.xmm = from.xmm.map(|value| [value as u64, (value >> 64) as u64]);
        cpu.mxcsr = from.mxcsr;
        let vcpu = tid.get() - 1;
        let changed = self.modify(|machine| machine.set_cpu_state(vcpu as u32, &cpu))?;
        self.original_registers.entry(vcpu).or_insert(before);
        changed.map_err(|_| TargetError::NonFatal)
    }

    fn read_addrs(&mut self, from: u64, data: &mut [u8], tid: Tid) -> TargetResult<usize, Self> {
        let by = self.cpu(tid).ok_or(TargetError::NonFatal)?;
        // An idle vCPU may have another process's page tables, so also try those of the debugged
        // program.
        let program_cpu = self
            .program
            .as_ref()
            .and_then(|program| program.cpu.clone());
        let program_cpu = program_cpu.filter(|_| !in_user_mode(&by));
        for by in std::iter::once(by).chain(program_cpu) {
            let node = self.node;
            let read = self
                .session
                .timeline
                .inspect(node, |machine| machine.read_linear(&by, from, data));
            if let Ok(Some(length @ 1..)) = read {
                return Ok(length);
            }
        }
        Err(TargetError::NonFatal)
    }

    fn write_addrs(&mut self, to: u64, data: &[u8], tid: Tid) -> TargetResult<(), Self> {
        let by = self.cpu(tid).ok_or(TargetError::NonFatal)?;
        match self.modify(|machine| machine.write_linear(&by, to, data))? {
            written if written == data.len() => Ok(()),
            _ => Err(TargetError::NonFatal),
        }
    }

    fn list_active_threads(&mut self, is_active: &mut dyn FnMut(Tid)) -> Result<(), DebugError> {
        let vcpus = self.session.plan.nodes[self.node].vcpus as usize;
        (0..vcpus).for_each(|vcpu| is_active(vcpu_tid(vcpu)));
        self.refresh_threads();
        for waiting in &self.waiting {
            NonZeroUsize::new(waiting.thread as usize)
                .into_iter()
                .for_each(&mut *is_active);
        }
        Ok(())
    }

    fn support_thread_extra_info(&mut self) -> Option<ThreadExtraInfoOps<'_, Self>> {
        Some(self)
    }

    fn support_resume(&mut self) -> Option<MultiThreadResumeOps<'_, Self>> {
        Some(self)
    }
}

impl ThreadExtraInfo for GdbTarget<'_, '_> {
    fn thread_extra_info(&self, tid: Tid, into: &mut [u8]) -> Result<usize, DebugError> {
        let description = match self.waiting_thread(tid) {
            Some(thread) => format!("{}, {}", text::line(&thread.name, 16), thread.activity),
            None => format!("vCPU {}", tid.get() - 1),
        };
        let length = description.len().min(into.len());
        into[..length].copy_from_slice(&description.as_bytes()[..length]);
        Ok(length)
    }
}

impl MultiThreadResume for GdbTarget<'_, '_> {
    fn resume(&mut self) -> Result<(), DebugError> {
        Ok(())
    }

    fn clear_resume_actions(&mut self) -> Result<(), DebugError> {
        self.action = ResumeAction::Continue { forward: true };
        Ok(())
    }

    fn set_resume_action_continue(&mut self, _: Tid, _: Option<Signal>) -> Result<(), DebugError> {
        Ok(())
    }

    fn support_single_step(&mut self) -> Option<MultiThreadSingleStepOps<'_, Self>> {
        Some(self)
    }

    fn support_scheduler_locking(&mut self) -> Option<MultiThreadSchedulerLockingOps<'_, Self>> {
        Some(self)
    }

    fn support_reverse_step(&mut self) -> Option<ReverseStepOps<'_, Tid, Self>> {
        Some(self)
    }

    fn support_reverse_cont(&mut self) -> Option<ReverseContOps<'_, Tid, Self>> {
        Some(self)
    }
}

impl MultiThreadSchedulerLocking for GdbTarget<'_, '_> {
    /// Accepts and ignores scheduler locking: in a recording, the other threads do what they did.
    fn set_resume_action_scheduler_lock(&mut self) -> Result<(), DebugError> {
        Ok(())
    }
}

impl MultiThreadSingleStep for GdbTarget<'_, '_> {
    fn set_resume_action_step(&mut self, tid: Tid, _: Option<Signal>) -> Result<(), DebugError> {
        self.action = self.step_action(tid, true);
        Ok(())
    }
}

impl ReverseStep<Tid> for GdbTarget<'_, '_> {
    fn reverse_step(&mut self, tid: Tid) -> Result<(), DebugError> {
        self.action = self.step_action(tid, false);
        Ok(())
    }
}

impl ReverseCont<Tid> for GdbTarget<'_, '_> {
    fn reverse_cont(&mut self) -> Result<(), DebugError> {
        self.action = ResumeAction::Continue { forward: false };
        Ok(())
    }
}

impl MonitorCmd for GdbTarget<'_, '_> {
    /// Runs a debugger prompt command for gdb's `monitor`.
    fn handle_monitor_cmd(
        &mut self,
        line: &[u8],
        mut out: ConsoleOutput<'_>,
    ) -> Result<(), DebugError> {
        // These commands inspect the recorded run, not gdb's modified copy.
        self.session.timeline.return_to_run()?;
        let line = String::from_utf8_lossy(line);
        let output = match self.session.execute_line(&line) {
            Ok(output) => output.unwrap_or_default().text,
            Err(why) => why.to_string(),
        };
        outputln!(out, "{}", output.trim_end());
        Ok(())
    }
}
