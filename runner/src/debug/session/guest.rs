//! The debugger's commands for one node: registers, memory, disassembly, stepping and watchpoints.

use std::collections::BTreeMap;
use std::fmt::Write;

use chaosrun_simulator::replay::timeline::hits::WriteWatch;
use chaosrun_simulator::replay::timeline::transitions::in_user_mode;
use chaosrun_vmm::machine::{BreakpointSet, Machine};
use chaosrun_vmm::{ActivityState, CpuState, WatchSet};
use iced_x86::{Decoder, DecoderOptions, Formatter, IntelFormatter};
use serde_json::json;

use super::{DebugError, DebugOutput, DebugSession};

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

    /// Resolves an address, and finds a state whose page tables map it: that of a vCPU if possible.
    pub(super) fn locate(
        &mut self,
        node: &str,
        word: &str,
        process: Option<u32>,
    ) -> Result<(u64, CpuState), DebugError> {
        let (address, mut owners) = self.resolve_address(node, word, process)?;
        let index = self.node(node)?;
        let mut cpus = self.vcpu_states(index)?;
        let current = self.focused_vcpu(index).unwrap_or(current_vcpu(&cpus));
        cpus.swap(0, current);
        let first_mapping = |machine: &Machine, spaces: Vec<CpuState>| {
            spaces
                .into_iter()
                .find(|space| machine.physical_address(space, address).is_some())
        };
        owners.extend(process);
        let mut found = self
            .inspect(node, |machine| first_mapping(machine, cpus))?
            .filter(|_| owners.is_empty());
        if found.is_none() {
            let mut threads = self.process_table(index)?.threads;
            threads.retain(|thread| owners.is_empty() || owners.contains(&thread.process));
            if let Some(process) = process.filter(|_| threads.is_empty()) {
                return Err(DebugError::unavailable(format!(
                    "{node} has no process {process}"
                )));
            }
            threads
                .sort_by_key(|thread| (thread.runs_on != Some(current), thread.runs_on.is_none()));
            let spaces = threads
                .into_iter()
                .filter_map(|thread| thread.cpu)
                .collect();
            found = self.inspect(node, |machine| first_mapping(machine, spaces))?;
        }
        found
            .map(|space| (address, space))
            .ok_or_else(|| not_mapped(node, address))
    }

    /// Reads virtual memory up to the first unmapped byte, by default at the running vCPU's `rip`.
    fn read(
        &mut self,
        node: &str,
        place: Option<(u64, CpuState)>,
        length: usize,
    ) -> Result<(u64, Vec<u8>), DebugError> {
        let mut cpus = self.vcpu_states(self.node(node)?)?;
        let current = cpus.swap_remove(current_vcpu(&cpus));
        let ((from, space), mut bytes) = (place.unwrap_or((current.rip, current)), vec![0; length]);
        let length = self.inspect(node, |machine| {
            machine.read_linear(&space, from, &mut bytes)
        })?;
        bytes.truncate(length);
        if length == 0 {
            Err(not_mapped(node, from))
        } else {
            Ok((from, bytes))
        }
    }

    pub(super) fn memory(
        &mut self,
        node: &str,
        address: (u64, CpuState),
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
        address: Option<(u64, CpuState)>,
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
        let vcpu = current_vcpu(&self.vcpu_states(index)?);
        for _ in 0..count.min(COUNT_MAX) {
            if !self.step(index, vcpu, forward)? {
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

    /// Describes the current time and the node's registers, after an optional remark.
    fn stop_output(&mut self, node: &str, remark: &str) -> Result<DebugOutput, DebugError> {
        let (here, registers) = (self.position(), self.registers(node)?);
        let data = json!({ "here": here.data, "processors": registers.data });
        Ok(DebugOutput::new(here.text + remark + &registers.text, data))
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
        let found = self
            .timeline
            .find_hit(self.node(node)?, &watched.into(), true, &mut || true)?;
        let hit = found.ok_or_else(|| {
            DebugError::unavailable(format!(
                "{node} does not execute {address:#x} after the current time"
            ))
        })?;
        self.timeline.go_to(hit.time.as_nanos())?;
        self.stop_output(node, "")
    }

    /// The `written` command.
    pub(super) fn last_write(
        &mut self,
        node: &str,
        (address, space): (u64, CpuState),
        size: u64,
    ) -> Result<DebugOutput, DebugError> {
        let (index, origin) = (self.node(node)?, self.now_ns());
        let watches = WriteWatch::covering(&space, address, size);
        let translate =
            |machine: &Machine| Vec::from_iter(watches.iter().map(|watch| watch.physical(machine)));
        let stop = loop {
            // Skip a write that has just completed, so that repeating the command goes further back.
            self.timeline.go_to(self.now_ns().saturating_sub(1))?;
            let pages = self.inspect(node, translate)?;
            let found = self.timeline.find_stop(
                index,
                &BreakpointSet::default(),
                &watches,
                false,
                &mut || true,
            )?;
            self.timeline
                .go_to(found.as_ref().map_or(origin, |stop| stop.at_ns))?;
            let stop = found.ok_or_else(|| {
                DebugError::unavailable(format!(
                    "nothing writes {address:#x} on {node} before the current time. {}",
                    self.reboot_notice(index).unwrap_or_default()
                ))
            })?;
            // If the address still refers to another page, the kernel is only copying that page.
            let earlier = self.inspect(node, translate)?;
            if earlier
                .iter()
                .zip(&pages)
                .all(|(earlier, page)| earlier.is_empty() || earlier == page)
            {
                break stop;
            }
        };
        let writer = stop
            .vcpu
            .map_or("a device".to_owned(), |vcpu| format!("vCPU {vcpu}"));
        let mut output = self.stop_output(node, &format!("written by {writer}\n"))?;
        output.data["writer"] = json!(stop.vcpu);
        Ok(output)
    }
}

fn not_mapped(node: &str, address: u64) -> DebugError {
    DebugError::unavailable(format!(
        "address {address:#x} is not mapped on {node} at this time"
    ))
}

/// The first vCPU that is running, or else the first.
fn current_vcpu(cpus: &[CpuState]) -> usize {
    cpus.iter()
        .position(|cpu| cpu.activity == ActivityState::Running)
        .unwrap_or(0)
}
