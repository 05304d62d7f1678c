//! Turns the violations that a search has recorded into numbered findings: unminimized while the search
//! runs, and minimized once it has stopped.

use std::collections::BTreeSet;

use crate::campaign::error::Classify;
use crate::campaign::finding::{FindingCandidate, failed_properties};
use crate::campaign::minimize::minimize_finding;
use crate::campaign::output::finding_dirs::FindingDirs;
use crate::campaign::sweep::Sweep;
use crate::campaign::{CampaignError, CampaignEvent, ErrorClass, SearchEvent};
use crate::explore::search::{Search, Witness};
use crate::outcome::model::RunReport;
use crate::plan::model::ExploreSpec;

/// Reports each violated property once. Properties that fail in the same run share a finding.
pub(super) struct FindingReporter<'a> {
    sweep: &'a Sweep<'a>,
    dirs: &'a FindingDirs<'a>,
    /// The properties that already appear in a finding.
    reported: BTreeSet<String>,
    /// The number of the last finding.
    count: usize,
}

impl<'a> FindingReporter<'a> {
    /// Creates a reporter that numbers findings from one.
    pub fn new(sweep: &'a Sweep<'a>, dirs: &'a FindingDirs<'a>) -> Self {
        Self {
            sweep,
            dirs,
            reported: sweep
                .known
                .map(|known| known.reproducing())
                .unwrap_or_default(),
            count: 0,
        }
    }

    /// Creates a reporter for a running search, which leaves the findings of an earlier invocation untouched.
    pub fn continuing(sweep: &'a Sweep<'a>, dirs: &'a FindingDirs<'a>) -> Self {
        let earlier = dirs.earlier();
        let mut reporter = Self::new(sweep, dirs);
        reporter
            .reported
            .extend(earlier.values().flat_map(|it| it.failed.clone()));
        // A finding that a crash left without its recording is written again under the same number.
        let last = earlier
            .iter()
            .rfind(|(_, finding)| !finding.failed.is_empty());
        reporter.count = last.map_or(0, |(number, _)| *number);
        reporter
    }

    /// Writes new findings unminimized, so that they can be inspected at once and survive a crash. Errors are
    /// ignored here, because the final report runs into them again.
    pub fn report_new(&mut self, search: &Search) {
        while let Some((finding, round)) = self.next(search) {
            if let Ok(report) = finding.report_early(self.dirs) {
                self.reported.extend(failed_properties(&report));
                self.sweep
                    .campaign
                    .emit(CampaignEvent::Search(SearchEvent::Found {
                        property: &finding.property,
                        round,
                        dir: &self.dirs.path(finding.number),
                    }));
            }
        }
    }

    /// Reports all findings of a search that has stopped, minimized if `explore` asks for that.
    ///
    /// As far as `stop-after` allows, other witnesses of a property become findings too if they
    /// lack a kind of fault that each of its earlier findings needs.
    pub fn report_all(
        mut self,
        search: &Search,
        explore: &ExploreSpec,
    ) -> Result<Vec<RunReport>, CampaignError> {
        let max_findings = match explore.stop_after {
            0 => usize::MAX,
            limit => limit as usize,
        };
        let (mut reports, mut fault_kinds) = (Vec::new(), Vec::new());
        while let Some((finding, _)) = self.next(search) {
            // Only `merge` knows which of the shards' findings remain.
            let minimized = match explore.minimize && self.sweep.site.shard().is_none() {
                true => minimize_finding(&finding, self.dirs)?,
                false => None,
            };
            let report = finding.report(self.dirs, minimized.as_ref())?;
            self.reported.extend(failed_properties(&report));
            reports.push(report);
            let kinds = minimized.map(|minimized| minimized.fault_kinds());
            if let Some(kinds) = kinds.filter(|kinds| !kinds.is_empty()) {
                fault_kinds.push((finding.property, vec![kinds]));
            }
        }
        for (property, mut known) in fault_kinds {
            let violations = &search.found[&property];
            for witness in &violations.others {
                let finding =
                    self.finding(reports.len() + 1, &property, witness, violations.branches);
                if reports.len() < max_findings
                    && let Some(minimized) = minimize_finding(&finding, self.dirs)?
                    && !known
                        .iter()
                        .any(|known| known.is_subset(&minimized.fault_kinds()))
                {
                    known.push(minimized.fault_kinds());
                    reports.push(finding.report(self.dirs, Some(&minimized))?);
                }
            }
        }
        // Minimizing can merge findings, so there may be fewer than were written during the search.
        self.dirs
            .truncate(reports.len())
            .classify(ErrorClass::Host)?;
        Ok(reports)
    }

    /// The earliest violation that has not been reported, and the round in which it was found.
    fn next(&mut self, search: &Search) -> Option<(FindingCandidate<'a>, u64)> {
        let new = search
            .found
            .iter()
            .filter(|(property, _)| !self.reported.contains(*property));
        let (property, violations) =
            new.min_by_key(|(property, found)| (found.first.round, found.first.at_ns, *property))?;
        self.reported.insert(property.clone());
        self.count += 1;
        let finding = self.finding(self.count, property, &violations.first, violations.branches);
        Some((finding, violations.first.round))
    }

    fn finding(
        &self,
        number: usize,
        property: &str,
        witness: &Witness,
        timelines: u64,
    ) -> FindingCandidate<'a> {
        FindingCandidate {
            sweep: self.sweep,
            number,
            property: property.to_owned(),
            forks: witness.forks.clone(),
            redraws: witness.redraws.clone(),
            provenance: format!("`chaosrun explore` found it in round {}.", witness.round),
            timelines,
            from_search: true,
            keep: None,
        }
    }
}
