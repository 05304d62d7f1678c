//! The protocol's data types: client requests, log entries, persistent records and messages between
//! nodes.

use serde::{Deserialize, Serialize};

use crate::checksum::Digest;

/// A node's ID, unique within its cluster.
pub type NodeId = u64;
/// An election term. 0 precedes the first election.
pub type Term = u64;
/// A log index. The first entry has index 1.
pub type Index = u64;

/// The maximum length of a key, in bytes.
pub const MAX_KEY: usize = 256;
/// The maximum length of a value, in bytes.
pub const MAX_VALUE: usize = 2 * 1024;
/// The maximum number of keys, which keeps snapshots small.
pub const MAX_KEYS: usize = 64;

/// An operation on the key-value store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// Reads a key.
    Get {
        /// The key to read.
        key: String,
    },
    /// Writes a key.
    Put {
        /// The key to write.
        key: String,
        /// The new value.
        #[serde(with = "serde_bytes")]
        value: Vec<u8>,
    },
    /// Writes a key if it has the expected value (compare-and-set).
    Cas {
        /// The key to write.
        key: String,
        /// The expected value. `None` means that the key must not exist.
        #[serde(with = "serde_bytes")]
        expect: Option<Vec<u8>>,
        /// The new value.
        #[serde(with = "serde_bytes")]
        value: Vec<u8>,
    },
}

impl Op {
    /// Whether the key and the values are within the size limits.
    pub fn is_acceptable(&self) -> bool {
        let (key, values) = match self {
            Op::Get { key } => (key, [None, None]),
            Op::Put { key, value } => (key, [Some(value), None]),
            Op::Cas { key, expect, value } => (key, [Some(value), expect.as_ref()]),
        };
        key.len() <= MAX_KEY
            && values
                .into_iter()
                .flatten()
                .all(|value| value.len() <= MAX_VALUE)
    }
}

/// A client request. A session has one request outstanding at a time, with increasing sequence
/// numbers. A retry reuses its number and takes effect only once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The session ID.
    pub session: u64,
    /// The sequence number within the session, starting at 1.
    pub sequence: u64,
    /// The operation.
    pub op: Op,
}

/// The result of applying an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The value that was read, if the key has one.
    Value(#[serde(with = "serde_bytes")] Option<Vec<u8>>),
    /// The value was written.
    Written,
    /// The key did not have the expected value, so nothing changed.
    Mismatch,
    /// A later request of the session was already applied, so nothing changed.
    Superseded,
    /// The store already has [`MAX_KEYS`] keys, so nothing changed.
    Full,
}

/// A node's reply to a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The operation took effect exactly once.
    Done(Outcome),
    /// This attempt had no effect because the node is not the leader. Carries the presumed leader,
    /// if known.
    NotLeader(Option<NodeId>),
    /// This attempt had no effect because too many requests are pending.
    Busy,
    /// The operation may or may not take effect, because the leader stepped down after proposing
    /// it.
    Unknown,
    /// The request exceeds the size limits and had no effect.
    Refused,
}

/// The state machine command in a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// The no-op that a leader appends at the start of its term.
    Noop,
    /// A client request.
    Client(Request),
}

/// A log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The term of the leader that created the entry.
    pub term: Term,
    /// The command to apply.
    pub command: Command,
}

impl Entry {
    /// The digest of the log up to and including this entry, given the digest `before` of the
    /// preceding log.
    pub fn digest(&self, before: u64) -> u64 {
        let digest = Digest::from(before).number(self.term);
        let Command::Client(request) = &self.command else {
            return digest.finish();
        };
        let digest = digest.number(request.session).number(request.sequence);
        let digest = match &request.op {
            Op::Get { key } => digest.number(0).bytes(key.as_bytes()),
            Op::Put { key, value } => digest.number(1).bytes(key.as_bytes()).bytes(value),
            Op::Cas { key, expect, value } => {
                let digest = digest.number(2).bytes(key.as_bytes()).bytes(value);
                expect
                    .as_ref()
                    .map_or(digest, |expect| digest.number(3).bytes(expect))
            }
        };
        digest.finish()
    }

    /// The approximate encoded size, in bytes.
    pub fn size(&self) -> usize {
        let Command::Client(request) = &self.command else {
            return 8;
        };
        32 + match &request.op {
            Op::Get { key } => key.len(),
            Op::Put { key, value } => key.len() + value.len(),
            Op::Cas { key, expect, value } => {
                key.len() + value.len() + expect.as_ref().map_or(0, Vec::len)
            }
        }
    }
}

/// The state after the entry at `index`, which replaces the log up to that entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The index of the last included entry, or 0 for the initial empty state.
    pub index: Index,
    /// The term of that entry.
    pub term: Term,
    /// The digest of the log up to and including that entry.
    pub digest: u64,
    /// The serialized state machine.
    #[serde(with = "serde_bytes")]
    pub data: Vec<u8>,
}

/// A state change that must be durable before the node sends anything that depends on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// The current term and the vote in that term.
    Vote {
        /// The term.
        term: Term,
        /// The candidate that this node voted for.
        voted_for: Option<NodeId>,
    },
    /// A log entry, which replaces any entries at or after its index.
    Entry {
        /// The index of the entry.
        index: Index,
        /// The entry.
        entry: Entry,
    },
    /// A snapshot, which replaces the log up to its index. Later entries are kept only if the log
    /// matches the snapshot.
    Snapshot(Snapshot),
}

/// The state of a node that survives a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DurableState {
    /// The current term.
    pub term: Term,
    /// The candidate that the node voted for in that term.
    pub voted_for: Option<NodeId>,
    /// The latest snapshot.
    pub snapshot: Snapshot,
    /// The log entries after the snapshot.
    pub entries: Vec<Entry>,
}

impl DurableState {
    /// The index of the last entry.
    pub fn last_index(&self) -> Index {
        self.snapshot.index + self.entries.len() as u64
    }

    /// Applies a record. Returns false for an entry that would leave a gap or that the snapshot
    /// already covers.
    #[must_use]
    pub fn apply(&mut self, record: &Record) -> bool {
        match record {
            Record::Vote { term, voted_for } => {
                self.term = *term;
                self.voted_for = *voted_for;
            }
            Record::Entry { index, entry } => {
                if *index <= self.snapshot.index || *index > self.last_index() + 1 {
                    return false;
                }
                self.entries
                    .truncate((*index - self.snapshot.index - 1) as usize);
                self.entries.push(entry.clone());
            }
            Record::Snapshot(snapshot) => {
                let covered = snapshot.index.saturating_sub(self.snapshot.index) as usize;
                let agrees = covered >= 1
                    && self
                        .entries
                        .get(covered - 1)
                        .is_some_and(|last| last.term == snapshot.term);
                if agrees {
                    self.entries.drain(..covered);
                } else {
                    self.entries.clear();
                }
                self.snapshot = snapshot.clone();
            }
        }
        true
    }
}

/// A message between nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// The sender's term.
    pub term: Term,
    /// The content.
    pub body: MessageBody,
}

/// The Raft RPCs and their replies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MessageBody {
    /// RequestVote.
    Vote {
        /// The index of the candidate's last entry.
        last_index: Index,
        /// That entry's term.
        last_term: Term,
        /// Whether this is a pre-vote for the term after the message's term.
        pre: bool,
    },
    /// The reply to RequestVote.
    VoteReply {
        /// Whether the vote is granted.
        granted: bool,
        /// Whether this replies to a pre-vote.
        pre: bool,
    },
    /// AppendEntries. Without entries it is a heartbeat.
    Append(AppendEntries),
    /// The reply to AppendEntries or InstallSnapshot.
    AppendReply {
        /// Whether the follower's log matches the leader's up to `index`.
        success: bool,
        /// On success, the last matching index. Otherwise, the index from which the leader should
        /// retry.
        index: Index,
        /// The round of the request.
        round: u64,
    },
    /// InstallSnapshot, which a leader sends in place of entries that it has compacted.
    Install {
        /// The snapshot.
        snapshot: Snapshot,
        /// The digest of the state in the snapshot.
        state: u64,
        /// The leader's round.
        round: u64,
    },
}

impl MessageBody {
    /// Whether this is a reply rather than a request.
    pub fn is_answer(&self) -> bool {
        matches!(
            self,
            MessageBody::VoteReply { .. } | MessageBody::AppendReply { .. }
        )
    }
}

/// The arguments of AppendEntries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppendEntries {
    /// The index of the entry that precedes `entries`.
    pub prev_index: Index,
    /// That entry's term.
    pub prev_term: Term,
    /// The digest of the leader's log up to that entry.
    pub prev_digest: u64,
    /// The entries to append.
    pub entries: Vec<Entry>,
    /// The leader's commit index.
    pub commit: Index,
    /// The number of the leader's broadcast. Replies echo it, which shows how recent they are.
    pub round: u64,
    /// The index of the last entry that the leader has applied.
    pub applied: Index,
    /// The digest of the leader's state at `applied`.
    pub state: u64,
}
