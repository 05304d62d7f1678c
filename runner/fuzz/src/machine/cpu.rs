//! The decoder, the interpreter and the JIT, with the cases and checks of the CPU's `hostile` tests.

#[path = "../../../../vmm/x86/tests/hostile/checks.rs"]
mod checks;
#[path = "../../../../vmm/x86/tests/hostile/code.rs"]
mod code;
#[allow(dead_code, reason = "some methods serve only the CPU's own tests")]
#[path = "../../../../vmm/x86/tests/hostile/machine.rs"]
mod machine;
#[path = "../../../../vmm/x86/tests/hostile/setup.rs"]
mod setup;
#[path = "../../../../vmm/x86/tests/hostile/values.rs"]
mod values;

use crate::FuzzTarget;

/// An input is a CPU mode, a seed for registers and tables, and machine code.
pub const TARGET: FuzzTarget = FuzzTarget {
    name: "cpu",
    run: |input| {
        checks::fuzz_one(input);
        checks::compare_one(input);
    },
    seeds: || (0..200).map(|index| code::case(0, 0, index)).collect(),
    max_len: 1024,
    test_runs: 200,
};
