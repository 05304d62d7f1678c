//! The `chaosrun` binary: installs the allocator and runs the command line.

use std::process::ExitCode;

use chaosrun::allocator::{self, ReserveAllocator};

#[global_allocator]
static ALLOCATOR: ReserveAllocator = ReserveAllocator;

/// Runs before `main`, and so before the first allocation and the first thread.
#[used]
#[unsafe(link_section = ".init_array")]
static INIT_ALLOCATOR: unsafe extern "C" fn() = allocator::init;

fn main() -> ExitCode {
    chaosrun::cli::sandboxed_main(std::env::args_os().collect())
}
