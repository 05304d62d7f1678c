//! Tests that machines sharing a code store do not affect each other, however they modify their
//! code and whenever the store is flushed.

use std::thread;

use chaosrun_x86::{CodeStore, CpuExit};
use iced_x86::code_asm::*;

use crate::harness::compare::{assert_same, assert_same_cpu};
use crate::harness::layout::*;
use crate::harness::{TestMachine, reg};
use crate::modes::{ALL_CUTS, check, repeat};

const ROUNDS: u32 = 600;

/// Two identical functions in separate pages. The second changes whenever the low bits of the round
/// equal `phase`. The first one's page receives data after the code.
fn twins(phase: u32) -> TestMachine {
    let (first, second) = (FREE, FREE + 0x1000);
    let (mut m, _) = TestMachine::kernel(|a| {
        repeat(a, ROUNDS, |a| {
            let mut keep = a.create_label();
            a.call(first)?;
            a.call(second)?;
            a.mov(ecx, r15d)?;
            a.and(ecx, 63)?;
            a.cmp(ecx, phase)?;
            a.jne(keep)?;
            a.inc(byte_ptr(second + 1))?;
            a.mov(qword_ptr(first + 0x800), r15)?;
            a.set_label(&mut keep)?;
            a.call(second)
        })
    });
    for at in [first, second] {
        m.place(at, 64, |a| {
            let mut again = a.create_label();
            a.mov(eax, 1)?;
            a.mov(edx, 3)?;
            a.set_label(&mut again)?;
            a.add(rbx, rax)?;
            a.dec(edx)?;
            a.jnz(again)?;
            a.ret()
        });
    }
    m
}

fn shared(m: &mut TestMachine, store: &CodeStore, after: u8) {
    m.code.compile_after(after);
    m.code.share(store);
}

/// The final state of the machine without the JIT.
fn interpreted(phase: u32) -> TestMachine {
    let mut m = twins(phase);
    m.code.compile_after(0);
    assert_eq!(m.run(1 << 40), CpuExit::Halt);
    m
}

#[test]
fn pages_of_equal_content_in_one_machine_change_by_themselves() {
    let m = check("twins", || twins(5), |_| {}, &ALL_CUTS);
    // In the round that the second function changes in, its second call returns more already.
    let (mut value, mut sum) = (1, 0);
    for round in (1..=ROUNDS).rev() {
        sum += 3 + 3 * value;
        value += u64::from(round & 63 == 5);
        sum += 3 * value;
    }
    assert_eq!(m.gpr(reg::RBX), sum);
}

#[test]
fn flushing_the_code_store_is_invisible() {
    let store = CodeStore::default();
    let mut plain = twins(9);
    plain.code.compile_after(0);
    let mut others = [9, 9].map(twins);
    shared(&mut others[0], &store, 2);
    shared(&mut others[1], &store, 24);
    for turn in 0.. {
        let budget = 1 + turn * 37 % 301;
        let exit = plain.run(budget);
        for other in &mut others {
            assert_eq!(other.run(budget), exit);
            assert_same_cpu(&plain, other, "twins");
        }
        if turn % 7 == 0 {
            store.flush();
        }
        if exit == CpuExit::Halt {
            break;
        }
    }
    for other in &others {
        assert_same(&plain, other, "twins");
    }
}

#[test]
fn machines_on_several_threads_share_code_while_some_of_them_change_theirs() {
    let store = CodeStore::default();
    let work = &|number: u32| {
        for round in 0..6 {
            let phase = (number + round) % 3;
            let mut m = twins(phase);
            shared(&mut m, &store, 1 + number as u8);
            // Short time slices, so that other machines' changes interleave.
            while m.run(500) == CpuExit::Budget {}
            assert_same(&interpreted(phase), &m, "on a thread");
            if number == 0 {
                store.flush();
            }
        }
    };
    thread::scope(|scope| {
        for number in 0..4 {
            scope.spawn(move || work(number));
        }
    });
}
