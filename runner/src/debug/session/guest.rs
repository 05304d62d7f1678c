//! The debugger's commands for one node: registers, memory, disassembly, stepping, watchpoints, and
//! running programs in the guest.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write;

use chaosrun_vmm::machine::Machine;
use chaosrun_vmm::{ActivityState, WatchSet};
use iced_x86::{Decoder, DecoderOptions, Formatter, IntelFormatter};
use serde_json::json;

use super::vcpu::{aligned_watchpoints, in_user_mode};
use super::{DebugError, DebugOutput, DebugSession};
use crate::guest_exec::{CommandOutput, encode_request, run};
use crate::outcome::text;
use crate::outcome::time::human_duration;

/// A script that runs one shell line and saves the environment and working directory for the next.
/// Each line is a separate command from the host, so no shell process persists.
const SHELL: &str = r#"state=/run/chaosrun/shell
[ -f $state ] && . $state && cd "$PWD"
eval "$1"
code=$?
export PWD
export -p > $state
exit $code"#;
/// The time limit of a command in a guest, in nanoseconds of virtual time.
const COMMAND_TIMEOUT_NS: u64 = 10_000_000_000;
/// The maximum length of an x86 instruction, in bytes.
const INSTRUCTION_MAX: usize = 15;
/// The maximum number of instructions that one command shows or steps.
const COUNT_MAX: usize = 1_000;
/// The general-purpose registers, by hardware number.
const REGISTER_NAMES: [&str; 16] = [
    "rax", "rcx", "rdx", "rbx", "rsp", "rbp", "rsi", "rdi", "r8", "r9", "r10", "r11", "r12", "r13",
    "r14", "r15",
];

impl DebugSession<'_> {
    /// Calls `inspect` with a node's machine at the current time.
    pub(super) fn inspect<R>(
        &mut self,
        node: &str,
        inspect: impl FnOnce(&Machine) -> R,
    ) -> Result<R, DebugError> {
        let index = self.node(node)?;
        let seen = self.timeline.inspect(index, inspect)?;
        seen.ok_or_else(|| DebugError::unavailable(format!("{node} is powered off")))
    }

    pub(super) fn registers(&mut self, node: &str) -> Result<DebugOutput, DebugError> {
        let cpus = self.inspect(node, Machine::cpu_states)?;
        let cpus = cpus.map_err(|error| DebugError::unavailable(error.to_string()))?;
        let (mut out, mut data) = (String::new(), Vec::new());
        for (number, cpu) in cpus.iter().enumerate() {
            let mode = match in_user_mode(cpu) {
                true => "user mode",
                false => "kernel mode",
            };
            let _ = writeln!(
                out,
                "vCPU {number}, {:?}, in {mode}, {} instructions",
                cpu.activity, cpu.retired
            );
            let special = [
                ("rip", cpu.rip),
                ("rflags", cpu.rflags),
                ("cr3", cpu.cr3),
                ("cr2", cpu.cr2),
            ];
            let _ = writeln!(
                out,
                "  rip {:016x}  rflags {:08x}  cr3 {:016x}  cr2 {:016x}",
                cpu.rip, cpu.rflags, cpu.cr3, cpu.cr2
            );
            for row in 0..4 {
                let registers = (row..16)
                    .step_by(4)
                    .map(|index| format!("  {:<3} {:016x}", REGISTER_NAMES[index], cpu.gpr[index]));
                let _ = writeln!(out, "{}", registers.collect::<String>());
            }
            let all = REGISTER_NAMES.into_iter().zip(cpu.gpr).chain(special);
            let all: BTreeMap<&str, String> = all
                .map(|(name, value)| (name, format!("{value:016x}")))
                .collect();
            data.push(json!({
                "processor": number, "activity": format!("{:?}", cpu.activity).to_lowercase(),
                "in_program": in_user_mode(cpu), "instructions": cpu.retired, "registers": all,
            }));
        }
        Ok(DebugOutput::new(out, data))
    }

    /// Reads virtual memory through the node's running vCPU, or else its first, at `address` or
    /// else at `rip`. The result ends at the first unmapped byte.
    fn read(
        &mut self,
        node: &str,
        address: Option<u64>,
        length: usize,
    ) -> Result<(u64, Vec<u8>), DebugError> {
        let mut bytes = vec![0; length];
        let read = self.inspect(node, |machine| {
            let cpus = machine.cpu_states()?;
            let runs = cpus
                .iter()
                .find(|cpu| cpu.activity == ActivityState::Running);
            let cpu = runs.unwrap_or(&cpus[0]);
            let from = address.unwrap_or(cpu.rip);
            let length_read = machine.read_linear(cpu, from, &mut bytes);
            Ok::<_, chaosrun_vmm::engine::EngineError>((from, length_read))
        })?;
        let (from, length_read) =
            read.map_err(|error| DebugError::unavailable(error.to_string()))?;
        bytes.truncate(length_read);
        match bytes.is_empty() {
            true => Err(DebugError::unavailable(format!(
                "address {from:#x} is not mapped on {node} at this time"
            ))),
            false => Ok((from, bytes)),
        }
    }

    pub(super) fn memory(
        &mut self,
        node: &str,
        address: u64,
        length: u64,
    ) -> Result<DebugOutput, DebugError> {
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        let (from, bytes) = self.read(node, Some(address), length)?;
        let mut out = String::new();
        for (row, bytes) in bytes.chunks(16).enumerate() {
            let digits: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            let seen = |byte: &u8| match byte {
                b' '..=b'~' => char::from(*byte),
                _ => '.',
            };
            let seen: String = bytes.iter().map(seen).collect();
            let at = from.wrapping_add(16 * row as u64);
            let _ = writeln!(out, "{at:016x}  {:<47}  {seen}", digits.join(" "));
        }
        let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let data = json!({ "address": format!("{from:016x}"), "bytes": digits });
        Ok(DebugOutput::new(out, data))
    }

    pub(super) fn disassemble(
        &mut self,
        node: &str,
        address: Option<u64>,
        count: usize,
    ) -> Result<DebugOutput, DebugError> {
        let count = count.min(COUNT_MAX);
        let (from, bytes) = self.read(node, address, count.max(1) * INSTRUCTION_MAX)?;
        let mut formatter = IntelFormatter::new();
        let decoder = Decoder::with_ip(64, &bytes, from, DecoderOptions::NONE);
        let (mut out, mut data) = (String::new(), Vec::new());
        for instruction in decoder.into_iter().take(count) {
            let mut text = String::new();
            formatter.format(&instruction, &mut text);
            let address = format!("{:016x}", instruction.ip());
            let _ = writeln!(out, "{address}  {text}");
            data.push(json!({ "address": address, "instruction": text }));
        }
        Ok(DebugOutput::new(out, data))
    }

    /// The `step` command: steps the node's running vCPU, or else its first, `count` times.
    pub(super) fn steps(
        &mut self,
        node: &str,
        count: usize,
        forward: bool,
    ) -> Result<DebugOutput, DebugError> {
        let index = self.node(node)?;
        let cpus = self.vcpu_states(index)?;
        let runs = cpus
            .iter()
            .position(|cpu| cpu.activity == ActivityState::Running);
        for _ in 0..count.min(COUNT_MAX) {
            if !self.step(index, runs.unwrap_or(0), forward)? {
                let direction = if forward { "after" } else { "before" };
                return Err(DebugError::unavailable(format!(
                    "{node} executes no instruction {direction} the current time"
                )));
            }
        }
        let (here, next) = (self.position(), self.disassemble(node, None, 1)?);
        let data = json!({ "here": here.data, "next": next.data });
        Ok(DebugOutput::new(here.text + &next.text, data))
    }

    /// Seeks to the next or previous hit of a breakpoint or watchpoint.
    fn seek(
        &mut self,
        node: &str,
        watched: WatchSet,
        forward: bool,
    ) -> Result<DebugOutput, DebugError> {
        let index = self.node(node)?;
        let found = self
            .timeline
            .find_hit(index, &watched.into(), forward, &mut || true)?;
        let Some(hit) = found else {
            let when = if forward { "after" } else { "before" };
            return Err(DebugError::unavailable(format!(
                "{node} hits no breakpoint or watchpoint {when} the current time"
            )));
        };
        self.timeline.go_to(hit.time.as_nanos())?;
        let (here, registers) = (self.position(), self.registers(node)?);
        let data = json!({ "here": here.data, "processors": registers.data });
        Ok(DebugOutput::new(here.text + &registers.text, data))
    }

    pub(super) fn run_until_address(
        &mut self,
        node: &str,
        address: u64,
    ) -> Result<DebugOutput, DebugError> {
        let watched = WatchSet {
            code: vec![address],
            data: Vec::new(),
        };
        self.seek(node, watched, true)
    }

    pub(super) fn last_write(
        &mut self,
        node: &str,
        address: u64,
        size: u64,
    ) -> Result<DebugOutput, DebugError> {
        let data = aligned_watchpoints(address, size, false);
        if data.len() > WatchSet::DATA_MAX {
            return Err(DebugError::unavailable(
                "cannot watch that many bytes at once; use a smaller size or an aligned address",
            ));
        }
        let code = Vec::new();
        self.seek(node, WatchSet { code, data }, false)
    }

    /// The `run` command: runs a program on a node in a copy of the cluster, and discards the copy.
    pub(super) fn run(
        &mut self,
        node: &str,
        command: &[String],
    ) -> Result<DebugOutput, DebugError> {
        let index = self.node(node)?;
        let order = encode_request(command);
        let output = self
            .timeline
            .with_scratch_world(|world| run(world, index, order, COMMAND_TIMEOUT_NS, &|_| false))?;
        Ok(format_command_output(&output, false))
    }

    /// Runs one shell line on a node in a copy of the cluster. Files, variables and the working
    /// directory persist for the next line. The recorded run is unchanged.
    ///
    /// # Errors
    /// The node does not exist, or the simulation failed.
    pub fn shell(&mut self, node: &str, line: &str) -> Result<DebugOutput, DebugError> {
        let index = self.node(node)?;
        let order = encode_request(&["sh", "-c", SHELL, "sh", line].map(str::to_owned));
        let output = self
            .timeline
            .divert(|world| run(world, index, order, COMMAND_TIMEOUT_NS, &|_| false))?;
        Ok(format_command_output(&output, true))
    }
}

/// Formats a command's output and exit status. In a shell, a successful status is omitted.
fn format_command_output(output: &CommandOutput, in_shell: bool) -> DebugOutput {
    let lines: Vec<Cow<'_, str>> = output.lines().collect();
    let mut out: String = lines
        .iter()
        .map(|line| text::short_line(line) + "\n")
        .collect();
    let data = json!({ "lines": lines, "end": output.end });
    match &output.end {
        Some(end) if in_shell && end.ends_with("exit code 0") => {}
        Some(end) => out.push_str(&format!("[{end}]\n")),
        None => {
            let within = human_duration(COMMAND_TIMEOUT_NS);
            out.push_str(&format!(
                "[the command did not finish within {within}; the node must be up and run \
                 chaosrun's init]\n"
            ));
        }
    }
    DebugOutput::new(out, data)
}
