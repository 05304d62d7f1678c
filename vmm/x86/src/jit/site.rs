//! Jumps from compiled blocks to others, which are aimed once it is known where they lead.

use std::sync::atomic::{AtomicU8, AtomicU32, Ordering::Relaxed};

use super::memory;
use crate::memory::PAGE_SIZE;
use crate::tlb::Shortcuts;

/// How often a jump may be aimed: one that leads to many places is not worth it.
const AIMS: u8 = 8;
/// A NOP as long as a jump (Intel SDM vol. 2, NOP).
const NOP: [u8; 5] = [0x0f, 0x1f, 0x44, 0, 0];
const PAGE: u32 = PAGE_SIZE as u32;

/// What is known of where a jump leads when it is compiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lead {
    /// To this place within the page.
    Near(u32),
    /// To this position in whatever page is there.
    Position(u32),
    /// Anywhere.
    Anywhere,
}

/// The operands by which a jump to another page looks whether it leads where it is aimed: the positions
/// behind them.
#[derive(Clone, Copy)]
pub(super) struct Check {
    /// The distance from the target to the last byte of its page.
    pub distance: usize,
    /// Where the shortcut to the target's page of the store is.
    pub shortcut: usize,
}

/// See the module.
pub(crate) struct Site {
    /// What is known of where it leads.
    pub(super) lead: Lead,
    /// The code of its block, from which positions count.
    pub(super) code: *const u8,
    /// The position behind the jump.
    behind: usize,
    is_conditional: bool,
    check: Option<Check>,
    /// How often it may be aimed yet.
    pub(super) aims: AtomicU8,
    /// The place that it is aimed at, or soon will be.
    aimed: AtomicU32,
}

impl Site {
    pub(super) fn new(
        lead: Lead,
        behind: usize,
        is_conditional: bool,
        check: Option<Check>,
    ) -> Self {
        Self {
            lead,
            code: std::ptr::null(),
            behind,
            is_conditional,
            check,
            aims: AtomicU8::new(AIMS),
            aimed: AtomicU32::new(0),
        }
    }

    /// Notes that it will be aimed at a place, unless it is, or has led to too many.
    pub(super) fn ask(&self, place: u32) -> bool {
        let may = self.aimed.load(Relaxed) != place
            && self
                .aims
                .fetch_update(Relaxed, Relaxed, |aims| aims.checked_sub(1))
                .is_ok();
        if may {
            self.aimed.store(place, Relaxed);
        }
        may
    }

    /// Lets it lead straight to the code of the block at a place.
    ///
    /// # Safety
    /// Nobody executes the code of its block.
    pub(super) unsafe fn aim(&self, place: u32, entry: *const u8) {
        let as_said = match self.lead {
            Lead::Near(near) => near == place,
            Lead::Position(position) => position == place % PAGE,
            Lead::Anywhere => true,
        };
        assert!(as_said, "a jump leads where it says");
        // SAFETY: the caller's promise, and a site's positions are in its code.
        unsafe {
            if let Some(check) = self.check {
                set_operand(self.code.add(check.distance), to_page_end(place));
                set_operand(
                    self.code.add(check.shortcut),
                    Shortcuts::CODE + 8 * (place / PAGE) as i32,
                );
            }
            let behind = self.code.add(self.behind);
            if !self.is_conditional {
                // Blocks that follow each other are mostly compiled in that order.
                if behind == entry {
                    return memory::write(behind.sub(NOP.len()), &NOP);
                }
                memory::write(behind.sub(NOP.len()), super::emit::JMP);
            }
            set_jump(behind, entry as usize);
        }
    }
}

/// The distance from a place to the last byte of its page.
pub(super) fn to_page_end(place: u32) -> i32 {
    (PAGE - 1 - place % PAGE) as i32
}

/// Sets the operand of 32 bits that ends at `behind`.
///
/// # Safety
/// It is in code that nobody executes.
unsafe fn set_operand(behind: *const u8, value: i32) {
    // SAFETY: the caller's promise.
    unsafe { memory::write(behind.sub(4), &value.to_le_bytes()) };
}

/// Sets where a relative jump leads that ends at `behind`.
///
/// # Safety
/// As [`set_operand`].
pub(super) unsafe fn set_jump(behind: *const u8, target: usize) {
    let distance = (target as i64).wrapping_sub(behind as i64) as i32;
    // SAFETY: the caller's promise.
    unsafe { set_operand(behind, distance) };
}
