//! Log replication and the commit rule (sections 5.3 and 5.4 of the Raft paper).

use std::collections::{BTreeMap, VecDeque};

use super::node::{Node, NodeEvent, RaftRole};
use super::service::PendingRead;
use super::types::{AppendEntries, Command, Entry, Index, MessageBody, NodeId, Record, Term};
use crate::bugs::Bug;
use crate::sdk::{always, always_if_reached, sometimes};

/// The maximum size of the entries in one message, in bytes.
const MAX_APPEND_BYTES: usize = 64 * 1024;
/// The number of recent rounds whose start times are kept.
const MAX_ROUNDS: usize = 256;

/// The volatile state of a leader.
#[derive(Clone, Debug)]
pub(super) struct LeaderState {
    pub(super) followers: BTreeMap<NodeId, FollowerProgress>,
    pub(super) heartbeat_at: u64,
    /// The current round, which is the number of broadcasts so far.
    pub(super) round: u64,
    /// The recent rounds with their start times on the lease clock.
    rounds: VecDeque<(u64, u64)>,
    /// Whether to broadcast at the end of this step instead of at the next heartbeat.
    pub(super) wants_broadcast: bool,
    /// The index of the first entry of this term. Once it is committed, so are all earlier entries.
    pub(super) first: Index,
    /// Reads that wait for a majority to confirm this node's leadership.
    pub(super) reads: Vec<PendingRead>,
}

/// The leader's view of one follower.
#[derive(Clone, Debug)]
pub(super) struct FollowerProgress {
    /// The index of the next entry to send (`nextIndex`).
    next: Index,
    /// The highest index known to be replicated (`matchIndex`).
    matched: Index,
    /// The leader's round when `matched` last advanced. A reply to a later round was sent after
    /// that acknowledgement.
    matched_round: u64,
    /// The latest round that the follower has replied to.
    pub(super) answered: u64,
    /// The start time of that round, on the lease clock.
    pub(super) contact: u64,
    /// Until this time, the follower is assumed to be installing a snapshot and is sent no entries.
    installing_until: u64,
}

impl LeaderState {
    /// The latest time at which `count` nodes, including the leader, are known to have followed it.
    pub(super) fn majority_contact(&self, count: usize) -> u64 {
        let mut contacts: Vec<u64> = self.followers.values().map(|f| f.contact).collect();
        contacts.sort_unstable_by(|a, b| b.cmp(a));
        count
            .checked_sub(2)
            .and_then(|at| contacts.get(at).copied())
            .unwrap_or(u64::MAX)
    }

    /// The number of nodes, including the leader, that have replied to `round` or a later round.
    pub(super) fn answered(&self, round: u64) -> usize {
        1 + self
            .followers
            .values()
            .filter(|follower| follower.answered >= round)
            .count()
    }

    fn round_began(&self, round: u64) -> Option<u64> {
        // Round numbers are consecutive.
        let (oldest, _) = self.rounds.front()?;
        let place = usize::try_from(round.checked_sub(*oldest)?).ok()?;
        self.rounds.get(place).map(|(_, at)| *at)
    }
}

impl Node {
    pub(super) fn become_leader(&mut self) {
        self.record_leader(self.term, self.config.id);
        let last = self.log.last();
        always!(last.index >= self.commit, "a new leader has all that it knows is committed", {
            "term": self.term, "last": last.index, "commit": self.commit
        });
        let now = self.lease_clock();
        let follower = FollowerProgress {
            next: last.index + 1,
            matched: 0,
            matched_round: 0,
            answered: 0,
            contact: now,
            installing_until: 0,
        };
        self.role = RaftRole::Leader(LeaderState {
            followers: self
                .peers()
                .into_iter()
                .map(|id| (id, follower.clone()))
                .collect(),
            heartbeat_at: self.now.steady,
            round: 0,
            rounds: VecDeque::new(),
            wants_broadcast: true,
            first: last.index + 1,
            reads: Vec::new(),
        });
        self.emit(NodeEvent::Elected(self.term));
        sometimes!(self.term > 1, "a leader is elected after the first", { "term": self.term });
        if self.config.bugs.has(Bug::Fig8Commit) {
            if let RaftRole::Leader(leader) = &mut self.role {
                leader.first = self.commit;
            }
        } else {
            self.append_own(Command::Noop);
        }
    }

    /// Appends a new entry to the leader's log and schedules its replication.
    pub(super) fn append_own(&mut self, command: Command) -> Index {
        let index = self.append(Entry {
            term: self.term,
            command,
        });
        if let RaftRole::Leader(leader) = &mut self.role {
            leader.wants_broadcast = true;
        }
        self.advance_commit();
        index
    }

    /// Appends an entry to the log and queues a record to persist it.
    fn append(&mut self, entry: Entry) -> Index {
        let before = self.log.last();
        always!(entry.term >= before.term, "terms never go down along the log", {
            "index": before.index + 1, "term": entry.term, "before": before.term
        });
        let index = self.log.push(entry.clone()).index;
        self.out.records.push(Record::Entry { index, entry });
        index
    }

    /// Sends a heartbeat, or steps down if no majority has replied within the maximum election
    /// timeout.
    pub(super) fn on_heartbeat(&mut self) {
        let now = self.lease_clock();
        let majority = self.config.majority();
        let RaftRole::Leader(leader) = &self.role else {
            return;
        };
        let silent_since = leader.majority_contact(majority);
        if now.saturating_sub(silent_since) > self.config.election_max {
            self.become_follower(self.term, None);
            return;
        }
        if leader.round > 0 && leader.answered(leader.round) >= majority {
            sometimes!(true, "leader elected", { "term": self.term });
            self.emit(NodeEvent::Leading(self.term));
        }
        self.broadcast();
    }

    pub(super) fn broadcast_if_wanted(&mut self) {
        if matches!(&self.role, RaftRole::Leader(leader) if leader.wants_broadcast) {
            self.broadcast();
        }
    }

    fn broadcast(&mut self) {
        let now = self.lease_clock();
        let RaftRole::Leader(leader) = &mut self.role else {
            return;
        };
        leader.wants_broadcast = false;
        leader.round += 1;
        leader.heartbeat_at = self.now.steady.saturating_add(self.config.heartbeat);
        leader.rounds.push_back((leader.round, now));
        if leader.rounds.len() > MAX_ROUNDS {
            leader.rounds.pop_front();
        }
        for peer in self.peers() {
            self.send_entries(peer);
        }
        self.finish_reads();
    }

    fn send_entries(&mut self, to: NodeId) {
        let base = self.log.base().index;
        let RaftRole::Leader(leader) = &mut self.role else {
            return;
        };
        let round = leader.round;
        let Some(follower) = leader.followers.get_mut(&to) else {
            return;
        };
        let installing = self.now.steady < follower.installing_until;
        if follower.next <= base && !installing {
            follower.installing_until = self.now.steady.saturating_add(self.config.election_max);
            let (snapshot, state) = (self.snapshot.clone(), self.snapshot_state);
            self.send(
                to,
                MessageBody::Install {
                    snapshot,
                    state,
                    round,
                },
            );
            return;
        }
        let next = follower.next.max(base + 1);
        let entries = if installing {
            Vec::new()
        } else {
            self.log
                .copy_from(next, self.config.batch, MAX_APPEND_BYTES)
        };
        follower.next = next.max(follower.next) + entries.len() as u64;
        if installing {
            follower.next = follower.next.min(base);
        }
        let prev = self
            .log
            .position(next - 1)
            .unwrap_or_else(|| self.log.base());
        let append = AppendEntries {
            prev_index: prev.index,
            prev_term: prev.term,
            prev_digest: prev.digest,
            entries,
            commit: self.commit,
            round,
            applied: self.applied,
            state: self.machine.digest(),
        };
        self.send(to, MessageBody::Append(append));
    }

    /// Handles a node's claim to be the leader of `term`. Returns whether the claim is accepted.
    pub(super) fn accept_leader(&mut self, from: NodeId, term: Term) -> bool {
        let stale = term < self.term;
        if self.ignores_leader(from, term, stale) {
            return false;
        }
        if !stale {
            self.record_leader(term, from);
            self.become_follower(self.term, Some(from));
        }
        self.leader_heard = Some(self.now.steady);
        self.reset_election_timer();
        true
    }

    fn ignores_leader(&self, from: NodeId, term: Term, stale: bool) -> bool {
        if self.is_leader() {
            // Accept a second leader of the same term, so that the election safety assertion
            // catches it.
            return stale || term != self.term || from == self.config.id;
        }
        stale && !self.config.bugs.has(Bug::AcceptStaleTerm)
    }

    pub(super) fn on_append(&mut self, from: NodeId, term: Term, append: AppendEntries) {
        let round = append.round;
        if !self.accept_leader(from, term) {
            let index = self.log.last().index + 1;
            self.send(
                from,
                MessageBody::AppendReply {
                    success: false,
                    index,
                    round,
                },
            );
            return;
        }
        // `term` can be stale here only with a planted bug.
        let answer_term = term.min(self.term);
        let (success, index) = match self.check_prev_entry(&append) {
            Err(try_from) => (false, try_from),
            Ok(()) => (true, self.append_entries(append)),
        };
        sometimes!(success && index > 0, "a follower's log agrees with the leader's", {
            "index": index, "leader": from
        });
        self.send_in_term(
            from,
            answer_term,
            MessageBody::AppendReply {
                success,
                index,
                round,
            },
        );
    }

    /// The consistency check of AppendEntries. On a mismatch, returns the index from which the
    /// leader should retry.
    fn check_prev_entry(&mut self, append: &AppendEntries) -> Result<(), Index> {
        let base = self.log.base().index;
        if append.prev_index < base {
            return Ok(());
        }
        let Some(place) = self.log.position(append.prev_index) else {
            return Err(self.log.last().index + 1);
        };
        if place.term != append.prev_term {
            let first = self.log.first_of_term(append.prev_index);
            return Err(first.clamp(base + 1, append.prev_index.max(base + 1)));
        }
        always!(place.digest == append.prev_digest, "log matching", {
            "index": place.index, "term": place.term
        });
        Ok(())
    }

    /// Appends the leader's entries and returns the last index at which the two logs are known to
    /// match.
    fn append_entries(&mut self, append: AppendEntries) -> Index {
        let agreed = append.prev_index + append.entries.len() as u64;
        let base = self.log.base().index;
        let mut index = append.prev_index;
        for entry in append.entries {
            index += 1;
            if index <= base {
                continue;
            }
            always!(entry.term <= self.term, "no entry is from a term that is still to come", {
                "index": index, "entry": entry.term, "term": self.term
            });
            match self.log.position(index).map(|place| place.term) {
                Some(term) if term == entry.term => continue,
                Some(_) if self.config.bugs.has(Bug::SkipTruncate) => continue,
                Some(_) => self.truncate(index),
                None => {}
            }
            if index == self.log.last().index + 1 {
                self.append(entry);
            }
        }
        self.set_commit(append.commit.min(agreed));
        self.compare_states(append.applied, append.state);
        agreed
    }

    /// Removes the entries from `from` on, which conflict with the leader's.
    fn truncate(&mut self, from: Index) {
        always_if_reached!(from > self.commit, "leader completeness", {
            "index": from, "commit": self.commit, "term": self.term
        });
        always_if_reached!(!self.is_leader(), "a leader only ever adds to its log", {
            "index": from, "term": self.term
        });
        self.log.truncate_from(from);
        // Only a planted bug truncates committed entries. The node continues with the remaining
        // log.
        self.commit = self.commit.min(from - 1);
        self.applied = self.applied.min(from - 1);
        self.emit(NodeEvent::Truncated(from));
    }

    /// Asserts that this state machine had the same digest as the leader's after entry `applied`.
    fn compare_states(&mut self, applied: Index, state: u64) {
        // Search backwards, because the leader's index is usually recent.
        let mut latest_first = self.states.iter().rev();
        let same = latest_first.find(|(index, _)| *index == applied);
        if let Some(&(index, own)) = same {
            always!(own == state, "state machine safety", {
                "index": index, "own": own, "leader": state
            });
        }
    }

    pub(super) fn on_append_reply(
        &mut self,
        from: NodeId,
        term: Term,
        success: bool,
        index: Index,
        round: u64,
    ) {
        let last = self.log.last().index;
        if term != self.term && !self.ignores_reply_terms() {
            return;
        }
        let RaftRole::Leader(leader) = &mut self.role else {
            return;
        };
        let (began, current) = (leader.round_began(round), leader.round);
        let Some(follower) = leader.followers.get_mut(&from) else {
            return;
        };
        if round > follower.answered {
            follower.answered = round;
            follower.contact = follower.contact.max(began.unwrap_or(0));
        }
        if success {
            always!(index <= last, "a follower acknowledges only what the leader has", {
                "follower": from, "index": index, "last": last
            });
            let index = index.min(last);
            follower.installing_until = 0;
            if index > follower.matched {
                follower.matched = index;
                follower.matched_round = current;
            }
            follower.next = follower.next.max(follower.matched + 1);
            let more = follower.next <= last;
            self.advance_commit();
            if more {
                self.send_entries(from);
            }
        } else {
            // The follower had acknowledged these entries before this round began, so it has lost
            // them.
            let lost = round > follower.matched_round && index <= follower.matched;
            always_if_reached!(!lost, "a follower keeps what it acknowledged", {
                "follower": from, "has": index.saturating_sub(1), "acknowledged": follower.matched
            });
            let behind = index < follower.next;
            follower.next = index.clamp(1, last + 1);
            if behind {
                self.send_entries(from);
            }
        }
        self.finish_reads();
    }

    fn ignores_reply_terms(&self) -> bool {
        self.config.bugs.has(Bug::LeaderNoStepdown)
    }

    /// Commits the entries that a majority has replicated.
    pub(super) fn advance_commit(&mut self) {
        let RaftRole::Leader(leader) = &self.role else {
            return;
        };
        let mut matched: Vec<Index> = leader.followers.values().map(|f| f.matched).collect();
        matched.push(self.log.last().index);
        matched.sort_unstable_by(|a, b| b.cmp(a));
        let copies = if self.config.bugs.has(Bug::PrematureCommit) {
            self.config.majority().saturating_sub(1).max(1)
        } else {
            self.config.majority()
        };
        let index = matched[copies - 1];
        let term = self.log.position(index).map(|place| place.term);
        let own = term == Some(self.term) || self.config.bugs.has(Bug::Fig8Commit);
        if index > self.commit && own {
            self.set_commit(index);
        }
    }

    /// Advances the commit index to `index`, capped at the end of the log, and applies the new
    /// entries.
    pub(super) fn set_commit(&mut self, index: Index) {
        let last = self.log.last().index;
        let index = index.min(last);
        if index <= self.commit {
            return;
        }
        self.commit = index;
        self.emit(NodeEvent::Committed(index));
        self.apply();
    }
}
