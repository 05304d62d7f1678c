//! Programs that are run on a node for somebody who looks at it, and what they have found there.
//!
//! A run itself has none of them: what they do to a world is thrown away, or comes after the run's end.

use std::borrow::Cow;

use chaosrun_protocol::control::{Action, Command as Order};
use chaosrun_vmm::CpuState;
use chaosrun_vmm::machine::{Machine, MachineEvent};
use chaosrun_vmm::time::VirtTime;
use chaosrun_vmm::world::{World, WorldCommand, WorldError, WorldEventKind};
use serde::Deserialize;

use crate::property::decode::decode;
use crate::property::observation::{InitObservation, ObservationKind};

/// How long after a program's end its output is waited for, in nanoseconds of virtual time.
const OUTPUT_GRACE_NS: u64 = 50_000_000;
/// After how long it is looked what a node has said, in nanoseconds of virtual time. A node alone would else
/// go on for as long as it may.
const POLL_NS: u64 = 5_000_000;
/// What init calls a program that is run here.
const PROCESS: &str = "debug";
/// The most that is fetched at once, in bytes.
const MAX_FETCH_BYTES: usize = 512 << 20;

/// An address in a program's memory, and the word that only that has there.
pub type AddressSpaceMarker = [u64; 2];

/// Where a program of init's has what it was asked for in its memory.
#[derive(Debug, Deserialize)]
struct GuestBuffer {
    at: u64,
    length: usize,
    mark: AddressSpaceMarker,
}

/// What init is told to run a program, which is the first of these words.
pub fn encode_request(command: &[String]) -> Vec<u8> {
    let (program, args) = command.split_first().expect("there is a program");
    let request = Order {
        // No command of the run itself has it.
        id: u64::MAX,
        action: Action::Run {
            process: PROCESS.to_owned(),
            program: program.clone(),
            args: args.to_vec(),
            like: None,
        },
    };
    request.to_line().into_bytes()
}

/// What came of a program.
#[derive(Default)]
pub struct CommandOutput {
    /// What the node's console showed.
    console: Vec<u8>,
    /// How it ended, in words, if it did.
    pub end: Option<String>,
}

impl CommandOutput {
    /// The lines that the program has printed.
    pub fn lines(&self) -> impl Iterator<Item = Cow<'_, str>> {
        let lines = self.console.split(|byte| *byte == b'\n');
        let own =
            lines.filter_map(|line| line.strip_prefix(PROCESS.as_bytes())?.strip_prefix(b": "));
        own.map(|line| String::from_utf8_lossy(line.trim_ascii_end()))
    }
}

/// Has a node do what an order says, for as long in virtual time, or until it has said `enough`.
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
        let (was_running, previous_len) = (output.end.is_none(), output.console.len());
        world.step(until.min(world.now().after(POLL_NS)))?;
        for event in world.take_events() {
            match event.kind {
                _ if event.node != Some(node) => {}
                WorldEventKind::Machine(MachineEvent::Console(bytes)) => {
                    output.console.extend(bytes)
                }
                WorldEventKind::Machine(MachineEvent::Sdk(bytes)) => {
                    output.end = output.end.or_else(|| exit_description(&bytes));
                }
                WorldEventKind::Stopped(stop) => output.end = Some(stop.to_string()),
                _ => {}
            }
        }
        if was_running && output.end.is_some() {
            // Its last words may still be on their way.
            until = until.min(world.now().after(OUTPUT_GRACE_NS));
        }
        if output.console.len() > previous_len && is_done(&output) {
            break;
        }
    }
    Ok(output)
}

/// How the program ended, if a message of the node says so.
fn exit_description(message: &[u8]) -> Option<String> {
    let (_, kinds) = decode(message);
    kinds.iter().find_map(|kind| match kind {
        ObservationKind::Init(InitObservation::Ended {
            process, status, ..
        }) if process == PROCESS => Some(format!("it ended with {status}")),
        ObservationKind::Init(InitObservation::NotStarted { process, reason })
            if process == PROCESS =>
        {
            Some(format!("it was not started: {reason}"))
        }
        _ => None,
    })
}

/// Has init run a program that finds something and holds it in its memory, and takes it from there. None if
/// it found nothing, or the node does not answer. `within_ns` is virtual time.
///
/// # Errors
/// If the world fails.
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

/// For each mark the page tables of the program that has it in its place.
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
