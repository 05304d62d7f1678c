//! Jumps from compiled blocks to others, which are aimed once it is known where they lead.

use std::sync::atomic::{AtomicU8, AtomicU32, Ordering::Relaxed};

use super::emit::{CALL, JMP, JNE};
use super::memory;
use crate::memory::PAGE_SIZE;
use crate::tlb::FastTlb;

/// How often a jump may be aimed: one that leads to many places is not worth it.
const MAX_PATCHES: u8 = 8;
/// In front of each entry is POP RCX. Calls lead there: they only tell the host where it will return to.
pub(super) const CALL_PROLOGUE: u8 = 0x59;
/// As long as a jump, and a NOP together with the [`CALL_PROLOGUE`] behind it (Intel SDM vol. 2, NOP).
const NOP: [u8; 5] = [0x66, 0x0f, 0x1f, 0x44, 0];
const PAGE: u32 = PAGE_SIZE as u32;

/// What is known of where a jump leads when it is compiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StaticTarget {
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
pub(super) struct PageCheck {
    /// The address of its first instruction.
    pub start: usize,
    /// The distance from the target to the last byte of its page, unless the lead tells it.
    pub distance: Option<usize>,
    /// Where the shortcut to the target's page of the store is. The jump for other targets follows.
    pub tlb_operand: usize,
}

/// See the module.
pub(crate) struct PatchSite {
    /// What is known of where it leads.
    pub(super) target: StaticTarget,
    /// The code of its block, from which positions count.
    pub(super) code: *const u8,
    /// The address of the code that tries a jump to another page again, with RAX its target.
    pub(super) retry: usize,
    /// The position behind the jump.
    jump_end: usize,
    /// The first byte of the jump.
    opcode: u8,
    /// The bits of the target's address that the lead tells, for stubs.
    pub(super) position_mask: u32,
    /// What they are.
    pub(super) position: u32,
    check: Option<PageCheck>,
    /// How often it may be aimed yet.
    pub(super) patches_left: AtomicU8,
    /// The place that it is aimed at, or soon will be.
    chained_to: AtomicU32,
}

impl PatchSite {
    pub(super) fn new(
        lead: StaticTarget,
        end: usize,
        opcode: u8,
        check: Option<PageCheck>,
    ) -> Self {
        let (known, position) = match lead {
            StaticTarget::Position(position) => (PAGE - 1, position),
            _ => (0, 0),
        };
        Self {
            target: lead,
            code: std::ptr::null(),
            retry: check.map_or(0, |check| check.start),
            jump_end: end,
            opcode,
            position_mask: known,
            position,
            check,
            patches_left: AtomicU8::new(MAX_PATCHES),
            chained_to: AtomicU32::new(0),
        }
    }

    /// Notes that it will be aimed at a place, unless it is, or has led to too many.
    pub(super) fn request_chain(&self, store_addr: u32) -> bool {
        let accepted = self.chained_to.load(Relaxed) != store_addr
            && self
                .patches_left
                .fetch_update(Relaxed, Relaxed, |aims| aims.checked_sub(1))
                .is_ok();
        if accepted {
            self.chained_to.store(store_addr, Relaxed);
        }
        accepted
    }

    /// Whether it is a call of the host.
    pub(super) fn calls(&self) -> bool {
        self.opcode == CALL[0]
    }

    /// Whether it is aimed at a place, or soon will be.
    pub(super) fn is_chained_to(&self, store_addr: u32) -> bool {
        self.chained_to.load(Relaxed) == store_addr
    }

    /// Lets it lead straight to the code of the block at a place.
    ///
    /// # Safety
    /// Nobody executes the code of its block.
    pub(super) unsafe fn chain(&self, store_addr: u32, entry: *const u8) {
        let matches_target = match self.target {
            StaticTarget::Near(near) => near == store_addr,
            StaticTarget::Position(position) => position == store_addr % PAGE,
            StaticTarget::Anywhere => true,
        };
        assert!(matches_target, "a jump leads where it says");
        // SAFETY: the caller's promise, and a site's positions are in its code.
        unsafe {
            if let Some(check) = self.check {
                if let Some(distance) = check.distance {
                    set_operand(self.code.add(distance), to_page_end(store_addr));
                    // If it leads elsewhere from now on, nobody needs the site for that.
                    if let (0, Some(stubs)) =
                        (self.patches_left.load(Relaxed), super::stubs::stubs())
                    {
                        set_jump(
                            self.code.add(check.tlb_operand + JNE.len() + 4),
                            stubs.search,
                        );
                    }
                }
                set_operand(
                    self.code.add(check.tlb_operand),
                    FastTlb::CODE + 8 * (store_addr / PAGE) as i32,
                );
            }
            let end = self.code.add(self.jump_end);
            if self.opcode == JMP[0] {
                // Blocks that follow each other are mostly compiled in that order.
                if end.add(1) == entry {
                    return memory::write(end.sub(NOP.len()), &NOP);
                }
                memory::write(end.sub(NOP.len()), JMP);
            }
            set_jump(end, entry as usize - usize::from(self.calls()));
        }
    }
}

/// Lets whoever comes to the entry `old` go on at `new`.
///
/// # Safety
/// Nobody executes code, and nothing else leads to the first bytes of `old`.
pub(super) unsafe fn forward(old: *const u8, new: *const u8) {
    // SAFETY: the caller's promise.
    unsafe {
        memory::write(old, JMP);
        set_jump(old.add(NOP.len()), new as usize);
    }
}

/// The distance from a place to the last byte of its page.
pub(super) fn to_page_end(store_addr: u32) -> i32 {
    (PAGE - 1 - store_addr % PAGE) as i32
}

/// Sets the operand of 32 bits that ends at `behind`.
///
/// # Safety
/// It is in code that nobody executes.
unsafe fn set_operand(end: *const u8, value: i32) {
    // SAFETY: the caller's promise.
    unsafe { memory::write(end.sub(4), &value.to_le_bytes()) };
}

/// Sets where a relative jump leads that ends at `behind`.
///
/// # Safety
/// As [`set_operand`].
pub(super) unsafe fn set_jump(end: *const u8, target: usize) {
    let distance = (target as i64).wrapping_sub(end as i64) as i32;
    // SAFETY: the caller's promise.
    unsafe { set_operand(end, distance) };
}
