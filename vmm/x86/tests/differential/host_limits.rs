//! Cases that cannot be run on the host CPU or kernel, each with the reason.

use std::sync::OnceLock;

use iced_x86::{CpuidFeature, Instruction, Mnemonic as M, OpKind};

use crate::builder::{self, RSP};
use crate::layout::WINDOW;
use crate::state::{DiffCase, apply_patches};
use chaosrun_cpu_vendor::{Quirk, Vendor, host};

/// The size of a cache line. A locked access must not cross one if the kernel detects split locks.
const LINE: u64 = 64;

/// The alignment check flag.
const AC: u64 = 1 << 18;

/// The reason why `case` is not run on the host, if any.
pub fn skip_reason(case: &DiffCase, background: &[u8]) -> Option<&'static str> {
    let instruction = builder::decode(&case.native_bytes(), case.regs.rip, case.bits);
    if returns_to_checks(case, &instruction, background) {
        return Some(
            "IRET that pops AC off a misaligned stack: an Intel processor raises #AC \
             although AC was clear, which Linux takes for a split lock and answers \
             by putting the thread to sleep, again and again",
        );
    }
    let address = builder::memory_address(case, &instruction)?;
    if takes_misaligned_digest(&instruction, address) {
        return Some(Quirk::MisalignedSha.reason());
    }
    splits_lock(&instruction, address).then_some(
        "locked access across cache lines: this host's kernel has split locks raise \
         #AC, and slows the thread or ends it",
    )
}

/// Whether the host accepts a misaligned SHA operand on which the emulator faults, so that there is
/// nothing to compare.
pub fn takes_misaligned_digest(instruction: &Instruction, address: u64) -> bool {
    instruction.cpuid_features() == [CpuidFeature::SHA]
        && !address.is_multiple_of(16)
        && host() == Vendor::Amd
}

/// Whether an IRET pops flags with AC set from a misaligned stack.
fn returns_to_checks(case: &DiffCase, instruction: &Instruction, background: &[u8]) -> bool {
    let size = match instruction.mnemonic() {
        M::Iret => 2,
        M::Iretd => 4,
        M::Iretq => 8,
        _ => return false,
    };
    let mut window = background.to_vec();
    apply_patches(case, &mut window);
    let stack = case.regs.gpr[RSP];
    let flags = stack.wrapping_add(2 * size).wrapping_sub(WINDOW);
    let byte = usize::try_from(flags)
        .ok()
        .and_then(|at| window.get(at + 2));
    let checks = byte.is_some_and(|byte| u64::from(*byte) << 16 & AC != 0);
    checks && size > 2 && !stack.is_multiple_of(size)
}

/// Whether the instruction makes a split-lock access on a host that detects them.
pub fn splits_lock(instruction: &Instruction, address: u64) -> bool {
    let exchanges = instruction.mnemonic() == M::Xchg && instruction.op0_kind() == OpKind::Memory;
    let locked = instruction.has_lock_prefix() || exchanges;
    let size = instruction.memory_size().size() as u64;
    locked && address % LINE + size > LINE && has_cpu_flag("split_lock_detect")
}

/// Whether Linux lists a feature or a bug of the host's processor.
pub fn has_cpu_flag(flag: &str) -> bool {
    static CPUINFO: OnceLock<String> = OnceLock::new();
    let cpuinfo =
        CPUINFO.get_or_init(|| std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default());
    cpuinfo.split_whitespace().any(|word| word == flag)
}
