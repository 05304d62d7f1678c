//! Snapshot files apart from the state of their machines, resumed.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::files::SNAPSHOT_FILE);
