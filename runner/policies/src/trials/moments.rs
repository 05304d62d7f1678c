//! Moments: the calls and log lines of servers at which a later trial can interrupt them.

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_faults::{mounted_disk, peer_of};
use chaosrun_language::plan::Plan;
use chaosrun_vmm::trace::{CallEvent, CallKind, CallPhase, RequestKind};
use serde::{Deserialize, Serialize};

use super::{MS, StackFault, TrialFault, stack};
use crate::PolicyContext;

/// The limit for each kind, so that endless log lines or messages do not crowd out the others.
const MAX_OF_KIND: usize = 384;
/// The limit for all kinds.
pub const MAX_MOMENTS: usize = MAX_OF_KIND * (MomentKind::Lookup as usize + 1);
const INTERVAL_NS: u64 = 250 * MS;
/// A pause of this length ends a row.
const ROW_GAP_NS: u64 = 200 * MS;
const DNS_PORT: u16 = 53;
/// A request that comes again within this time is repeated without a delay.
const RETRY_GAP_NS: u64 = 50 * MS;
/// The first words of the requests that change nothing, in HTTP, SQL and the protocol of Redis.
const READING_VERBS: [&str; 6] = ["GET", "HEAD", "SELECT", "BEGIN", "START", "PING"];

/// What a server is doing at a moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MomentKind {
    /// It sends to another server.
    Send,
    /// It answers a client.
    Reply,
    /// It has received from a server or a client.
    Receive,
    /// It writes to a file on a disk.
    Write,
    /// It syncs one.
    Sync,
    /// Its disk flushes for that.
    Flush,
    /// It renames, deletes or truncates one.
    Replace,
    /// It has printed a line, or published an event or a value.
    Line,
    /// A service of a stack sends another a request that has a name.
    Request,
    /// The same in HTTP.
    HttpRequest,
    /// The same with a statement on the rows of a database.
    SqlRequest,
    /// It sends anything else on a connection that it has opened to another.
    Message,
    /// It asks DNS for a name.
    Lookup,
}

impl MomentKind {
    fn of(event: &CallEvent, plan: &Plan, is_between_servers: bool) -> Option<Self> {
        let call = &event.call;
        let on_disk = |kind| mounted_disk(plan, event).map(|_| kind);
        match (call.kind, event.phase) {
            _ if call.port == Some(DNS_PORT) => None,
            (_, CallPhase::Flush(1)) => Some(Self::Flush),
            (_, CallPhase::Flush(_)) => None,
            (CallKind::Send, _) if is_between_servers => Some(Self::Send),
            (CallKind::Send, _) => call.port.map(|port| {
                let mut servers = plan.workloads().flat_map(|workload| &workload.servers);
                match !call.is_on_client_socket() && servers.any(|server| server.port == port) {
                    true => Self::Reply,
                    false => Self::Send,
                }
            }),
            (CallKind::Receive, _) => call.port.map(|_| Self::Receive),
            (CallKind::Write, _) => on_disk(Self::Write),
            (CallKind::Rename | CallKind::Unlink | CallKind::Truncate, _) => on_disk(Self::Replace),
            (kind, _) if kind.is_sync() => on_disk(Self::Sync),
            _ => None,
        }
    }
}

/// The number of known moments of each kind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MomentCounts(BTreeMap<MomentKind, usize>);

impl MomentCounts {
    /// Counts a new moment, and returns whether there is room for it.
    pub fn admit(&mut self, kind: MomentKind) -> bool {
        let count = self.0.entry(kind).or_default();
        let has_room = *count < MAX_OF_KIND;
        *count += usize::from(has_room);
        has_room
    }
}

/// One step of a server's work. It is the same in all timelines, and on all replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Moment {
    /// The first of the replicas.
    pub node: usize,
    /// What it does.
    pub kind: MomentKind,
    /// The site of its call, or the template of its line.
    pub id: u32,
}

/// How a moment has come up in a trial.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenMoment {
    /// The moment.
    pub moment: Moment,
    /// The last fault before it first came.
    pub cause: Option<TrialFault>,
    /// Whether it has also come without a fault, while the trial only waited.
    pub is_uncaused: bool,
    /// Whether it has come only while its server was starting.
    pub is_in_start: bool,
    /// The quarters of a second in which it came. A loop is only one chance to interrupt it.
    pub intervals: u32,
    /// The same for the times without faults.
    pub calm_intervals: u32,
    /// How often it came.
    pub occurrences: u32,
    /// The rows that those form. A row is on one node, and has no long pause.
    pub rows: u32,
}

/// A moment at which one service of a stack sends to another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenRequest {
    /// The moment.
    pub moment: Moment,
    /// The other services, each as the first of its replicas. A site does not tell those on one port apart.
    pub servers: BTreeSet<usize>,
    /// The services and the request's name, for reports.
    pub label: String,
    /// The most times in a row that it was repeated without a delay, while requests got errors.
    pub retries: u32,
    /// Whether its method, statement or command is known to change nothing.
    pub only_reads: bool,
}

impl SeenRequest {
    const fn new(moment: Moment) -> Self {
        Self {
            moment,
            servers: BTreeSet::new(),
            label: String::new(),
            retries: 0,
            only_reads: false,
        }
    }

    /// The first of its servers.
    pub fn server(&self) -> Option<usize> {
        self.servers.first().copied()
    }

    /// Whether a class can hit it, given which classes each node `allows`.
    pub fn suits(&self, fault: TrialFault, allows: impl Fn(usize, TrialFault) -> bool) -> bool {
        let at_server = match fault {
            TrialFault::KillPeer => Some(TrialFault::KILL),
            TrialFault::Stack(own) if own.hits_connection() => Some(fault),
            _ => None,
        };
        allows(self.moment.node, fault)
            && at_server.is_none_or(|fault| self.servers.iter().all(|node| allows(*node, fault)))
    }
}

/// The number of intervals in which something has happened.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct IntervalCount {
    pub count: u32,
    last: Option<u64>,
}

impl IntervalCount {
    fn add(&mut self, now: u64) {
        let interval = now / INTERVAL_NS;
        self.count += u32::from(self.last.replace(interval) != Some(interval));
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct MomentRecorder {
    /// The first replica of each server.
    pub first_replicas: Vec<Option<usize>>,
    pub cause: Option<TrialFault>,
    pub is_stack: bool,
    pub requests: BTreeMap<Moment, SeenRequest>,
    /// The server with which each has last exchanged a message.
    pub last_peers: BTreeMap<usize, usize>,
    is_calm: bool,
    /// The intervals with some time without faults.
    pub calm: IntervalCount,
    /// Each moment as it first came, with its intervals and the calm ones among them.
    seen: BTreeMap<Moment, (SeenMoment, [IntervalCount; 2])>,
    counts: MomentCounts,
    /// When each node has last had each moment.
    last_ns: BTreeMap<(usize, Moment), u64>,
    /// The request that each node is repeating, with its last time and the number of repetitions.
    repeats: BTreeMap<usize, (Moment, u64, u32)>,
}

impl MomentRecorder {
    pub fn on_call(&mut self, event: &CallEvent, cx: &PolicyContext<'_, '_>) {
        let peer = peer_of(cx.plan, event).filter(|peer| cx.plan.is_server(*peer));
        self.last_peers.extend(peer.map(|peer| (event.node, peer)));
        if self.is_stack && event.call.kind == CallKind::Send {
            if event.call.port == Some(DNS_PORT) {
                return self.record_lookup(event, cx);
            }
            // A service that answers in between is passing on its own clients' requests.
            if !event.call.is_on_client_socket() {
                self.repeats.remove(&event.node);
            }
        }
        match (MomentKind::of(event, cx.plan, peer.is_some()), peer) {
            (Some(MomentKind::Send), Some(peer)) if self.is_stack => {
                self.record_request(event, peer, cx);
            }
            (Some(kind), _) => _ = self.record(event.node, kind, event.call.site, cx),
            (None, _) => {}
        }
    }

    fn record_lookup(&mut self, event: &CallEvent, cx: &PolicyContext<'_, '_>) {
        if let Some(moment) = self.record(event.node, MomentKind::Lookup, event.call.site, cx) {
            self.requests.entry(moment).or_insert_with(|| SeenRequest {
                label: format!("{} → DNS", cx.plan.nodes[moment.node].name),
                ..SeenRequest::new(moment)
            });
        }
    }

    fn record_request(&mut self, event: &CallEvent, peer: usize, cx: &PolicyContext<'_, '_>) {
        let kind = match &event.request {
            _ if !event.call.is_on_client_socket() || peer == event.node => return,
            Some(request) => match request.kind {
                RequestKind::Http | RequestKind::Http2(_) => MomentKind::HttpRequest,
                RequestKind::Rows(_) => MomentKind::SqlRequest,
                RequestKind::Other => MomentKind::Request,
            },
            None => MomentKind::Message,
        };
        let Some(moment) = self.record(event.node, kind, event.call.site, cx) else {
            return;
        };
        let server = self.first_replicas[peer].unwrap_or(peer);
        let request = self
            .requests
            .entry(moment)
            .or_insert_with(|| SeenRequest::new(moment));
        let has_errors =
            self.cause == Some(TrialFault::Stack(StackFault::Overload)) && !self.is_calm;
        if has_errors && kind == MomentKind::HttpRequest {
            let count = match self.repeats.get(&event.node) {
                Some(&(last, at_ns, count)) if last == moment && cx.now - at_ns < RETRY_GAP_NS => {
                    count + 1
                }
                _ => 0,
            };
            self.repeats.insert(event.node, (moment, cx.now, count));
            request.retries = request.retries.max(count);
        }
        if request.servers.insert(server) {
            let name_of = |node: &usize| cx.plan.nodes[*node].name.as_str();
            let servers = Vec::from_iter(request.servers.iter().map(name_of)).join(" or ");
            let name = (event.request.as_ref()).map_or("other messages", |it| &it.name);
            request.label = format!("{} → {servers}: {name}", name_of(&moment.node));
            request.only_reads = READING_VERBS.contains(&name.split(' ').next().unwrap_or(name));
        }
    }

    /// The requests that are likely to come again soon. One without a name must have come more often, because
    /// its site may be one of many.
    pub fn routine_requests(&self) -> impl Iterator<Item = &SeenRequest> {
        let is_routine = |it: &&SeenRequest| {
            let (_, [_, calm]) = &self.seen[&it.moment];
            calm.count > 1 + u32::from(it.moment.kind == MomentKind::Message)
        };
        self.requests.values().filter(is_routine)
    }

    /// Returns the moment, unless it is none or there is no room for it.
    pub fn record(
        &mut self,
        node: usize,
        kind: MomentKind,
        id: u32,
        cx: &PolicyContext<'_, '_>,
    ) -> Option<Moment> {
        let is_in_start = !cx.executor.nodes().is_serving(node);
        let first_replica = (*self.first_replicas.get(node)?)
            .filter(|_| !self.is_stack || !stack::weights::interruptions(kind).is_empty())?;
        let moment = Moment {
            node: first_replica,
            kind,
            id,
        };
        if !self.seen.contains_key(&moment) && !self.counts.admit(kind) {
            return None;
        }
        let first = SeenMoment {
            moment,
            cause: self.cause,
            is_uncaused: false,
            is_in_start,
            intervals: 0,
            calm_intervals: 0,
            occurrences: 0,
            rows: 0,
        };
        let (seen, [all, calm]) = self
            .seen
            .entry(moment)
            .or_insert((first, Default::default()));
        let last_ns = self.last_ns.insert((node, moment), cx.now);
        seen.is_in_start &= is_in_start;
        seen.is_uncaused |= self.cause.is_none() && self.is_calm;
        seen.occurrences = seen.occurrences.saturating_add(1);
        seen.rows += u32::from(last_ns.is_none_or(|ns| cx.now >= ns + ROW_GAP_NS));
        all.add(cx.now);
        if self.is_calm {
            calm.add(cx.now);
        }
        Some(moment)
    }

    pub fn set_calm(&mut self, now: u64, is_calm: bool) {
        self.is_calm = is_calm;
        if is_calm {
            self.calm.add(now);
        }
    }

    pub fn moments(&self) -> Vec<SeenMoment> {
        let seen = self.seen.values().map(|(first, [all, calm])| SeenMoment {
            intervals: all.count,
            calm_intervals: calm.count,
            ..*first
        });
        seen.collect()
    }
}
