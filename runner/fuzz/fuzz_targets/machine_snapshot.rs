//! The `machine_snapshot` fuzz target.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::machine::snapshots::MACHINE);
