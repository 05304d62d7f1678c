//! Whole machines: Linux with real software, determinism, and what must be refused.
//!
//! One target for all of it, so that there is one program to link. Kernels and Debian's packages
//! come from, and are kept in, chaosrun's cache.

mod bad_input;
mod binary;
mod checkpoints;
mod clockless;
mod determinism;
mod devices;
mod gdb;
mod life;
mod nodes;
mod programs;
mod races;
mod round_trips;
mod sdk;
mod software;
mod world;

use chaosrun_testkit::{cxx, elf, guest, packages};
