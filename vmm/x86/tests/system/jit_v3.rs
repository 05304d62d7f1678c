//! JIT tests of x86-64-v3 instructions on CPUs that have them enabled, have them disabled, or lack
//! them.

use chaosrun_test_support::{HostFeature, not_checked};
use chaosrun_x86::{CodeStore, CpuModel};
use iced_x86::code_asm::*;

use crate::harness::layout::*;
use crate::harness::{TestMachine, reg};
use crate::modes::{ALL_CUTS, check, repeat};

/// Enough iterations to exceed the JIT threshold.
const ROUNDS: u32 = 64;
/// The instructions of each round that need AVX.
const AVX_INSTRUCTIONS: u64 = 5;
/// R15, which counts the rounds that are left.
const LEFT: usize = 15;

fn host_has_v3() -> bool {
    let missing = CpuModel::v3().missing();
    if !missing.is_empty() {
        not_checked(
            HostFeature::Cpu,
            &format!("this host lacks {}", missing.join(", ")),
        );
    }
    missing.is_empty()
}

/// Sets CR0.TS in every other eight rounds.
fn switch_task_at_times(a: &mut CodeAssembler) -> Result<(), IcedError> {
    a.mov(rax, cr0)?;
    a.mov(rbx, r15)?;
    a.and(ebx, 8)?;
    a.or(rax, rbx)?;
    a.mov(cr0, rax)
}

/// CR0.TS is set in 8 of 32 rounds, and XCR0 disables AVX in 16. RSI records which instructions
/// executed.
fn switching(model: CpuModel) -> TestMachine {
    let v3 = model.avx2;
    let mut m = TestMachine::with_model(model);
    m.load(CODE, 64, |a| {
        a.mov(r15d, ROUNDS)?;
        let mut again = a.create_label();
        a.set_label(&mut again)?;
        a.clts()?;
        a.xor(ecx, ecx)?;
        a.xor(edx, edx)?;
        a.mov(eax, r15d)?;
        a.and(eax, 16)?;
        a.shr(eax, 2)?;
        a.or(eax, 3)?;
        if v3 {
            a.xsetbv()?;
        }
        switch_task_at_times(a)?;
        a.vmovdqu(ymm1, ymmword_ptr(DATA + 0x20))?;
        a.inc(rsi)?;
        a.vpaddq(ymm2, ymm1, ymm2)?;
        a.vmovdqu(ymmword_ptr(DATA + 0x40), ymm2)?;
        a.vzeroupper()?;
        a.vpxor(xmm4, xmm4, xmm2)?;
        a.dec(r15d)?;
        a.jnz(again)?;
        a.hlt()
    });
    m.change(|state| state.cr4 |= control::CR4_OSXSAVE);
    (0..4).for_each(|n| m.poke64(DATA + 0x20 + 8 * n, 0x1_0001 << n));
    m
}

/// Makes the #UD and #NM handlers skip the instruction and count the faults at `FAULTS`.
fn skip(m: &mut TestMachine) {
    let event = m.reported();
    assert!(matches!(event.vector, 6 | 7), "{event:?}");
    let mut code = [0; 15];
    assert!(m.memory.read(event.rip, &mut code));
    let options = iced_x86::DecoderOptions::NONE;
    let length = iced_x86::Decoder::new(64, &code, options).decode().len();
    m.poke64(event.frame, event.rip + length as u64);
    m.poke64(FAULTS, m.peek64(FAULTS) + 1);
}

const FAULTS: u64 = DATA + 0x80;

#[test]
fn avx_that_is_switched_off_and_on() {
    if !host_has_v3() {
        return;
    }
    let m = check("avx", || switching(CpuModel::v3()), skip, &ALL_CUTS);
    assert_eq!(m.gpr(reg::RSI), u64::from(ROUNDS));
    // Where XCR0 allows it, TS is set in every other eight rounds.
    let faults = u64::from(ROUNDS) / 4 * 3 * AVX_INSTRUCTIONS;
    assert_eq!(m.peek64(FAULTS), faults);
    // The remaining rounds executed all of them.
    assert_eq!(m.peek64(DATA + 0x40), 0x1_0001 * u64::from(ROUNDS) / 4);
}

#[test]
fn v2_and_v3_cpus_share_their_code() {
    if !host_has_v3() {
        return;
    }
    let store = CodeStore::default();
    for model in [CpuModel::v3(), CpuModel::default(), CpuModel::v3()] {
        let v3 = model.avx2;
        let mut m = switching(model);
        m.code.compile_after(1);
        m.code.share(&store);
        while m.run(1 << 40) != chaosrun_x86::CpuExit::Halt || m.gpr(LEFT) != 0 {
            skip(&mut m);
        }
        let of_each = if v3 { 3 } else { 4 };
        let faults = u64::from(ROUNDS) / 4 * of_each * AVX_INSTRUCTIONS;
        assert_eq!(m.peek64(FAULTS), faults, "with v3: {v3}");
    }
}

/// In every other eight rounds CR0.TS is set, which SHA heeds and ADX does not.
fn extras(model: CpuModel) -> TestMachine {
    let mut m = TestMachine::with_model(model);
    m.load(CODE, 64, |a| {
        repeat(a, ROUNDS, |a| {
            a.clts()?;
            switch_task_at_times(a)?;
            a.inc(rdi)?;
            a.sha1nexte(xmm1, xmm2)?;
            a.adox(rsi, r15)
        })
    });
    m.change(|state| state.xmm[2] = [1, 1 << 32]);
    m
}

#[test]
fn sha_and_adx_fault_where_they_are_off_or_not_there() {
    let rounds = u64::from(ROUNDS);
    let m = check("extras", || extras(CpuModel::v3()), skip, &ALL_CUTS);
    assert_eq!(m.peek64(FAULTS), rounds / 2);
    assert_eq!(m.gpr(reg::RSI), (1..=rounds).sum::<u64>());
    // Each time it adds one to the highest word, rotated right by two bits, and takes the other three.
    let highest = (0..rounds / 2).fold(0_u32, |word, _| word.rotate_right(2).wrapping_add(1));
    assert_eq!(m.cpu.state().xmm[1], [1, u64::from(highest) << 32]);
    let m = check("none", || extras(CpuModel::default()), skip, &ALL_CUTS);
    assert_eq!((m.peek64(FAULTS), m.gpr(reg::RSI)), (2 * rounds, 0));
}
