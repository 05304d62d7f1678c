//! A second run of the architectural tests, with every block compiled on its first execution.
//!
//! Most of their programs are too short to reach the default JIT threshold, so on their own they
//! test only the interpreter. Each test here runs one module again in a child process, with
//! [`EAGER_JIT`] set. To debug a failure, set the variable yourself:
//!
//! ```text
//! CHAOSRUN_TEST_EAGER_JIT=1 cargo test-system paging::
//! ```

use std::process::Command;

use crate::harness::{EAGER_JIT, TestMachine};

fn rerun(filter: &str) {
    let output = Command::new(std::env::current_exe().unwrap())
        .arg(filter)
        .env(EAGER_JIT, "1")
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stdout}{stderr}");
    assert!(!stdout.contains("ok. 0 passed"), "no test matches {filter}");
}

macro_rules! rerun_modules {
    ($($module:ident)*) => {
        $(
            #[test]
            fn $module() {
                rerun(concat!(stringify!($module), "::"));
            }
        )*
    };
}

rerun_modules! {
    breakpoints budgets code_changes double_fault exceptions identity intel interrupts pages paging
    pauses ports registers segment_checks segments shadows sharing stacks startup stepping syscalls
    unimplemented
}

#[test]
fn the_variable_lowers_the_jit_threshold() {
    if std::env::var_os(EAGER_JIT).is_some() {
        assert_eq!(TestMachine::new().code.compiles_after(), 1);
    } else {
        assert!(TestMachine::new().code.compiles_after() > 1);
        rerun("the_variable_lowers_the_jit_threshold");
    }
}
