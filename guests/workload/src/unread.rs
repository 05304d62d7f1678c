//! The keys that each server has yet to show since their last acknowledged write.

use std::collections::VecDeque;

/// Older keys are left to the final reads.
const MAX_KEYS: usize = 8;

/// For each server, the newest key first. A fault is likeliest to have lost that one.
#[derive(Debug)]
pub struct UnreadKeys(Vec<VecDeque<u64>>);

impl UnreadKeys {
    pub fn new(servers: usize) -> Self {
        Self(vec![VecDeque::new(); servers])
    }

    pub fn on_acknowledged(&mut self, key: u64) {
        for keys in &mut self.0 {
            keys.retain(|other| *other != key);
            keys.truncate(MAX_KEYS - 1);
            keys.push_front(key);
        }
    }

    /// Takes up to `count` keys for a read at a server.
    pub fn take(&mut self, server: usize, count: usize) -> Vec<u64> {
        let keys = &mut self.0[server];
        keys.drain(..count.min(keys.len())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_server_reads_each_key_once_and_the_newest_first() {
        let mut unread = UnreadKeys::new(2);
        for key in [1, 2, 3, 1] {
            unread.on_acknowledged(key);
        }
        assert_eq!(
            (unread.take(0, 2), unread.take(0, 2)),
            (vec![1, 3], vec![2])
        );
        assert_eq!(unread.take(0, 2), [0; 0]);
        (10..20).for_each(|key| unread.on_acknowledged(key));
        assert_eq!(unread.take(1, 100), Vec::from_iter((12..20).rev()));
    }
}
