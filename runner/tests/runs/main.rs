//! The program as people and CI jobs meet it: `chaosrun run` on small scenarios with guests that misbehave
//! (`guests/misbehave`), on hosts that fail, with Ctrl-C, and with the options that choose what runs. What
//! counts is the exit code, what is printed, and what is in the files.
//!
//! One target for all, so that there is one program to link; kernel and guest come from chaosrun's cache.

mod checkers;
mod commands;
mod debugging;
mod ends;
mod evidence;
mod exploring;
mod findings;
mod floods;
mod hoards;
mod host;
mod images;
mod independence;
mod kept_root;
mod limits;
mod logging;
mod maelstrom;
mod node_setup;
mod operators;
mod output_dir;
mod processors;
mod program;
mod recordings;
mod selection;
mod services;
mod signals;
mod snapshots;
mod starter;
mod test_commands;
mod text;
mod trust;

use chaosrun_testkit::{cxx, elf};
