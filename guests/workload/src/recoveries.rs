//! Counts the times that every server has served again after the faults had ended: it has answered a read,
//! and has taken a write if it shares the writes.
//!
//! Writes go on while one member is stuck, and a later fault may free it. So timelines wait for this count.

use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub struct RecoveryCount {
    /// The servers that have yet to serve since the faults ended, each with whether that is a write.
    awaited: BTreeSet<(usize, bool)>,
    pub count: u64,
}

impl RecoveryCount {
    pub fn on_healed(&mut self, servers: usize, sharing: &[usize]) {
        let reads = (0..servers).map(|server| (server, false));
        self.awaited = reads.collect();
        self.awaited
            .extend(sharing.iter().map(|server| (*server, true)));
    }

    /// Returns whether this operation has completed a recovery.
    pub fn on_success(&mut self, server: usize, is_write: bool) -> bool {
        let is_last = self.awaited.remove(&(server, is_write)) && self.awaited.is_empty();
        self.count += u64::from(is_last);
        is_last
    }

    /// Whether a server that has recovered before has yet to serve a write or a read again.
    pub fn awaits(&self, server: usize, is_write: bool) -> bool {
        self.count > 0 && self.awaited.contains(&(server, is_write))
    }

    pub fn stop_waiting(&mut self) {
        self.awaited.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovery_needs_a_read_at_each_server_and_a_write_at_those_that_share_them() {
        let mut recoveries = RecoveryCount::default();
        assert!(!recoveries.on_success(0, false));
        recoveries.on_healed(2, &[]);
        assert!(!recoveries.awaits(1, false));
        assert_eq!(
            [0, 0, 1, 1].map(|server| recoveries.on_success(server, false)),
            [false, false, true, false]
        );
        recoveries.on_healed(2, &[1]);
        recoveries.on_success(0, false);
        assert_eq!(
            [0, 1].map(|server| recoveries.awaits(server, false)),
            [false, true]
        );
        assert!(!recoveries.on_success(1, false) && recoveries.awaits(1, true));
        assert!(recoveries.on_success(1, true));
        assert_eq!(recoveries.count, 2);
    }
}
