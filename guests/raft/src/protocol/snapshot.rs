//! Log compaction: taking and installing snapshots (section 7 of the Raft paper).

use super::log::LogPosition;
use super::node::{Node, NodeEvent};
use super::state_machine::KvStateMachine;
use super::types::{Index, MessageBody, NodeId, Record, Snapshot, Term};
use crate::sdk::{always, always_if_reached, reached};

impl Node {
    /// Replaces the log up to the last applied entry with a snapshot of `state`.
    pub(super) fn take_snapshot(&mut self, state: &KvStateMachine) {
        let Some(place) = self.log.position(self.applied) else {
            return;
        };
        always!(place.index <= self.commit, "a snapshot covers only what is committed", {
            "index": place.index, "commit": self.commit
        });
        let data = state.encode();
        self.adopt(place, data, self.machine.digest());
        reached!("a snapshot was taken", { "index": place.index });
        self.emit(NodeEvent::SnapshotTaken(place.index));
    }

    fn adopt(&mut self, place: LogPosition, data: Vec<u8>, state: u64) {
        let before = self.log.base().index;
        always!(place.index >= before, "snapshots never go back", {
            "old": before, "new": place.index
        });
        self.snapshot = Snapshot {
            index: place.index,
            term: place.term,
            digest: place.digest,
            data,
        };
        self.snapshot_state = state;
        self.log.compact(place);
        self.out
            .records
            .push(Record::Snapshot(self.snapshot.clone()));
    }

    pub(super) fn on_install(
        &mut self,
        from: NodeId,
        term: Term,
        snapshot: Snapshot,
        state: u64,
        round: u64,
    ) {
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
        let index = self.install(snapshot, state);
        let answer_term = term.min(self.term);
        self.send_in_term(
            from,
            answer_term,
            MessageBody::AppendReply {
                success: true,
                index,
                round,
            },
        );
    }

    /// Installs the snapshot unless its index is already committed. Returns the index up to which
    /// the log matches the leader's.
    fn install(&mut self, snapshot: Snapshot, state: u64) -> Index {
        let index = snapshot.index;
        if index <= self.commit {
            return index;
        }
        let machine = KvStateMachine::decode(&snapshot.data);
        always_if_reached!(machine.is_some(), "an installed snapshot can be read", {
            "index": index
        });
        let Some(machine) = machine else {
            return self.commit;
        };
        always_if_reached!(machine.digest() == state, "a snapshot holds the state at its index", {
            "index": index, "state": machine.digest(), "leader": state
        });
        let place = LogPosition {
            index,
            term: snapshot.term,
            digest: snapshot.digest,
        };
        if let Some(own) = self.log.position(index)
            && own.term == place.term
        {
            always_if_reached!(own.digest == place.digest, "a snapshot agrees with the log", {
                "index": index, "term": place.term
            });
        }
        self.machine = machine;
        self.applied = index;
        self.commit = index;
        self.states.clear();
        self.states.push_back((index, self.machine.digest()));
        self.adopt(place, snapshot.data, self.machine.digest());
        reached!("a snapshot was installed", { "index": index });
        self.emit(NodeEvent::Committed(index));
        self.emit(NodeEvent::SnapshotInstalled(index));
        index
    }
}
