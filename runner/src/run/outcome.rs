//! What a run came to.

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_vmm::machine::StateHash;
use chaosrun_vmm::world::WorldCounters;

use super::collect::CollectedFile;
use super::evidence::incomplete_reason;
use super::notes::flood_errors;
use crate::outcome::event::RunEvent;
use crate::plan::Plan;
use crate::property::{CheckResult, StartupFailure};

/// Why a run is over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RunEndReason {
    /// It has run for the time of the plan.
    Complete,
    /// A property failed, and the plan says to stop then.
    Failed,
    /// These nodes were not ready in time.
    NotReady(Vec<usize>),
    /// These nodes were not ready, and could not be any more, however long it had gone on.
    NeverReady(Vec<FailedToStart>),
    /// Whoever watched it ended it, for this reason.
    Stopped(String),
    /// A guest did something that chaosrun does not implement.
    Unimplemented(String),
    /// A state hash was not the expected one.
    Diverged,
}

/// A node that is not ready and can't be any more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedToStart {
    /// Its number in the plan.
    pub node: usize,
    /// Since when, in nanoseconds of virtual time since power-on.
    pub at_ns: u64,
    /// Why, as a clause that names the node.
    pub why: String,
}

impl FailedToStart {
    /// The same for judges, who know nodes by their names.
    #[must_use]
    pub fn named(&self, plan: &Plan) -> StartupFailure {
        StartupFailure {
            node: plan.nodes[self.node].name.clone(),
            at_ns: self.at_ns,
            why: self.why.clone(),
        }
    }
}

impl RunEndReason {
    /// The nodes whose not being ready ended the run.
    #[must_use]
    pub fn unready_nodes(&self) -> Vec<usize> {
        match self {
            Self::NotReady(nodes) => nodes.clone(),
            Self::NeverReady(lost) => lost.iter().map(|lost| lost.node).collect(),
            _ => Vec::new(),
        }
    }
}

/// What a run came to. Times are nanoseconds of virtual time since power-on; lists of nodes are in the
/// order of the plan.
#[derive(Debug)]
pub struct RunOutcome {
    /// Why it is over.
    pub end: RunEndReason,
    /// When all nodes were ready, if they ever were.
    pub ready_ns: Option<u64>,
    /// When it was over.
    pub end_ns: u64,
    /// Instructions of all nodes.
    pub instructions: u64,
    /// The chain of state hashes, the last one taken at the end.
    pub chain: Vec<StateHash>,
    /// The verdicts.
    pub judgements: Vec<CheckResult>,
    /// What happened.
    pub events: Vec<RunEvent>,
    /// How many more events there were than were kept, by node.
    pub events_dropped: BTreeMap<String, u64>,
    /// How many SDK messages of each node were not looked at, because it sent too many.
    pub unheard: Vec<u64>,
    /// The networks whose traffic is recorded in part only, because there was too much of it.
    pub captures_cut: Vec<String>,
    /// How many bytes each console showed, kept or not.
    pub console_bytes: Vec<u64>,
    /// How many lines each console showed, kept or not.
    pub console_lines: Vec<u64>,
    /// How many faults of each kind were injected.
    pub faults: BTreeMap<String, u64>,
    /// What the consoles showed, as far as it is kept.
    pub consoles: Vec<Vec<u8>>,
    /// What was in the files that the plan names.
    pub files: Vec<CollectedFile>,
    /// How often each node was started.
    pub boots: Vec<u64>,
    /// How often faults took each node down.
    pub crashes: Vec<u64>,
    /// How each node ended by itself, if it did.
    pub endings: Vec<Option<String>>,
    /// What the engines could not keep from the guests on this host, for each node that it is about.
    pub caveats: BTreeSet<(usize, String)>,
    /// What a reader has to know besides the verdicts.
    pub notes: Vec<String>,
    /// What went wrong on the host without ending the run.
    pub trouble: Vec<String>,
    /// What faults did to guests and could not be undone, in sentences.
    pub unhealed: Vec<String>,
    /// What networks and disks did.
    pub counters: WorldCounters,
}

impl RunOutcome {
    /// Why its verdicts are not about all that its plan says, if they are not, as a clause. A run that ends
    /// at a failure or whose nodes do not get ready has been judged.
    #[must_use]
    pub fn inconclusive_reason(&self, plan: &Plan) -> Option<String> {
        if let RunEndReason::Stopped(why) | RunEndReason::Unimplemented(why) = &self.end {
            return Some(why.clone());
        }
        let floods = flood_errors(plan, &self.unheard, &self.counters).into_iter();
        let mut all = floods.map(|error| error.message);
        let first = all.next().or_else(|| self.unhealed.first().cloned());
        first.or_else(|| incomplete_reason(&self.judgements))
    }

    /// Whether it violated a property. None if that is not known, since it ended before its time or was not
    /// judged in full.
    #[must_use]
    pub fn violates(&self, plan: &Plan, property: &str) -> Option<bool> {
        let is_violated = CheckResult::violated(&self.judgements, property).is_some();
        let is_whole =
            self.end == RunEndReason::Complete && self.inconclusive_reason(plan).is_none();
        (is_violated || is_whole).then_some(is_violated)
    }
}
