//! Assertions that two test machines have the same state.

use super::TestMachine;
use super::layout::RAM;

/// The complete CPU state, including the TLB.
pub fn fingerprint(m: &TestMachine) -> Vec<u8> {
    let mut bytes = Vec::new();
    m.cpu.hash_into(&mut |part| bytes.extend_from_slice(part));
    bytes
}

/// Asserts that two CPUs are equal, and shows the difference otherwise.
#[track_caller]
pub fn assert_same_cpu(a: &TestMachine, b: &TestMachine, what: &str) {
    assert_eq!(a.cpu.retired(), b.cpu.retired(), "{what}: retired");
    if fingerprint(a) != fingerprint(b) {
        assert_eq!(a.cpu.state(), b.cpu.state(), "{what}");
        panic!("{what}: the translations differ");
    }
}

/// Asserts that two machines are equal, including memory and bus accesses.
#[track_caller]
pub fn assert_same(a: &TestMachine, b: &TestMachine, what: &str) {
    assert_same_cpu(a, b, what);
    assert_eq!(a.bus, b.bus, "{what}: bus accesses");
    let (x, y) = (memory(a), memory(b));
    let differs = x.iter().zip(&y).position(|(x, y)| x != y);
    assert_eq!(differs, None, "{what}: memory differs at this address");
}

/// All of RAM.
pub fn memory(m: &TestMachine) -> Vec<u8> {
    let mut bytes = vec![0; RAM as usize];
    assert!(m.memory.read(0, &mut bytes));
    bytes
}
