//! A Raft node: its configuration, state, inputs and outputs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::log::{Log, LogPosition};
use super::replication::LeaderState;
use super::state_machine::KvStateMachine;
use super::types::{
    DurableState, Index, Message, MessageBody, NodeId, Record, Reply, Request, Snapshot, Term,
};
use crate::bugs::{Bug, Bugs};
use crate::rng::Rng;
use crate::sdk::always;

const MILLISECOND: u64 = 1_000_000;

/// How the leader keeps reads linearizable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadMode {
    /// The leader confirms its leadership with a majority for each read or batch of reads
    /// (ReadIndex).
    Confirmed,
    /// The leader assumes that no other node is elected for some time after a majority has heard
    /// from it.
    Lease,
}

/// The fixed configuration of a node.
#[derive(Clone, Debug)]
pub struct RaftConfig {
    /// The ID of this node.
    pub id: NodeId,
    /// All nodes of the cluster, including this one.
    pub nodes: Vec<NodeId>,
    /// The minimum election timeout, in nanoseconds.
    pub election_min: u64,
    /// The maximum election timeout, in nanoseconds.
    pub election_max: u64,
    /// The leader's heartbeat interval, in nanoseconds.
    pub heartbeat: u64,
    /// The number of applied entries between snapshots.
    pub snapshot_every: u64,
    /// The maximum number of entries in one message.
    pub batch: usize,
    /// Whether a node runs a pre-vote before it starts a new term.
    pub pre_vote: bool,
    /// How the leader keeps reads linearizable.
    pub reads: ReadMode,
    /// The planted bug, if any.
    pub bugs: Bugs,
}

impl RaftConfig {
    /// Creates a configuration with the default timing: a heartbeat every 50 ms and an election
    /// timeout of 150 to 300 ms.
    pub fn new(id: NodeId, nodes: Vec<NodeId>, bugs: Bugs) -> RaftConfig {
        let skewed = bugs.has(Bug::LeaseReadClockSkew);
        RaftConfig {
            id,
            nodes,
            election_min: 150 * MILLISECOND,
            election_max: 300 * MILLISECOND,
            heartbeat: 50 * MILLISECOND,
            snapshot_every: 32,
            batch: if bugs.has(Bug::Fig8Commit) { 1 } else { 64 },
            pre_vote: false,
            reads: if skewed {
                ReadMode::Lease
            } else {
                ReadMode::Confirmed
            },
            bugs,
        }
    }

    /// The number of nodes that form a majority.
    pub fn majority(&self) -> usize {
        self.nodes.len() / 2 + 1
    }
}

/// A reading of the node's two clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timestamp {
    /// The monotonic time, in nanoseconds.
    pub steady: u64,
    /// The wall-clock time, which can jump, in nanoseconds.
    pub wall: u64,
}

/// An input to [`Node::step`].
#[derive(Clone, Debug)]
pub enum NodeInput {
    /// A timer tick, due at [`Node::deadline`].
    Tick,
    /// A message from another node.
    Message {
        /// The sender.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// A request from a client.
    Request {
        /// An ID that the reply will carry.
        token: u64,
        /// The request.
        request: Request,
    },
}

/// A state change that the node reports for monitoring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeEvent {
    /// The term changed.
    Term(Term),
    /// This node was elected leader.
    Elected(Term),
    /// This node is the leader, and a majority has acknowledged its latest round.
    Leading(Term),
    /// This node stepped down as leader.
    Deposed(Term),
    /// The commit index advanced to this value.
    Committed(Index),
    /// An entry was applied to the state machine.
    Applied {
        /// The index of the entry.
        index: Index,
        /// The digest of the log up to and including the entry.
        log: u64,
        /// The digest of the state after the entry.
        state: u64,
    },
    /// The entries from this index on were removed because they conflict with the leader's.
    Truncated(Index),
    /// A snapshot was taken at this index.
    SnapshotTaken(Index),
    /// The leader's snapshot at this index was installed.
    SnapshotInstalled(Index),
}

/// The effects of a step. The records must be durable before any message or reply is sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeOutput {
    /// The records to persist, in order.
    pub records: Vec<Record>,
    /// The messages to send, with their recipients.
    pub messages: Vec<(NodeId, Message)>,
    /// The replies to clients, with the tokens of their requests.
    pub replies: Vec<(u64, Reply)>,
    /// The state changes to report.
    pub notes: Vec<NodeEvent>,
}

impl NodeOutput {
    /// Appends the effects of a later step.
    pub fn join(&mut self, later: NodeOutput) {
        self.records.extend(later.records);
        self.messages.extend(later.messages);
        self.replies.extend(later.replies);
        self.notes.extend(later.notes);
    }
}

/// The reason why a node cannot start from its persisted state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// The snapshot at this index cannot be decoded.
    #[error("cannot decode the snapshot at index {0}")]
    Snapshot(Index),
    /// The terms in the log decrease, or exceed the node's term, at this index.
    #[error("the log's terms are out of order at index {0}")]
    Terms(Index),
    /// This node is not a member of the cluster.
    #[error("node {0} is not a member of the cluster")]
    Stranger(NodeId),
}

/// A node's current role.
#[derive(Clone, Debug)]
pub(super) enum RaftRole {
    /// A follower, with the leader if it is known.
    Follower { leader: Option<NodeId> },
    /// A node that is running a pre-vote.
    PreCandidate { votes: BTreeSet<NodeId> },
    /// A candidate, which resends its vote requests at `again_at`.
    Candidate {
        votes: BTreeSet<NodeId>,
        again_at: u64,
    },
    /// The leader.
    Leader(LeaderState),
}

/// One member of a Raft cluster, driven by [`Node::step`].
#[derive(Clone, Debug)]
pub struct Node {
    pub(super) config: RaftConfig,
    pub(super) rng: Rng,
    pub(super) now: Timestamp,
    pub(super) term: Term,
    pub(super) voted_for: Option<NodeId>,
    pub(super) log: Log,
    pub(super) snapshot: Snapshot,
    /// The digest of the state in the snapshot.
    pub(super) snapshot_state: u64,
    pub(super) machine: KvStateMachine,
    pub(super) commit: Index,
    pub(super) applied: Index,
    pub(super) role: RaftRole,
    pub(super) election_at: u64,
    /// The monotonic time of the last message from a leader. Cleared when this node starts an
    /// election.
    pub(super) leader_heard: Option<u64>,
    /// The last term with a known leader, and that leader. Used to assert election safety.
    pub(super) leader_seen: Option<(Term, NodeId)>,
    /// The last vote that this node granted. Used to assert that it votes once per term.
    pub(super) vote_given: Option<(Term, NodeId)>,
    /// The term and the request token of each proposal that waits to be applied, by log index.
    pub(super) proposals: BTreeMap<Index, (Term, u64)>,
    /// The state digests after the most recently applied entries.
    pub(super) states: VecDeque<(Index, u64)>,
    pub(super) out: NodeOutput,
}

impl Node {
    /// Creates a node from its persisted state. `seed` determines its election timeouts.
    ///
    /// # Errors
    /// If the state is inconsistent, or the node is not a member of the cluster.
    pub fn new(
        config: RaftConfig,
        durable: &DurableState,
        seed: u64,
        now: Timestamp,
    ) -> Result<Node, RestoreError> {
        if !config.nodes.contains(&config.id) {
            return Err(RestoreError::Stranger(config.id));
        }
        let snapshot = durable.snapshot.clone();
        let machine =
            KvStateMachine::decode(&snapshot.data).ok_or(RestoreError::Snapshot(snapshot.index))?;
        let base = LogPosition {
            index: snapshot.index,
            term: snapshot.term,
            digest: snapshot.digest,
        };
        let mut log = Log::new(base);
        for entry in &durable.entries {
            let before = log.last();
            let early = entry.term > durable.term && !config.bugs.has(Bug::TermNotPersisted);
            if entry.term < before.term || early {
                return Err(RestoreError::Terms(before.index + 1));
            }
            log.push(entry.clone());
        }
        let mut node = Node {
            config,
            rng: Rng::new(seed),
            now,
            term: durable.term,
            voted_for: durable.voted_for,
            log,
            commit: snapshot.index,
            applied: snapshot.index,
            snapshot_state: machine.digest(),
            machine,
            snapshot,
            role: RaftRole::Follower { leader: None },
            election_at: 0,
            leader_heard: None,
            leader_seen: None,
            vote_given: None,
            proposals: BTreeMap::new(),
            states: VecDeque::new(),
            out: NodeOutput::default(),
        };
        node.vote_given = node.voted_for.map(|candidate| (node.term, candidate));
        node.reset_election_timer();
        Ok(node)
    }

    /// Processes `input` at the time `now` and returns the effects.
    pub fn step(&mut self, now: Timestamp, input: NodeInput) -> NodeOutput {
        self.now = now;
        match input {
            NodeInput::Tick => self.tick(),
            NodeInput::Message { from, message } => self.receive(from, message),
            NodeInput::Request { token, request } => self.request(token, request),
        }
        self.broadcast_if_wanted();
        let last = self.log.last().index;
        always!(self.applied <= self.commit, "nothing is applied before it is committed", {
            "applied": self.applied, "commit": self.commit
        });
        always!(self.commit <= last, "the log reaches as far as it is committed", {
            "commit": self.commit, "last": last
        });
        std::mem::take(&mut self.out)
    }

    /// The monotonic time at which the next tick is due.
    pub fn deadline(&self) -> u64 {
        match &self.role {
            RaftRole::Leader(leader) => leader.heartbeat_at,
            RaftRole::Candidate { again_at, .. } => self.election_at.min(*again_at),
            _ => self.election_at,
        }
    }

    /// The node's current term.
    pub fn term(&self) -> Term {
        self.term
    }

    /// Whether this node is the leader.
    pub fn is_leader(&self) -> bool {
        matches!(self.role, RaftRole::Leader(_))
    }

    /// The current leader, if this node knows it.
    pub fn leader(&self) -> Option<NodeId> {
        match &self.role {
            RaftRole::Leader(_) => Some(self.config.id),
            RaftRole::Follower { leader } => *leader,
            _ => None,
        }
    }

    /// The node's commit index.
    pub fn commit(&self) -> Index {
        self.commit
    }

    /// The node's log.
    pub fn log(&self) -> &Log {
        &self.log
    }

    /// The node's state machine.
    pub fn machine(&self) -> &KvStateMachine {
        &self.machine
    }

    fn tick(&mut self) {
        match &self.role {
            RaftRole::Leader(leader) if self.now.steady >= leader.heartbeat_at => {
                self.on_heartbeat()
            }
            RaftRole::Leader(_) => {}
            _ if self.now.steady >= self.election_at => self.start_election(),
            RaftRole::Candidate { again_at, .. } if self.now.steady >= *again_at => {
                self.resend_vote_requests()
            }
            _ => {}
        }
    }

    fn receive(&mut self, from: NodeId, message: Message) {
        let member = from != self.config.id && self.config.nodes.contains(&from);
        always!(member, "messages come from the other nodes", { "from": from });
        if !member || self.is_disruptive_vote(&message) {
            return;
        }
        let is_pre_vote = matches!(
            message.body,
            MessageBody::Vote { pre: true, .. }
                | MessageBody::VoteReply {
                    granted: true,
                    pre: true
                }
        );
        if message.term > self.term && !is_pre_vote && !self.ignores_terms() {
            self.become_follower(message.term, None);
        }
        match message.body {
            MessageBody::Vote {
                last_index,
                last_term,
                pre,
            } => {
                self.on_vote(from, message.term, (last_term, last_index), pre);
            }
            MessageBody::VoteReply { granted, pre } => {
                self.on_vote_reply(from, message.term, granted, pre);
            }
            MessageBody::Append(append) => self.on_append(from, message.term, append),
            MessageBody::AppendReply {
                success,
                index,
                round,
            } => {
                self.on_append_reply(from, message.term, success, index, round);
            }
            MessageBody::Install {
                snapshot,
                state,
                round,
            } => {
                self.on_install(from, message.term, snapshot, state, round);
            }
        }
    }

    fn ignores_terms(&self) -> bool {
        self.config.bugs.has(Bug::LeaderNoStepdown) && self.is_leader()
    }

    pub(super) fn send(&mut self, to: NodeId, body: MessageBody) {
        self.send_in_term(to, self.term, body);
    }

    pub(super) fn send_in_term(&mut self, to: NodeId, term: Term, body: MessageBody) {
        self.out.messages.push((to, Message { term, body }));
    }

    pub(super) fn reply(&mut self, token: u64, reply: Reply) {
        self.out.replies.push((token, reply));
    }

    pub(super) fn emit(&mut self, note: NodeEvent) {
        self.out.notes.push(note);
    }

    /// The IDs of the other nodes.
    pub(super) fn peers(&self) -> Vec<NodeId> {
        self.config
            .nodes
            .iter()
            .copied()
            .filter(|&id| id != self.config.id)
            .collect()
    }
}
