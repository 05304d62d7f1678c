//! The promises of a `tolerates` block that no fault has tested, and lags that ended too early.

use chaosrun_faults::{COMPLETED_LAGS, MOVED_NODES, UPGRADED_NODES};
use chaosrun_language::plan::fault::FaultGenerator;
use chaosrun_language::scenario::vocab::{ClockKind, DiskKind, FaultKind, NodeKind};
use chaosrun_outcome::outcome::time::thousands;

use super::{ExerciseAudit, ShortfallWeight};

pub(super) fn is_upgrade(generator: &FaultGenerator) -> bool {
    (generator.sizes.as_ref()).is_some_and(|sizes| sizes.upgrade.is_some())
}

/// The key of `tolerates` that adds a kind of fault to the standard ones.
const fn promise_of(kind: FaultKind) -> Option<&'static str> {
    use DiskKind::{
        BitFlip, DiskFull, DiskReadError, DiskWriteError, LostFlush, MisdirectedWrite, TornWrite,
    };
    Some(match kind {
        FaultKind::Clock(ClockKind::ClockDrift) => "`clock-drift`",
        FaultKind::Clock(ClockKind::ClockSkew) => "`clock-skew`",
        FaultKind::Disk(DiskReadError | DiskWriteError | DiskFull) => "`disks \"failing\"`",
        FaultKind::Disk(TornWrite | MisdirectedWrite | BitFlip | LostFlush) => {
            "`disks \"damaged\"`"
        }
        FaultKind::Node(NodeKind::Kill) => "`disks \"lost\"`",
        FaultKind::Node(NodeKind::Restart) => "`new-addresses`",
        _ => return None,
    })
}

impl ExerciseAudit<'_> {
    pub(super) fn promises(&mut self) {
        let counts = self.account.faults_by_kind();
        let has_effect = |unit| counts.values().any(|it| it.effects.contains_key(unit));
        let has_happened = |kind: FaultKind| match kind {
            FaultKind::Node(NodeKind::Restart) => has_effect(MOVED_NODES),
            _ => counts.get(kind.name()).is_some_and(|it| it.effective > 0),
        };
        for generator in self
            .plan
            .faults
            .random
            .iter()
            .filter(|it| it.sizes.is_some())
        {
            if is_upgrade(generator) {
                if !has_effect(UPGRADED_NODES) {
                    self.add_missing_upgrade(generator);
                }
                continue;
            }
            let kinds = || generator.kinds.iter().copied();
            let tested = Vec::from_iter(
                kinds()
                    .filter(|it| has_happened(*it))
                    .filter_map(promise_of),
            );
            let mut untested = Vec::from_iter(kinds().filter_map(promise_of));
            untested.retain(|promise| !tested.contains(promise));
            untested.sort_unstable();
            untested.dedup();
            if !untested.is_empty() {
                let promises = untested.join(", ");
                let text =
                    format!("no fault has tested {promises}; run more seeds, or a longer search");
                self.add(ShortfallWeight::Remark, &generator.name, text);
            }
        }
    }

    /// Without an upgrade, the new version has never run.
    fn add_missing_upgrade(&mut self, generator: &FaultGenerator) {
        let weight = match self.weight_of_block(false) {
            ShortfallWeight::Gap => ShortfallWeight::Omission,
            weight => weight,
        };
        let text = "no node was upgraded, so `versions` is untested; raise the run's `duration`, or the \
                    `budget`";
        self.add(weight, &generator.name, text.to_owned());
    }

    /// Finds the faults that only their `writes` should have ended, and that never saw that many.
    pub(super) fn lags(&mut self) {
        for trigger in &self.plan.faults.schedule {
            for fault in trigger.faults.iter().filter(|it| it.duration.is_none()) {
                let counts = self.account.faults_of([&*fault.name].into_iter());
                if let Some(writes) = fault.surge.and_then(|surge| surge.writes)
                    && counts.effective > 0
                    && !counts.effects.contains_key(COMPLETED_LAGS)
                {
                    let name = &fault.name;
                    let writes = thousands(writes);
                    let text = format!("`{name}` ended before {writes} writes had succeeded");
                    self.add(self.weight_of_block(false), &trigger.name, text);
                }
            }
        }
    }
}
