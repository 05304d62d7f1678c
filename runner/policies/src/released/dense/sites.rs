//! The call sites that a dense timeline has seen, and the order in which its faults try them.
//!
//! One `send` in a program's source can make half of its sites. So sites form classes by program, call, and
//! file or port. The classes share the attempts, and each passes them on to its least-tried site.

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_vmm::tape::Stream;
use chaosrun_vmm::trace::{CallEvent, CallKind, CallPhase, TracedCall, file_role};

use super::DenseStep;
use crate::released::probe::is_crash_point;

/// The most sites and files that a timeline remembers.
const MAX_SITES: usize = 2_000;
/// A site is routine if it has at least this many calls for each fault. Others belong to reactions, such as
/// an election or a recovery, or to rare work such as a snapshot.
const ROUTINE_CALLS: u64 = 2;
/// The most rare sites of one class that wait at once.
const MAX_RARE_SITES: usize = 4;
/// The range of the random factor in a rank. It is wide, because a timeline is too short to try all classes.
const LUCK: u64 = 1_024;

const DNS_PORT: u16 = 53;

/// A site, and the phase of its call.
pub(super) type SiteKey = (u32, CallPhase);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct SiteClass {
    program: String,
    kind: CallKind,
    phase: CallPhase,
    /// The role of the file, without the variable parts of its name.
    file: Option<String>,
    port: Option<u16>,
}

#[derive(Debug, Clone)]
struct KnownSite {
    class: SiteClass,
    is_on_disk: bool,
    /// Where the call has led on each node that has made it.
    routes: BTreeSet<CallRoute>,
    calls: u64,
    /// The calls that came while a client waited for a write.
    calls_in_writes: u64,
    nodes: BTreeSet<usize>,
    tries: BTreeMap<DenseStep, u64>,
}

/// Where the data of a node's call goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CallRoute {
    Request { node: usize, port: u16 },
    Reply { node: usize, port: u16 },
    Disk { node: usize },
}

impl CallRoute {
    /// Returns `None` for a call that passes no data on, and for the lookup of a name.
    pub fn of(node: usize, call: &TracedCall, is_on_disk: bool) -> Option<Self> {
        match (call.kind, call.port) {
            (_, Some(DNS_PORT)) => None,
            (CallKind::Send, Some(port)) if call.is_on_client_socket() => {
                Some(Self::Request { node, port })
            }
            (CallKind::Send, Some(port)) => Some(Self::Reply { node, port }),
            _ => is_on_disk.then_some(Self::Disk { node }),
        }
    }

    pub const fn node(self) -> usize {
        let (Self::Request { node, .. } | Self::Reply { node, .. } | Self::Disk { node }) = self;
        node
    }
}

/// A site at which a fault may wait.
#[derive(Debug, Clone)]
pub(super) struct SiteCandidate {
    pub key: SiteKey,
    /// The nodes that have reached it.
    pub nodes: Vec<usize>,
    pub is_routine: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct KnownSites {
    sites: BTreeMap<SiteKey, KnownSite>,
    /// The roles of the files that a restart has read.
    recovered_files: BTreeSet<String>,
    faults: u64,
}

impl KnownSite {
    /// How promising the site is for a kind of fault. Zero leaves it out.
    fn weight(&self, step: DenseStep, recovered_files: &BTreeSet<String>) -> u64 {
        let SiteClass {
            kind, phase, file, ..
        } = &self.class;
        let is_crash = matches!(step, DenseStep::Crash | DenseStep::PowerLoss);
        let base = match phase {
            _ if step == DenseStep::LateMessage => {
                8 * u64::from((*kind, *phase) == (CallKind::Send, CallPhase::Before))
            }
            CallPhase::Flush(_) if step != DenseStep::PowerLoss => 0,
            // A later flush is usually a file system's own commit.
            CallPhase::Flush(1) => 48,
            CallPhase::Flush(_) => 4,
            _ if is_crash && !is_crash_point(*kind, *phase) => 0,
            _ if step == DenseStep::PowerLoss && kind.is_sync() && self.is_on_disk => 24,
            _ if *kind == CallKind::Send => 8,
            _ if self.is_on_disk => 8,
            _ if *kind == CallKind::Receive => 4,
            _ => 1,
        };
        let is_recovered = file.as_ref().is_some_and(|it| recovered_files.contains(it));
        let serves_writes = self.calls_in_writes * 4 >= self.calls * 3;
        base << (u32::from(is_recovered) + u32::from(serves_writes))
    }

    fn tries(&self, step: DenseStep) -> u64 {
        self.tries.get(&step).copied().unwrap_or(0)
    }
}

impl KnownSites {
    /// Counts an observed call, and returns whether its site is new.
    pub fn add(&mut self, event: &CallEvent, is_on_disk: bool, is_in_write: bool) -> bool {
        let call = &event.call;
        match (call.kind, &call.file) {
            (CallKind::Read, Some(file))
                if is_on_disk && self.recovered_files.len() < MAX_SITES =>
            {
                self.recovered_files.insert(file_role(file));
                return false;
            }
            (CallKind::Read | CallKind::Create | CallKind::Edge, _) => return false,
            _ => {}
        }
        let known = self.sites.len();
        let has_room = self.sites.len() < MAX_SITES;
        // A call that is observed before it runs can also be trapped at its return.
        let after = (event.phase == CallPhase::Before).then_some(CallPhase::After);
        for phase in [event.phase].into_iter().chain(after) {
            if has_room {
                let site = self.sites.entry((call.site, phase));
                site.or_insert_with(|| new_site(call, phase, is_on_disk));
            }
            if let Some(site) = self.sites.get_mut(&(call.site, phase)) {
                site.calls += 1;
                site.calls_in_writes += u64::from(is_in_write);
                if site.nodes.insert(event.node) {
                    site.routes
                        .extend(CallRoute::of(event.node, call, is_on_disk));
                }
            }
        }
        self.sites.len() > known
    }

    pub fn is_empty(&self) -> bool {
        self.sites.is_empty()
    }

    pub fn count_try(&mut self, step: DenseStep, key: SiteKey) {
        self.faults += 1;
        if let Some(site) = self.sites.get_mut(&key) {
            *site.tries.entry(step).or_default() += 1;
        }
    }

    /// The sites for a kind of fault, best first. Each class has its least-tried routine site, after the
    /// rare ones that have had no more tries.
    pub fn ranked(&self, step: DenseStep, stream: &mut Stream) -> Vec<SiteCandidate> {
        let mut classes = BTreeMap::<&SiteClass, Vec<(&SiteKey, &KnownSite)>>::new();
        for (key, site) in &self.sites {
            classes.entry(&site.class).or_default().push((key, site));
        }
        let salt = stream.any() | 1;
        let luck = |(site, _): &SiteKey| u64::from(*site).wrapping_mul(salt) >> 32;
        let mut ranked = Vec::new();
        for mut sites in classes.into_values() {
            let weights = sites
                .iter()
                .map(|(_, site)| site.weight(step, &self.recovered_files));
            let Some(weight @ 1..) = weights.max() else {
                continue;
            };
            let tries: u64 = sites.iter().map(|(_, site)| site.tries(step)).sum();
            let rank = (tries + 1) * stream.range(1, LUCK) * LUCK / weight;
            sites.sort_by_cached_key(|(key, site)| (site.tries(step), luck(key)));
            ranked.push((rank, self.least_tried(&sites)));
        }
        ranked.sort_by_cached_key(|(rank, _)| *rank);
        ranked.into_iter().flat_map(|(_, sites)| sites).collect()
    }

    /// The sites at which data leaves a program, each with its number of calls.
    pub fn by_route(&self, step: DenseStep) -> BTreeMap<CallRoute, Vec<(SiteKey, u64)>> {
        let mut routes = BTreeMap::<_, Vec<_>>::new();
        for (key, site) in &self.sites {
            if site.class.phase == CallPhase::After || site.weight(step, &self.recovered_files) == 0
            {
                continue;
            }
            for route in &site.routes {
                routes.entry(*route).or_default().push((*key, site.calls));
            }
        }
        routes
    }

    /// The first routine site among `sites`, after a few of the rare ones that precede it.
    fn least_tried(&self, sites: &[(&SiteKey, &KnownSite)]) -> Vec<SiteCandidate> {
        let mut chosen = Vec::new();
        for (key, site) in sites {
            let is_routine = site.calls >= ROUTINE_CALLS * (self.faults + 1);
            if is_routine || chosen.len() < MAX_RARE_SITES {
                let nodes = site.nodes.iter().copied().collect();
                chosen.push(SiteCandidate {
                    key: **key,
                    nodes,
                    is_routine,
                });
            }
            if is_routine {
                break;
            }
        }
        chosen
    }
}

fn new_site(call: &TracedCall, phase: CallPhase, is_on_disk: bool) -> KnownSite {
    KnownSite {
        class: SiteClass {
            program: call.program.to_string(),
            kind: call.kind,
            phase,
            file: call.file.as_deref().map(file_role),
            port: call.port,
        },
        is_on_disk,
        routes: BTreeSet::new(),
        calls: 0,
        calls_in_writes: 0,
        nodes: BTreeSet::new(),
        tries: BTreeMap::new(),
    }
}

#[cfg(test)]
mod tests {
    use chaosrun_vmm::tape::Tape;
    use serde_json::json;

    use super::*;

    fn add(sites: &mut KnownSites, kind: &str, site: u32, file: Option<&str>) {
        let port = file.is_none().then_some(80);
        let call =
            json!({ "kind": kind, "program": "db", "file": file, "port": port, "site": site });
        let event = json!({
            "node": 0, "time": 0, "call": call, "phase": "before", "unflushed_pages": 0, "traps": [],
        });
        let event = serde_json::from_value(event).unwrap();
        (0..1_000).for_each(|_| _ = sites.add(&event, file.is_some(), false));
    }

    /// How often each site is the first choice among 200 crashes.
    fn choices(mut sites: KnownSites) -> BTreeMap<SiteKey, u64> {
        let mut stream = Tape::new(1).stream("test");
        let mut counts = BTreeMap::new();
        for _ in 0..200 {
            let key = sites.ranked(DenseStep::Crash, &mut stream)[0].key;
            sites.count_try(DenseStep::Crash, key);
            *counts.entry(key).or_default() += 1;
        }
        counts
    }

    #[test]
    fn many_sites_of_one_send_share_their_attempts() {
        let mut sites = KnownSites::default();
        (100..140).for_each(|site| add(&mut sites, "send", site, None));
        add(&mut sites, "write", 1, Some("/data/log"));
        let counts = choices(sites);
        assert!(counts[&(1, CallPhase::Before)] > 50, "{counts:?}");
        assert!(!counts.contains_key(&(1, CallPhase::After)));
        assert!((100..140).all(|site| (1..=2).contains(&counts[&(site, CallPhase::Before)])));
    }

    #[test]
    fn a_file_that_a_restart_reads_gets_more_attempts() {
        let mut sites = KnownSites::default();
        add(&mut sites, "write", 1, Some("/data/log"));
        add(&mut sites, "write", 2, Some("/data/debug"));
        add(&mut sites, "read", 3, Some("/data/log"));
        let counts = choices(sites);
        assert!(counts[&(1, CallPhase::Before)] > counts[&(2, CallPhase::Before)] + 10);
    }
}
