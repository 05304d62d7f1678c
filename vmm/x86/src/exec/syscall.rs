//! SYSCALL, SYSRET, SYSENTER and SYSEXIT (Intel SDM vol. 2): transfers that load fixed segments.

use iced_x86::Mnemonic;

use super::{DecodedInsn, InsnOutcome};
use crate::UserContext;
use crate::cpu::{Cpu, gpr, seg};
use crate::flags;
use crate::mmu::{ExecResult, vector};
use crate::mode::{access, efer};
use crate::state::SegmentRegister;

/// Flat segments as SYSCALL, SYSRET, SYSENTER and SYSEXIT load them.
fn flat(selector: u16, access: u16) -> SegmentRegister {
    SegmentRegister {
        selector,
        access,
        limit: u32::MAX,
        base: 0,
    }
}

/// Access rights: present, code or data, accessed, with a privilege level.
fn rights(code: bool, long: bool, level: u16) -> u16 {
    let kind = if code { 0xb } else { 3 };
    let size = match (code, long) {
        (true, true) => access::LONG,
        _ => access::BIG,
    };
    0x8000 | size | access::PRESENT | access::SYSTEM | level << 5 | kind
}

impl Cpu {
    /// SYSCALL and SYSRET trap based on the new value of TF, not the old one, so that a debugger
    /// steps over a system call in one step.
    fn step_by_new_flags(&mut self) {
        self.no_step_trap = true;
        self.trap_due = self.rflags & flags::TF != 0;
    }

    /// Reports to the bus that a thread has entered or left the kernel. `rip` is where it continues in user
    /// mode, and the result is the bus's replacement for that.
    pub(super) fn report_transition(&mut self, rip: u64) -> u64 {
        match (self.mode.bits, self.cpl) {
            (64, 0) => self.report_thread(rip, |bus, at, user| bus.system_call(at, user)),
            (64, 3) => self.report_thread(rip, |bus, at, user| bus.user_return(at, user)),
            _ => rip,
        }
    }

    /// Reports the watched edge that has stopped the CPU, if one has.
    #[cold]
    pub(crate) fn report_watched_edge(&mut self) {
        if let Some(edge) = self.code().edges.hit.take() {
            self.report_thread(self.rip, |bus, at, user| bus.watched_edge(at, user, edge));
        }
    }

    #[cold]
    pub(crate) fn report_guarded_store(&mut self, address: u64) {
        self.report_thread(self.rip, |bus, at, user| {
            bus.guarded_store(at, user, address)
        });
    }

    fn report_thread(
        &mut self,
        rip: u64,
        report: impl FnOnce(&mut dyn crate::Bus, &mut crate::BusAccess, &mut UserContext<'_>),
    ) -> u64 {
        let mut regs = *self
            .regs
            .first_chunk()
            .expect("there are 16 general registers");
        let mut user = UserContext {
            regs: &mut regs,
            rip,
            cr3: self.system.cr3,
            kernel_gs_base: self.system.msrs.kernel_gs_base,
            lstar: self.system.msrs.lstar,
            // SAFETY: as in `Cpu::memory`. `with_bus` does not use the memory.
            memory: unsafe { self.memory.expect("no memory is attached").as_ref() },
        };
        self.with_bus(|bus, at| report(bus, at, &mut user));
        let rip = user.rip;
        self.regs[..16].copy_from_slice(&regs);
        rip
    }

    /// Changes the general registers and RIP between two runs. Unlike [`Cpu::set_state`], this keeps the TLB.
    pub fn edit_registers(&mut self, edit: impl FnOnce(&mut [u64; 16], &mut u64)) {
        self.link = None;
        edit(
            self.regs
                .first_chunk_mut()
                .expect("there are 16 general registers"),
            &mut self.rip,
        );
    }

    /// Halts a running CPU until its next interrupt, between two runs and at any privilege level.
    pub fn halt(&mut self) {
        self.system.activity = crate::state::ActivityState::Halted;
    }
}

/// SYSCALL.
pub(crate) fn syscall(cpu: &mut Cpu, ins: &DecodedInsn) -> ExecResult<InsnOutcome> {
    if cpu.mode.bits != 64 || cpu.system.msrs.efer & efer::SCE == 0 {
        return Err(cpu.raise(vector::UD));
    }
    let next_rip = cpu.next_rip(ins);
    cpu.regs[gpr::RCX] = next_rip;
    cpu.regs[11] = cpu.rflags() & !flags::RF;
    let masked = cpu.rflags() & !cpu.system.msrs.sfmask & !flags::RF;
    cpu.set_rflags(masked);
    let selector = (cpu.system.msrs.star >> 32) as u16 & !3;
    cpu.system.segments[seg::CS] = flat(selector, rights(true, true, 0));
    cpu.system.segments[seg::SS] = flat(selector.wrapping_add(8), rights(false, false, 0));
    cpu.update_mode();
    cpu.step_by_new_flags();
    cpu.report_transition(next_rip);
    Ok(InsnOutcome::Jump(cpu.system.msrs.lstar))
}

/// SYSRET.
pub(crate) fn sysret(cpu: &mut Cpu, ins: &DecodedInsn) -> ExecResult<InsnOutcome> {
    if cpu.mode.bits != 64 || cpu.system.msrs.efer & efer::SCE == 0 {
        return Err(cpu.raise(vector::UD));
    }
    cpu.check_privilege()?;
    cpu.leave_interrupt_handler();
    let long = ins.mnemonic() == Mnemonic::Sysretq;
    let target = cpu.regs[gpr::RCX];
    if long && !crate::mmu::is_canonical(target) {
        return Err(cpu.raise_gp());
    }
    let base = (cpu.system.msrs.star >> 48) as u16;
    let code = if long { base.wrapping_add(16) } else { base };
    cpu.system.segments[seg::CS] = flat(code | 3, rights(true, long, 3));
    cpu.system.segments[seg::SS] = flat(base.wrapping_add(8) | 3, rights(false, false, 3));
    let value = cpu.regs[11] & !(flags::RF | flags::VM);
    cpu.set_rflags(value);
    cpu.update_mode();
    cpu.step_by_new_flags();
    Ok(InsnOutcome::Jump(if long {
        cpu.report_transition(target)
    } else {
        target & 0xffff_ffff
    }))
}

/// SYSENTER.
pub(crate) fn sysenter(cpu: &mut Cpu, _: &DecodedInsn) -> ExecResult<InsnOutcome> {
    let selector = cpu.system.msrs.sysenter_cs as u16;
    if !cpu.mode.protected || selector & 0xfffc == 0 {
        return Err(cpu.raise_gp());
    }
    let long = cpu.long_mode();
    cpu.rflags &= !(flags::IF | flags::VM);
    cpu.system.segments[seg::CS] = flat(selector & !3, rights(true, long, 0));
    cpu.system.segments[seg::SS] = flat((selector & !3).wrapping_add(8), rights(false, false, 0));
    let (rsp, rip) = (cpu.system.msrs.sysenter_esp, cpu.system.msrs.sysenter_eip);
    let narrow = if long { u64::MAX } else { 0xffff_ffff };
    cpu.regs[gpr::RSP] = rsp & narrow;
    cpu.update_mode();
    Ok(InsnOutcome::Jump(rip & narrow))
}

/// SYSEXIT.
pub(crate) fn sysexit(cpu: &mut Cpu, ins: &DecodedInsn) -> ExecResult<InsnOutcome> {
    let selector = cpu.system.msrs.sysenter_cs as u16;
    if !cpu.mode.protected || selector & 0xfffc == 0 {
        return Err(cpu.raise_gp());
    }
    cpu.check_privilege()?;
    let long = ins.mnemonic() == Mnemonic::Sysexitq;
    let (rsp, rip) = (cpu.regs[gpr::RCX], cpu.regs[gpr::RDX]);
    if long && !(crate::mmu::is_canonical(rsp) && crate::mmu::is_canonical(rip)) {
        return Err(cpu.raise_gp());
    }
    let narrow = if long { u64::MAX } else { 0xffff_ffff };
    let offset = if long { 32 } else { 16 };
    let code = selector.wrapping_add(offset);
    cpu.system.segments[seg::CS] = flat(code | 3, rights(true, long, 3));
    cpu.system.segments[seg::SS] = flat(code.wrapping_add(8) | 3, rights(false, false, 3));
    cpu.regs[gpr::RSP] = rsp & narrow;
    cpu.update_mode();
    Ok(InsnOutcome::Jump(rip & narrow))
}
