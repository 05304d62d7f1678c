//! The limits in docs/LIMITS.md, and the behavior when the host has too little memory.

mod memory;
mod table;

use std::path::Path;

use chaosrun::recording::{self, HashChainLink};
use chaosrun_vmm::machine::StateHash;
use chaosrun_vmm::time::VirtTime;

use crate::program;
use crate::runs::harness::{Project, RunResult};

/// The address space within which chaosrun must be able to refuse an input.
const MEMORY_CAP: &str = "ulimit -v 1000000";

/// Runs chaosrun in `project` after the shell command `limit`, with a cap on CPU time.
fn capped<S: AsRef<std::ffi::OsStr>>(project: &Project, limit: &str, args: &[S]) -> RunResult {
    let script = format!("ulimit -c 0; ulimit -t 120; {limit}; exec \"$0\" \"$@\"");
    let mut command = program::command_of("sh");
    command.current_dir(project.path("."));
    command.args(["-c", &script, program::BINARY]);
    project.execute(command.args(args))
}

/// Guards against quadratic matching, which would take hours on this chain.
#[test]
#[ignore = "merge: takes seconds"]
fn a_replay_is_compared_with_a_recording_of_a_million_state_hashes() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/678e370/plain.crr");
    let mut recording = recording::read(&path).expect("the recording opens");
    let link = |time_ns| HashChainLink {
        time_ns,
        chain: time_ns.into(),
    };
    recording.chain = (0..1_000_000).map(link).collect();
    let hash = |link: &HashChainLink| StateHash {
        time: VirtTime(link.time_ns),
        chain: link.chain,
        components: Vec::new(),
    };
    let mut chain: Vec<StateHash> = recording.chain.iter().map(hash).collect();
    assert_eq!(recording.matching_prefix(&chain), Ok(1_000_000));
    chain[999_000].chain ^= 1;
    assert_eq!(recording.matching_prefix(&chain), Err(999_000));
}
