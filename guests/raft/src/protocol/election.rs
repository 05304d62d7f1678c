//! Terms, votes and leader election (section 5.2 of the Raft paper; pre-vote: section 9.6 of the
//! dissertation).

use std::collections::BTreeSet;

use super::node::{Node, NodeEvent, RaftRole, ReadMode};
use super::types::{Index, Message, MessageBody, NodeId, Record, Reply, Term};
use crate::bugs::Bug;
use crate::sdk::{always, sometimes};

impl Node {
    /// Restarts the election timer with a random timeout.
    pub(super) fn reset_election_timer(&mut self) {
        let spread = self
            .config
            .election_max
            .saturating_sub(self.config.election_min);
        let wait = self.config.election_min + self.rng.below(spread + 1);
        self.election_at = self.now.steady.saturating_add(wait);
    }

    /// Whether to ignore a vote request because a leader was heard from within the minimum election
    /// timeout. Leases and pre-vote both depend on this.
    pub(super) fn is_disruptive_vote(&self, message: &Message) -> bool {
        let MessageBody::Vote { pre, .. } = message.body else {
            return false;
        };
        let applies = pre || self.config.reads == ReadMode::Lease;
        let heard = self
            .leader_heard
            .is_some_and(|at| self.now.steady.saturating_sub(at) < self.config.election_min);
        applies && (heard || (pre && self.is_leader()))
    }

    pub(super) fn start_election(&mut self) {
        self.leader_heard = None;
        self.reset_election_timer();
        if self.config.pre_vote {
            self.role = RaftRole::PreCandidate {
                votes: BTreeSet::from([self.config.id]),
            };
            self.request_votes(true);
        } else {
            self.become_candidate();
        }
        self.count_votes();
    }

    fn become_candidate(&mut self) {
        self.set_term(self.term + 1, Some(self.config.id));
        self.vote_given = Some((self.term, self.config.id));
        self.role = RaftRole::Candidate {
            votes: BTreeSet::from([self.config.id]),
            again_at: 0,
        };
        self.reset_election_timer();
        self.resend_vote_requests();
    }

    /// Sends a vote request to every peer that has not granted its vote yet.
    fn request_votes(&mut self, pre: bool) {
        let last = self.log.last();
        let given = match &self.role {
            RaftRole::Candidate { votes, .. } | RaftRole::PreCandidate { votes } => votes.clone(),
            _ => BTreeSet::new(),
        };
        for peer in self
            .peers()
            .into_iter()
            .filter(|peer| !given.contains(peer))
        {
            self.send(
                peer,
                MessageBody::Vote {
                    last_index: last.index,
                    last_term: last.term,
                    pre,
                },
            );
        }
    }

    /// Resends the vote requests, because requests and replies can be lost.
    pub(super) fn resend_vote_requests(&mut self) {
        let next = self.now.steady.saturating_add(self.config.heartbeat);
        if let RaftRole::Candidate { again_at, .. } = &mut self.role {
            *again_at = next;
        }
        self.request_votes(false);
    }

    /// Sets the term and the vote, and queues a record to persist them.
    fn set_term(&mut self, term: Term, voted_for: Option<NodeId>) {
        always!(term >= self.term, "the term never goes down", { "old": self.term, "new": term });
        if term != self.term {
            self.emit(NodeEvent::Term(term));
        }
        self.term = term;
        self.voted_for = voted_for;
        let forgets_vote = self.config.bugs.has(Bug::VoteNotPersisted);
        let forgets_term = self.config.bugs.has(Bug::TermNotPersisted) && voted_for.is_none();
        if !forgets_term {
            let voted_for = voted_for.filter(|_| !forgets_vote);
            self.out.records.push(Record::Vote { term, voted_for });
        }
    }

    /// Becomes a follower in `term`, which must not be lower than the current term.
    pub(super) fn become_follower(&mut self, term: Term, leader: Option<NodeId>) {
        if term > self.term {
            self.set_term(term, None);
        }
        let role = std::mem::replace(&mut self.role, RaftRole::Follower { leader });
        if let RaftRole::Leader(old) = role {
            self.emit(NodeEvent::Deposed(self.term));
            for read in old.reads {
                self.reply(read.token, Reply::NotLeader(leader));
            }
            let proposals = std::mem::take(&mut self.proposals);
            for (_, token) in proposals.into_values() {
                self.reply(token, Reply::Unknown);
            }
            self.reset_election_timer();
        }
    }

    pub(super) fn on_vote(&mut self, from: NodeId, term: Term, last: (Term, Index), pre: bool) {
        let own = self.log.last();
        let up_to_date = last >= (own.term, own.index);
        if pre {
            let granted = up_to_date && term >= self.term;
            // A granted pre-vote echoes the term of the request, so that the reply does not change
            // the candidate's term.
            let answer_term = if granted { term } else { self.term };
            self.send_in_term(from, answer_term, MessageBody::VoteReply { granted, pre });
            return;
        }
        let free = self.voted_for.is_none_or(|candidate| candidate == from)
            || self.config.bugs.has(Bug::DoubleVote);
        let granted = term == self.term && up_to_date && free && !self.is_leader();
        if granted {
            self.grant_vote(from);
        }
        sometimes!(!granted, "a vote is refused", { "from": from, "term": term });
        self.send(from, MessageBody::VoteReply { granted, pre });
    }

    fn grant_vote(&mut self, candidate: NodeId) {
        let second = self
            .vote_given
            .is_some_and(|(term, other)| term == self.term && other != candidate);
        always!(!second, "a node votes for one candidate per term", {
            "term": self.term, "candidate": candidate
        });
        self.vote_given = Some((self.term, candidate));
        if self.voted_for != Some(candidate) {
            self.set_term(self.term, Some(candidate));
        }
        self.role = RaftRole::Follower { leader: None };
        self.reset_election_timer();
    }

    pub(super) fn on_vote_reply(&mut self, from: NodeId, term: Term, granted: bool, pre: bool) {
        if !granted || term != self.term {
            return;
        }
        match &mut self.role {
            RaftRole::PreCandidate { votes } if pre => votes.insert(from),
            RaftRole::Candidate { votes, .. } if !pre => votes.insert(from),
            _ => return,
        };
        self.count_votes();
    }

    /// Advances from pre-candidate to candidate, or from candidate to leader, once a majority has
    /// voted.
    fn count_votes(&mut self) {
        let majority = self.config.majority();
        match &self.role {
            RaftRole::PreCandidate { votes } if votes.len() >= majority => {
                self.become_candidate();
                self.count_votes();
            }
            RaftRole::Candidate { votes, .. } if votes.len() >= majority => {
                let members = votes.iter().all(|voter| self.config.nodes.contains(voter));
                always!(members, "a leader is elected by nodes of the cluster", {
                    "term": self.term, "votes": votes.len()
                });
                self.become_leader();
            }
            _ => {}
        }
    }

    /// Records the leader of a term, and asserts that the term has no other leader.
    pub(super) fn record_leader(&mut self, term: Term, leader: NodeId) {
        let second = self
            .leader_seen
            .is_some_and(|(seen, other)| seen == term && other != leader);
        always!(!second, "election safety", {
            "term": term, "leader": leader, "other": self.leader_seen.map(|seen| seen.1)
        });
        self.leader_seen = Some((term, leader));
    }
}
