//! The call sites that a search has seen, and the choice of the next one to probe.

mod exhaustive;

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use chaosrun_faults::ARM_AHEAD_NS;
use chaosrun_language::plan::model::SearchTechnique;
use chaosrun_outcome::outcome::summary::CallSiteSummary;
use chaosrun_policies::{SiteProbe, TapePolicy};
use chaosrun_simulator::run::SiteVisit;
use chaosrun_simulator::run::call_contexts::ContextClass;
use chaosrun_simulator::validation::require;
use chaosrun_vmm::tape::{Stream, StreamTopic, Tape};
use chaosrun_vmm::trace::{CallKind, CallPhase};
use serde::{Deserialize, Serialize};

use super::branch::PlannedBranch;
use super::settings::round_up;
use crate::explore::islands::{MAX_ISLANDS, mix};
use crate::explore::strategy::SEED_LIMIT;
use crate::explore::tree::{SearchTree, TreeNodeId};

const MAX_SITES: usize = 4_000;
/// At this many sites of edges, those that have been tried make room.
const MAX_EDGE_SITES: usize = 500;
/// Observing edges slows a branch down, so it stops while this many are waiting for their first probe.
const MAX_UNTRIED_EDGES: usize = 16;
/// The limit on probes in one timeline.
const MAX_DEPTH: u32 = 3;
const PERIPHERAL_HANDICAP: u64 = 8;
const REPEAT_HANDICAP: u64 = 3;
/// One `send` in a program's source can have dozens of sites. Beyond this many, they share their attempts.
const SITES_PER_SOCKET: u64 = 4;
/// The interval between the snapshots along a timeline, which its probes share.
const SNAPSHOT_EVERY_NS: u64 = 1_000_000_000;

/// A port, and what a call does there.
type SocketUse = (u16, CallKind, CallPhase);

/// A branch whose calls can be probed. Only its start was saved; the executor derives the rest on demand.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct ObservedTimeline {
    tape: Tape,
    /// The branch's start, and the snapshots along it that have been needed so far.
    snapshots: Vec<TreeNodeId>,
    /// The number of probes that led to it.
    depth: u32,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct SiteEntry {
    visit: SiteVisit,
    timeline: u64,
    /// The snapshot just before the visit, once it has been probed.
    snapshot: Option<TreeNodeId>,
    attempts: u32,
    /// The number of calls in all branches.
    calls: u64,
    /// In a combined search, the faults that islands have tried.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    tried: BTreeSet<u64>,
    /// The number of attempts that only repeated a known failure.
    #[serde(default)]
    repeats: u32,
    /// The visit and timeline that take over after the current pair of crash states.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    successor: Option<(SiteVisit, u64)>,
}

impl SiteEntry {
    const fn new(visit: SiteVisit, timeline: u64) -> Self {
        Self {
            calls: visit.count,
            visit,
            timeline,
            snapshot: None,
            attempts: 0,
            tried: BTreeSet::new(),
            repeats: 0,
            successor: None,
        }
    }

    /// Moves on to the latest call, because many bugs depend on its data. A crash state and its complement
    /// need the same one.
    fn advance(&mut self) {
        let is_due =
            self.technique() != SearchTechnique::CrashStates || self.attempts.is_multiple_of(2);
        if let Some((visit, timeline)) = self.successor.take_if(|_| is_due) {
            self.visit = visit;
            self.timeline = timeline;
            self.snapshot = None;
        }
    }

    fn timelines(&self) -> impl Iterator<Item = u64> {
        self.successor
            .iter()
            .map(|(_, timeline)| *timeline)
            .chain([self.timeline])
    }

    /// How much less often it is probed than a site that guards durable state or a peer.
    fn handicap(&self) -> u64 {
        if let Some(context) = self.visit.context {
            let is_commit_record = matches!(self.visit.event.phase, CallPhase::Flush(2..));
            let is_error = u64::from(self.attempts) + context.errors >= self.visit.probes;
            // Errors cost the most, because the load goes on after them. One call of a site shows most.
            let is_later_error = is_error && context.class != ContextClass::First;
            return if context.class == ContextClass::Recovery || is_commit_record || is_later_error
            {
                3
            } else {
                1
            };
        }
        let place = if self.visit.is_peripheral {
            PERIPHERAL_HANDICAP
        } else {
            1
        };
        // Writes cannot be reordered within one page. A later flush is usually a file system's own commit.
        let event = &self.visit.event;
        let size = match (event.phase, event.unflushed_pages) {
            (CallPhase::Flush(1), 1) => 2,
            (CallPhase::Flush(_), 1) => 4,
            _ => 1,
        };
        place * size * (1 + REPEAT_HANDICAP * u64::from(self.repeats))
    }

    fn socket(&self) -> Option<SocketUse> {
        let event = &self.visit.event;
        let port = event.call.port?;
        Some((port, event.call.kind, event.phase))
    }

    /// Sites with a lower rank are probed first.
    fn rank(&self, share: ProbeShare, key: u64) -> u64 {
        (share.attempt(key, self.attempts) + 1).saturating_mul(self.handicap())
    }

    /// Whether an exhaustive search has yet to plan one of its faults.
    fn is_due(&self, share: ProbeShare, key: u64) -> bool {
        self.visit.context.is_some() && share.attempt(key, self.attempts) < self.visit.probes
    }

    /// The technique that probes it.
    fn technique(&self) -> SearchTechnique {
        match self.visit.event.phase {
            _ if self.visit.is_edge() => SearchTechnique::Edges,
            CallPhase::Flush(_) => SearchTechnique::CrashStates,
            _ => SearchTechnique::CallSites,
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct SiteTable {
    sites: BTreeMap<u64, SiteEntry>,
    /// The timelines by the number of their branch.
    timelines: BTreeMap<u64, ObservedTimeline>,
    #[serde(default)]
    share: ProbeShare,
}

/// An island's part of the attempts at each site.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct ProbeShare {
    island: u64,
    islands: u64,
}

impl Default for ProbeShare {
    fn default() -> Self {
        Self {
            island: 0,
            islands: 1,
        }
    }
}

impl ProbeShare {
    /// The number, among those of all islands, of this island's attempt `own` at a site. Each island gets
    /// one of every `islands` attempts, chosen by hash. So no attempt is made twice, and a site that only one
    /// island has reached is still probed.
    fn attempt(self, key: u64, own: u32) -> u64 {
        let offset = (mix(key, own.into()) % self.islands + self.island) % self.islands;
        u64::from(own) * self.islands + offset
    }
}

/// The number of attempts at each site at some time.
pub(super) type SiteMark = BTreeMap<u64, u32>;

/// A site that an island has reached or probed, with the numbers of its new attempts.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SiteNews(pub SiteVisit, Vec<u64>);

/// The start of a branch that probes a site.
pub(super) struct ProbeStart {
    pub site: u64,
    pub from: TreeNodeId,
    pub tape: Tape,
    pub depth: u32,
    /// The virtual time that the executor must replay to get there.
    pub replay_ns: u64,
    /// How often all faults of the site have been tried before.
    pub passes: u64,
}

impl SiteTable {
    pub fn for_island(island: u64, islands: u64) -> Self {
        Self {
            share: ProbeShare { island, islands },
            ..Self::default()
        }
    }

    /// The index of the island that this table belongs to; zero without islands.
    pub const fn island(&self) -> u64 {
        self.share.island
    }

    pub fn mark(&self) -> SiteMark {
        self.sites
            .iter()
            .map(|(key, site)| (*key, site.attempts))
            .collect()
    }

    pub fn changes(&self, mark: &SiteMark) -> Vec<SiteNews> {
        let changed = self
            .sites
            .iter()
            .filter(|(key, site)| !site.visit.is_edge() && mark.get(key) != Some(&site.attempts));
        let news = changed.map(|(key, site)| {
            let own = *mark.get(key).unwrap_or(&0)..site.attempts;
            SiteNews(
                site.visit.clone(),
                own.map(|own| self.share.attempt(*key, own)).collect(),
            )
        });
        news.collect()
    }

    /// Adds an island's sites to those of the combined search, and returns how many were new.
    pub fn merge(&mut self, news: Vec<SiteNews>) -> u64 {
        let before = self.sites.len();
        for SiteNews(visit, attempts) in news {
            if self.sites.len() >= MAX_SITES && !self.sites.contains_key(&visit.key()) {
                continue;
            }
            let site = self
                .sites
                .entry(visit.key())
                .or_insert(SiteEntry::new(visit, 0));
            site.tried
                .extend(attempts.iter().map(|attempt| attempt % site.visit.probes));
            site.attempts = site.tried.len() as u32;
        }
        (self.sites.len() - before) as u64
    }

    /// Records the sites of branch number `number`, and returns how many calls were new.
    pub fn record(&mut self, number: u64, branch: &PlannedBranch, visits: &[&SiteVisit]) -> u64 {
        if branch.probes >= MAX_DEPTH || visits.is_empty() {
            return 0;
        }
        if self.edge_sites().count() >= MAX_EDGE_SITES {
            self.sites
                .retain(|_, site| !site.visit.is_edge() || site.attempts == 0);
        }
        let mut new = 0;
        for &visit in visits {
            let is_full = self.sites.len() >= MAX_SITES;
            let is_known = |site: &SiteEntry| site.visit.event.call.site == visit.event.call.site;
            if visit
                .context
                .is_some_and(|it| it.class == ContextClass::AfterError)
                && self.sites.values().any(is_known)
            {
                continue;
            }
            match self.sites.get_mut(&visit.key()) {
                Some(known) => {
                    known.calls = known.calls.saturating_add(visit.count);
                    // An exhaustive search counts the faults of one call.
                    if known.snapshot.is_some() && visit.context.is_none() {
                        known.successor = Some((visit.clone(), number));
                        known.advance();
                    }
                }
                None if is_full => {}
                None => {
                    new += u64::from(!visit.is_edge());
                    self.sites
                        .insert(visit.key(), SiteEntry::new(visit.clone(), number));
                }
            }
        }
        let timeline = ObservedTimeline {
            tape: branch.tape.clone(),
            snapshots: vec![branch.from],
            depth: branch.probes,
        };
        self.timelines.insert(number, timeline);
        let used: BTreeSet<u64> = self.sites.values().flat_map(SiteEntry::timelines).collect();
        self.timelines.retain(|number, _| used.contains(number));
        new
    }

    /// Drops the entries that the technique `transitions` of a release has left. Each repeats a call site.
    pub fn drop_transitions(&mut self) {
        self.sites.retain(|key, _| key >> 48 != 1);
    }

    fn edge_sites(&self) -> impl Iterator<Item = &SiteEntry> {
        self.sites.values().filter(|site| site.visit.is_edge())
    }

    pub fn needs_edges(&self) -> bool {
        self.edge_sites().filter(|site| site.attempts == 0).count() < MAX_UNTRIED_EDGES
    }

    pub fn count_repeat(&mut self, key: u64) {
        if let Some(site) = self.sites.get_mut(&key) {
            site.repeats = site.repeats.saturating_add(1);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.sites.is_empty()
    }

    /// Whether a technique has a site to probe. An exhaustive search has one order for all techniques.
    pub fn has_sites(&self, technique: SearchTechnique) -> bool {
        let due = self
            .sites
            .iter()
            .filter(|(key, site)| site.is_due(self.share, **key));
        match due.min_by_key(|(key, site)| site.rank(self.share, **key)) {
            Some((_, next)) => next.technique() == technique,
            None => self
                .sites
                .values()
                .any(|site| site.technique() == technique),
        }
    }

    fn socket_sites(&self) -> BTreeMap<SocketUse, u64> {
        let mut counts = BTreeMap::new();
        for socket in self.sites.values().filter_map(SiteEntry::socket) {
            *counts.entry(socket).or_default() += 1;
        }
        counts
    }

    /// Chooses the least-tried site. Ties favor rare sites, which include all that only recovery reaches.
    pub fn next_probe(
        &mut self,
        technique: SearchTechnique,
        tree: &mut SearchTree,
        grid_ns: u64,
        draws: &mut Stream,
    ) -> Option<ProbeStart> {
        let salt = draws.any() | 1;
        let peers = self.socket_sites();
        let candidates = self
            .sites
            .iter_mut()
            .filter(|(_, site)| site.technique() == technique);
        let (key, site) = candidates.min_by_key(|(key, site)| {
            let luck = key.wrapping_mul(salt) >> 48;
            (
                !site.is_due(self.share, **key),
                site.rank(self.share, **key).saturating_mul(
                    site.socket()
                        .map_or(1, |it| peers[&it].div_ceil(SITES_PER_SOCKET)),
                ),
                luck * u64::from(site.calls.max(1).ilog2() + 4),
            )
        })?;
        site.advance();
        let event = &site.visit.event;
        let timeline = self.timelines.get_mut(&site.timeline)?;
        let mut replay_ns = 0;
        let from = *site.snapshot.get_or_insert_with(|| {
            let at_ns = event.time.as_nanos().saturating_sub(ARM_AHEAD_NS);
            timeline.snapshot_at(at_ns, tree, grid_ns, &mut replay_ns)
        });
        let mut tape = timeline.tape.clone();
        tape.reseed_topic(StreamTopic::Faults, draws.below(SEED_LIMIT));
        let attempt = self.share.attempt(*key, site.attempts);
        tape.set_probe(SiteProbe {
            node: event.node,
            site: event.call.site,
            phase: event.phase,
            is_edge: site.visit.is_edge(),
            attempt: attempt as u32,
        });
        let passes = attempt / site.visit.probes;
        site.attempts = site.attempts.saturating_add(1);
        Some(ProbeStart {
            site: *key,
            from,
            tape,
            depth: timeline.depth + 1,
            replay_ns,
            passes,
        })
    }

    pub fn node_ids(&self) -> impl Iterator<Item = TreeNodeId> {
        let shared = self
            .timelines
            .values()
            .flat_map(|timeline| &timeline.snapshots);
        shared
            .chain(self.sites.values().flat_map(|site| &site.snapshot))
            .copied()
    }

    /// One row for each site, over all of its phases. `aimed` has the faults of dense timelines by site.
    pub fn summary(&self, aimed: &BTreeMap<String, u64>) -> Vec<CallSiteSummary> {
        let mut rows: BTreeMap<u32, CallSiteSummary> = BTreeMap::new();
        for SiteEntry {
            visit, attempts, ..
        } in self.sites.values().filter(|site| !site.visit.is_edge())
        {
            let call = &visit.event.call;
            let row = rows.entry(call.site).or_insert_with(|| CallSiteSummary {
                program: call.program.to_string(),
                syscall: call.kind.name().to_owned(),
                file: call.file.as_deref().map(str::to_owned),
                port: call.port,
                site: call.site,
                faults: 0,
                tried: 0,
            });
            row.faults += visit.probes;
            row.tried += visit.probes.min((*attempts).into());
        }
        let mut rows: Vec<_> = rows.into_values().collect();
        for row in &mut rows {
            let aimed = aimed.get(&row.site.to_string()).copied().unwrap_or(0);
            row.tried = row.tried.saturating_add(aimed).min(row.faults);
        }
        rows.sort();
        rows
    }

    /// Checks the deserialized table of runs that end at `end_ns`.
    pub fn validate(&self, end_ns: u64) -> io::Result<()> {
        let ProbeShare { island, islands } = self.share;
        require(
            island < islands && islands <= MAX_ISLANDS,
            "the number of the island is out of range",
        )?;
        let successors = self.sites.values().flat_map(|site| &site.successor);
        let visits = self.sites.values().map(|site| &site.visit);
        visits
            .chain(successors.map(|(visit, _)| visit))
            .try_for_each(|visit| visit.validate(end_ns))
    }

    /// Checks that every site has a timeline to probe it in.
    pub fn validate_timelines(&self) -> io::Result<()> {
        let is_usable = |timeline: &ObservedTimeline| {
            !timeline.snapshots.is_empty() && timeline.depth < MAX_DEPTH
        };
        let mut timelines = self
            .sites
            .values()
            .flat_map(SiteEntry::timelines)
            .map(|number| self.timelines.get(&number));
        require(
            timelines.all(|timeline| timeline.is_some_and(is_usable)),
            "a call site has no usable timeline",
        )
    }
}

impl ObservedTimeline {
    /// Adds the tree node of this timeline at `at_ns`, and the time to derive it to `replay_ns`.
    fn snapshot_at(
        &mut self,
        at_ns: u64,
        tree: &mut SearchTree,
        grid_ns: u64,
        replay_ns: &mut u64,
    ) -> TreeNodeId {
        let mut index = 0;
        loop {
            let parent = self.snapshots[index];
            let start_ns = tree.get(self.snapshots[index]).at_ns;
            // Off the grid, a pause is only harmless if the tape changes there, as it does at a probe.
            let next_ns = round_up(start_ns.saturating_add(SNAPSHOT_EVERY_NS), grid_ns);
            if at_ns <= next_ns {
                *replay_ns += at_ns.saturating_sub(start_ns);
                return tree.add(
                    parent,
                    self.tape.clone(),
                    at_ns.max(start_ns.saturating_add(1)),
                );
            }
            index += 1;
            if index == self.snapshots.len() {
                *replay_ns += next_ns - start_ns;
                self.snapshots
                    .push(tree.add(parent, self.tape.clone(), next_ns));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::explore::checkpoint::tests::checkpoint;

    #[test]
    fn islands_divide_the_attempts_at_a_site_without_gaps_or_overlap() {
        for (islands, key) in [(1, 5), (2, 6), (7, 7), (64, 8)] {
            let shares = (0..islands).map(|island| ProbeShare { island, islands });
            let attempts = shares.flat_map(|share| (0..5).map(move |own| share.attempt(key, own)));
            assert_eq!(
                BTreeSet::from_iter(attempts),
                BTreeSet::from_iter(0..5 * islands)
            );
        }
    }

    #[test]
    fn peripheral_files_and_repeated_failures_get_fewer_attempts() {
        let visit = |site: u32, is_peripheral: bool| -> SiteVisit {
            let call = json!({"kind": "fsync", "program": "db", "site": site});
            let event = json!({
                "node": 0, "time": 50, "phase": "before", "unflushed_pages": 0, "traps": [], "call": call,
            });
            let visit =
                json!({"probes": 1, "count": 1, "event": event, "is_peripheral": is_peripheral});
            serde_json::from_value(visit).unwrap()
        };
        let visits = [visit(1, false), visit(2, true), visit(3, false)];
        let mut search = checkpoint().search.unwrap();
        let mut table = SiteTable::default();
        table.record(0, &search.planned()[0], &visits.each_ref());
        table.count_repeat(visits[2].key());
        let mut draws = Tape::new(1).stream("draws");
        for _ in 0..110 {
            table
                .next_probe(SearchTechnique::CallSites, &mut search.tree, 5, &mut draws)
                .unwrap();
        }
        assert_eq!(Vec::from_iter(table.mark().into_values()), [80, 10, 20]);
    }

    #[test]
    fn a_flush_moves_to_a_later_call_after_each_pair_of_crash_states() {
        let visit = |time: u64| -> SiteVisit {
            let call = json!({"kind": "fsync", "program": "db", "site": 1});
            let event = json!({
                "node": 0, "time": time, "phase": {"flush": 1}, "unflushed_pages": 9, "traps": [],
                "call": call,
            });
            serde_json::from_value(json!({"probes": 36, "count": 1, "event": event})).unwrap()
        };
        let mut search = checkpoint().search.unwrap();
        let mut table = SiteTable::default();
        let mut draws = Tape::new(1).stream("draws");
        let times = (1..=5).map(|number| {
            table.record(
                number,
                &search.planned()[0],
                &[&visit(1_000 * number + ARM_AHEAD_NS)],
            );
            let probe = table.next_probe(
                SearchTechnique::CrashStates,
                &mut search.tree,
                5,
                &mut draws,
            );
            search.tree.get(probe.unwrap().from).at_ns
        });
        assert_eq!(Vec::from_iter(times), [1_000, 1_000, 3_000, 3_000, 5_000]);
    }

    #[test]
    fn one_island_alone_reaches_every_fault_of_a_site() {
        let share = ProbeShare {
            island: 3,
            islands: 8,
        };
        assert_eq!(
            BTreeSet::from_iter((0..100).map(|own| share.attempt(1, own) % 8)).len(),
            8
        );
    }
}
