//! Rare activity: console lines, events, published values and outcomes of operations of a kind that a node
//! has not produced for a while. It reveals changes of state in programs that know nothing of chaosrun.

/// Activity is rare if the node has not shown its class for this long.
const RARE_NS: u64 = 100_000_000;
/// The number of hash buckets. It is fixed because guests can invent any number of classes.
const BUCKETS: usize = 509;
/// Structured logs spend about half of these on their preamble.
const TEMPLATE_WORDS: usize = 14;

/// When each class of activity was last seen on each node.
#[derive(Debug, Clone)]
pub(super) struct ActivityClock([u64; BUCKETS]);

impl Default for ActivityClock {
    fn default() -> Self {
        Self([0; BUCKETS])
    }
}

impl ActivityClock {
    /// Records activity of a node or of the clients, and returns its class if it is rare.
    pub fn record(&mut self, at_ns: u64, node: Option<usize>, text: &str) -> Option<u64> {
        let class = template_hash(text);
        let bucket = mix(class, node.map_or(0, |node| node as u64 + 1)) % BUCKETS as u64;
        let last_ns = std::mem::replace(&mut self.0[bucket as usize], at_ns);
        (at_ns.saturating_sub(last_ns) > RARE_NS).then_some(class)
    }
}

/// Hashes the first words of a text, without those that have digits: times, counters, IDs and addresses.
fn template_hash(text: &str) -> u64 {
    let words = text
        .as_bytes()
        .split(|byte| byte.is_ascii() && !byte.is_ascii_alphanumeric());
    let fixed = words.filter(|word| !word.is_empty() && !word.iter().any(u8::is_ascii_digit));
    fixed
        .take(TEMPLATE_WORDS)
        .flatten()
        .map(|byte| u64::from(*byte))
        .fold(0, mix)
}

pub(super) fn mix(hash: u64, value: u64) -> u64 {
    (hash.rotate_left(23) ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_rare_if_its_node_has_not_printed_its_template_for_a_while() {
        let mut clock = ActivityClock::default();
        let mut class = |ms: u64, node, text| clock.record(ms * 1_000_000, Some(node), text);
        let leader = class(1000, 0, "12:00:01 8e9e05c5 became leader at term 2").unwrap();
        assert_eq!(
            class(1050, 0, "12:00:02 fd42237b became leader at term 13"),
            None
        );
        assert_eq!(
            class(1060, 1, "12:00:02 fd42237b became leader at term 13"),
            Some(leader)
        );
        assert_ne!(
            class(1070, 0, "12:00:02 fd42237b became follower at term 13").unwrap(),
            leader
        );
        assert_eq!(
            class(1200, 0, "12:00:03 a1 became leader at term 14"),
            Some(leader)
        );
        assert_ne!(
            class(2000, 0, "лидер").unwrap(),
            class(2000, 0, "кандидат").unwrap()
        );
    }
}
