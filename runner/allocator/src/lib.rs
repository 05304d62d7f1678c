//! Installs chaosrun's allocator in the program that links this crate. The allocator's entry points are
//! compiled where it is installed, and the `chaosrun` binary is not optimized.
//!
//! This crate is internal to chaosrun, and can change in any commit.

use chaosrun_simulator::allocator::{self, ReserveAllocator};

#[global_allocator]
static ALLOCATOR: ReserveAllocator = ReserveAllocator;

/// Runs before `main`, and so before the first allocation and the first thread.
#[used]
#[unsafe(link_section = ".init_array")]
static INIT_ALLOCATOR: unsafe extern "C" fn() = allocator::init;
