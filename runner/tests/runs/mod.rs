//! End-to-end tests of `chaosrun run` and the commands around it, on small scenarios with
//! misbehaving guests (`guests/misbehave`), failing hosts, signals and selection options. They
//! check exit codes, printed output and output files.

mod actions;
mod antithesis;
mod call_table;
mod canaries;
mod checkers;
mod comparing;
mod containers;
mod coverage;
mod cpu_models;
mod crash_test;
mod debugging;
mod evidence;
mod exercise;
mod exploring;
mod findings;
mod findings_store;
mod floods;
mod guest_exits;
mod harness;
mod host;
mod images;
mod independence;
mod islands;
mod limits;
mod logging;
mod maelstrom;
mod node_setup;
mod operators;
mod output_dir;
mod persistent_root;
mod recordings;
mod sandbox;
mod sdk_helpers;
mod selection;
mod service_checks;
mod services;
mod shards;
mod signals;
mod signatures;
mod snapshot_cache;
mod snapshots;
mod soundness;
pub mod stacks;
mod starter;
mod techniques;
mod test_commands;
mod test_composer;
mod text;
mod trust;
mod workers;
mod workloads;

use chaosrun_testkit::{cxx, elf};
