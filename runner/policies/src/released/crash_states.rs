//! The crash states that a search tries at a flush, and their order.

use crate::PolicyContext;
use crate::released::aimed::AimedFaults;
use chaosrun_chance::Chance;
use chaosrun_vmm::trace::{CallEvent, CallPhase};
use twox_hash::XxHash3_64;

use chaosrun_language::plan::ModelRule;
use chaosrun_language::plan::fault::{CrashState, FaultEffect, FaultSpec, NodeAction};

/// The `torn` and `keep` of a power loss.
type PageFates = (Chance, CrashState);

/// The number of times that attempt number `attempt` at a flush cuts the power. Recovery often leaves remains
/// of the first crash, which only matter if the same operation is interrupted again.
pub const fn crashes_of_attempt(attempt: u32) -> u32 {
    if attempt % 5 == 2 { 4 } else { 1 }
}

/// Prefix or single loss number `index` for `pages` unflushed pages. There are `2 * pages` distinct ones, and
/// those that reorder writes the most come first.
fn prefix_or_loss(index: u64, pages: u64) -> CrashState {
    let index = (index + 2) % (2 * pages);
    let step = index / 2;
    // Alternate between both ends of `1..pages`.
    let page = if step % 2 == 1 {
        step.div_ceil(2)
    } else {
        pages - step / 2
    };
    match index {
        0 => CrashState::First(0),
        1 => CrashState::All,
        _ if index.is_multiple_of(2) => CrashState::AllBut(page),
        _ => CrashState::First(page),
    }
}

/// One of `3 * pages` states: the prefixes, the single losses, and each page torn while the rest survive.
fn enumerated(index: u64, pages: u64) -> PageFates {
    match index % 3 {
        2 => (Chance::ALWAYS, CrashState::AllBut(pages - index / 3)),
        _ => (Chance::NEVER, prefix_or_loss(index - index / 3, pages)),
    }
}

/// The number of rounds of [`scattered`] states. Enumeration reaches all subsets of two pages.
const fn scattered_rounds(pages: u64) -> u64 {
    if pages > 2 { pages.ilog2() as u64 } else { 0 }
}

/// A round has a random subset of the pages, its complement, and another subset whose other pages are torn.
/// The first two expose a missing barrier between one page and many others, wherever that page is.
fn scattered(round: u64, position: u64, pages: u64, salt: u64) -> PageFates {
    let length = pages.min(32);
    let all = u64::MAX >> (64 - length);
    let random = XxHash3_64::oneshot_with_seed(salt, &(2 * round + position / 2).to_le_bytes());
    // Every other round keeps a quarter of the pages, and so its complement three quarters.
    let random = if round % 2 == 1 {
        random & random >> 32
    } else {
        random
    };
    let subset = match random & all {
        trivial if trivial == 0 || trivial == all => trivial ^ 1 << (salt % length),
        subset => subset,
    };
    let bits = if position == 0 { subset } else { subset ^ all };
    let torn = if position == 2 {
        Chance::ALWAYS
    } else {
        Chance::NEVER
    };
    (
        torn,
        CrashState::Pattern {
            bits: bits as u32,
            length: length as u8,
        },
    )
}

/// Three of four states are scattered ones, as long as any remain.
fn mixed(index: u64, pages: u64, phase: CallPhase, salt: u64) -> PageFates {
    let rounds = scattered_rounds(pages);
    match (index / 4, index % 4) {
        // Losing or keeping a lone page is like a crash beside the call, but there are many ways to tear it.
        _ if pages == 1 && phase == CallPhase::Flush(1) => {
            enumerated([2, 1, 2, 0, 2, 2][index as usize], 1)
        }
        // In a later flush, it is usually a journal's commit record.
        _ if pages == 1 => enumerated([1, 0, 2][index as usize], 1),
        (round, _) if round >= rounds => enumerated(index - 3 * rounds, pages),
        (round, 3) => enumerated(round, pages),
        (round, position) => scattered(round, position, pages, salt),
    }
}

fn mixed_count(pages: u64, phase: CallPhase) -> u64 {
    match (pages, phase) {
        (1, CallPhase::Flush(1)) => 6,
        _ => 3 * (pages + scattered_rounds(pages)),
    }
}

impl AimedFaults {
    pub(super) fn crash_state_count(&self, event: &CallEvent, cx: &PolicyContext<'_, '_>) -> u64 {
        match cx.plan.has(ModelRule::ScatteredCrashStates) {
            true => mixed_count(event.unflushed_pages, event.phase),
            false => 3 * event.unflushed_pages,
        }
    }

    /// Gives a power loss at a flush the crash state of an attempt.
    pub(super) fn set_crash_state(
        &self,
        fault: &mut FaultSpec,
        event: &CallEvent,
        attempt: u64,
        cx: &PolicyContext<'_, '_>,
    ) {
        if let pages @ 1.. = event.unflushed_pages
            && let FaultEffect::Node(NodeAction::PowerLoss { torn, keep, .. }) = &mut fault.action
        {
            let count = self.crash_state_count(event, cx);
            let pass = (attempt / count).to_le_bytes();
            let salt = XxHash3_64::oneshot_with_seed(event.time.as_nanos(), &pass);
            let fates = match cx.plan.has(ModelRule::ScatteredCrashStates) {
                true => mixed(attempt % count, pages, event.phase, salt),
                false => enumerated(attempt % count, pages),
            };
            *torn = fates.0;
            *keep = Some(fates.1);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Whether pages are torn, and a bit for each one that survives whole.
    fn outcome((torn, keep): PageFates, pages: u64) -> (bool, u32) {
        let all = (1_u32 << pages) - 1;
        let kept = match keep {
            CrashState::All => all,
            CrashState::First(count) => (1 << count) - 1,
            CrashState::AllBut(page) => all ^ 1 << (page - 1),
            CrashState::Pattern { bits, .. } => bits,
            CrashState::Holes => unreachable!(),
        };
        (torn == Chance::ALWAYS, kept)
    }

    #[test]
    fn every_prefix_and_every_lost_or_torn_page_is_tried() {
        for (pages, flush) in (1..20).flat_map(|pages| [(pages, 1), (pages, 2)]) {
            let all = (1_u32 << pages) - 1;
            let prefixes = (0..=pages).map(|count| (false, (1 << count) - 1));
            let losses =
                (0..pages).flat_map(|page| [false, true].map(|torn| (torn, all ^ 1 << page)));
            let expected = BTreeSet::from_iter(prefixes.chain(losses));
            let listed = (0..3 * pages).map(|index| outcome(enumerated(index, pages), pages));
            assert_eq!(expected.len() as u64, 3 * pages);
            assert_eq!(BTreeSet::from_iter(listed), expected);
            let state = |index| outcome(mixed(index, pages, CallPhase::Flush(flush), 7), pages);
            let tried =
                BTreeSet::from_iter((0..mixed_count(pages, CallPhase::Flush(flush))).map(state));
            assert!(tried.is_superset(&expected), "{pages}");
        }
    }

    #[test]
    fn the_first_two_states_keep_and_lose_every_page() {
        for (pages, salt) in (2..31).flat_map(|pages| (0..50).map(move |salt| (pages, salt))) {
            let kept = |index| outcome(mixed(index, pages, CallPhase::Flush(1), salt), pages).1;
            assert_eq!(kept(0) ^ kept(1), (1 << pages) - 1);
            assert!(kept(0) != 0 && kept(1) != 0);
        }
    }
}
