//! The limits in docs/LIMITS.md, and what happens when the host's memory is not enough.

mod memory;
mod table;

use std::path::Path;
use std::process::{Command, Stdio};

use chaosrun::recording::{self, HashChainLink};
use chaosrun_vmm::machine::StateHash;
use chaosrun_vmm::time::VirtTime;

use crate::program::{Place, Ran};

/// The address space that a refusal may need.
const MEMORY_CAP: &str = "ulimit -v 1000000";

/// Runs chaosrun in a place after the shell command `limit`, with a cap on processor time.
fn capped<S: AsRef<std::ffi::OsStr>>(place: &Place, limit: &str, args: &[S]) -> Ran {
    let script = format!("ulimit -c 0; ulimit -t 120; {limit}; exec \"$0\" \"$@\"");
    let mut command = Command::new("sh");
    command.current_dir(place.path(".")).stdin(Stdio::null());
    command.args(["-c", &script, env!("CARGO_BIN_EXE_chaosrun")]);
    place.ran(command.args(args))
}

/// A search for each link from the start of the chain would take hours here.
#[test]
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
