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
mod registers;
mod resume;
mod thread_locals;

pub(crate) use connection::GdbStream;

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::net::TcpStream;
use std::rc::Rc;

use breakpoints::WatchedObject;
use chaosrun_outcome::outcome::text;
use chaosrun_simulator::replay::timeline::transitions::in_user_mode;
use chaosrun_vmm::machine::Machine;
use chaosrun_vmm::{CpuState, Watchpoint};
use condition::AgentExpression;
use connection::{GdbConnection, LastPacket, TLS_QUERY};
use files::DebuggedProgram;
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
    ReverseCont, ReverseContOps, ReverseStep, ReverseStepOps,
};
use gdbstub::target::ext::breakpoints::{BreakpointsOps, WatchKind};
use gdbstub::target::ext::exec_file::ExecFileOps;
use gdbstub::target::ext::host_io::HostIoOps;
use gdbstub::target::ext::monitor_cmd::{ConsoleOutput, MonitorCmd, MonitorCmdOps};
use gdbstub::target::ext::section_offsets::{Offsets, SectionOffsets, SectionOffsetsOps};
use gdbstub::target::ext::thread_extra_info::{ThreadExtraInfo, ThreadExtraInfoOps};
use gdbstub::target::{Target, TargetError, TargetResult};
use registers::{GdbRegisters, GuestArch};
use resume::ResumeAction;

use super::files::guest_at;
use super::threads::{GuestThread, ProcessTable};
use super::{DebugError, DebugSession};

/// The maximum packet size, in bytes.
const PACKET_MAX: usize = 1 << 17;

/// The maximum number of earlier event times at which to search for a program's load address.
const BASE_PROBES_MAX: usize = 30;

/// The gdbstub target for one node.
struct GdbTarget<'s, 'a> {
    session: &'s mut DebugSession<'a>,
    node: usize,
    /// The conditions of each breakpoint, by address. A breakpoint triggers if it has none or if
    /// any holds.
    breakpoints: BTreeMap<u64, Vec<AgentExpression>>,
    /// The vCPU of each of gdb's first threads.
    vcpus: Vec<usize>,
    /// For each of those, the user thread that gdb last saw in it.
    last_user_threads: Vec<Option<(u64, u64)>>,
    /// The write watchpoints, by address and length.
    write_watches: BTreeMap<(u64, u64), WatchedObject>,
    /// Whether one of them caused the current stop.
    is_at_write: bool,
    /// The address space that gdb last read, to which a new watchpoint belongs.
    last_read: Option<CpuState>,
    /// A message to print at the next stop.
    notice: Option<String>,
    /// The result of [`Self::find_static_loader_hook`], once it is known. gdb reads that word as zero.
    loader_hook: Option<Option<u64>>,
    /// The aligned ranges that are watched for reads.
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
    original_registers: BTreeMap<usize, GdbRegisters>,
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
        let cpus = self.vcpu_states(node).unwrap_or_default();
        let mut vcpus = Vec::from_iter(0..self.plan.nodes[node].vcpus as usize);
        // gdb starts in the first thread.
        vcpus.sort_by_key(|vcpu| {
            (
                !cpus.get(*vcpu).is_some_and(in_user_mode),
                Some(*vcpu) != self.focused_vcpu(node),
            )
        });
        let program = DebuggedProgram::of(&running, vcpus[0]);
        let mut target = GdbTarget {
            session: self,
            last_user_threads: vec![None; vcpus.len()],
            vcpus,
            write_watches: BTreeMap::new(),
            is_at_write: false,
            last_read: None,
            notice: None,
            loader_hook: None,
            node,
            breakpoints: BTreeMap::new(),
            watchpoints: Vec::new(),
            watch_kinds: Vec::new(),
            packet: LastPacket::default(),
            action: ResumeAction::Continue { forward: true },
            base,
            waiting: Vec::new(),
            threads_at_ns: None,
            program,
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

    /// If the session is at a failing call, the guest whose crate or binary makes it; an empty name for any
    /// other program.
    pub(crate) fn failing_guest(&mut self, node: &str) -> Option<String> {
        let node = self.node(node).ok()?;
        let (vcpu, table) = (self.focused_vcpu(node)?, self.process_table(node).ok()?);
        Some(
            guest_at(&table.current_process(Some(vcpu))?.program)
                .unwrap_or_default()
                .to_owned(),
        )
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
        cpus.into_iter().nth(self.vcpu_of(tid)?)
    }

    fn vcpu_of(&self, tid: Tid) -> Option<usize> {
        self.vcpus.get(tid.get() - 1).copied()
    }

    /// Discards the modified copy of the cluster, unless changed registers show that gdb is calling
    /// a function.
    fn return_to_run(&mut self) -> Result<(), DebugError> {
        if self.session.timeline.is_diverted() {
            let cpus = self.session.vcpu_states(self.node)?;
            let mut left = self.original_registers.iter();
            if left.all(|(vcpu, before)| {
                cpus.get(*vcpu).map(GdbRegisters::of).as_ref() == Some(before)
            }) {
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
        if let Some(notice) = target.notice.take() {
            connection.print(&notice);
        }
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
    type Arch = GuestArch;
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
    fn read_registers(&mut self, into: &mut GdbRegisters, tid: Tid) -> TargetResult<(), Self> {
        let cpu = self.cpu(tid).ok_or(TargetError::NonFatal)?;
        *into = GdbRegisters::of(&cpu);
        Ok(())
    }

    fn write_registers(&mut self, from: &GdbRegisters, tid: Tid) -> TargetResult<(), Self> {
        // Only a vCPU in user mode can call a function. A descheduled thread's registers are in
        // kernel memory.
        let cpu = self.cpu(tid).filter(in_user_mode);
        let cpu = cpu.filter(|_| self.waiting_thread(tid).is_none());
        let mut cpu = cpu.ok_or(TargetError::NonFatal)?;
        let before = GdbRegisters::of(&cpu);
        from.apply_to(&mut cpu);
        if before == GdbRegisters::of(&cpu) {
            return Ok(());
        }
        let vcpu = self.vcpu_of(tid).ok_or(TargetError::NonFatal)?;
        let changed = self.modify(|machine| machine.set_cpu_state(vcpu as u32, &cpu))?;
        self.original_registers.entry(vcpu).or_insert(before);
        changed.map_err(|_| TargetError::NonFatal)
    }

    fn read_addrs(&mut self, from: u64, data: &mut [u8], tid: Tid) -> TargetResult<usize, Self> {
        let query = self
            .packet
            .borrow()
            .strip_prefix(TLS_QUERY)
            .map(<[u8]>::to_vec);
        if let Some((query, reply)) = query.zip(data.first_chunk_mut()) {
            *reply = self
                .thread_local_address(&query)
                .ok_or(TargetError::NonFatal)?
                .to_be_bytes();
            return Ok(reply.len());
        }
        if data.len() == 8 {
            let hook = self
                .loader_hook
                .unwrap_or_else(|| self.find_static_loader_hook());
            if *self.loader_hook.insert(hook) == Some(from) {
                data.fill(0);
                return Ok(8);
            }
        }
        // gdb reads a watched value through the thread that wrote it, which may be another process's.
        let mut watches = self.write_watches.iter().filter(|_| self.is_at_write);
        let watch = watches.find(|((address, length), _)| from.wrapping_sub(*address) < *length);
        let by = watch
            .map(|(_, watch)| watch.space.clone())
            .or_else(|| self.cpu(tid))
            .ok_or(TargetError::NonFatal)?;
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
                self.last_read = Some(by);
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
        self.refresh_threads();
        let waiting = self.waiting.iter().map(|waiting| waiting.thread as usize);
        let mut all = Vec::from_iter((1..=self.vcpus.len()).chain(waiting));
        // gdb starts in the first thread, which should not be the kernel.
        if !self.cpu(Tid::MIN).as_ref().is_some_and(in_user_mode) {
            all.rotate_left(self.vcpus.len());
        }
        all.into_iter().filter_map(Tid::new).for_each(is_active);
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
            None => format!("vCPU {}", self.vcpu_of(tid).unwrap_or(0)),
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
        self.action = ResumeAction::Step { tid, forward: true };
        Ok(())
    }
}

impl ReverseStep<Tid> for GdbTarget<'_, '_> {
    fn reverse_step(&mut self, tid: Tid) -> Result<(), DebugError> {
        self.action = ResumeAction::Step {
            tid,
            forward: false,
        };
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
