//! Hashes the code that builds a world from a plan and drives it. The hash is part of the key of cached ready
//! snapshots, so that a build never restores one that other code produced.

#[path = "../../vmm/source_hash.rs"]
mod source_hash;

fn main() {
    source_hash::export(
        "CHAOSRUN_DRIVING",
        &["src/run", "../faults/src", "../policies/src"],
    );
    source_hash::export("CHAOSRUN_POLICIES", &["../faults/src", "../policies/src"]);
}
