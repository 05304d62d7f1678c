//! The end of a run: its verdicts and its outcome.

use chaosrun_vmm::world::WorldCommand;

use super::{RunController, WorldSummary};
use crate::outcome::event::RunEventKind;
use crate::property::observation::{ObservationKind, RunPhase};
use crate::property::{CheckResult, Checkers, RunEnd, RunEndKind};
use crate::run::logs::console::ConsoleReader;
use crate::run::logs::excerpt::LogExcerpt;
use crate::run::logs::notes::notes;
use crate::run::outcome::{RunEndReason, RunOutcome};

impl RunController<'_> {
    /// Translates the reason for the run's end for the checkers.
    fn end_kind(&self, end: &RunEndReason) -> RunEndKind {
        let cut = |why: &str| RunEndKind::Cut {
            why: why.to_owned(),
        };
        match end {
            RunEndReason::Complete => RunEndKind::Completed,
            RunEndReason::Failed => cut("a property failed"),
            RunEndReason::NotReady(nodes) => RunEndKind::NotReady {
                nodes: nodes
                    .iter()
                    .map(|node| self.plan.nodes[*node].name.clone())
                    .collect(),
            },
            RunEndReason::NeverReady(lost) => RunEndKind::NeverReady {
                nodes: lost.iter().map(|lost| lost.named(self.plan)).collect(),
            },
            RunEndReason::Stopped(why) | RunEndReason::Unimplemented(why) => cut(why),
            RunEndReason::Diverged => cut("the run diverged from the expected state hashes"),
        }
    }

    /// Closes the fault injector at the end of the run, and returns any remaining commands for the
    /// world.
    pub fn close(&mut self) -> Vec<WorldCommand> {
        let (actions, unhealed) = self.injector.close(self.since_ready());
        self.unhealed = unhealed;
        self.apply_actions(actions)
    }

    /// Terminates the incomplete console lines and announces the end of the run.
    pub(super) fn end_consoles(&mut self) {
        let now = self.now_ns;
        for node in 0..self.console_readers.len() {
            self.with_console_lines(now, node, |console, sink| console.end(sink));
        }
        self.emit(now, None, None, ObservationKind::Phase(RunPhase::End));
    }

    pub(super) fn end_for_checkers(&self, end: &RunEndReason) -> RunEnd {
        RunEnd {
            time_ns: self.now_ns,
            kind: self.end_kind(end),
        }
    }

    /// Adds the built-in results about whether the run checked everything that it should have.
    pub(super) fn with_completeness(
        &self,
        end: &RunEndReason,
        mut results: Vec<CheckResult>,
    ) -> Vec<CheckResult> {
        let is_complete = *end == RunEndReason::Complete;
        if is_complete {
            let wrecked = self.injector.control.defer_recovery(&mut results);
            results.extend(self.startup.check_starts(&wrecked));
            results.extend(self.injector.check_tests());
            self.injector.explain_missing_checks(&mut results);
        }
        results.extend(self.check_start_crash(end, &results));
        self.lost
            .apply(self.plan, is_complete.then_some(self.now_ns), &mut results);
        results
    }

    /// Computes the verdicts and the outcome of a run that has ended.
    pub fn finish(mut self, end: RunEndReason, summary: WorldSummary) -> RunOutcome {
        let now = self.now_ns;
        self.end_consoles();
        let checker_end = self.end_for_checkers(&end);
        let dropped_messages = self.dropped_messages();
        let faults = std::mem::take(&mut self.recorder.faults);
        let test_notes =
            (end == RunEndReason::Complete).then(|| self.injector.test_notes(self.since_ready()));
        let checkers = std::mem::replace(&mut self.checkers, Checkers::new(self.plan));
        let results = self.with_completeness(&end, checkers.finish(&checker_end));
        let account = Box::new(self.account(
            summary.faults,
            (end == RunEndReason::Complete).then_some(&results),
        ));
        let last_events = self
            .traffic
            .to_event(self.plan)
            .into_iter()
            .chain([RunEventKind::Exercised { account }]);
        for (seq, event) in (self.seq + 1..).zip(last_events) {
            self.recorder.add(seq, now, None, event);
        }
        let (events, events_dropped) = self.recorder.finish();
        let mut outcome = RunOutcome {
            notes: Vec::new(),
            caveats: summary.caveats.into_iter().collect(),
            host_errors: summary.host_errors,
            unhealed: self.unhealed,
            end,
            ready_ns: self.ready_ns,
            end_ns: now,
            instructions: summary.instructions,
            chain: summary.chain,
            results,
            events,
            events_dropped,
            dropped_messages,
            captures_cut: summary.captures_cut,
            console_bytes: self
                .console_readers
                .iter()
                .map(ConsoleReader::bytes)
                .collect(),
            console_lines: self
                .console_readers
                .iter()
                .map(ConsoleReader::count)
                .collect(),
            faults,
            consoles: self
                .consoles
                .into_iter()
                .map(LogExcerpt::into_text)
                .collect(),
            files: Vec::new(),
            boots: self.lifecycles.iter().map(|node| node.boots).collect(),
            crashes: self.lifecycles.iter().map(|node| node.crashes).collect(),
            endings: self
                .lifecycles
                .into_iter()
                .map(|node| node.ending)
                .collect(),
            counters: summary.counters,
        };
        outcome.notes = notes(self.plan, &outcome);
        outcome.notes.extend(test_notes.unwrap_or_default());
        outcome.notes.extend(self.lost.unchecked_histories());
        outcome
    }
}
