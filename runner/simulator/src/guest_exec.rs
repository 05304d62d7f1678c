//! Running a program in a guest from the host, for the debugger and for collecting files.
//!
//! These programs are never part of a run: the caller either restores a snapshot afterwards or runs
//! them after the run's end. Unlike the debugger's injected system calls, they also work on KVM.

use std::borrow::Cow;

use chaosrun_protocol::control::{Action, Command as Order};
use chaosrun_vmm::CpuState;
use chaosrun_vmm::machine::{Machine, MachineEvent};
use chaosrun_vmm::time::VirtTime;
use chaosrun_vmm::world::{World, WorldCommand, WorldError, WorldEventKind};
use serde::Deserialize;

use crate::property::decode::decode;
use crate::property::observation::{InitObservation, ObservationKind, ProcessExitStatus};

/// How long to wait for remaining output after a program has ended, in virtual time.
const OUTPUT_GRACE_NS: u64 = 50_000_000;
/// The interval at which the program's output is polled, in virtual time. Without it, a world with
/// a single node would run to the timeout in one window.
const POLL_NS: u64 = 5_000_000;
/// The process name under which init runs these programs.
const PROCESS: &str = "debug";
const NOT_STARTED: &str = "cannot start the program";
/// The limit on the data of one [`fetch`].
const MAX_FETCH_BYTES: usize = 512 << 20;

/// Identifies a process's address space: a virtual address, and the 64-bit value that only this
/// process has there.
pub type AddressSpaceMarker = [u64; 2];

/// The location of a result that one of init's helper programs holds in its memory.
#[derive(Debug, Deserialize)]
struct GuestBuffer {
    at: u64,
    length: usize,
    mark: AddressSpaceMarker,
}

/// Encodes the request that makes init run `command`, whose first element is the program.
pub fn encode_request(command: &[String]) -> Vec<u8> {
    encode_named_request(PROCESS, command)
}

/// Like [`encode_request`], for a process whose output and end [`run`] must not take for its own.
pub fn encode_named_request(process: &str, command: &[String]) -> Vec<u8> {
    let (program, args) = command.split_first().expect("the command is not empty");
    let request = Order {
        // No request of the run itself has this ID.
        id: u64::MAX,
        action: Action::Run {
            process: process.to_owned(),
            program: program.clone(),
            args: args.to_vec(),
            like: None,
        },
    };
    request.to_line().into_bytes()
}

/// The output and exit status of a program run in a guest.
#[derive(Default)]
pub struct CommandOutput {
    /// The node's console output while the program ran.
    console: Vec<u8>,
    /// A description of how the program ended, if it did.
    pub end: Option<String>,
    status: Option<ProcessExitStatus>,
    failed_to_start: bool,
}

impl CommandOutput {
    /// The output of a command that could not be started.
    pub fn not_started(reason: &str) -> Self {
        Self {
            end: Some(format!("{NOT_STARTED}: {reason}")),
            failed_to_start: true,
            ..Self::default()
        }
    }

    /// Whether the command could not be started.
    pub fn failed_to_start(&self) -> bool {
        self.failed_to_start
    }

    /// The exit code, unless the command was killed or has not ended.
    pub fn exit_code(&self) -> Option<u8> {
        match self.status? {
            ProcessExitStatus::Code(code) => code.try_into().ok(),
            ProcessExitStatus::Signal(_) => None,
        }
    }

    /// The lines that the program printed.
    pub fn lines(&self) -> impl Iterator<Item = Cow<'_, str>> {
        let lines = self.console.split(|byte| *byte == b'\n');
        let own =
            lines.filter_map(|line| line.strip_prefix(PROCESS.as_bytes())?.strip_prefix(b": "));
        own.map(|line| String::from_utf8_lossy(line.trim_ascii_end()))
    }
}

/// Sends a request from [`encode_request`] to a node, and runs the world until the program ends,
/// `is_done` accepts its output, or `within_ns` of virtual time have passed.
pub fn run(
    world: &mut World,
    node: usize,
    bytes: Vec<u8>,
    within_ns: u64,
    is_done: &dyn Fn(&CommandOutput) -> bool,
) -> Result<CommandOutput, WorldError> {
    let mut output = CommandOutput::default();
    let mut until = VirtTime(world.now().as_nanos().saturating_add(within_ns));
    drop(world.take_events());
    world.command(WorldCommand::Control { node, bytes })?;
    while world.now() < until {
        let was_running = output.end.is_none();
        let previous_len = output.console.len();
        world.step(until.min(world.now().after(POLL_NS)))?;
        for event in world.take_events() {
            match event.kind {
                _ if event.node != Some(node) => {}
                WorldEventKind::Machine(MachineEvent::Console(bytes)) => {
                    output.console.extend(bytes)
                }
                WorldEventKind::Machine(MachineEvent::Sdk(bytes)) if output.end.is_none() => {
                    note_end(&bytes, &mut output)
                }
                WorldEventKind::Stopped(stop) => output.end = Some(stop.to_string()),
                _ => {}
            }
        }
        if was_running && output.end.is_some() {
            // Its last output may still be in transit.
            until = until.min(world.now().after(OUTPUT_GRACE_NS));
        }
        if output.console.len() > previous_len && is_done(&output) {
            break;
        }
    }
    Ok(output)
}

/// Notes how the program ended, if this SDK message reports that.
fn note_end(message: &[u8], output: &mut CommandOutput) {
    for kind in decode(message).1 {
        match kind {
            ObservationKind::Init(InitObservation::Ended {
                process, status, ..
            }) if process == PROCESS => {
                output.end = Some(format!("the program ended with {status}"));
                output.status = Some(status);
            }
            ObservationKind::Init(InitObservation::NotStarted { process, reason })
                if process == PROCESS =>
            {
                output.end = CommandOutput::not_started(&reason).end;
                output.failed_to_start = true;
            }
            _ => {}
        }
    }
}

/// Runs one of init's helper programs, which leaves its result in guest memory, and reads the
/// result from there. Returns `None` if there is no result within `within_ns` of virtual time.
///
/// # Errors
/// Fails if the VMM fails.
pub fn fetch(
    world: &mut World,
    node: usize,
    argv: &[String],
    within_ns: u64,
) -> Result<Option<Vec<u8>>, WorldError> {
    let output = run(world, node, encode_request(argv), within_ns, &|output| {
        output.lines().next().is_some()
    })?;
    let line = output.lines().next();
    let Some(buffer) = line.and_then(|line| serde_json::from_str::<GuestBuffer>(&line).ok()) else {
        return Ok(None);
    };
    let found = world.inspect(node, |machine| {
        let by = CpuState {
            cr3: find_address_spaces(machine, &[Some(buffer.mark)])[0]?,
            ..machine.cpu_states().ok()?.swap_remove(0)
        };
        let mut bytes = vec![0; buffer.length.min(MAX_FETCH_BYTES)];
        let read = machine.read_linear(&by, buffer.at, &mut bytes);
        (read == buffer.length).then_some(bytes)
    })?;
    Ok(found.flatten())
}

/// For each marker, finds the page table root (CR3) of the process that contains it.
pub fn find_address_spaces(
    machine: &Machine,
    marks: &[Option<AddressSpaceMarker>],
) -> Vec<Option<u64>> {
    let cpus = machine.cpu_states().unwrap_or_default();
    let Some(cpu) = cpus.first() else {
        return vec![None; marks.len()];
    };
    let tables = machine.address_spaces(cpu);
    let has = |table: u64, [address, word]: AddressSpaceMarker| {
        let by = CpuState {
            cr3: table,
            ..cpu.clone()
        };
        let mut bytes = [0; 8];
        machine.read_linear(&by, address, &mut bytes) == 8 && u64::from_le_bytes(bytes) == word
    };
    let space = |mark: &Option<AddressSpaceMarker>| {
        let mark = (*mark)?;
        tables.iter().copied().find(|table| has(*table, mark))
    };
    marks.iter().map(space).collect()
}
