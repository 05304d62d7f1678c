//! Probes of instructions that some hosts mishandle: gaps in KVM's emulator, hypercalls, SYSCALL
//! and single-stepping.

use kvm_bindings::{KVM_GUESTDBG_ENABLE, KVM_GUESTDBG_SINGLESTEP, kvm_guest_debug};

use super::vm::{ProbeOutcome, ProbeVm, USER_CODE, guest};
use super::{answer, good, limited};
use crate::engine::kvm::exit::{KvmExit, KvmFailure};
use crate::engine::kvm::host::KvmHostError;
use crate::engine::probe::{BlockedFeature, ProbeGrade, ProbeResult};

guest!(popcnt, "popcnt eax, ebx", "out 0x10, al");
guest!(sse, "movaps xmm1, xmm0", "addpd xmm1, xmm0", "out 0x10, al");
guest!(
    x87,
    "fninit",
    "fld1",
    "fstp qword ptr [0xa000]",
    "out 0x10, al"
);
guest!(fwait, "fwait", "out 0x10, al");
guest!(
    fxsave,
    "fxsave [0xa000]",
    "fxrstor [0xa000]",
    "out 0x10, al"
);
guest!(
    xsave,
    "mov rax, cr4",
    "bts rax, 18",
    "mov cr4, rax",
    "mov eax, 3",
    "xor edx, edx",
    "xsave [0xa000]",
    "xrstor [0xa000]",
    "out 0x10, al"
);
guest!(
    xgetbv,
    "mov rax, cr4",
    "bts rax, 18",
    "mov cr4, rax",
    "xor ecx, ecx",
    "xgetbv",
    "out 0x10, al"
);
guest!(int3, "int3", "ud2");
guest!(int_n, "int 0x20", "ud2");
guest!(cmpxchg16b, "lock cmpxchg16b [0xa000]", "out 0x10, al");
guest!(
    cmpxchg,
    "lock cmpxchg [0xa000], rbx",
    "lock xadd [0xa000], rax",
    "out 0x10, al"
);
guest!(
    strings,
    "cld",
    "mov esi, 0xa000",
    "mov edi, 0xa800",
    "mov ecx, 100",
    "rep movsb",
    "mov ecx, 10",
    "rep stosq",
    "out 0x10, al"
);
guest!(
    tables,
    "str eax",
    "sgdt [0xa000]",
    "lgdt [0xa000]",
    "sidt [0xa000]",
    "lidt [0xa000]",
    "out 0x10, al"
);
guest!(
    control,
    "mov rax, cr3",
    "mov cr3, rax",
    "invlpg [0xa000]",
    "wbinvd",
    "clts",
    "swapgs",
    "mov rax, cr8",
    "mov cr8, rax",
    "mov rax, dr7",
    "mov dr7, rax",
    "out 0x10, al"
);
guest!(
    fences,
    "lfence",
    "mfence",
    "sfence",
    "pause",
    "clflush [0xa000]",
    "prefetcht0 [0xa000]",
    "out 0x10, al"
);
guest!(segment_bases, "wrfsbase rax", "out 0x10, al");
guest!(vmcall, "vmcall", "out 0x10, al");
guest!(vmmcall, "vmmcall", "out 0x10, al");
guest!(two_steps, "nop", "nop", "out 0x10, al");
guest!(
    syscalls,
    "mov ecx, 0xc0000081",
    "xor eax, eax",
    "mov edx, 0x00130008",
    "wrmsr",
    "mov ecx, 0xc0000082",
    "lea rax, [rip + 2f]",
    "xor edx, edx",
    "wrmsr",
    "push 0x1b",
    "push 0x9000",
    "push 2",
    "push 0x23",
    "push 0x20000",
    "iretq",
    // Only kernel mode may read this.
    "2: mov rax, cr0",
    "out 0x10, al",
);
guest!(user_syscall, "syscall");

/// A test case: its name, the guest code and the expected outcome.
type InstructionCase = (&'static str, fn() -> &'static [u8], ProbeOutcome);

/// Instructions that kernels use. `wrfsbase` is not enabled, so it must raise #UD rather than fail
/// emulation.
const KERNEL: [InstructionCase; 16] = [
    ("POPCNT", popcnt, ProbeOutcome::Done),
    ("SSE", sse, ProbeOutcome::Done),
    ("x87", x87, ProbeOutcome::Done),
    ("FWAIT", fwait, ProbeOutcome::Done),
    ("FXSAVE", fxsave, ProbeOutcome::Done),
    ("XSAVE and XRSTOR", xsave, ProbeOutcome::Done),
    ("XGETBV", xgetbv, ProbeOutcome::Done),
    ("INT3", int3, ProbeOutcome::Trapped(3)),
    ("INT n", int_n, ProbeOutcome::Trapped(0x20)),
    ("CMPXCHG16B", cmpxchg16b, ProbeOutcome::Done),
    ("locked instructions", cmpxchg, ProbeOutcome::Done),
    ("string instructions", strings, ProbeOutcome::Done),
    ("descriptor tables", tables, ProbeOutcome::Done),
    ("control registers", control, ProbeOutcome::Done),
    ("fences", fences, ProbeOutcome::Done),
    ("WRFSBASE", segment_bases, ProbeOutcome::Trapped(6)),
];

/// Checks which kernel-mode instructions the host fails to execute.
pub(super) fn kernel() -> ProbeResult {
    let mut missing = Vec::new();
    let mut wrong = Vec::new();
    for (name, code, expected) in KERNEL {
        match ProbeVm::new(code()).map(|mut probe_vm| probe_vm.run()) {
            Err(error) => return error.into(),
            Ok(outcome) if outcome == expected => {}
            Ok(ProbeOutcome::Left(KvmExit::Failed(KvmFailure::Emulation(_)))) => missing.push(name),
            Ok(outcome) => wrong.push(format!("{name} ({outcome})")),
        }
    }
    if missing.is_empty() && wrong.is_empty() {
        return good("all tested instructions work", "kernels run");
    }
    let mut measured = Vec::new();
    if !missing.is_empty() {
        measured.push(format!("KVM can't execute {}", missing.join(", ")));
    }
    if !wrong.is_empty() {
        measured.push(format!("wrong: {}", wrong.join(", ")));
    }
    answer(
        ProbeGrade::Bad,
        measured.join("; "),
        "a kernel that uses them stops with a KVM internal error",
        &[BlockedFeature::Linux],
    )
}

fn hypercall(name: &str, code: &[u8]) -> ProbeResult {
    match ProbeVm::new(code).map(|mut probe_vm| probe_vm.run()) {
        Err(error) => error.into(),
        Ok(ProbeOutcome::Stuck) => limited(
            format!("{name} never returns"),
            "a guest that executes it is stopped by the watchdog; the SDK does not use it",
        ),
        Ok(outcome) => good(
            format!("{name}: {outcome}"),
            "it returns; the SDK does not use it",
        ),
    }
}

/// Checks that VMCALL returns.
pub(super) fn intel_hypercall() -> ProbeResult {
    hypercall("VMCALL", vmcall())
}

/// Checks that VMMCALL returns.
pub(super) fn amd_hypercall() -> ProbeResult {
    hypercall("VMMCALL", vmmcall())
}

/// Checks that SYSCALL enters kernel mode.
pub(super) fn system_call() -> ProbeResult {
    let run = || {
        let mut probe_vm = ProbeVm::new(syscalls())?;
        probe_vm.ram.write(USER_CODE, user_syscall());
        Ok::<_, KvmHostError>(probe_vm.run())
    };
    match run() {
        Err(error) => error.into(),
        Ok(ProbeOutcome::Done) => good("it enters kernel mode", "system calls work"),
        Ok(outcome) => answer(
            ProbeGrade::Bad,
            format!("it does not enter kernel mode: {outcome}"),
            "no operating system runs",
            &[BlockedFeature::Linux],
        ),
    }
}

/// Checks that single-stepping advances one instruction at a time.
pub(super) fn single_step() -> ProbeResult {
    let run = || {
        let mut probe_vm = ProbeVm::new(two_steps())?;
        let debug = kvm_guest_debug {
            control: KVM_GUESTDBG_ENABLE | KVM_GUESTDBG_SINGLESTEP,
            ..Default::default()
        };
        probe_vm
            .fd
            .set_guest_debug(&debug)
            .map_err(KvmHostError::call("single-step"))?;
        let start = probe_vm.register(|regs| regs.rip);
        probe_vm.run();
        let first = probe_vm.register(|regs| regs.rip);
        probe_vm.run();
        Ok::<_, KvmHostError>((first - start, probe_vm.register(|regs| regs.rip) - start))
    };
    match run() {
        Err(error) => error.into(),
        Ok((1, 2)) => good(
            "one instruction at a time",
            "the last steps of a preemption would be exact",
        ),
        Ok((first, second)) => limited(
            format!("two steps stop after {first} and {second} bytes"),
            "a guest can't be stopped at an exact instruction",
        ),
    }
}
