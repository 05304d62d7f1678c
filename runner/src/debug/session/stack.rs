//! The functions that a thread is in.

use std::fmt::Write;

use chaosrun_vmm::CpuState;
use chaosrun_vmm::machine::Machine;
use framehop::x86_64::{CacheX86_64, UnwindRegsX86_64, UnwinderX86_64};
use framehop::{ExplicitModuleSectionInfo, Unwinder};
use serde::Serialize;

use super::files::{LoadedModule, section, symbolize};
use super::guest::in_user_mode;
use super::{DebugError, DebugOutput, DebugSession};
use crate::outcome::text;

/// The most calls that are followed.
const DEPTH_MAX: usize = 200;

/// A function that a thread is in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct StackFrame {
    /// Where it is in it, in hexadecimal digits.
    pub address: String,
    /// Its name, if that is known.
    pub function: Option<String>,
    /// The file and the line of its source, if they are known.
    pub place: Option<String>,
}

impl DebugSession<'_> {
    /// The functions that a thread of a node is in, the innermost first. Without a number it is the thread
    /// that the first processor is at that executes a program.
    ///
    /// # Errors
    /// There is no such node or thread, or the world failed.
    pub fn stack(
        &mut self,
        node: &str,
        thread: Option<u32>,
    ) -> Result<Vec<StackFrame>, DebugError> {
        let index = self.node(node)?;
        let (cpus, table) = (self.vcpu_states(index)?, self.process_table(index)?);
        let on = |number: Option<usize>| cpus.get(number?).filter(|cpu| in_user_mode(cpu));
        let mut threads = table.threads.iter();
        let found = match thread {
            Some(wanted) => threads.find(|thread| thread.thread == wanted),
            None => threads
                .filter(|thread| on(thread.runs_on).is_some())
                .min_by_key(|thread| thread.runs_on),
        };
        let found = found.ok_or_else(|| {
            DebugError::unavailable(match thread {
                Some(wanted) => format!("{node} has no thread {wanted}"),
                None => format!(
                    "no processor of {node} is in a program; `threads {node}` lists those that wait"
                ),
            })
        })?;
        let cpu = found
            .cpu
            .as_ref()
            .ok_or_else(|| DebugError::unavailable("where this thread is can't be told"))?;
        let modules = self.modules(index, found.process, &table);
        let addresses = self
            .timeline
            .inspect(index, |machine| unwind(machine, cpu, &modules))?;
        let addresses = addresses.unwrap_or_default().into_iter();
        Ok(addresses
            .flat_map(|address| symbolize(&modules, address))
            .collect())
    }

    pub(super) fn backtrace(
        &mut self,
        node: &str,
        thread: Option<u32>,
    ) -> Result<DebugOutput, DebugError> {
        let frames = self.stack(node, thread)?;
        Ok(DebugOutput::new(format_stack(&frames), frames))
    }
}

/// A stack for people, a line for each function. What calls the main function of a Rust program is left out.
#[must_use]
pub fn format_stack(frames: &[StackFrame]) -> String {
    const SHORT_BACKTRACE_MARKER: &str = "__rust_begin_short_backtrace";
    let begins = |frame: &StackFrame| {
        frame
            .function
            .as_ref()
            .is_some_and(|name| name.contains(SHORT_BACKTRACE_MARKER))
    };
    // In front of it is how it calls what it is given.
    let count = frames
        .iter()
        .position(begins)
        .map_or(frames.len(), |begins| begins.saturating_sub(1));
    let mut out = String::new();
    for (number, frame) in frames[..count].iter().enumerate() {
        let function = frame.function.as_deref().unwrap_or(&frame.address);
        let place = frame.place.as_ref().map(|place| format!(" at {place}"));
        let line = format!("{function}{}", place.unwrap_or_default());
        let _ = writeln!(out, "#{number:<3} {}", text::line(&line, 400));
    }
    out
}

/// The addresses at which a thread is in its functions, the innermost first.
fn unwind(machine: &Machine, cpu: &CpuState, modules: &[LoadedModule]) -> Vec<u64> {
    let mut unwinder = UnwinderX86_64::<Vec<u8>>::new();
    for module in modules {
        if let Some(sections) = sections(module) {
            let unwind_info =
                framehop::Module::new(String::new(), module.from..module.to, module.bias, sections);
            unwinder.add_module(unwind_info);
        }
    }
    let mut read = |address: u64| {
        let mut word = [0; 8];
        match machine.read_linear(cpu, address, &mut word) {
            8 => Ok(u64::from_le_bytes(word)),
            _ => Err(()),
        }
    };
    const RSP: usize = 4;
    const RBP: usize = 5;
    let registers = UnwindRegsX86_64::new(cpu.rip, cpu.gpr[RSP], cpu.gpr[RBP]);
    let mut cache = CacheX86_64::new();
    let mut frames = unwinder.iter_frames(cpu.rip, registers, &mut cache, &mut read);
    let mut addresses = Vec::new();
    while let Ok(Some(frame)) = frames.next() {
        addresses.push(frame.address_for_lookup());
        if addresses.len() >= DEPTH_MAX {
            break;
        }
    }
    addresses
}

/// What a file says of how its functions return.
fn sections(module: &LoadedModule) -> Option<ExplicitModuleSectionInfo<Vec<u8>>> {
    let file = object::File::parse(&module.binary.bytes[..]).ok()?;
    let part = |name: &str| section(&file, name).unzip();
    let (text, text_svma) = part(".text");
    let (eh_frame, eh_frame_svma) = part(".eh_frame");
    let (eh_frame_hdr, eh_frame_hdr_svma) = part(".eh_frame_hdr");
    let (debug_frame, _) = part(".debug_frame");
    let (_, got_svma) = part(".got");
    Some(ExplicitModuleSectionInfo {
        text,
        text_svma,
        eh_frame,
        eh_frame_svma,
        eh_frame_hdr,
        eh_frame_hdr_svma,
        debug_frame,
        got_svma,
        ..Default::default()
    })
}
