//! The workers of a campaign, indexed by what the scheduler asks about them.

use std::collections::{BTreeMap, BTreeSet};

use crate::WorkerStatus;

/// Workers beyond this many in the life of a campaign are ignored.
const MAX_WORKERS: usize = 100_000;

#[derive(Default)]
pub struct FleetMember {
    pub id: u64,
    pub status: WorkerStatus,
    pub draining: bool,
    pub silent_ticks: u32,
    /// Whether its last compared output was right.
    pub verified: bool,
    /// The job that is audited to verify it.
    pub probe: Option<u64>,
    /// Grows by the audit percentage with each output; 100 buys an audit.
    pub audit_credit: u8,
    /// Jobs since its last success that failed on it and succeeded elsewhere.
    pub own_failures: u32,
    /// Whether it has lost a job since its last heartbeat.
    pub lease_expired: bool,
}

impl FleetMember {
    fn is_admitted(&self) -> bool {
        self.status.live && self.status.excluded.is_none() && !self.draining
    }

    fn capacity(&self) -> usize {
        if self.is_admitted() {
            self.status.slots as usize
        } else {
            0
        }
    }

    pub fn free_slots(&self) -> usize {
        self.capacity().saturating_sub(self.status.running as usize)
    }
}

#[derive(Default)]
pub struct FleetRoster {
    /// Changes that affect a member's free slots go through [`Self::update`].
    pub members: Vec<FleetMember>,
    pub admitted: BTreeSet<usize>,
    pub idle: BTreeSet<usize>,
    pub slots: usize,
    by_id: BTreeMap<u64, usize>,
}

impl FleetRoster {
    pub fn find_or_add(&mut self, id: u64, name: &str) -> Option<usize> {
        if !self.by_id.contains_key(&id) && self.members.len() < MAX_WORKERS {
            self.by_id.insert(id, self.members.len());
            self.members.push(FleetMember {
                id,
                status: WorkerStatus {
                    name: name.into(),
                    ..WorkerStatus::default()
                },
                // Staggered, so that the share also holds if each worker runs few jobs.
                audit_credit: (self.members.len() % 100) as u8,
                ..FleetMember::default()
            });
        }
        self.by_id.get(&id).copied()
    }

    pub fn update(&mut self, worker: usize, change: impl FnOnce(&mut FleetMember)) {
        let member = &mut self.members[worker];
        self.slots -= member.capacity();
        change(member);
        self.slots += member.capacity();
        for (set, belongs) in [
            (&mut self.admitted, member.is_admitted()),
            (&mut self.idle, member.free_slots() > 0),
        ] {
            if belongs {
                set.insert(worker);
            } else {
                set.remove(&worker);
            }
        }
    }

    pub fn name(&self, worker: usize) -> &str {
        &self.members[worker].status.name
    }
}
