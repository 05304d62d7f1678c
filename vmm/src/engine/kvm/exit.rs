//! Decoding of KVM exits from the shared `kvm_run` page, and writing the replies back.

use kvm_bindings::{KVM_EXIT_INTERNAL_ERROR, KVM_INTERNAL_ERROR_EMULATION, kvm_run};
use kvm_ioctls::{VcpuExit, VcpuFd};

/// The maximum size of an MMIO access in bytes.
const MMIO_MAX: usize = 8;

/// A decoded exit from `KVM_RUN`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum KvmExit {
    /// `count` reads of a port, `size` bytes each.
    PortRead { port: u16, size: u8, count: u32 },
    /// Writes to a port, `size` bytes each.
    PortWrite { port: u16, size: u8, bytes: Vec<u8> },
    /// An MMIO read.
    MemoryRead { gpa: u64, size: u8 },
    /// An MMIO write.
    MemoryWrite { gpa: u64, size: u8, value: u64 },
    /// RDMSR of a register that KVM does not handle.
    MsrRead { index: u32 },
    /// WRMSR of a register that KVM does not handle.
    MsrWrite { index: u32, value: u64 },
    /// HLT.
    Halt,
    /// The interrupt window opened.
    Window,
    /// The task priority was lowered.
    Priority,
    /// A triple fault.
    Shutdown,
    /// A signal interrupted `KVM_RUN`; the guest caused no exit.
    Interrupted,
    /// KVM cannot continue running the guest.
    Failed(KvmFailure),
}

/// A fatal KVM exit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum KvmFailure {
    /// KVM failed to emulate an instruction. The instruction bytes may be missing.
    Emulation(Vec<u8>),
    /// Another internal error.
    Internal { suberror: u32, data: Vec<u64> },
    /// VM entry failed.
    Entry { reason: u64 },
    /// An exit reason that this machine configuration should never produce.
    Unexpected(String),
    /// KVM_RUN itself failed.
    Call(String),
}

impl KvmFailure {
    /// Describes the failure, with the guest's RIP and any readable code bytes at that address.
    pub(super) fn describe(&self, rip: u64, code: &[u8]) -> String {
        let place = match code {
            [] => format!("{rip:#x}"),
            code => format!("{rip:#x} (bytes {code:02x?})"),
        };
        match self {
            Self::Emulation(bytes) => {
                // Prefer the bytes that KVM reports; memory may have changed since.
                let code = if bytes.is_empty() { code } else { bytes };
                format!(
                    "this host's KVM can't emulate the instruction {code:02x?} at {rip:#x} \
                     in kernel mode; run `chaosrun doctor` for details"
                )
            }
            Self::Internal { suberror, data } => {
                format!("KVM internal error {suberror} at {place}, data {data:x?}")
            }
            Self::Entry { reason } => {
                format!("VM entry failed at {place}: reason {reason:#x}")
            }
            Self::Unexpected(what) => format!("unexpected KVM exit at {place}: {what}"),
            Self::Call(why) => format!("KVM_RUN failed at {place}: {why}"),
        }
    }
}

/// The classes of exits, for counting and for charging virtual time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum KvmExitClass {
    /// A port was read or written.
    Port,
    /// An MMIO access.
    Memory,
    /// A model-specific register was read or written.
    Msr,
    /// HLT, an interrupt window, a task priority change or a shutdown.
    Other,
}

impl KvmExitClass {
    /// The number of instructions charged for such an exit. It is a constant, because the real
    /// count is not available.
    pub(super) fn cost(self) -> u64 {
        match self {
            Self::Port | Self::Memory | Self::Msr => 1000,
            Self::Other => 500,
        }
    }
}

impl KvmExit {
    /// The class of this exit; `None` if the guest did not cause it.
    pub(super) fn kind(&self) -> Option<KvmExitClass> {
        Some(match self {
            Self::PortRead { .. } | Self::PortWrite { .. } => KvmExitClass::Port,
            Self::MemoryRead { .. } | Self::MemoryWrite { .. } => KvmExitClass::Memory,
            Self::MsrRead { .. } | Self::MsrWrite { .. } => KvmExitClass::Msr,
            Self::Halt | Self::Window | Self::Priority | Self::Shutdown => KvmExitClass::Other,
            Self::Interrupted | Self::Failed(_) => return None,
        })
    }

    /// Whether the exiting instruction completes only on the next VM entry.
    pub(super) fn is_unfinished(&self) -> bool {
        matches!(
            self.kind(),
            Some(KvmExitClass::Port | KvmExitClass::Memory | KvmExitClass::Msr)
        )
    }
}

/// A little-endian number of at most eight bytes.
fn from_le_bytes(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .rev()
        .fold(0, |value, byte| value << 8 | u64::from(*byte))
}

/// Calls `KVM_RUN` and decodes the exit.
pub(super) fn enter(fd: &mut VcpuFd) -> KvmExit {
    let left = match fd.run() {
        Ok(VcpuExit::IoIn(port, data)) => {
            let size = data.len();
            (port, size, None)
        }
        Ok(VcpuExit::IoOut(port, data)) => (port, data.len(), Some(data.to_vec())),
        Ok(other) => return simple(other).unwrap_or_else(|| KvmExit::Failed(internal(fd))),
        Err(error) if matches!(error.errno(), libc::EINTR | libc::EAGAIN) => {
            return KvmExit::Interrupted;
        }
        Err(error) => return KvmExit::Failed(KvmFailure::Call(super::host::errno_message(error))),
    };
    let (port, length, written) = left;
    // SAFETY: the exit that was just taken is KVM_EXIT_IO, for which KVM fills this field in.
    let io = unsafe { fd.get_kvm_run().__bindgen_anon_1.io };
    let size = io.size;
    if !matches!(size, 1 | 2 | 4) || length != usize::from(size) * io.count as usize {
        return KvmExit::Failed(KvmFailure::Unexpected(format!(
            "an access to port {port:#x} with an unsupported size of {length} bytes"
        )));
    }
    match written {
        Some(bytes) => KvmExit::PortWrite { port, size, bytes },
        None => KvmExit::PortRead {
            port,
            size,
            count: io.count,
        },
    }
}

/// Decodes an exit other than port I/O; `None` for an internal error.
fn simple(exit: VcpuExit<'_>) -> Option<KvmExit> {
    Some(match exit {
        VcpuExit::MmioRead(gpa, data) if data.len() <= MMIO_MAX => KvmExit::MemoryRead {
            gpa,
            size: data.len() as u8,
        },
        VcpuExit::MmioWrite(gpa, data) if data.len() <= MMIO_MAX => KvmExit::MemoryWrite {
            gpa,
            size: data.len() as u8,
            value: from_le_bytes(data),
        },
        VcpuExit::X86Rdmsr(access) => KvmExit::MsrRead {
            index: access.index,
        },
        VcpuExit::X86Wrmsr(access) => KvmExit::MsrWrite {
            index: access.index,
            value: access.data,
        },
        VcpuExit::Hlt => KvmExit::Halt,
        VcpuExit::IrqWindowOpen => KvmExit::Window,
        VcpuExit::SetTpr => KvmExit::Priority,
        VcpuExit::Shutdown => KvmExit::Shutdown,
        VcpuExit::Intr => KvmExit::Interrupted,
        VcpuExit::FailEntry(reason, _) => KvmExit::Failed(KvmFailure::Entry { reason }),
        VcpuExit::InternalError => return None,
        other => KvmExit::Failed(KvmFailure::Unexpected(format!("{other:?}"))),
    })
}

/// Decodes a `KVM_EXIT_INTERNAL_ERROR`.
fn internal(fd: &mut VcpuFd) -> KvmFailure {
    let run = fd.get_kvm_run();
    if run.exit_reason != KVM_EXIT_INTERNAL_ERROR {
        return KvmFailure::Unexpected(format!("exit {}", run.exit_reason));
    }
    // SAFETY: KVM fills this field in for this exit reason.
    let error = unsafe { run.__bindgen_anon_1.internal };
    let count = (error.ndata as usize).min(error.data.len());
    let data = error.data[..count].to_vec();
    if error.suberror != KVM_INTERNAL_ERROR_EMULATION {
        return KvmFailure::Internal {
            suberror: error.suberror,
            data,
        };
    }
    // The first word has flags, of which bit 0 says that the instruction follows: its length in a byte,
    // then its bytes.
    let mut bytes: Vec<u8> = data
        .iter()
        .skip(1)
        .flat_map(|word| word.to_le_bytes())
        .collect();
    if data.first().is_none_or(|flags| flags & 1 == 0) || bytes.is_empty() {
        return KvmFailure::Emulation(Vec::new());
    }
    let length = usize::from(bytes.remove(0)).min(15);
    bytes.truncate(length);
    KvmFailure::Emulation(bytes)
}

/// Completes a port read with `bytes`. `mapping` is the size of the `kvm_run` mapping.
pub(super) fn answer_port(fd: &mut VcpuFd, bytes: &[u8], mapping: usize) {
    let run: *mut kvm_run = fd.get_kvm_run();
    // SAFETY: this is called only after KVM_EXIT_IO, for which KVM fills this field in. The range
    // is checked against the size of the mapping that starts at `run`.
    unsafe {
        let offset = (*run).__bindgen_anon_1.io.data_offset as usize;
        if offset
            .checked_add(bytes.len())
            .is_some_and(|end| end <= mapping)
        {
            let data = run.cast::<u8>().add(offset);
            std::ptr::copy_nonoverlapping(bytes.as_ptr(), data, bytes.len());
        }
    }
}

/// Completes an MMIO read. Call it only after such an exit.
pub(super) fn answer_memory(fd: &mut VcpuFd, value: u64) {
    fd.get_kvm_run().__bindgen_anon_1.mmio.data = value.to_le_bytes();
}

/// Completes an MSR access; `None` raises #GP(0). Call it only after such an exit.
pub(super) fn answer_msr(fd: &mut VcpuFd, value: Option<u64>) {
    let run = fd.get_kvm_run();
    run.__bindgen_anon_1.msr.error = u8::from(value.is_none());
    run.__bindgen_anon_1.msr.data = value.unwrap_or(0);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_failure_names_rip_and_code_bytes() {
        let failures = [
            KvmFailure::Emulation(Vec::new()),
            KvmFailure::Internal {
                suberror: 3,
                data: vec![7],
            },
            KvmFailure::Entry {
                reason: 0x8000_0021,
            },
            KvmFailure::Unexpected("nothing known".to_owned()),
            KvmFailure::Call("no such thing".to_owned()),
        ];
        for failure in failures {
            let message = failure.describe(0x1234_5678, &[0x0f, 0x0b]);
            assert!(message.contains("0x12345678"), "{message}");
            assert!(message.contains("[0f, 0b]"), "{message}");
        }
        let entry = KvmFailure::Entry {
            reason: 0x8000_0021,
        }
        .describe(0, &[]);
        assert!(entry.contains("0x80000021"), "{entry}");
    }

    #[test]
    fn exits_that_do_not_happen_are_failures_and_not_ignored() {
        let entry = simple(VcpuExit::FailEntry(0x21, 0));
        assert_eq!(
            entry,
            Some(KvmExit::Failed(KvmFailure::Entry { reason: 0x21 }))
        );
        assert_eq!(simple(VcpuExit::InternalError), None);
        for strange in [
            VcpuExit::S390Sieic,
            VcpuExit::Watchdog,
            VcpuExit::Unsupported(4711),
        ] {
            let left = simple(strange);
            assert!(
                matches!(left, Some(KvmExit::Failed(KvmFailure::Unexpected(_)))),
                "{left:?}"
            );
        }
    }
}
