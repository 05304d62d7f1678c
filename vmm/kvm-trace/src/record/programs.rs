//! The eBPF programs, generated for the running kernel's tracepoints.
//!
//! Tracepoints fire for every process of the host, so each program first checks the current thread. A running
//! process is recognized by its id in its own PID namespace. A command's threads are marked by the kernel as
//! it creates them, so none can run before it is traced.

use std::os::fd::OwnedFd;

use super::assembler::BpfRegister::{R0, R1, R2, R3, R4, R6, R7, R10};
use super::assembler::{BpfAssembler, BpfHelper};
use super::target::NamespacedPid;
use super::tracefs::Tracepoint;

/// The kernel's bound on thread ids.
pub(super) const PID_MAX_LIMIT: u32 = 1 << 22;

/// The offsets of the words that the programs share with the recorder.
pub(super) const ENABLED: usize = 0;
pub(super) const LOST: usize = 8;

/// A wakeup would interrupt the CPU, so recording an entry would itself cause an exit.
const BPF_RB_NO_WAKEUP: u64 = 1;

/// How a program recognizes the traced threads.
pub(super) enum ThreadSelector {
    Process(NamespacedPid),
    /// A map with one byte for each global thread id, which [`mark_new_threads`] maintains.
    Marked(OwnedFd),
}

/// A program that sends 64-bit words to `ring`: `index`, the time, the process and thread ids, and each
/// field.
pub(super) fn record_event(
    tracepoint: &Tracepoint,
    index: usize,
    threads: &ThreadSelector,
    control: &OwnedFd,
    ring: &OwnedFd,
) -> Vec<u64> {
    let mut code = BpfAssembler::default();
    code.copy(R6, R1);
    code.set_map_value(R1, control);
    code.load(8, R0, R1, ENABLED as i16);
    let disabled = code.jump_if_equal(R0, 0);
    let untraced = match threads {
        ThreadSelector::Process(process) => {
            load_current_pid(&mut code, process);
            code.jump_unless_equal(R0, process.pid)
        }
        ThreadSelector::Marked(marks) => {
            load_current_mark(&mut code, marks);
            code.jump_if_equal(R0, 0)
        }
    };

    code.set_map(R1, ring);
    code.set(R2, 8 * (3 + tracepoint.kind.fields.len() as u64));
    code.set(R3, 0);
    code.call(BpfHelper::RingbufReserve);
    let full = code.jump_if_equal(R0, 0);
    code.copy(R7, R0);
    code.set(R0, index as u64);
    code.store(8, R7, 0, R0);
    code.call(BpfHelper::KtimeGetNs);
    code.store(8, R7, 8, R0);
    code.call(BpfHelper::GetCurrentPidTgid);
    code.store(8, R7, 16, R0);
    for ((field, offset), word) in tracepoint.layout().zip(3..) {
        code.load(field.size, R0, R6, offset);
        code.store(8, R7, 8 * word, R0);
    }
    code.copy(R1, R7);
    code.set(R2, BPF_RB_NO_WAKEUP);
    code.call(BpfHelper::RingbufSubmit);
    code.exit();

    code.bind(full);
    code.set_map_value(R1, control);
    code.set(R0, 1);
    code.atomic_add(R1, LOST as i16, R0);
    code.bind(disabled);
    code.bind(untraced);
    code.finish()
}

/// A program for `task_newtask` that marks what `recorder` starts, and passes marks on to new threads and
/// optionally to child processes. It clears the mark of any other new thread, because ids are reused.
///
/// Returns `None` if the tracepoint lacks a field.
pub(super) fn mark_new_threads(
    tracepoint: &Tracepoint,
    recorder: &NamespacedPid,
    children: bool,
    marks: &OwnedFd,
) -> Option<Vec<u64>> {
    let load_field = |code: &mut BpfAssembler, name: &str| {
        let (field, offset) = tracepoint.layout().find(|(field, _)| field.name == name)?;
        code.load(field.size, R0, R6, offset);
        Some(())
    };
    let mut code = BpfAssembler::default();
    code.copy(R6, R1);
    // R7 is the new thread's mark.
    code.set(R7, 1);
    load_current_pid(&mut code, recorder);
    let is_command = code.jump_if_equal(R0, recorder.pid);
    load_current_mark(&mut code, marks);
    code.copy(R7, R0);
    if !children {
        load_field(&mut code, "clone_flags")?;
        code.mask(R0, libc::CLONE_THREAD);
        let is_thread = code.jump_unless_equal(R0, 0);
        code.set(R7, 0);
        code.bind(is_thread);
    }
    code.bind(is_command);
    load_field(&mut code, "pid")?;
    mark_address(&mut code, marks);
    code.store(1, R1, 0, R7);
    Some(code.finish())
}

/// Sets R0 to the current process's id if it is in the namespace of `process`, and to 0 otherwise.
fn load_current_pid(code: &mut BpfAssembler, process: &NamespacedPid) {
    code.set(R1, process.namespace_device);
    code.set(R2, process.namespace_inode);
    // The helper fills a `struct bpf_pidns_info { u32 pid, tgid; }`, with zeros if it fails.
    code.copy(R3, R10);
    code.add_constant(R3, -8);
    code.set(R4, 8);
    code.call(BpfHelper::GetNsCurrentPidTgid);
    code.load(4, R0, R10, -4);
}

/// Sets R0 to the current thread's mark.
fn load_current_mark(code: &mut BpfAssembler, marks: &OwnedFd) {
    code.call(BpfHelper::GetCurrentPidTgid);
    mark_address(code, marks);
    code.load(1, R0, R1, 0);
}

/// Sets R1 to the address of the mark of the thread whose id is in the low half of R0.
fn mark_address(code: &mut BpfAssembler, marks: &OwnedFd) {
    code.mask(R0, PID_MAX_LIMIT.cast_signed() - 1);
    code.set_map_value(R1, marks);
    code.add(R1, R0);
}
