//! The failures of a search, grouped by signature, and the timelines that may become findings.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use chaosrun_outcome::outcome::signature::FailureSignature;
use chaosrun_simulator::executor::BranchSummary;
use chaosrun_simulator::run::failure::ObservedFailure;
use chaosrun_simulator::run::suspects::SuspectedFaults;
use chaosrun_simulator::validation::{require, require_plausible};
use serde::{Deserialize, Serialize};

use super::{PlannedBranch, PropertyViolations, Search, Witness};
use crate::explore::tree::ROOT;

/// Beyond this many signatures of a property, sites are ignored.
const MAX_SITED_GROUPS: usize = 32;
/// Guests choose their error lines. Further signatures of a property share one group.
const MAX_GROUPS: usize = 256;
/// Further timelines of a group are only worth minimizing if a search would otherwise pass.
const MAX_SPARE_TIMELINES: usize = 8;
/// A failure that one in this many runs shows without a probe is not tied to a site.
const WIDESPREAD_ODDS: u64 = 5;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct FailedTimeline {
    witness: Witness,
    /// The kinds of all faults before the failure.
    faults: BTreeSet<String>,
    /// Whether the timeline went on after its first failure.
    continued: bool,
    /// See [`ObservedFailure::strength`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    strength: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    suspects: Option<SuspectedFaults>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct FailureGroup {
    /// `None` for the failures that a release found, and for those beyond the limit on groups.
    signature: Option<FailureSignature>,
    branches: u64,
    /// The first timeline, and each later one whose kinds of faults include those of no other. A cause
    /// that explains these explains all.
    timelines: Vec<FailedTimeline>,
    /// The symptom of the property's first failure, if this one came later in the same timelines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    behind: Option<String>,
}

impl FailureGroup {
    fn site(&self) -> Option<&String> {
        self.signature.as_ref()?.site.as_ref()
    }

    fn accepts(&self, other: &Self) -> bool {
        match (&self.signature, &other.signature) {
            (Some(_), Some(_)) if self.behind != other.behind => false,
            (Some(own), Some(other)) => own.site == other.site && own.explains(other),
            (own, other) => own == other,
        }
    }

    fn keep(&mut self, timeline: FailedTimeline, relocate: impl FnOnce(Witness) -> Witness) {
        if self
            .timelines
            .first()
            .is_some_and(|first| timeline.strength < first.strength)
        {
            self.timelines
                .retain(|known| !timeline.faults.is_subset(&known.faults));
            let witness = relocate(timeline.witness);
            return self.timelines.insert(
                0,
                FailedTimeline {
                    witness,
                    ..timeline
                },
            );
        }
        if self
            .timelines
            .iter()
            .any(|known| known.faults.is_subset(&timeline.faults))
        {
            return;
        }
        let mut is_first = true;
        self.timelines.retain(|known| {
            std::mem::take(&mut is_first) || !timeline.faults.is_subset(&known.faults)
        });
        let witness = relocate(timeline.witness);
        self.timelines.push(FailedTimeline {
            witness,
            ..timeline
        });
    }
}

/// What the failures of one branch mean for the rest of the search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FailureNews {
    /// There are none, or only those that most branches have and survive.
    Nothing,
    Repeated,
    New,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FailureLog {
    /// By property, in the order of discovery.
    groups: BTreeMap<String, Vec<FailureGroup>>,
    /// The runs without a probe that have ended.
    unprobed: u64,
    /// The branches that a failure ended early, and the virtual time that they had left.
    cut_branches: u64,
    cut_ns: u64,
    /// Whether a property had more signatures than are told apart.
    #[serde(default)]
    is_incomplete: bool,
}

/// A timeline that violates a property, and may need a finding of its own.
#[derive(Debug, Clone)]
pub struct FailureCandidate<'a> {
    pub property: &'a str,
    /// The likely cause, if the search has recorded one.
    pub signature: Option<&'a FailureSignature>,
    /// The same with all faults that preceded the failure.
    pub observed: Option<FailureSignature>,
    pub witness: &'a Witness,
    pub suspects: Option<&'a SuspectedFaults>,
    /// Whether it must be run without `stop-on-failure`.
    pub continued: bool,
    /// The number of branches with this signature.
    pub branches: u64,
    /// Whether it probably repeats another candidate. Only minimizing that one can tell.
    pub is_spare: bool,
    /// Whether it is spare, and so many others are that it is only a last check before a pass.
    pub is_surplus: bool,
    /// The failure of the property that came first in this timeline, unless this one did.
    pub behind: Option<FailureSignature>,
}

impl FailureLog {
    /// Returns the size of the group that the timelines have joined.
    fn add(
        &mut self,
        property: &str,
        mut new: FailureGroup,
        mut relocate: impl FnMut(Witness) -> Witness,
    ) -> u64 {
        let groups = self.groups.entry(property.to_owned()).or_default();
        let exceeds = |limit, new: &FailureGroup| {
            groups.len() >= limit && !groups.iter().any(|group| group.accepts(new))
        };
        if exceeds(MAX_SITED_GROUPS, &new) {
            new.signature
                .iter_mut()
                .for_each(|signature| signature.site = None);
        }
        if exceeds(MAX_GROUPS, &new) {
            new.signature = None;
            new.behind = None;
            self.is_incomplete = true;
        }
        let index = groups
            .iter()
            .position(|group| group.accepts(&new))
            .unwrap_or_else(|| {
                let signature = new.signature.clone();
                groups.push(FailureGroup {
                    signature,
                    branches: 0,
                    timelines: Vec::new(),
                    behind: new.behind.clone(),
                });
                groups.len() - 1
            });
        let group = &mut groups[index];
        group.branches += new.branches;
        for timeline in new.timelines {
            group.keep(timeline, &mut relocate);
        }
        group.branches
    }

    /// Adds the log of an island. `relocate` converts the witnesses that are kept.
    pub fn merge(&mut self, other: Self, mut relocate: impl FnMut(Witness) -> Witness) {
        self.unprobed += other.unprobed;
        self.is_incomplete |= other.is_incomplete;
        self.cut_branches += other.cut_branches;
        self.cut_ns = self.cut_ns.saturating_add(other.cut_ns);
        for (property, groups) in other.groups {
            for group in groups {
                self.add(&property, group, &mut relocate);
            }
        }
    }

    /// Adds the violations that a release recorded, without signatures.
    pub fn adopt_unsigned(&mut self, found: &BTreeMap<String, PropertyViolations>) {
        for (property, violations) in found {
            self.groups.entry(property.clone()).or_insert_with(|| {
                let first = FailedTimeline {
                    witness: violations.first.clone(),
                    faults: BTreeSet::new(),
                    continued: false,
                    strength: None,
                    suspects: None,
                };
                vec![FailureGroup {
                    signature: None,
                    branches: violations.branches,
                    timelines: vec![first],
                    behind: None,
                }]
            });
        }
    }

    /// The number of signatures.
    pub fn count(&self) -> usize {
        self.groups.values().map(Vec::len).sum()
    }

    pub fn witnesses(&self) -> impl Iterator<Item = &Witness> {
        let timelines = self
            .groups
            .values()
            .flatten()
            .flat_map(|group| &group.timelines);
        timelines.map(|timeline| &timeline.witness)
    }

    pub fn validate(&self) -> io::Result<()> {
        let groups = || self.groups.values().flatten();
        require(
            groups().all(|group| !group.timelines.is_empty()),
            "a failure has no timeline",
        )?;
        let counts = groups().map(|group| group.branches);
        require_plausible(
            "failed branches",
            counts.chain([self.unprobed, self.cut_branches]),
        )
    }

    /// Whether `group` probably has the same cause as one of its `peers`. A symptom that appears both with
    /// and without probes belongs to their sites, unless plain runs often show it.
    fn is_repeat(&self, group: &FailureGroup, peers: &[FailureGroup]) -> bool {
        let Some(own) = &group.signature else {
            return false;
        };
        let is_widespread = |group: &FailureGroup| {
            group.branches >= 2 && group.branches * WIDESPREAD_ODDS >= self.unprobed
        };
        let observed = FailureSignature {
            faults: group.timelines[0].faults.clone(),
            ..own.clone()
        };
        peers
            .iter()
            .filter(|peer| peer.behind == group.behind)
            .any(|peer| match (&peer.signature, peer.site(), &own.site) {
                (Some(other), None, Some(_)) => other.symptom == own.symptom && is_widespread(peer),
                (Some(other), Some(_), None) => other.explains(&observed) && !is_widespread(group),
                _ => false,
            })
    }
}

impl Search {
    /// Records the failures of the branch that is being admitted.
    pub(super) fn record_failures(
        &mut self,
        branch: &PlannedBranch,
        summary: &BranchSummary,
        causes: &BTreeMap<String, ObservedFailure>,
    ) -> FailureNews {
        let tree = &self.tree;
        let round = self.rounds.len() as u64 + 1;
        let log = &mut self.failures;
        let witness = |at_ns| {
            let mut witness = Witness::from_branch(branch, tree, at_ns, round);
            witness.end_dense_faults(summary.at_ns.saturating_sub(tree.get(ROOT).at_ns));
            witness
        };
        self.inconclusive.record(summary, || witness(summary.at_ns));
        log.unprobed += u64::from(branch.probes == 0 && summary.run_ended);
        let was_cut = summary.run_ended && !summary.complete && !summary.failures.is_empty();
        if was_cut {
            log.cut_branches += 1;
            log.cut_ns = log
                .cut_ns
                .saturating_add(branch.until_ns.saturating_sub(summary.at_ns));
        }
        let signatures = log.count();
        let mut is_background = !was_cut && branch.survives_failures;
        for (property, at_ns) in &summary.failures {
            let witness = witness(*at_ns);
            let found = self.found.entry(property.clone());
            let found = found.or_insert_with(|| PropertyViolations::new(witness.clone()));
            found.branches += 1;
            if found.wants(&witness) {
                found.others.push(witness.clone());
            }
            let cause = causes.get(property);
            let timeline = FailedTimeline {
                witness,
                faults: cause.map(|cause| cause.faults.clone()).unwrap_or_default(),
                continued: branch.survives_failures && !(was_cut && summary.failures.len() == 1),
                strength: cause.and_then(|cause| cause.strength),
                suspects: cause.and_then(|cause| cause.suspects.clone()),
            };
            let signature = cause.map(ObservedFailure::signature);
            let group = FailureGroup {
                signature,
                branches: 1,
                timelines: vec![timeline],
                behind: None,
            };
            is_background &=
                log.add(property, group.clone(), |witness| witness) * 2 > self.branches.max(2);
            for symptom in cause.iter().flat_map(|cause| &cause.others) {
                let mut later = group.clone();
                later.timelines[0].continued = true;
                later.timelines[0].suspects = None;
                later.behind = (later.signature.as_mut())
                    .map(|signature| std::mem::replace(&mut signature.symptom, symptom.clone()));
                log.add(property, later, |witness| witness);
            }
        }
        match log.count() > signatures {
            true => FailureNews::New,
            false if summary.failures.is_empty() || is_background => FailureNews::Nothing,
            false => FailureNews::Repeated,
        }
    }

    /// The timelines that may become findings, in the order of their discovery and with spare ones last.
    pub fn failure_candidates(&self) -> Vec<FailureCandidate<'_>> {
        let mut all = Vec::new();
        for (property, groups) in &self.failures.groups {
            for group in groups {
                let signature = group.signature.as_ref();
                let is_repeat = self.failures.is_repeat(group, groups);
                all.extend(group.timelines.iter().enumerate().map(|(index, timeline)| {
                    let observed = signature.map(|signature| FailureSignature {
                        faults: timeline.faults.clone(),
                        ..signature.clone()
                    });
                    let behind = group.behind.clone().zip(observed.clone());
                    FailureCandidate {
                        property,
                        signature,
                        observed,
                        witness: &timeline.witness,
                        suspects: timeline.suspects.as_ref(),
                        continued: timeline.continued,
                        branches: group.branches,
                        is_spare: is_repeat || index > 0,
                        is_surplus: index >= MAX_SPARE_TIMELINES
                            || index > 0 && (group.site().is_some() || timeline.strength.is_some()),
                        behind: behind.map(|(symptom, own)| FailureSignature { symptom, ..own }),
                    }
                }));
            }
        }
        all.sort_by_key(|one| {
            (
                one.is_spare,
                one.witness.round,
                one.witness.at_ns,
                one.property,
            )
        });
        all
    }

    /// The number of failures with different causes, among the candidates that `counts` selects. Properties
    /// that first failed in the same timeline count once.
    pub fn distinct_failures(&self, counts: impl Fn(&FailureCandidate<'_>) -> bool) -> u64 {
        let mut timelines = Vec::new();
        for one in self
            .failure_candidates()
            .iter()
            .filter(|one| !one.is_spare && counts(one))
        {
            let timeline = (&one.witness.forks, &one.witness.redraws);
            if !timelines.contains(&timeline) {
                timelines.push(timeline);
            }
        }
        timelines.len() as u64
    }

    /// Whether a property failed in so many ways that some were not told apart.
    pub const fn has_merged_failures(&self) -> bool {
        self.failures.is_incomplete
    }

    /// The number of branches that a failure ended early, and the virtual time that they had left.
    pub fn hidden_by_failures(&self) -> (u64, u64) {
        (self.failures.cut_branches, self.failures.cut_ns)
    }
}

#[cfg(test)]
mod tests {
    use chaosrun_simulator::run::failure::ProbedSite;

    use super::*;
    use crate::explore::checkpoint::tests::checkpoint;
    use chaosrun_simulator::executor::BranchResult;

    /// Admits a run that fails with the symptom, faults and probed site, or passes.
    fn admit(search: &mut Search, failure: Option<(&str, &[&str], Option<&str>)>) {
        let mut summary = BranchSummary {
            at_ns: 100,
            run_ended: true,
            complete: true,
            ..BranchSummary::default()
        };
        let mut causes = BTreeMap::new();
        if let Some((symptom, faults, site)) = failure {
            let probe = site.map(|site| ProbedSite {
                fault: faults[0].to_owned(),
                site: site.to_owned(),
            });
            let symptom = symptom.to_owned();
            let faults = faults.iter().map(|it| (*it).to_owned()).collect();
            summary.failures.insert("history".to_owned(), 50);
            causes.insert(
                "history".to_owned(),
                ObservedFailure {
                    suspects: None,
                    symptom,
                    faults,
                    probe,
                    others: Vec::new(),
                    strength: None,
                },
            );
        }
        search.admit(&BranchResult {
            summary,
            causes,
            ..Default::default()
        });
    }

    fn signatures(search: &Search, spare: bool) -> Vec<String> {
        let candidates = search
            .failure_candidates()
            .into_iter()
            .filter(|one| one.is_spare == spare);
        candidates
            .map(|one| one.observed.unwrap().to_string())
            .collect()
    }

    #[test]
    fn symptoms_and_sites_separate_the_failures_of_one_property() {
        let mut search = checkpoint().search.unwrap();
        (0..30).for_each(|_| admit(&mut search, None));
        for _ in 0..2 {
            admit(&mut search, Some(("lost", &["kill"], Some("/wal"))));
            admit(&mut search, Some(("lost", &["power-loss"], Some("/wal"))));
            admit(&mut search, Some(("lost", &["kill"], Some("/index"))));
            admit(&mut search, Some(("duplicate", &["loss"], None)));
        }
        admit(&mut search, Some(("lost", &["kill", "loss"], None)));
        let expected = [
            "`lost` after kill at /wal",
            "`lost` after kill at /index",
            "`duplicate` after loss",
        ];
        assert_eq!(signatures(&search, false), expected);
        assert_eq!(search.distinct_failures(|_| true), 3);
        let spare = [
            "`lost` after power-loss at /wal",
            "`lost` after kill and loss",
        ];
        assert_eq!(signatures(&search, true), spare);
    }

    #[test]
    fn no_timeline_is_dropped_that_a_cause_of_the_others_would_not_explain() {
        let mut search = checkpoint().search.unwrap();
        for kind in ('a'..='l').map(String::from) {
            admit(&mut search, Some(("lost", &["kill", &kind], None)));
        }
        assert_eq!(search.failure_candidates().len(), 12);
        admit(&mut search, Some(("lost", &["kill"], None)));
        assert_eq!(signatures(&search, true), ["`lost` after kill"]);
    }

    #[test]
    fn a_new_symptom_is_kept_apart_after_any_number_of_sites() {
        let mut search = checkpoint().search.unwrap();
        for site in 0..300 {
            admit(
                &mut search,
                Some(("cold", &["kill"], Some(&site.to_string()))),
            );
        }
        admit(&mut search, Some(("lost", &["kill"], Some("/wal"))));
        assert!(signatures(&search, false).contains(&"`lost` after kill".to_owned()));
        assert!(!search.has_merged_failures());
        for symptom in 0..300 {
            admit(&mut search, Some((&symptom.to_string(), &["kill"], None)));
        }
        assert!(search.has_merged_failures());
    }

    #[test]
    fn a_failure_that_plain_runs_often_show_is_not_counted_for_each_site() {
        let mut search = checkpoint().search.unwrap();
        admit(&mut search, Some(("lost", &["kill", "loss"], None)));
        admit(
            &mut search,
            Some(("lost", &["kill", "loss", "pause"], None)),
        );
        admit(&mut search, Some(("lost", &["kill"], Some("/wal"))));
        admit(&mut search, Some(("lost", &["loss"], None)));
        assert_eq!(signatures(&search, false), ["`lost` after kill and loss"]);
        assert_eq!(
            signatures(&search, true),
            ["`lost` after kill at /wal", "`lost` after loss"]
        );
    }

    #[test]
    fn endless_symptoms_share_one_more_group() {
        let mut search = checkpoint().search.unwrap();
        for number in 0..300 {
            admit(&mut search, Some((&number.to_string(), &[], None)));
        }
        let candidates = search.failure_candidates();
        assert_eq!(candidates.len(), MAX_GROUPS + 1);
        assert_eq!(candidates.iter().map(|one| one.branches).sum::<u64>(), 300);
    }
}
