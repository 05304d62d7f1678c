//! Tests of whole machines and worlds: Linux with real software, devices, snapshots, determinism,
//! gdb, and invalid input.

mod bad_input;
mod binary;
mod determinism;
mod devices;
mod gdb;
mod investigating;
mod lifecycle;
mod no_tsc;
mod nodes;
mod programs;
mod races;
mod round_trips;
mod sdk;
mod snapshots;
mod software;
mod world;

use chaosrun_testkit::{cxx, elf, guest, packages};
