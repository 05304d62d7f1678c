//! The faults that `faults { exhaustive ... }` stands for at each call on a mounted disk.
//!
//! Each list leaves out what a neighboring call covers. For example, a power loss before a write leaves the
//! same disk as one before the next sync, when the program may have promised more.

use crate::PolicyContext;
use crate::released::aimed::AimedFaults;
use chaosrun_chance::Chance;
use chaosrun_faults::{mounted_disk, one_of};
use chaosrun_vmm::trace::{CallEvent, CallKind, CallPhase};

use super::PROBE;
use chaosrun_language::plan::ModelRule;
use chaosrun_language::plan::fault::{
    CrashState, FaultEffect, FaultSpec, NodeAction, OperationAction, ProcessAction,
};
use chaosrun_language::plan::model::Filesystem;
use chaosrun_language::plan::workload::IDLE_PROGRAM;

/// The limit on the crash states of one flush. The first ones are the most likely to expose a bug.
const MAX_CRASH_STATES: u64 = 12;
const RESTART_NS: u64 = 1_000_000;

/// What has happened to a timeline so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TimelineStage {
    /// Whether it has had a crash.
    pub has_crashed: bool,
    /// The kind and site of the call that has failed.
    pub error: Option<(CallKind, u32)>,
}

/// One fault at a call. Errors come last in a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ExhaustiveFault {
    Kill,
    /// A power loss, after the guest has written back these pages.
    PowerLoss(Option<CrashState>),
    /// A power loss at a flush that leaves a hole in each page.
    Holes,
    /// A power loss at a flush, with the crash state that has this number.
    Flush(u64),
    Error(&'static str),
}

impl ExhaustiveFault {
    fn effect(self) -> FaultEffect {
        let target = one_of("all");
        let restart_after = Some((RESTART_NS, RESTART_NS).into());
        let power_loss = |keep, write_back| {
            let target = target.clone();
            let torn = Chance::NEVER;
            let keep = Some(keep);
            FaultEffect::Node(NodeAction::PowerLoss {
                target,
                restart_after,
                torn,
                keep,
                write_back,
            })
        };
        match self {
            Self::Kill => FaultEffect::Process(ProcessAction::ProcessKill {
                target,
                process: None,
                restart_after,
            }),
            Self::PowerLoss(write_back) => power_loss(CrashState::First(0), write_back),
            Self::Holes => power_loss(CrashState::Holes, None),
            Self::Flush(_) => power_loss(CrashState::All, None),
            Self::Error(error) => FaultEffect::Operation(OperationAction::CallError {
                target,
                error: error.to_owned(),
            }),
        }
    }
}

/// The errors that Linux could return from a call.
fn errors_of(event: &CallEvent) -> &'static [&'static str] {
    let traits = event.traits;
    match event.call.kind {
        CallKind::Write if traits.needs_space && traits.syncs_write => &["full", "short", "EIO"],
        CallKind::Write if traits.needs_space && traits.spans_pages => &["full", "short"],
        CallKind::Write if traits.needs_space => &["full", "ENOSPC"],
        CallKind::Read if traits.spans_pages => &["EIO", "short"],
        CallKind::Open | CallKind::Create if traits.opens => &["EMFILE"],
        CallKind::Rename | CallKind::Truncate | CallKind::Create if traits.needs_space => {
            &["ENOSPC"]
        }
        // `sync` has no file, and cannot fail.
        kind if kind.is_sync() && event.call.file.is_some() => &["EIO"],
        CallKind::Write
        | CallKind::Read
        | CallKind::Rename
        | CallKind::Unlink
        | CallKind::Metadata
        | CallKind::Truncate => &["EIO"],
        _ => &[],
    }
}

/// The errors of model 3, which depend only on the kind of call.
const fn errors_by_kind(kind: CallKind) -> &'static [&'static str] {
    match kind {
        CallKind::Write => &["ENOSPC", "short"],
        CallKind::Rename => &["ENOSPC"],
        CallKind::Fsync
        | CallKind::Fdatasync
        | CallKind::Unlink
        | CallKind::Truncate
        | CallKind::Read => &["EIO"],
        _ => &[],
    }
}

/// The crashes before a call.
fn crashes_before(event: &CallEvent) -> Vec<ExhaustiveFault> {
    use ExhaustiveFault::{Kill, PowerLoss};
    let pattern = |bits, length| PowerLoss(Some(CrashState::Pattern { bits, length }));
    // Of any two pages, these usually keep each without the other.
    let random = event.call.site.wrapping_mul(0x9e37_79b9) | 1;
    let even = pattern(1, 2);
    let odd = pattern(2, 2);
    let some = pattern(random, 32);
    let others = pattern(!random, 32);
    let cut = PowerLoss(None);
    let journal = PowerLoss(Some(CrashState::First(0)));
    // `even` and `odd` never separate pages two apart. These lose every third page.
    let thirds = [0b110, 0b101, 0b011].map(|bits| pattern(bits, 3));
    let at_sync = [Kill, cut, journal, even, odd].into_iter().chain(thirds);
    match event.call.kind {
        _ if &*event.call.program == IDLE_PROGRAM => {
            vec![Kill, cut, journal, even, odd, some, others]
        }
        CallKind::Fsync | CallKind::Fdatasync | CallKind::Sync => at_sync.collect(),
        CallKind::Write => vec![Kill, others],
        CallKind::Rename | CallKind::Unlink | CallKind::Truncate | CallKind::Create => {
            vec![Kill, cut, journal]
        }
        CallKind::Metadata => vec![Kill, journal],
        CallKind::PartialWrite => vec![Kill],
        // Without kills, the same state needs a power loss after Linux has written all pages.
        CallKind::Store => vec![Kill, PowerLoss(Some(CrashState::All))],
        _ => Vec::new(),
    }
}

impl AimedFaults {
    /// Btrfs never shows a torn page of a file, but a torn superblock needs an operator's repair.
    fn may_tear(&self, event: &CallEvent, cx: &PolicyContext<'_, '_>) -> bool {
        mounted_disk(cx.plan, event)
            .is_some_and(|disk| !disk.has_large_sectors && disk.filesystem() != Filesystem::Btrfs)
    }

    fn faults_before(&self, event: &CallEvent, cx: &PolicyContext<'_, '_>) -> Vec<ExhaustiveFault> {
        let mut faults = crashes_before(event);
        let kills = cx
            .plan
            .faults
            .exhaustive
            .contains(&ExhaustiveFault::Kill.effect().kind());
        if kills && event.call.kind == CallKind::Store {
            faults.truncate(1);
        }
        let errors = match cx.plan.has(ModelRule::PageErrors) {
            _ if &*event.call.program == IDLE_PROGRAM => &[],
            true => errors_of(event),
            false => errors_by_kind(event.call.kind),
        };
        faults.extend(errors.iter().copied().map(ExhaustiveFault::Error));
        faults
    }

    pub(super) fn exhaustive_faults(
        &self,
        at: u64,
        event: &CallEvent,
        cx: &PolicyContext<'_, '_>,
    ) -> Vec<ExhaustiveFault> {
        let mut faults = match event.phase {
            _ if mounted_disk(cx.plan, event).is_none()
                || !self.may_impair(at, &[event.node], cx) =>
            {
                Vec::new()
            }
            // This shows whether the program has promised anything in spite of a failed sync.
            _ if self.stage.error.is_some()
                && !self.stage.has_crashed
                && &*event.call.program == IDLE_PROGRAM =>
            {
                vec![ExhaustiveFault::PowerLoss(None)]
            }
            CallPhase::Before => self.faults_before(event, cx),
            // This is the file system's own commit record. Without it, the disk is as after the first flush.
            CallPhase::Flush(2..) if event.unflushed_pages == 1 => vec![ExhaustiveFault::Flush(0)],
            CallPhase::Flush(_) => {
                let states = (0..self.crash_state_count(event, cx).min(MAX_CRASH_STATES))
                    .map(ExhaustiveFault::Flush);
                (event.unflushed_pages > 0 && self.may_tear(event, cx))
                    .then_some(ExhaustiveFault::Holes)
                    .into_iter()
                    .chain(states)
                    .collect()
            }
            CallPhase::After => Vec::new(),
        };
        let fails_syncs = cx.plan.faults.exhaustive_sync_errors
            && (event.call.kind.is_sync() || event.traits.syncs_write);
        faults.retain(|fault| match fault {
            ExhaustiveFault::Error(_) if self.stage.error.is_some() => false,
            ExhaustiveFault::Error("EIO") if fails_syncs => true,
            _ => cx.plan.faults.exhaustive.contains(&fault.effect().kind()),
        });
        faults
    }

    /// How many of the faults at a call are errors.
    pub(super) fn exhaustive_errors(
        &self,
        at: u64,
        event: &CallEvent,
        cx: &PolicyContext<'_, '_>,
    ) -> u64 {
        let faults = self.exhaustive_faults(at, event, cx);
        faults
            .iter()
            .filter(|fault| matches!(fault, ExhaustiveFault::Error(_)))
            .count() as u64
    }

    pub(super) fn inject_exhaustive_fault(
        &mut self,
        at: u64,
        event: &CallEvent,
        attempt: u32,
        cx: &mut PolicyContext<'_, '_>,
    ) {
        let faults = self.exhaustive_faults(at, event, cx);
        let Some(chosen) = (attempt as usize)
            .checked_rem(faults.len())
            .map(|index| faults[index])
        else {
            return;
        };
        let mut fault = FaultSpec {
            surge: None,
            name: PROBE.to_owned(),
            action: chosen.effect(),
            duration: None,
        };
        if let ExhaustiveFault::Flush(state) = chosen {
            self.set_crash_state(&mut fault, event, state, cx);
        }
        if let FaultEffect::Node(NodeAction::PowerLoss { torn, .. }) = &mut fault.action
            && !self.may_tear(event, cx)
        {
            *torn = Chance::NEVER;
        }
        match chosen {
            _ if !cx.try_start(&fault) => {
                let kind = fault.action.kind().name();
                cx.executor.report_gap(format!(
                    "{kind} could not be injected at a call of {}",
                    event.call.program
                ));
            }
            ExhaustiveFault::Error(_) => {
                self.stage.error = Some((event.call.kind, event.call.site))
            }
            _ => self.stage.has_crashed = true,
        }
    }
}
