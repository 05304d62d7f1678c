//! Lists a guest's processes and threads, including descheduled threads and their registers.
//!
//! Only the guest kernel knows its threads. So a copy of the cluster runs briefly while init stops
//! and lists them, and is then discarded.

use std::fmt::Write;

use chaosrun_language::plan::model::EngineSetting;
use chaosrun_outcome::outcome::text;
use chaosrun_simulator::guest_exec::{
    AddressSpaceMarker, encode_request, find_address_spaces, run,
};
use chaosrun_simulator::replay::timeline::transitions::in_user_mode;
use chaosrun_simulator::run::probes::SharedProbe;
use chaosrun_vmm::CpuState;
use serde::Deserialize;
use serde_json::json;
use syscalls::Sysno;

use super::exit_guard::{ExitGuard, pause_thread};
use super::{DebugError, DebugOutput, DebugSession};

/// The time limit for a query to init, in nanoseconds of virtual time.
pub(super) const QUERY_TIMEOUT_NS: u64 = 5_000_000_000;
/// Pairs of a hardware register number and its index in Linux's `user_regs_struct`.
const PTRACE_REGISTER_ORDER: [(usize, usize); 16] = [
    (15, 0),
    (14, 1),
    (13, 2),
    (12, 3),
    (5, 4),
    (3, 5),
    (11, 6),
    (10, 7),
    (9, 8),
    (8, 9),
    (0, 10),
    (1, 11),
    (2, 12),
    (6, 13),
    (7, 14),
    (4, 19),
];
const RIP: usize = 16;
const CS: usize = 17;
const RFLAGS: usize = 18;
const SS: usize = 20;
const FS_BASE: usize = 21;

/// One JSON line of init's thread listing.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum ThreadListLine {
    Process(GuestProcess),
    Mapped(CodeMapping),
    Thread(ThreadRecord),
}

/// A user process in a guest.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct GuestProcess {
    /// The process id.
    pub process: u32,
    /// The path of its executable.
    pub program: String,
    /// The key-value pairs of its auxiliary vector that hold addresses (`getauxval(3)`).
    pub places: Vec<[u64; 2]>,
}

/// An executable file mapping of a process.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct CodeMapping {
    /// The process id.
    pub process: u32,
    /// The file's path in the guest.
    pub file: String,
    /// The start address.
    pub at: u64,
    /// The length in bytes.
    pub length: u64,
    /// The offset in the file.
    pub offset: u64,
}

/// A thread as init reports it.
#[derive(Debug, Deserialize)]
struct ThreadRecord {
    process: u32,
    thread: u32,
    name: String,
    /// The number of the system call in which it is blocked; `None` if it is runnable.
    call: Option<i64>,
    registers: Option<Vec<u64>>,
    mark: Option<AddressSpaceMarker>,
}

/// A user thread in a guest.
#[derive(Debug, Clone)]
pub(super) struct GuestThread {
    /// The process id.
    pub process: u32,
    /// The thread id.
    pub thread: u32,
    /// The thread's name, which defaults to that of its program.
    pub name: String,
    /// A description of its state, such as the system call in which it is blocked.
    pub activity: String,
    /// The vCPU that is running it.
    pub runs_on: Option<usize>,
    /// Its user-mode registers; `None` if init could not stop it or its address space was not
    /// found.
    pub cpu: Option<CpuState>,
}

/// All processes of a node except init, with their code mappings and threads.
#[derive(Debug, Clone, Default)]
pub(super) struct ProcessTable {
    pub processes: Vec<GuestProcess>,
    pub mapped: Vec<CodeMapping>,
    pub threads: Vec<GuestThread>,
}

impl ProcessTable {
    /// The process in whose address space `cpu` is.
    pub fn process_of(&self, cpu: &CpuState) -> Option<&GuestProcess> {
        let shares_space = |thread: &&GuestThread| {
            thread
                .cpu
                .as_ref()
                .is_some_and(|own| own.cr3 >> 12 == cpu.cr3 >> 12)
        };
        let thread = self.threads.iter().find(shares_space)?;
        self.processes
            .iter()
            .find(|it| it.process == thread.process)
    }

    /// The process on the `preferred` vCPU, or else any that is running, or else the first.
    pub fn current_process(&self, preferred: Option<usize>) -> Option<&GuestProcess> {
        let thread = self
            .threads
            .iter()
            .min_by_key(|it| (it.runs_on.is_none(), it.runs_on != preferred))?;
        self.processes
            .iter()
            .find(|it| it.process == thread.process)
    }
}

impl DebugSession<'_> {
    /// Queries init for a node's processes. The table is empty if the node does not run chaosrun's
    /// init.
    pub(super) fn process_table(&mut self, index: usize) -> Result<ProcessTable, DebugError> {
        let cpus = self.vcpu_states(index)?;
        // Without an entry for system calls there are no programs, and init would answer after the boot.
        if cpus[0].msrs.lstar == 0 {
            return Ok(ProcessTable::default());
        }
        let focus = self.focused_vcpu(index);
        let table = self.query_init(index, &cpus, focus)?;
        // A running process that is missing may have crashed before init could list it.
        let is_missing = |cpu: &CpuState| in_user_mode(cpu) && table.process_of(cpu).is_none();
        if let (None, Some(vcpu)) = (focus, cpus.iter().position(is_missing)) {
            let held = self.query_init(index, &cpus, Some(vcpu))?;
            if held.process_of(&cpus[vcpu]).is_some() {
                return Ok(held);
            }
        }
        Ok(table)
    }

    /// Has init list the processes in a copy of the cluster. The thread on the vCPU `paused` does not run.
    fn query_init(
        &mut self,
        index: usize,
        cpus: &[CpuState],
        paused: Option<usize>,
    ) -> Result<ProcessTable, DebugError> {
        // In a child of init, this path is init's executable.
        let words = ["/proc/self/exe", "threads"].map(str::to_owned);
        let is_exact = self.plan.nodes[index].engine != EngineSetting::Kvm;
        let (lines, spaces) = self.timeline.with_scratch_world(|world| {
            if let Some(vcpu) = paused {
                world.modify(index, |machine| pause_thread(machine, vcpu))?;
            }
            world.set_probe(
                index,
                SharedProbe::new(ExitGuard::default())
                    .handle()
                    .filter(|_| is_exact),
            );
            let output = run(
                world,
                index,
                encode_request(&words),
                QUERY_TIMEOUT_NS,
                &|_| false,
            );
            world.set_probe(index, None);
            let output = output?;
            let lines = output
                .lines()
                .filter_map(|line| serde_json::from_str(&line).ok());
            let lines: Vec<ThreadListLine> = lines.collect();
            let marks: Vec<Option<AddressSpaceMarker>> = lines
                .iter()
                .map(|line| match line {
                    ThreadListLine::Thread(record) => record.mark,
                    _ => None,
                })
                .collect();
            let spaces = world.inspect(index, |machine| find_address_spaces(machine, &marks))?;
            Ok((lines, spaces.unwrap_or_default()))
        })?;
        let mut table = ProcessTable::default();
        for (line, space) in lines.into_iter().zip(spaces) {
            match line {
                ThreadListLine::Process(process) => table.processes.push(process),
                ThreadListLine::Mapped(mapped) => table.mapped.push(mapped),
                ThreadListLine::Thread(record) => table.threads.push(thread(record, space, cpus)),
            }
        }
        Ok(table)
    }

    /// The `threads` command.
    pub(super) fn threads(&mut self, node: &str) -> Result<DebugOutput, DebugError> {
        let index = self.node(node)?;
        let threads = self.process_table(index)?.threads;
        if threads.is_empty() {
            return Err(DebugError::unavailable(format!(
                "cannot list the threads of {node}: the node must be up, use chaosrun's init \
                 and run a program. If that program has crashed, use `goto call`"
            )));
        }
        let mut out = format!("{:>7} {:>7}  {:<16} state\n", "process", "thread", "name");
        let mut data = Vec::new();
        for GuestThread {
            process,
            thread,
            name,
            activity: does,
            runs_on,
            cpu,
        } in &threads
        {
            let at = cpu.as_ref().map(|cpu| format!("{:#x}", cpu.rip));
            let _ = writeln!(
                out,
                "{process:>7} {thread:>7}  {:<16} {does:<24} {}",
                text::line(name, 16),
                at.as_deref().unwrap_or_default()
            );
            data.push(json!({
                "process": process, "thread": thread, "name": name, "does": does, "processor": runs_on,
                "address": at,
            }));
        }
        Ok(DebugOutput::new(out, data))
    }
}

fn thread(record: ThreadRecord, space: Option<u64>, cpus: &[CpuState]) -> GuestThread {
    let registers = record
        .registers
        .filter(|registers| registers.len() > FS_BASE);
    let base = registers.as_ref().map_or(0, |registers| registers[FS_BASE]);
    // An idle vCPU keeps the FS base of its last thread, so a matching base alone is not enough.
    let is_running_it = |cpu: &CpuState| {
        // Forked processes have the same base.
        base != 0
            && cpu.segments[4].base == base
            && space.is_none_or(|space| space >> 12 == cpu.cr3 >> 12)
            && (in_user_mode(cpu) || record.call.is_none())
    };
    let runs_on = cpus.iter().position(is_running_it);
    let does = match (runs_on, record.call) {
        (Some(vcpu), _) => format!("running on vCPU {vcpu}"),
        (_, None) => "runnable".to_owned(),
        (_, Some(call)) => {
            let known = usize::try_from(call).ok().and_then(Sysno::new);
            known.map_or("waits".to_owned(), |call| {
                format!("waits in {}", call.name())
            })
        }
    };
    let exact = runs_on
        .map(|vcpu| &cpus[vcpu])
        .filter(|cpu| in_user_mode(cpu));
    let later = registers.zip(space).map(|(registers, space)| {
        let mut cpu = cpus[0].clone();
        for (register, index) in PTRACE_REGISTER_ORDER {
            cpu.gpr[register] = registers[index];
        }
        (cpu.rip, cpu.rflags, cpu.cr3) = (registers[RIP], registers[RFLAGS], space);
        cpu.segments[1].selector = registers[CS] as u16;
        cpu.segments[2].selector = registers[SS] as u16;
        cpu.segments[4].base = base;
        // init does not report vector registers. Clear them rather than show another thread's.
        (cpu.xmm, cpu.ymm_high) = Default::default();
        cpu
    });
    GuestThread {
        process: record.process,
        thread: record.thread,
        name: record.name,
        activity: does,
        runs_on,
        cpu: exact.cloned().or(later),
    }
}
