//! Differential tests of the software x86-64-v3 implementation against the host CPU, for each form
//! with register and memory operands.

use std::collections::BTreeMap;

use chaosrun_test_support::{HostFeature, not_checked};
use iced_x86::{Code, Decoder, DecoderOptions};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::number::{DOUBLE, HALF, SINGLE};
use super::*;
use crate::native::{host_has, host_has_v3, is_v3, stubs};

/// Substrings of the mnemonics that have dedicated handlers and never run natively.
const NEVER_NATIVE: [&str; 10] = [
    "zero", "maskmov", "gather", "mxcsr", "cmpestr", "cmpistr", "rcp", "rsqrt", "Vdpp", "Tzcnt",
];

/// One instruction for each form that any opcode decodes to, keyed by the form and by whether it
/// has a memory operand.
fn forms() -> BTreeMap<(Code, bool), Instruction> {
    let vex = (1..4)
        .flat_map(|map| (0..16).map(move |n| vec![0xc4, 0xe0 | map, (n & 8) << 4 | 0x78 | n & 7]));
    let legacy = [0x40, 0x48, 0x66]
        .into_iter()
        .flat_map(|prefix| [0x38, 0x3a].map(|map| vec![prefix, 0x0f, map]));
    let mut forms = BTreeMap::new();
    for prefix in vex.chain(legacy) {
        for [modrm, opcode] in (0..=u16::MAX).step_by(8).map(u16::to_le_bytes) {
            let bytes = [&prefix[..], &[opcode, modrm, 0]].concat();
            let ins = Decoder::new(64, &bytes, DecoderOptions::NONE).decode();
            let name = format!("{:?}", ins.mnemonic());
            if is_v3(&ins) && !NEVER_NATIVE.iter().any(|part| name.contains(part)) {
                forms.insert((ins.code(), modrm < 0xc0), ins);
            }
        }
    }
    forms
}

/// A random vector whose elements are often small, special or at the limits of the format.
fn operand(size: usize, rng: &mut ChaCha8Rng) -> Vector {
    let format = match size {
        2 => HALF,
        4 => SINGLE,
        _ => DOUBLE,
    };
    let most = format.infinity() >> format.fraction;
    let element = |_| {
        let (any, [a, b, c, d]) = (
            rng.next_u64(),
            rng.next_u32().to_le_bytes().map(usize::from),
        );
        let near = most / 2 + 16 - (d as u64 % 64).min(most / 2);
        let exponent = [
            0,
            0,
            1,
            most / 2 - 1,
            most / 2,
            near,
            near,
            most - 1,
            most,
            any % most,
        ][a % 10];
        let fraction = [
            0,
            0,
            u64::MAX,
            any,
            any << (c % 64),
            any % 70,
            1 << (c % 64),
        ][b % 7];
        any & format.sign() | exponent << format.fraction | fraction & ones(format.fraction)
    };
    vector(format.bytes, (0..32 / format.bytes).map(element))
}

/// The parts of the frame that the interpreter reads back.
fn results(effects: &InsnEffects, frame: &NativeFrame) -> (Vec<Vector>, u64, u32) {
    let written = (0..4).filter(|position| effects.written >> position & 1 != 0);
    let written = written.map(|position| match effects.operands[position] {
        NativeOperand::Vector(_) => frame.vectors[position],
        NativeOperand::General(_) => [frame.general[position], 0, 0, 0],
        _ => lowest(
            effects.bytes.into(),
            vector(1, frame.memory.into_iter().map(u64::from)),
        ),
    });
    (
        written.collect(),
        frame.flags & effects.flags.1,
        frame.mxcsr,
    )
}

/// Runs one random case and describes the difference, if any.
fn difference(mut ins: Instruction, rng: &mut ChaCha8Rng) -> Option<String> {
    if ins.op_kinds().any(|kind| kind == OpKind::Immediate8) {
        ins.set_immediate8(rng.next_u32() as u8);
    }
    let (effects, plain) = InsnEffects::of(&ins).unwrap();
    let size = [ins.memory_size().element_size(), 4][usize::from(rng.next_u32().is_multiple_of(4))];
    let mut frame = NativeFrame::new(rng.next_u64(), 0x1f80 | rng.next_u32() & 0xe040);
    frame.vectors = [(); 4].map(|()| operand(size, rng));
    frame.general = operand(8, rng);
    frame
        .memory
        .copy_from_slice(operand(size, rng).map(u64::to_le_bytes).as_flattened());
    let (mut ours, mut hosts) = (frame, frame);
    SoftImpl::of(&ins)
        .expect("every form has a software implementation")
        .run(&ins, &effects, &mut ours);
    let stub = stubs::stub(
        plain,
        &effects.operands,
        effects.needs != RequiredFeature::Nothing,
    )
    .unwrap();
    // SAFETY: the host has the instruction, and the stub touches nothing but the frame.
    unsafe { stub(&raw mut hosts) };
    let (ours, hosts) = (results(&effects, &ours), results(&effects, &hosts));
    (ours != hosts).then(|| {
        format!(
            "{:?}, {}: {ours:x?}, not {hosts:x?}, of {frame:x?}",
            ins.code(),
            ins.immediate8()
        )
    })
}

#[test]
fn software_matches_the_host() {
    if !host_has_v3() {
        not_checked(HostFeature::Cpu, "this host lacks x86-64-v3");
        return;
    }
    let (forms, mut rng) = (forms(), ChaCha8Rng::seed_from_u64(1));
    assert!(forms.len() > 1_200, "{} forms", forms.len());
    let (forms, lacked): (Vec<_>, Vec<_>) = forms.into_values().partition(host_has);
    if !lacked.is_empty() {
        not_checked(HostFeature::Cpu, "this host lacks SHA");
    }
    let differs = |ins| (0..1_000).find_map(|_| difference(ins, &mut rng));
    let differences: Vec<String> = forms.into_iter().filter_map(differs).collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn the_environment_hides_what_the_host_has() {
    if let Some(level) = std::env::var_os("CHAOSRUN_HOST_CPU") {
        let sha = Decoder::new(64, &[0x0f, 0x38, 0xc9, 0xc1], DecoderOptions::NONE).decode();
        let keeps_v3 = level == "v3" && crate::CpuModel::v3().missing().is_empty();
        return assert!(!host_has(&sha) && host_has_v3() == keeps_v3);
    }
    for level in ["v2", "v3"] {
        let mut again = std::process::Command::new(std::env::current_exe().unwrap());
        again.arg("the_environment_hides");
        let output = again.env("CHAOSRUN_HOST_CPU", level).output().unwrap();
        let stdout = String::from_utf8(output.stdout).unwrap();
        assert!(stdout.contains("ok. 1 passed"), "{stdout}");
    }
}
