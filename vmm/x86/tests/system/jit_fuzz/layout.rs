//! The memory layout of a fuzzed self-modifying guest.
//!
//! The guest has a few code pages with the same layout. Each holds functions in slots at fixed
//! offsets, so a function can be moved to any other page. Functions call only functions of a higher
//! level, so they terminate however the pages are mapped.

use crate::harness::layout::FREE;

/// The address and number of the identity-mapped code pages.
pub const PAGES: u64 = FREE;
pub const COUNT: u64 = 8;

/// The library of function variants, each in a slot of [`FORM`] bytes.
pub const LIBRARY: u64 = FREE + 0x2_0000;
pub const FORM: u64 = 0x200;
/// The number of variants of each function.
pub const FORMS: u64 = 6;

/// The action routines that the main program calls: address, size, count and jump table.
pub const ACTIONS: u64 = FREE + 0x4_0000;
pub const ACTION: u64 = 0x100;
pub const ACTION_COUNT: u64 = 64;
pub const ACTION_TABLE: u64 = 0x2_9000;
/// Code in compatibility mode.
pub const COMPATIBLE: u64 = FREE + 0x6_0000;

/// Alias regions, in which the code pages are mapped again in any order. Addresses at the same
/// offset in any region, or in the identity mapping, have the same hash.
pub const ALIASES: u64 = 0x6000_0000_0000;
pub const REGION: u64 = 0x4_0000;
pub const REGIONS: u64 = 4;
/// The number of pages mapped in each region.
pub const MAPPED: u64 = 16;

/// The page tables of the regions in the two address spaces. The first also holds a function, after
/// its entries.
pub const TABLES: [u64; 2] = [0x8_0000, 0x8_1000];
pub const BESIDE_TABLE: u64 = TABLES[0] + 0x900;
/// The upper-level page tables of the regions, one per level and address space.
pub const UPPER: [u64; 2] = [0x8_2000, 0x8_4000];
/// The root of the second address space.
pub const SECOND_ROOT: u64 = 0x8_6000;

/// The stacks of the CPUs, and their data.
pub const STACKS: [u64; 2] = [0x9_4000, 0x9_8000];
pub const DATA_OF: [u64; 2] = [0x9_a000, 0x9_c000];
/// Counted by the interrupt handler.
pub const INTERRUPTS: u64 = 0x2_a000;
/// The vector of external interrupts.
pub const VECTOR: u8 = 0x40;

/// The vector and handler through which user code returns to the kernel.
pub const BACK: u8 = 0x81;
pub const BACK_HANDLER: u64 = COMPATIBLE + 0x8000;
/// The single-step handler and its counter.
pub const STEP_HANDLER: u64 = BACK_HANDLER + 0x100;
pub const STEPS: u64 = INTERRUPTS + 8;
/// The TSS of the second CPU.
pub const SECOND_TSS: u64 = 0x2_b000;
pub const SECOND_STACK0: u64 = 0x9_e000;
/// Offsets in a CPU's data of the saved kernel stack pointer and of the user stack pointer.
pub const SAVED: u64 = 0x408;
pub const USERS: u64 = 0x410;

/// Data in each page of code.
pub const DATA_IN_PAGE: u64 = 0xe80;
/// The interrupt handler in one of the pages.
pub const HANDLER: u64 = PAGES + 0x3000 + 0xf00;

/// The level of the functions at the end of a page, which fall through into the next page.
pub const LAST: usize = 6;
/// The level of the functions at the start of a page.
pub const FIRST: usize = 7;
/// The level of a function that may fill memory by a repeated string instruction.
pub const FILLING: usize = 8;
/// The level of a leaf function that also works in compatibility mode.
pub const PLAIN: usize = 9;

/// Positions and sizes of the functions in a page, by their levels.
pub const SLOTS: [(u64, u64); 10] = [
    (0x080, 0x200),
    (0x280, 0x200),
    (0x480, 0x200),
    (0x680, 0x200),
    (0x880, 0x200),
    (0xa80, 0x200),
    (0xf40, 0x0c0),
    (0x000, 0x080),
    (0xc80, 0x100),
    (0xd80, 0x100),
];

/// The address of one variant of the function at a level.
pub fn form(level: usize, number: u64) -> u64 {
    LIBRARY + (level as u64 * FORMS + number) * FORM
}
