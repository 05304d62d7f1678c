//! The CPU's interface to the rest of the machine: MMIO, port I/O, the TSC, and the MSRs that
//! belong to the local APIC.

use crate::CpuMemory;

/// A user thread that enters or leaves the kernel.
#[non_exhaustive]
pub struct UserContext<'a> {
    /// The general registers, in the order of their encoding.
    pub regs: &'a mut [u64; 16],
    /// The address at which the thread continues in user mode.
    pub rip: u64,
    /// The thread's page table.
    pub cr3: u64,
    /// IA32_KERNEL_GS_BASE.
    pub kernel_gs_base: u64,
    /// IA32_LSTAR, the kernel's entry point.
    pub lstar: u64,
    /// The machine's RAM.
    pub memory: &'a CpuMemory,
}

/// The context of one bus access: which vCPU makes it, and when.
///
/// Time is measured in retired instructions, the only clock that a CPU has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BusAccess {
    /// The index of the virtual CPU that makes the access.
    pub vcpu: u32,
    /// Instructions that the vCPU retired before the accessing instruction.
    pub retired: u64,
    /// Set by the bus to make [`crate::Cpu::run`] return after this instruction, for example
    /// because an interrupt became pending or a timer was reprogrammed.
    pub stop: bool,
}

/// The machine as the CPU sees it. Sizes are in bytes (1, 2, 4 or 8); values are zero-extended.
pub trait Bus {
    /// Reads `size` bytes at guest-physical address `gpa`, which is not RAM.
    fn read_mmio(&mut self, at: &mut BusAccess, gpa: u64, size: u8) -> u64;
    /// Writes `size` bytes at guest-physical address `gpa`, which is not RAM.
    fn write_mmio(&mut self, at: &mut BusAccess, gpa: u64, size: u8, value: u64);
    /// Reads an I/O port (`size` 1, 2 or 4).
    fn read_port(&mut self, at: &mut BusAccess, port: u16, size: u8) -> u32;
    /// Writes an I/O port (`size` 1, 2 or 4).
    fn write_port(&mut self, at: &mut BusAccess, port: u16, size: u8, value: u32);
    /// Reads a model-specific register that the CPU itself does not own: IA32_APIC_BASE,
    /// IA32_TSC_DEADLINE, the x2APIC range. `None` raises #GP(0).
    fn read_msr(&mut self, at: &mut BusAccess, index: u32) -> Option<u64>;
    /// Writes one of the MSRs of [`Self::read_msr`]. `false` raises #GP(0).
    fn write_msr(&mut self, at: &mut BusAccess, index: u32, value: u64) -> bool;
    /// Whether the local APIC is enabled (IA32_APIC_BASE.EN). CPUID reports this.
    fn apic_enabled(&mut self, _: &mut BusAccess) -> bool {
        true
    }
    /// Reads the time stamp counter, before IA32_TSC_ADJUST is added. This access cannot stop the
    /// CPU.
    fn read_tsc(&mut self, at: &mut BusAccess) -> u64;
    /// Reports that IA32_TSC_ADJUST changed to `adjust`, which moves pending TSC deadlines.
    fn tsc_adjusted(&mut self, at: &mut BusAccess, adjust: u64);
    /// Reads CR8, the task priority of the local APIC.
    fn read_cr8(&mut self, at: &mut BusAccess) -> u64;
    /// Writes CR8. Only the low four bits are significant.
    fn write_cr8(&mut self, at: &mut BusAccess, value: u64);
    /// A 64-bit random number for RDRAND and RDSEED.
    fn random(&mut self, at: &mut BusAccess) -> u64;
    /// Reports a SYSCALL, before the kernel's first instruction.
    fn system_call(&mut self, _: &mut BusAccess, _: &UserContext<'_>) {}
    /// Reports a SYSRET or IRET to 64-bit user mode. The bus may change the registers and `rip`.
    fn user_return(&mut self, _: &mut BusAccess, _: &mut UserContext<'_>) {}
    /// Reports that user code has taken a watched coverage edge. The CPU stops afterwards.
    fn watched_edge(&mut self, _: &mut BusAccess, _: &UserContext<'_>, _edge: u32) {}
    /// Reports that user code is about to store to a [guarded](crate::Cpu::guard_stores) address. The CPU
    /// stops before the instruction.
    fn guarded_store(&mut self, _: &mut BusAccess, _: &UserContext<'_>, _address: u64) {}
}
