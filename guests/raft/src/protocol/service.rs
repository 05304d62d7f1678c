//! Client requests: writes go through the log, and reads are confirmed by a majority (section 6.4
//! of the Raft dissertation).

use super::node::{Node, NodeEvent, RaftRole, ReadMode};
use super::types::{Command, Index, Op, Outcome, Reply, Request};
use crate::bugs::Bug;
use crate::sdk::{always, sometimes};

/// The number of uncommitted entries at which writes are rejected as busy.
const MAX_UNCOMMITTED: u64 = 128;
/// The number of pending reads at which reads are rejected as busy.
const MAX_READS: usize = 1024;
/// The number of past state digests that are kept for comparison with the leader's.
const MAX_STATES: usize = 256;

/// A read that waits for the leader's confirmation round.
#[derive(Clone, Debug)]
pub(super) struct PendingRead {
    pub(super) token: u64,
    key: String,
    /// The index that must be applied before the read is served.
    index: Index,
    /// The round that a majority must have acknowledged.
    round: u64,
}

impl Node {
    pub(super) fn request(&mut self, token: u64, request: Request) {
        if !request.op.is_acceptable() {
            self.reply(token, Reply::Refused);
            return;
        }
        if !self.is_leader() {
            let leader = self.leader();
            self.reply(token, Reply::NotLeader(leader));
            return;
        }
        match request.op {
            Op::Get { key } => self.read(token, key),
            Op::Put { .. } | Op::Cas { .. } => self.propose(token, request),
        }
    }

    fn propose(&mut self, token: u64, request: Request) {
        if self.log.last().index - self.commit >= MAX_UNCOMMITTED {
            self.reply(token, Reply::Busy);
            return;
        }
        // Register the proposal first, because a single-node cluster applies the entry immediately.
        let index = self.log.last().index + 1;
        self.proposals.insert(index, (self.term, token));
        self.append_own(Command::Client(request));
    }

    /// Reads the clock that measures leases and the followers' silence.
    pub(super) fn lease_clock(&self) -> u64 {
        if self.config.bugs.has(Bug::LeaseReadClockSkew) {
            self.now.wall
        } else {
            self.now.steady
        }
    }

    fn has_lease(&self) -> bool {
        let RaftRole::Leader(leader) = &self.role else {
            return false;
        };
        let since = leader.majority_contact(self.config.majority());
        // The lease is 10% shorter than the minimum election timeout, to allow for clock drift.
        let lease = self.config.election_min / 10 * 9;
        self.lease_clock() < since.saturating_add(lease)
    }

    fn read(&mut self, token: u64, key: String) {
        let leased = self.config.reads == ReadMode::Lease && self.has_lease();
        let RaftRole::Leader(leader) = &mut self.role else {
            return;
        };
        if leased && self.applied >= leader.first {
            let outcome = self.machine.read(&key);
            self.reply(token, Reply::Done(outcome));
            return;
        }
        if leader.reads.len() >= MAX_READS {
            self.reply(token, Reply::Busy);
            return;
        }
        let index = self.commit.max(leader.first);
        leader.reads.push(PendingRead {
            token,
            key,
            index,
            round: leader.round + 1,
        });
        leader.wants_broadcast = true;
    }

    /// Serves the pending reads that have been confirmed.
    pub(super) fn finish_reads(&mut self) {
        let majority = self.config.majority();
        let RaftRole::Leader(leader) = &mut self.role else {
            return;
        };
        let mut waiting = std::mem::take(&mut leader.reads);
        let mut done = Vec::new();
        waiting.retain(|read| {
            let ready = self.applied >= read.index && leader.answered(read.round) >= majority;
            if ready {
                done.push((read.token, read.key.clone(), read.index));
            }
            !ready
        });
        leader.reads = waiting;
        for (token, key, index) in done {
            always!(self.applied >= index, "a read sees all that was committed before it", {
                "applied": self.applied, "index": index
            });
            let outcome = self.machine.read(&key);
            self.reply(token, Reply::Done(outcome));
        }
    }

    /// Applies the committed entries, and takes a snapshot when one is due.
    pub(super) fn apply(&mut self) {
        while self.applied < self.commit {
            let index = self.applied + 1;
            let Some(entry) = self.log.get(index).cloned() else {
                break;
            };
            let due = index - self.log.base().index >= self.config.snapshot_every;
            if due && self.config.bugs.has(Bug::SnapshotLosesLast) {
                let before = self.machine.clone();
                self.apply_entry(index, &entry.command);
                self.take_snapshot(&before);
            } else {
                self.apply_entry(index, &entry.command);
                if due {
                    self.take_snapshot(&self.machine.clone());
                }
            }
            self.finish_proposal(index, entry.term);
        }
        self.finish_reads();
    }

    fn apply_entry(&mut self, index: Index, command: &Command) {
        let outcome = self.machine.apply(index, command);
        self.applied = index;
        let state = self.machine.digest();
        self.states.push_back((index, state));
        if self.states.len() > MAX_STATES {
            self.states.pop_front();
        }
        let log = self.log.position(index).map_or(0, |place| place.digest);
        self.emit(NodeEvent::Applied { index, log, state });
        let written = outcome == Some(Outcome::Written);
        sometimes!(written, "a client's write is applied", { "index": index });
        if let Some(outcome) = outcome
            && let Some((_, token)) = self.proposals.get(&index)
        {
            self.out.replies.push((*token, Reply::Done(outcome)));
        }
    }

    /// Removes the proposal for the entry at `index`, whose reply is already queued, and checks its
    /// invariants.
    fn finish_proposal(&mut self, index: Index, term: u64) {
        let Some((proposed, token)) = self.proposals.remove(&index) else {
            return;
        };
        always!(proposed == term, "an answered entry is the one that was proposed", {
            "index": index, "proposed": proposed, "term": term
        });
        always!(self.commit >= index, "a write is answered after it is committed", {
            "index": index, "commit": self.commit, "token": token
        });
    }
}
