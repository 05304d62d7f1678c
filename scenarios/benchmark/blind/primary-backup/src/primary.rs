//! The primary's decisions: what is committed, who is in sync, and when it may answer.

use std::collections::BTreeMap;
use std::io;
use std::sync::MutexGuard;
use std::time::{Duration, Instant};

use crate::protocol::{
    Entry, FAILURE_TIMEOUT, LEASE_GUARD, MIN_IN_SYNC, Names, Position, Reply, View,
};
use crate::server::{Server, State};
use crate::storage::Storage;
use crate::store::Write;

/// How long a request waits for the lease, and then for its commit. That can take two slow syncs.
const PATIENCE: Duration = Duration::from_millis(500);

/// What the primary knows of a backup.
pub struct Progress {
    /// The next entry to send, or `None` if the backup must be asked first.
    pub next: Option<u64>,
    pub matched: u64,
    pub heard: Instant,
    pub lease_ends: Instant,
}

pub struct Primary {
    /// The first entry of this epoch. Any entry before it may have been committed by an earlier primary.
    first: u64,
    /// When the leases of earlier primaries have certainly ended.
    commits_from: Instant,
    synced: u64,
    syncing_since: Option<Instant>,
    in_sync: Names,
    /// An in-sync set that the coordinator may or may not have stored yet.
    pub proposal: Option<Names>,
    pub backups: BTreeMap<String, Progress>,
}

impl Primary {
    pub fn begin<'a>(
        view: &View,
        backups: impl Iterator<Item = &'a String>,
        lease_granted: Instant,
        storage: &mut Storage,
    ) -> io::Result<Self> {
        let position = Position {
            index: storage.last().index + 1,
            epoch: view.epoch,
        };
        storage.append(Entry {
            position,
            write: None,
        })?;
        println!(
            "became primary at {position} with {:?} in sync",
            view.in_sync
        );
        let now = Instant::now();
        let progress = || Progress {
            next: Some(position.index),
            matched: 0,
            heard: now,
            lease_ends: now,
        };
        Ok(Self {
            first: position.index,
            commits_from: lease_granted + LEASE_GUARD,
            synced: 0,
            syncing_since: None,
            in_sync: view.in_sync.clone(),
            proposal: None,
            backups: backups.map(|name| (name.clone(), progress())).collect(),
        })
    }

    /// The backups that the coordinator could appoint.
    fn successors(&self) -> impl Iterator<Item = &Progress> {
        let names = self.in_sync.iter().chain(self.proposal.iter().flatten());
        names.filter_map(|name| self.backups.get(name))
    }

    pub fn advance_commit(&self, storage: &mut Storage) -> io::Result<()> {
        if Instant::now() < self.commits_from {
            return Ok(());
        }
        let matched = self.successors().map(|backup| backup.matched);
        storage.commit_to(matched.fold(self.synced, u64::min))
    }

    /// Whether the store has every write that any primary has acknowledged.
    fn is_current(&self, storage: &Storage) -> bool {
        let now = Instant::now();
        storage.commit.index >= self.first
            && self.successors().all(|backup| now < backup.lease_ends)
    }

    pub fn is_stalled(&self) -> bool {
        let is_overdue = |since: Instant| since.elapsed() > FAILURE_TIMEOUT;
        self.syncing_since.is_some_and(is_overdue)
            || self.backups.values().all(|backup| is_overdue(backup.heard))
    }

    /// Proposes to drop the backups that are silent, and to add those that have caught up.
    pub fn review_in_sync(&mut self, me: &str, commit: u64) {
        if self.proposal.is_some() {
            return;
        }
        let mut wanted = Names::from([me.to_owned()]);
        for (name, backup) in &self.backups {
            let is_complete =
                self.in_sync.contains(name) || backup.matched >= commit.max(self.first);
            if is_complete && backup.heard.elapsed() <= FAILURE_TIMEOUT {
                wanted.insert(name.clone());
            }
        }
        if wanted != self.in_sync && wanted.len() >= MIN_IN_SYNC {
            println!("proposing {wanted:?} as the in-sync set");
            self.proposal = Some(wanted);
        }
    }

    /// Takes the set of a new view. The coordinator ignores proposals that were made in older ones.
    pub fn confirm_in_sync(&mut self, in_sync: &Names) {
        self.in_sync.clone_from(in_sync);
        self.proposal = None;
    }
}

impl Server {
    pub fn write(&self, write: Write) -> io::Result<Reply> {
        let Some(mut state) = self.lock_current() else {
            return Ok(Reply::Refused);
        };
        let position = Position {
            index: state.storage.last().index + 1,
            epoch: state.epoch(),
        };
        state.storage.append(Entry {
            position,
            write: Some(write),
        })?;
        self.appended.notify_all();
        let is_pending = |state: &mut State| {
            state.epoch() == position.epoch && state.storage.commit.index < position.index
        };
        let (state, wait) = self
            .progressed
            .wait_timeout_while(state, PATIENCE, is_pending)
            .unwrap();
        if wait.timed_out() || state.epoch() != position.epoch {
            return Ok(Reply::Unknown);
        }
        Ok(Reply::Committed(position))
    }

    pub fn read_position(&self) -> Reply {
        self.lock_current().map_or(Reply::Refused, |state| {
            Reply::Committed(state.storage.commit)
        })
    }

    /// Locks the state, if this server is a primary that may answer or soon becomes one.
    fn lock_current(&self) -> Option<MutexGuard<'_, State>> {
        let must_wait = |state: &mut State| {
            state
                .primary
                .as_ref()
                .is_some_and(|primary| !primary.is_current(&state.storage))
        };
        let (state, wait) = self
            .progressed
            .wait_timeout_while(self.lock(), PATIENCE, must_wait)
            .unwrap();
        (state.primary.is_some() && !wait.timed_out()).then_some(state)
    }
}

/// Syncs the primary's log in batches, while the backups receive and sync the same entries.
pub fn sync_log(server: &Server) -> io::Result<()> {
    let mut state = server.lock();
    loop {
        let (epoch, last) = (state.epoch(), state.storage.last().index);
        let Some(primary) = state
            .primary
            .as_mut()
            .filter(|primary| primary.synced < last)
        else {
            state = server.appended.wait(state).unwrap();
            continue;
        };
        primary.syncing_since = Some(Instant::now());
        let file = state.storage.log_file()?;
        drop(state);
        let result = file.sync_data();
        state = server.lock();
        if let Some(primary) = &mut state.primary {
            primary.syncing_since = None;
        }
        result?;
        if let Some((primary, storage)) = state.leading(epoch) {
            primary.synced = last;
            primary.advance_commit(storage)?;
            server.progressed.notify_all();
        }
    }
}
