//! The `chaosrun` binary: installs the allocator and runs the command line.

use std::process::ExitCode;

use chaosrun_allocator as _;

fn main() -> ExitCode {
    chaosrun::cli::sandboxed_main(std::env::args_os().collect())
}
