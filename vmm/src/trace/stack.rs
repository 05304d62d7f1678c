//! A hash of a thread's innermost return addresses.
//!
//! Unwind tables are rarely paged in, so the stack is walked by frame pointers, or else scanned. Only the
//! offset of an address in its page is hashed, because that is the same wherever its file is mapped.

use super::{RBP, RSP, ThreadView, displaced, mix};

/// Runtimes with frame pointers, such as Go, wrap a system call in about six frames.
const CHAINED_FRAMES: usize = 10;
const SCANNED_FRAMES: usize = 4;
const SCANNED_BYTES: usize = 1024;
/// How many stale return addresses may precede a live one.
const STALE_MAX: usize = 4;
const FRAME_BYTES_MAX: u64 = 1 << 16;
const FUNCTION_BYTES_MAX: u64 = 1 << 13;

/// A word on the stack that points behind a call instruction.
#[derive(Clone, Copy)]
struct ReturnAddress {
    address: u64,
    /// The function that was called, unless the call went through a register.
    callee: Option<u64>,
}

impl ThreadView<'_> {
    pub(super) fn stack_hash(self) -> u64 {
        self.chained_hash().unwrap_or_else(|| self.scanned_hash())
    }

    fn chained_hash(self) -> Option<u64> {
        let (mut below, mut frame) = (self.0.regs[RSP], self.0.regs[RBP]);
        let callers = std::iter::from_fn(|| {
            let word = (frame.wrapping_sub(below) < FRAME_BYTES_MAX)
                .then(|| self.word(frame.wrapping_add(8)))??;
            (below, frame) = (frame.wrapping_add(16), self.word(frame)?);
            self.return_address(word)
        });
        let add =
            |(count, hash), caller: ReturnAddress| (count + 1, mix(hash, caller.address & 0xfff));
        let (count, hash) = callers.take(CHAINED_FRAMES).fold((0, 0), add);
        (count >= SCANNED_FRAMES).then_some(hash)
    }

    fn scanned_hash(self) -> u64 {
        let stack = self.padded::<SCANNED_BYTES>(self.0.regs[RSP]);
        let words = stack
            .as_chunks()
            .0
            .iter()
            .map(|word| u64::from_le_bytes(*word));
        let mut candidates = words.filter_map(|word| self.return_address(word));
        let (mut position, mut hash) = (self.0.rip, 0);
        for depth in 0..SCANNED_FRAMES {
            let leads_here = |caller: &ReturnAddress| {
                (caller.callee)
                    .is_some_and(|callee| position.wrapping_sub(callee) < FUNCTION_BYTES_MAX)
            };
            let mut ahead = candidates.clone();
            let confirmed = ahead.by_ref().take(STALE_MAX + 1).find(leads_here);
            if confirmed.is_some() {
                candidates = ahead;
            }
            // Indirect calls and tail calls cannot be confirmed. Guessing is safe only in the small frames
            // of library wrappers; larger ones are full of stale addresses.
            let Some(caller) = confirmed.or_else(|| candidates.next().filter(|_| depth < 2)) else {
                break;
            };
            position = caller.address;
            hash = mix(hash, position & 0xfff);
        }
        hash
    }

    fn return_address(self, address: u64) -> Option<ReturnAddress> {
        if !(1 << 16..1 << 47).contains(&address)
            || !self.space().is_executable(self.0.memory, address)
        {
            return None;
        }
        let callee = match self.bytes::<6>(address - 6)? {
            [_, 0xe8, offset @ ..] => Some(self.through_plt(displaced(address, offset))),
            [0xff, 0x15, offset @ ..] => self.word(displaced(address, offset)),
            [.., 0xff, 0xd0..=0xd7 | 0x10..=0x17]
            | [.., 0xff, 0x50..=0x57, _]
            | [0xff, 0x90..=0x97, ..] => None,
            _ => return None,
        };
        Some(ReturnAddress { address, callee })
    }

    /// Follows an entry of a procedure linkage table, with or without ENDBR64.
    fn through_plt(self, callee: u64) -> u64 {
        let slot = match self.padded::<10>(callee) {
            [0xff, 0x25, a, b, c, d, ..] => displaced(callee.wrapping_add(6), [a, b, c, d]),
            [0xf3, 0x0f, 0x1e, 0xfa, 0xff, 0x25, offset @ ..] => {
                displaced(callee.wrapping_add(10), offset)
            }
            _ => return callee,
        };
        self.word(slot).unwrap_or(callee)
    }
}
