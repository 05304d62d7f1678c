//! Turns the failures that a search has recorded into numbered findings: unminimized while the search runs,
//! and minimized once it has stopped.

use chaosrun_language::plan::model::ExploreSpec;
use chaosrun_language::scenario::vocab::FaultKind;
use chaosrun_outcome::outcome::TriggeringCall;
use chaosrun_outcome::outcome::model::RunReport;
use chaosrun_outcome::outcome::signature::FailureSignature;
use chaosrun_outcome::outcome::text::short_line;

use super::budget::SearchBudget;
use crate::campaign::error::Classify;
use crate::campaign::finding::FindingCandidate;
use crate::campaign::known::violations;
use crate::campaign::minimize::{minimize_finding, report_single_fault};
use crate::campaign::output::finding_dirs::{DraftFinding, FindingDirs};
use crate::campaign::sweep::Sweep;
use crate::campaign::{CampaignError, CampaignEvent, ErrorClass, SearchEvent};
use crate::explore::minimize::Minimized;
use crate::explore::search::failures::FailureCandidate;
use crate::explore::search::{Search, Witness};

/// A property and a signature that appear in a finding.
struct ReportedCause {
    property: String,
    signature: FailureSignature,
}

impl ReportedCause {
    /// A finding without a site does not stand for failures at sites, unless the search has seen evidence
    /// that they are the same.
    fn covers(&self, failure: &FailureCandidate<'_>) -> bool {
        let covers = |observed: &FailureSignature| {
            self.signature.explains(observed)
                && (self.signature.site.is_some() || observed.site.is_none() || failure.is_spare)
        };
        self.property == failure.property && failure.observed.as_ref().is_none_or(covers)
    }

    /// Whether a minimized finding is this one again, perhaps with an incidental fault more or less.
    fn is_same(&self, property: &str, signature: &FailureSignature) -> bool {
        self.property == property
            && (self.signature.explains(signature) || signature.explains(&self.signature))
    }
}

/// Whether a failure can be a finding. One that follows another of its property is only evidence for that,
/// unless that is suppressed.
pub(super) fn is_exposed(sweep: &Sweep<'_>, failure: &FailureCandidate<'_>) -> bool {
    failure.behind.as_ref().is_none_or(|first| {
        sweep
            .known
            .is_some_and(|known| known.suppression_of(failure.property, first).is_some())
    })
}

/// The call and the kind of a report's only fault, if that was aimed at a call.
fn aim_of(report: &RunReport) -> Option<(&TriggeringCall, FaultKind)> {
    let [step] = &report.findings.first()?.faults.steps[..] else {
        return None;
    };
    step.call.as_ref().zip(step.kind)
}

/// Links findings that may be symptoms of one mistake.
fn note_shared_aims(reports: &mut [RunReport]) {
    for index in 1..reports.len() {
        let aim = aim_of(&reports[index]);
        let first = reports[..index]
            .iter()
            .position(|it| aim.is_some() && aim_of(it) == aim);
        reports[index].notes.extend(first.map(|first| {
            format!(
                "finding {} has the same fault at the same kind of call, and may have the same cause",
                first + 1
            )
        }));
    }
}

/// Reports each cause once. Properties that fail in the same run share a finding.
pub(super) struct FindingReporter<'a> {
    sweep: &'a Sweep<'a>,
    dirs: &'a FindingDirs<'a>,
    /// The causes in the findings so far, except those that the findings store has.
    reported: Vec<ReportedCause>,
    /// The IDs of the stored findings that have failed again.
    seen_again: Vec<String>,
    /// The properties and timelines that have been considered.
    handled: Vec<(String, Witness)>,
    /// The number of the last finding.
    count: usize,
}

impl<'a> FindingReporter<'a> {
    /// Creates a reporter that numbers findings from one.
    pub fn new(sweep: &'a Sweep<'a>, dirs: &'a FindingDirs<'a>) -> Self {
        Self {
            sweep,
            dirs,
            reported: Vec::new(),
            seen_again: sweep
                .known
                .map(|known| known.reproducing())
                .unwrap_or_default(),
            handled: Vec::new(),
            count: 0,
        }
    }

    /// Creates a reporter for a running search, which leaves the findings of an earlier invocation untouched.
    pub fn continuing(sweep: &'a Sweep<'a>, dirs: &'a FindingDirs<'a>, search: &Search) -> Self {
        let earlier = dirs.earlier();
        let mut reporter = Self::new(sweep, dirs);
        for failure in search.failure_candidates() {
            if earlier
                .values()
                .any(|finding| finding.failed.contains(failure.property))
            {
                reporter
                    .handled
                    .push((failure.property.to_owned(), failure.witness.clone()));
            }
        }
        // A finding that a crash left without its recording is written again under the same number.
        let last = earlier
            .iter()
            .rfind(|(_, finding)| !finding.failed.is_empty());
        reporter.count = last.map_or(0, |(number, _)| *number);
        reporter
    }

    /// The timeline and the property of the first failure that still needs a finding.
    pub fn first_pending(&self, search: &Search) -> Option<(Witness, String)> {
        let mut failures = search.failure_candidates().into_iter();
        let failure = failures.find(|it| !it.is_spare && self.is_pending(it))?;
        Some((failure.witness.clone(), failure.property.to_owned()))
    }

    /// Writes new findings unminimized, so that they can be inspected at once and survive a crash. Errors are
    /// ignored here, because the final report runs into them again.
    pub fn report_new(&mut self, search: &Search) {
        for failure in search.failure_candidates() {
            if failure.is_spare || !self.is_pending(&failure) {
                continue;
            }
            let finding = self.finding(&failure);
            self.handled
                .push((finding.property.clone(), failure.witness.clone()));
            self.count += 1;
            let write = || finding.report_early(self.dirs);
            if let Ok(mut report) = self
                .sweep
                .campaign
                .waiting_for("recording a finding", write)
            {
                self.add(&mut report);
                let draft = DraftFinding {
                    property: finding.property.clone(),
                    signature: finding.signature.clone(),
                };
                self.dirs.add_draft(finding.number, draft);
                self.sweep
                    .campaign
                    .emit(CampaignEvent::Search(SearchEvent::Found {
                        property: &finding.property,
                        round: failure.witness.round,
                        dir: &self.dirs.path(finding.number),
                    }));
            }
        }
    }

    /// Reports the first `count` findings of the directory as they are, by replaying their recordings.
    pub fn report_kept(&mut self, count: usize) -> Result<Vec<RunReport>, CampaignError> {
        let mut reports = Vec::new();
        for (&number, earlier) in self.dirs.earlier().range(..=count) {
            // A crash may have left a draft without its recording.
            if earlier.failed.is_empty() {
                continue;
            }
            // The next run replaces the recording, so it must be the same run.
            let opened = self.sweep.campaign.open_recording(self.dirs.path(number))?;
            opened.check_replay(&opened.replay(None)?)?;
            self.count += 1;
            let out_dir = self
                .dirs
                .replace(self.count, &earlier.text)
                .classify(ErrorClass::Host)?;
            let sweep = Sweep {
                recorded: opened.recording.faults(),
                ..self.sweep.clone()
            };
            let report = sweep.run_derived(&out_dir, (&earlier.text, earlier.seed), false)?;
            self.add(reports.push_mut(report));
            self.dirs
                .remove_early_reports(self.count)
                .classify(ErrorClass::Host)?;
        }
        Ok(reports)
    }

    /// Reports all findings of a search that has stopped, minimized if `explore` asks for that, after the
    /// `reports` of the [kept](Self::report_kept) ones.
    ///
    /// As far as `stop-after` allows, a spare timeline becomes a finding too if no earlier one explains it.
    pub fn report_all(
        mut self,
        search: &Search,
        explore: &ExploreSpec,
        budget: &SearchBudget,
        mut reports: Vec<RunReport>,
    ) -> Result<Vec<RunReport>, CampaignError> {
        let failures = search.failure_candidates();
        for (index, failure) in failures.iter().enumerate() {
            let is_new = |report: &&RunReport| {
                !self
                    .sweep
                    .known
                    .is_some_and(|known| known.is_suppressed(report))
            };
            let limit = if failure.is_surplus {
                1
            } else {
                explore.stop_after
            };
            let is_full = (1..=reports.iter().filter(is_new).count() as u64).contains(&limit);
            if failure.is_spare && is_full || !self.is_pending(failure) {
                continue;
            }
            self.remove_finished_drafts(&failures[index..])?;
            let waiting = failures[index + 1..]
                .iter()
                .filter(|later| !later.is_spare && self.is_pending(later));
            let left = waiting.count() as u32 + 1;
            let deadline = match reports.is_empty() {
                true => budget.for_first_finding(left),
                false => budget.for_minimizing(left),
            };
            let finding = FindingCandidate {
                deadline,
                ..self.finding(failure)
            };
            // Only `merge` knows which of the shards' findings remain.
            let minimizes = explore.minimize && self.sweep.site.shard().is_none();
            let is_first = !self
                .reported
                .iter()
                .any(|cause| cause.property == failure.property);
            if minimizes
                && is_first
                && let Some(report) = report_single_fault(&finding, self.dirs)?
            {
                self.count += 1;
                self.add(reports.push_mut(report));
                continue;
            }
            let minimized = match minimizes {
                true => minimize_finding(&finding, self.dirs)?,
                false => None,
            };
            if !self.is_repeat(failure, &finding, minimized.as_ref()) {
                self.count += 1;
                self.add(reports.push_mut(finding.report(self.dirs, minimized.as_ref())?));
            }
        }
        note_shared_aims(&mut reports);
        // Minimizing can merge findings, so there may be fewer than were written during the search.
        self.dirs
            .truncate(reports.len())
            .classify(ErrorClass::Host)?;
        Ok(reports)
    }

    /// Deletes the drafts of all failures that have been reported or merged. `remaining` are the others.
    fn remove_finished_drafts(
        &self,
        remaining: &[FailureCandidate<'_>],
    ) -> Result<(), CampaignError> {
        let is_waiting = |draft: &DraftFinding| {
            remaining.iter().any(|failure| {
                !failure.is_spare
                    && failure.property == draft.property
                    && failure.signature.is_none_or(|it| *it == draft.signature)
                    && self.is_pending(failure)
            })
        };
        self.dirs
            .remove_finished_drafts(self.count, is_waiting)
            .classify(ErrorClass::Host)
    }

    /// Whether an earlier finding has the same cause, as far as minimizing has shown.
    fn is_repeat(
        &self,
        failure: &FailureCandidate<'_>,
        finding: &FindingCandidate<'_>,
        minimized: Option<&Minimized>,
    ) -> bool {
        let is_complete = minimized.is_some_and(|minimized| minimized.complete);
        let signature = finding.signature_after(minimized);
        self.reported.iter().any(|cause| {
            let is_same = cause.is_same(failure.property, &signature);
            // Without a complete result, nothing shows that a spare timeline has another cause.
            let is_related =
                cause.property == failure.property && cause.signature.symptom == signature.symptom;
            match is_complete {
                true => {
                    is_same
                        && (failure.is_spare
                            || signature.site.is_none()
                            || cause.signature.site.is_some())
                }
                false => is_related && failure.is_spare,
            }
        })
    }

    fn is_pending(&self, failure: &FailureCandidate<'_>) -> bool {
        let stored = self
            .sweep
            .known
            .and_then(|known| known.explaining(failure.property, failure.observed.as_ref()));
        let is_handled = |(property, witness): &(String, Witness)| {
            property == failure.property && witness == failure.witness
        };
        is_exposed(self.sweep, failure)
            && !self.handled.iter().any(is_handled)
            && !stored.is_some_and(|stored| self.seen_again.contains(&stored.id))
            && !self.reported.iter().any(|cause| cause.covers(failure))
    }

    /// A stored finding covers exactly what its own signature explains, so that a suppression hides no more.
    fn add(&mut self, report: &mut RunReport) {
        self.sweep
            .known
            .iter()
            .for_each(|known| known.expose(report));
        for failure in violations(report) {
            match self
                .sweep
                .known
                .and_then(|known| known.explaining(&failure.property, Some(&failure.observed())))
            {
                Some(stored) => self.seen_again.push(stored.id.clone()),
                None => self.reported.push(ReportedCause {
                    property: failure.property.clone(),
                    signature: failure.signature.clone(),
                }),
            }
        }
    }

    /// The next finding, for `failure`.
    fn finding(&self, failure: &FailureCandidate<'_>) -> FindingCandidate<'a> {
        let witness = failure.witness;
        let signature = failure.signature.cloned().unwrap_or_default();
        let mut provenance = format!("`chaosrun explore` found it in round {}.", witness.round);
        if !signature.is_empty() {
            provenance += &format!(
                "\nIt was first seen as: {}",
                short_line(&signature.to_string())
            );
        }
        FindingCandidate {
            sweep: self.sweep,
            number: self.count + 1,
            property: failure.property.to_owned(),
            signature,
            continued: failure.continued,
            forks: witness.forks.clone(),
            redraws: witness.redraws.clone(),
            suspects: failure.suspects.cloned(),
            provenance,
            timelines: failure.branches,
            from_search: true,
            keep: None,
            recorded: None,
            deadline: self.sweep.deadline,
        }
    }
}
