//! The harness that builds guests/bare, runs it on an engine and hashes the machine's state at
//! every mark.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use chaosrun_test_support::{HostFeature, not_checked};
use chaosrun_vmm::engine::{EngineError, EngineKind, EngineOptions};
use chaosrun_vmm::machine::{Machine, MachineConfig, MachineError, MachineStop, StateHash};
use chaosrun_vmm::time::VirtTime;

/// The polling interval in nanoseconds of virtual time.
pub const STEP: u64 = 10_000_000;
/// The time limit. The suite takes a few virtual seconds, because it waits for the RTC.
const END: u64 = 30_000_000_000;
/// The number of vCPUs that the suite expects.
const VCPUS: u32 = 4;

/// The suite's executable.
pub fn program() -> &'static [u8] {
    static PROGRAM: OnceLock<Vec<u8>> = OnceLock::new();
    PROGRAM.get_or_init(build)
}

fn build() -> Vec<u8> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../guests/bare");
    let target = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("cargo");
    let output = Command::new(env!("CARGO"))
        .args(["build", "--release", "--quiet", "--target-dir"])
        .arg(&target)
        .current_dir(&source)
        .env_remove("RUSTFLAGS")
        .env_remove("CARGO_ENCODED_RUSTFLAGS")
        // A user's own flags for the target must not displace the guest's.
        .env(
            "CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUSTFLAGS",
            "-Cforce-unwind-tables=no",
        )
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "guests/bare does not build:\n{said}"
    );
    std::fs::read(target.join("x86_64-unknown-linux-gnu/release/conformance")).unwrap()
}

/// The state at a mark.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SuiteMark {
    pub name: String,
    pub hash: StateHash,
}

/// The result of one run of the suite.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SuiteOutcome {
    pub console: String,
    pub marks: Vec<SuiteMark>,
    pub retired: u64,
    pub end: VirtTime,
}

/// A machine that is about to run the suite.
pub fn machine(engine: EngineKind) -> Result<Machine, MachineError> {
    Machine::new(&MachineConfig {
        engine,
        engine_options: EngineOptions::default(),
        memory: 32 << 20,
        vcpus: VCPUS,
        external_input: true,
        ..MachineConfig::new(program())
    })
}

/// Whether this host can run the engine. Prints a skip notice if not.
pub fn has(engine: EngineKind) -> bool {
    match machine(engine) {
        Err(MachineError::Engine(EngineError::Unavailable { why, .. })) => {
            not_checked(HostFeature::Kvm, &why);
            false
        }
        other => {
            other.map(drop).unwrap();
            true
        }
    }
}

/// Runs the suite to its end.
pub fn run(engine: EngineKind) -> SuiteOutcome {
    run_with(engine, |_, _| {})
}

/// Runs the suite to its end. At each mark, hashes the state and then calls `at_mark` with the
/// machine and the mark's number.
pub fn run_with(engine: EngineKind, mut at_mark: impl FnMut(&mut Machine, usize)) -> SuiteOutcome {
    let mut machine = machine(engine).unwrap();
    let mut console = String::new();
    let mut marks = Vec::new();
    loop {
        let until = VirtTime((machine.now().0 / STEP + 1) * STEP);
        let stop = machine
            .run_until(until)
            .unwrap_or_else(|error| panic!("{error}\n{console}"));
        console += &String::from_utf8_lossy(&machine.take_console());
        if stop != MachineStop::Reached {
            assert_eq!(stop, MachineStop::PowerOff, "{stop}\n{console}");
            break;
        }
        assert!(machine.now().0 < END, "the suite does not end:\n{console}");
        if let Some(name) = waiting(&console) {
            marks.push(SuiteMark {
                name: name.to_owned(),
                hash: machine.state_hash().unwrap(),
            });
            console += &format!("({name})\n");
            at_mark(&mut machine, marks.len());
            assert_eq!(machine.type_console(b"\n"), 1);
        }
    }
    SuiteOutcome {
        console,
        marks,
        retired: machine.retired(),
        end: machine.now(),
    }
}

/// The mark that the suite waits at.
fn waiting(console: &str) -> Option<&str> {
    let last = console.strip_suffix('\n')?.lines().last()?;
    last.strip_prefix("# ")
}
