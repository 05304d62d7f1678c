//! Wrappers around single privileged instructions.

use core::arch::asm;

/// Writes a byte to an I/O port.
pub fn out8(port: u16, value: u8) {
    // SAFETY: no I/O port of the machine modifies this program's memory.
    unsafe { asm!("out dx, al", in("dx") port, in("al") value, options(nostack, preserves_flags)) };
}

/// Reads a byte from an I/O port.
pub fn in8(port: u16) -> u8 {
    let value;
    // SAFETY: as for `out8`.
    unsafe {
        asm!("in al, dx", in("dx") port, out("al") value, options(nostack, preserves_flags));
    }
    value
}

/// Yields to the other vCPUs with a port read that causes a VM exit and has no side effects.
pub fn relax() {
    in8(0x21);
}

/// Enables interrupts, halts until one arrives, and disables them again.
pub fn wait() {
    // SAFETY: the handlers preserve all registers and only update counters in memory.
    unsafe { asm!("sti", "hlt", "cli") };
}

/// Lets pending interrupts be delivered, without blocking. The two port reads force VM exits,
/// because an engine may inject interrupts only at an exit.
pub fn take_pending() {
    // SAFETY: as for `wait`. Reading the PIC's interrupt mask has no side effects.
    unsafe { asm!("sti", "nop", "in al, 0x21", "in al, 0x21", "cli", out("al") _) };
}

/// Halts with interrupts disabled. Only an NMI wakes the CPU.
pub fn halt_forever() {
    // SAFETY: halting touches no memory.
    unsafe { asm!("cli", "hlt", options(nomem, nostack)) };
}

/// Reads an MSR that is known to exist.
pub fn rdmsr(index: u32) -> u64 {
    let (low, high): (u32, u32);
    // SAFETY: reading has no effect on this program.
    unsafe {
        asm!("rdmsr", in("ecx") index, out("eax") low, out("edx") high, options(nomem, nostack));
    }
    u64::from(high) << 32 | u64::from(low)
}

/// Writes an MSR.
///
/// # Safety
/// The value must leave the CPU in a state in which this program can continue.
pub unsafe fn wrmsr(index: u32, value: u64) {
    // SAFETY: guaranteed by the caller.
    unsafe {
        asm!("wrmsr", in("ecx") index, in("eax") value as u32, in("edx") (value >> 32) as u32,
             options(nostack));
    }
}

/// EAX, EBX, ECX and EDX of a CPUID leaf.
pub fn cpuid(leaf: u32, subleaf: u32) -> [u32; 4] {
    let result = core::arch::x86_64::__cpuid_count(leaf, subleaf);
    [result.eax, result.ebx, result.ecx, result.edx]
}

/// Reads a 32-bit MMIO register.
pub fn read32(address: u64) -> u32 {
    // SAFETY: only called with the addresses of the interrupt controllers.
    unsafe { (address as *const u32).read_volatile() }
}

/// Writes a 32-bit MMIO register.
pub fn write32(address: u64, value: u32) {
    // SAFETY: as for `read32`.
    unsafe { (address as *mut u32).write_volatile(value) };
}
