//! Counts the times that every server has answered a read after the faults had ended.
//!
//! Writes go on while one member is stuck, and a later fault may free it. So some timelines wait for this
//! count.

use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub struct RecoveryCount {
    /// The servers that have not answered since the faults ended.
    silent: BTreeSet<usize>,
    pub count: u64,
}

impl RecoveryCount {
    pub fn on_healed(&mut self, servers: usize) {
        self.silent = (0..servers).collect();
    }

    /// Returns whether this read has completed a recovery.
    pub fn on_read(&mut self, server: usize) -> bool {
        let is_last = self.silent.remove(&server) && self.silent.is_empty();
        self.count += u64::from(is_last);
        is_last
    }

    /// Whether a server that has answered reads before has yet to do so again.
    pub fn awaits(&self, server: usize) -> bool {
        self.count > 0 && self.silent.contains(&server)
    }

    pub fn stop_waiting(&mut self) {
        self.silent.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovery_needs_a_read_at_each_server() {
        let mut recoveries = RecoveryCount::default();
        assert!(!recoveries.on_read(0));
        recoveries.on_healed(2);
        assert!(!recoveries.awaits(1));
        assert_eq!(
            [0, 0, 1, 1].map(|server| recoveries.on_read(server)),
            [false, false, true, false]
        );
        recoveries.on_healed(2);
        recoveries.on_read(0);
        assert_eq!(
            [0, 1].map(|server| recoveries.awaits(server)),
            [false, true]
        );
        assert_eq!(recoveries.count, 1);
    }
}
