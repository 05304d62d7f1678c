//! Conversion between KVM's vCPU structures and [`CpuState`].
//!
//! KVM holds the general and special registers, x87, SSE and AVX state, the debug registers and a
//! few MSRs. The engine holds the rest: progress, activity state and the other MSRs.

use std::sync::LazyLock;

use chaosrun_x86::{CpuState, SegmentRegister, TableRegister};
use kvm_bindings::{
    KVM_VCPUEVENT_VALID_NMI_PENDING, KVM_VCPUEVENT_VALID_SHADOW, KVM_X86_SHADOW_INT_MOV_SS,
    KVM_X86_SHADOW_INT_STI, kvm_debugregs, kvm_dtable, kvm_regs, kvm_segment, kvm_sregs,
    kvm_vcpu_events, kvm_xcr, kvm_xcrs,
};
use kvm_ioctls::VcpuFd;

use super::{fpu, host::errno_message, msr};

/// The IA32_APIC_BASE given to KVM, only so that it assumes a local APIC. The machine emulates the
/// real one.
const APIC_BASE: u64 = 0xfee0_0800;
const TSS_BUSY: u8 = 2;
/// EFER.LMA.
const LONG_MODE_ACTIVE: u64 = 1 << 10;
/// The interrupt shadows of [`CpuState::interrupt_shadow`].
const AFTER_STI: u8 = 1;
const AFTER_MOV_SS: u8 = 2;

fn segment_from(kvm: &kvm_segment) -> SegmentRegister {
    let kvm_segment {
        base,
        limit,
        selector,
        type_,
        present,
        dpl,
        db,
        s,
        l,
        g,
        avl,
        unusable,
        ..
    } = *kvm;
    let bit = |value: u8, at: u32| u16::from(value & 1) << at;
    let access = u16::from(type_ & 15)
        | bit(s, 4)
        | u16::from(dpl & 3) << 5
        | bit(present, 7)
        | bit(avl, 12)
        | bit(l, 13)
        | bit(db, 14)
        | bit(g, 15);
    SegmentRegister {
        selector,
        access: if unusable != 0 { 0 } else { access },
        limit,
        base,
    }
}

fn segment_to(segment: &SegmentRegister) -> kvm_segment {
    let SegmentRegister {
        selector,
        access,
        limit,
        base,
    } = *segment;
    let bit = |at: u32| (access >> at & 1) as u8;
    kvm_segment {
        base,
        limit,
        selector,
        type_: (access & 15) as u8,
        present: bit(7),
        dpl: (access >> 5 & 3) as u8,
        db: bit(14),
        s: bit(4),
        l: bit(13),
        g: bit(15),
        avl: bit(12),
        unusable: u8::from(access == 0),
        padding: 0,
    }
}

fn table_from(kvm: &kvm_dtable) -> TableRegister {
    TableRegister {
        base: kvm.base,
        limit: kvm.limit,
    }
}

fn table_to(table: &TableRegister) -> kvm_dtable {
    kvm_dtable {
        base: table.base,
        limit: table.limit,
        ..Default::default()
    }
}

fn load_regs(regs: &kvm_regs, state: &mut CpuState) {
    state.gpr = [
        regs.rax, regs.rcx, regs.rdx, regs.rbx, regs.rsp, regs.rbp, regs.rsi, regs.rdi, regs.r8,
        regs.r9, regs.r10, regs.r11, regs.r12, regs.r13, regs.r14, regs.r15,
    ];
    state.rip = regs.rip;
    state.rflags = regs.rflags;
}

fn store_regs(state: &CpuState) -> kvm_regs {
    let [
        rax,
        rcx,
        rdx,
        rbx,
        rsp,
        rbp,
        rsi,
        rdi,
        r8,
        r9,
        r10,
        r11,
        r12,
        r13,
        r14,
        r15,
    ] = state.gpr;
    kvm_regs {
        rax,
        rbx,
        rcx,
        rdx,
        rsi,
        rdi,
        rsp,
        rbp,
        r8,
        r9,
        r10,
        r11,
        r12,
        r13,
        r14,
        r15,
        rip: state.rip,
        rflags: state.rflags,
    }
}

fn load_sregs(sregs: &kvm_sregs, state: &mut CpuState) {
    let kvm = [
        &sregs.es, &sregs.cs, &sregs.ss, &sregs.ds, &sregs.fs, &sregs.gs,
    ];
    state.segments = kvm.map(segment_from);
    state.ldtr = segment_from(&sregs.ldt);
    state.tr = segment_from(&sregs.tr);
    if host_has_amd_v() && state.tr.access != 0 {
        state.tr.access |= u16::from(TSS_BUSY);
    }
    state.gdtr = table_from(&sregs.gdt);
    state.idtr = table_from(&sregs.idt);
    state.cr0 = sregs.cr0;
    state.cr2 = sregs.cr2;
    state.cr3 = sregs.cr3;
    state.cr4 = sregs.cr4;
    state.msrs.efer = sregs.efer;
}

fn host_has_amd_v() -> bool {
    static HAS: LazyLock<bool> =
        LazyLock::new(|| core::arch::x86_64::__cpuid(0x8000_0001).ecx & 1 << 2 != 0);
    *HAS
}

fn store_sregs(state: &CpuState, boots: bool) -> kvm_sregs {
    let [es, cs, mut ss, ds, fs, gs] = state.segments.each_ref().map(segment_to);
    // KVM takes the privilege level from SS, which SYSRET can leave unusable on AMD.
    if ss.unusable != 0 {
        ss.dpl = (ss.selector & 3) as u8;
    }
    let mut tr = segment_to(&state.tr);
    // AMD-V keeps the task register available, and KVM adds the busy bit when it is read. With a busy one,
    // QEMU's AMD-V refuses all port accesses from user mode.
    if host_has_amd_v() {
        tr.type_ &= !TSS_BUSY;
    }
    kvm_sregs {
        cs,
        ds,
        es,
        fs,
        gs,
        ss,
        tr,
        ldt: segment_to(&state.ldtr),
        gdt: table_to(&state.gdtr),
        idt: table_to(&state.idtr),
        cr0: state.cr0,
        cr2: state.cr2,
        cr3: state.cr3,
        cr4: state.cr4,
        cr8: 0,
        efer: state.msrs.efer,
        apic_base: APIC_BASE | u64::from(boots) << 8,
        interrupt_bitmap: [0; 4],
    }
}

/// Reads KVM's part of the vCPU state into `state`, leaving the rest unchanged.
///
/// # Errors
/// If an ioctl fails, or an exception or interrupt is being injected, which a [`CpuState`] cannot
/// represent.
pub(super) fn load(fd: &VcpuFd, state: &mut CpuState) -> Result<(), String> {
    let events = fd.get_vcpu_events().map_err(errno_message)?;
    if is_busy(&events) {
        return Err("an exception or interrupt is being injected".to_owned());
    }
    load_regs(&fd.get_regs().map_err(errno_message)?, state);
    load_sregs(&fd.get_sregs().map_err(errno_message)?, state);
    fpu::load(&fd.get_xsave().map_err(errno_message)?, state);
    msr::load(fd, &mut state.msrs)?;
    let debug = fd.get_debug_regs().map_err(errno_message)?;
    state.dr[..4].copy_from_slice(&debug.db);
    (state.dr[6], state.dr[7]) = (debug.dr6, debug.dr7);
    let xcrs = fd.get_xcrs().map_err(errno_message)?;
    let xcr0 = xcrs.xcrs[..(xcrs.nr_xcrs as usize).min(xcrs.xcrs.len())]
        .iter()
        .find(|register| register.xcr == 0);
    state.xcr0 = xcr0.map_or(state.xcr0, |register| register.value);
    state.nmi_blocked = events.nmi.masked != 0;
    let shadow = u32::from(events.interrupt.shadow);
    let bit = |kvm: u32, ours: u8| if shadow & kvm != 0 { ours } else { 0 };
    state.interrupt_shadow =
        bit(KVM_X86_SHADOW_INT_STI, AFTER_STI) | bit(KVM_X86_SHADOW_INT_MOV_SS, AFTER_MOV_SS);
    state.pending_breakpoints = 0;
    Ok(())
}

/// Writes KVM's part of `state`. `boots` says whether this is the bootstrap processor.
///
/// # Errors
/// If KVM rejects the state.
pub(super) fn store(fd: &VcpuFd, state: &CpuState, boots: bool) -> Result<(), String> {
    if state.pending_breakpoints != 0 {
        return Err("KVM can't represent breakpoints that are pending after MOV SS".to_owned());
    }
    // Older kernels flush the TLB only if the paging state changes, but RAM may hold other page tables now.
    let sregs = store_sregs(state, boots);
    let other_root = kvm_sregs {
        cr3: sregs.cr3 ^ 0x1000,
        ..sregs
    };
    if state.msrs.efer & LONG_MODE_ACTIVE != 0 {
        fd.set_sregs(&other_root).map_err(errno_message)?;
    }
    fd.set_sregs(&sregs).map_err(errno_message)?;
    fd.set_regs(&store_regs(state)).map_err(errno_message)?;
    let mut xcrs = kvm_xcrs {
        nr_xcrs: 1,
        ..Default::default()
    };
    xcrs.xcrs[0] = kvm_xcr {
        xcr: 0,
        reserved: 0,
        value: state.xcr0,
    };
    fd.set_xcrs(&xcrs).map_err(errno_message)?;
    // SAFETY: the structure has 4096 bytes, and no component beyond AVX, which ends at 832, can be
    // enabled, since CPUID announces none: KVM does not read further than that.
    unsafe { fd.set_xsave(&fpu::store(state)) }.map_err(errno_message)?;
    msr::store(fd, &state.msrs)?;
    let mut debug = kvm_debugregs {
        dr6: state.dr[6],
        dr7: state.dr[7],
        ..Default::default()
    };
    debug.db.copy_from_slice(&state.dr[..4]);
    fd.set_debug_regs(&debug).map_err(errno_message)?;
    fd.set_vcpu_events(&events(state)).map_err(errno_message)
}

/// A `kvm_vcpu_events` with no pending event and with the interrupt shadow and NMI blocking of
/// `state`.
fn events(state: &CpuState) -> kvm_vcpu_events {
    let mut events = kvm_vcpu_events {
        flags: KVM_VCPUEVENT_VALID_SHADOW | KVM_VCPUEVENT_VALID_NMI_PENDING,
        ..Default::default()
    };
    let bit = |ours: u8, kvm: u32| {
        if state.interrupt_shadow & ours != 0 {
            kvm
        } else {
            0
        }
    };
    events.interrupt.shadow = (bit(AFTER_STI, KVM_X86_SHADOW_INT_STI)
        | bit(AFTER_MOV_SS, KVM_X86_SHADOW_INT_MOV_SS)) as u8;
    events.nmi.masked = state.nmi_blocked.into();
    events
}

/// Whether an exception, interrupt or NMI is pending or being injected.
pub(super) fn is_busy(events: &kvm_vcpu_events) -> bool {
    let kvm_vcpu_events {
        exception,
        interrupt,
        nmi,
        ..
    } = events;
    exception.injected != 0
        || exception.pending != 0
        || interrupt.injected != 0
        || nmi.injected != 0
        || nmi.pending != 0
}

#[cfg(test)]
mod tests {
    use chaosrun_x86::{Cpu, CpuModel};

    use super::*;

    #[test]
    fn segments_keep_all_their_bits() {
        for access in [0, 0x93, 0xa09b, 0xc0f3, 0x008b, 0x1082, 0xf0ff] {
            let segment = SegmentRegister {
                selector: 0x33,
                access,
                limit: 0xf_ffff,
                base: 1 << 40,
            };
            assert_eq!(segment_from(&segment_to(&segment)), segment);
        }
    }

    #[test]
    fn registers_keep_their_places() {
        let mut state = Cpu::new(0, CpuModel::default()).state();
        state.gpr = std::array::from_fn(|index| 0x1000 + index as u64);
        (state.rip, state.rflags) = (0x1234, 0x202);
        (state.cr0, state.cr2, state.cr3, state.cr4) = (0x8000_0011, 2, 0x3000, 0x20);
        state.msrs.efer = 0x500;
        let mut loaded = Cpu::new(0, CpuModel::default()).state();
        load_regs(&store_regs(&state), &mut loaded);
        load_sregs(&store_sregs(&state, true), &mut loaded);
        assert_eq!(loaded, state);
        assert_eq!(store_regs(&state).rbx, 0x1003);
    }
}
