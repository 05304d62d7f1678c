//! What the threads of a node's programs do, also of those that no processor is at.
//!
//! Only the guest's kernel knows its threads. So a copy of the cluster goes on for a moment, in which init
//! stops and lists them, and is thrown away.

use std::fmt::Write;

use chaosrun_vmm::CpuState;
use serde::Deserialize;
use serde_json::json;
use syscalls::Sysno;

use super::guest::in_user_mode;
use super::{DebugError, DebugOutput, DebugSession};
use crate::outcome::text;
use crate::run::guest_exec::{AddressSpaceMarker, encode_request, find_address_spaces, run};

/// How long the list may take, in nanoseconds of virtual time.
pub(super) const QUERY_TIMEOUT_NS: u64 = 5_000_000_000;
/// The processor's numbers of the general registers, with their places in Linux's `user_regs_struct`.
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

/// A line of init's.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum ThreadListLine {
    Process(GuestProcess),
    Mapped(CodeMapping),
    Thread(ThreadRecord),
}

/// A process.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct GuestProcess {
    /// Its number.
    pub process: u32,
    /// The path of its program.
    pub program: String,
    /// Keys and values of the auxiliary vector that say where things are (`getauxval(3)`).
    pub places: Vec<[u64; 2]>,
}

/// A part of a file that a program executes.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct CodeMapping {
    /// The number of the process.
    pub process: u32,
    /// The path of the file.
    pub file: String,
    /// Where it begins in memory.
    pub at: u64,
    /// Its length in bytes.
    pub length: u64,
    /// Where it begins in the file.
    pub offset: u64,
}

/// A thread, as init tells of it.
#[derive(Debug, Deserialize)]
struct ThreadRecord {
    process: u32,
    thread: u32,
    name: String,
    /// The number of the system call in which it waits; none if it runs.
    call: Option<i64>,
    registers: Option<Vec<u64>>,
    mark: Option<AddressSpaceMarker>,
}

/// A thread of a program.
#[derive(Debug, Clone)]
pub(super) struct GuestThread {
    /// The process that it belongs to.
    pub process: u32,
    /// Its number.
    pub thread: u32,
    /// Its name, or its program's.
    pub name: String,
    /// What it does, in words.
    pub activity: String,
    /// The number of the processor that is at it.
    pub runs_on: Option<usize>,
    /// What a processor would be that went on with it; none if it could not be stopped, or its memory was not
    /// found.
    pub cpu: Option<CpuState>,
}

/// All programs of a node but its init.
#[derive(Debug, Clone, Default)]
pub(super) struct ProcessTable {
    pub processes: Vec<GuestProcess>,
    pub mapped: Vec<CodeMapping>,
    pub threads: Vec<GuestThread>,
}

impl DebugSession<'_> {
    /// The programs of a node; none where that has no init of chaosrun's.
    pub(super) fn process_table(&mut self, index: usize) -> Result<ProcessTable, DebugError> {
        let cpus = self.vcpu_states(index)?;
        // In a process that init starts, this is init's own file.
        let words = ["/proc/self/exe", "threads"].map(str::to_owned);
        let (lines, spaces) = self.timeline.with_scratch_world(|world| {
            let output = run(
                world,
                index,
                encode_request(&words),
                QUERY_TIMEOUT_NS,
                &|_| false,
            )?;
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
                ThreadListLine::Thread(record) => table.threads.push(thread(record, space, &cpus)),
            }
        }
        Ok(table)
    }

    /// The threads of a node for people.
    pub(super) fn threads(&mut self, node: &str) -> Result<DebugOutput, DebugError> {
        let index = self.node(node)?;
        let threads = self.process_table(index)?.threads;
        if threads.is_empty() {
            return Err(DebugError::unavailable(format!(
                "{node} does not tell: it has to be up, to have chaosrun's init, and to run something"
            )));
        }
        let mut out = format!("{:>7} {:>7}  {:<16} does\n", "process", "thread", "name");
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
    // A processor that idles still has what it needed for the last program.
    let own = |cpu: &CpuState| {
        base != 0 && cpu.segments[4].base == base && (in_user_mode(cpu) || record.call.is_none())
    };
    let runs_on = cpus.iter().position(own);
    let does = match (runs_on, record.call) {
        (Some(vcpu), _) => format!("is on processor {vcpu}"),
        (_, None) => "wants to run".to_owned(),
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
        for (register, place) in PTRACE_REGISTER_ORDER {
            cpu.gpr[register] = registers[place];
        }
        (cpu.rip, cpu.rflags, cpu.cr3) = (registers[RIP], registers[RFLAGS], space);
        cpu.segments[1].selector = registers[CS] as u16;
        cpu.segments[2].selector = registers[SS] as u16;
        cpu.segments[4].base = base;
        // They are not asked for, and those of another thread would be believed.
        cpu.xmm = Default::default();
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
