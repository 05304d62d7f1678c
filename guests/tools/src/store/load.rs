//! The requests of the workload `key-value`, drawn from the seed.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::node;

/// Few keys make most writes replace a value.
pub const KEYS: u64 = 12;
/// A load this long or longer ends with a value of megabytes, which makes a store split, flush and compact.
/// It comes late, so that few timelines pay for it.
const LONG_LOAD: u64 = 24;
const LARGE_VALUE_BYTES: u64 = 1 << 20;

/// A key's number, and its new value or `None` to delete it.
pub type KeyChange = (u64, Option<Vec<u8>>);

#[derive(Debug)]
pub enum StoreRequest {
    /// A `put` or `delete`, or with several keys a `transaction`.
    Write(Vec<KeyChange>),
    Get(u64),
    Scan,
    Maintain,
    Reopen,
}

#[derive(Clone, Copy)]
enum ClosingStep {
    Transaction,
    /// Gives `Delete` a value to remove.
    Put,
    Maintain,
    Delete,
}

/// The size in an adapter's declaration of its largest value.
pub fn value_limit(word: &str) -> Option<u64> {
    word.strip_prefix("max-value=")?.parse().ok()
}

pub struct LoadGenerator<'a> {
    state: u64,
    directory: &'a Path,
    concurrency: u64,
    /// The key that a short load has written first.
    first_key: u64,
    /// The operations that the adapter has declared.
    pub supported: Vec<String>,
}

impl<'a> LoadGenerator<'a> {
    pub fn new(seed: u64, directory: &'a Path, concurrency: u64) -> Self {
        Self {
            state: seed,
            directory,
            concurrency,
            first_key: 0,
            supported: Vec::new(),
        }
    }

    pub fn supports(&self, name: &str) -> bool {
        self.supported.iter().any(|supported| supported == name)
    }

    /// SplitMix64, because each number from the SDK is a decision on the tape.
    fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let bits = (self.state ^ self.state >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let bits = (bits ^ bits >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        bits ^ bits >> 31
    }

    pub fn below(&mut self, end: u64) -> u64 {
        self.next() % end.max(1)
    }

    fn random_bytes(&mut self, length: u64) -> Vec<u8> {
        let length = self
            .supported
            .iter()
            .filter_map(|word| value_limit(word))
            .fold(length, u64::min);
        let mut bytes = vec![0; length.next_multiple_of(8) as usize];
        bytes
            .as_chunks_mut()
            .0
            .iter_mut()
            .for_each(|word| *word = self.next().to_le_bytes());
        bytes.truncate(length as usize);
        bytes
    }

    fn value(&mut self) -> Vec<u8> {
        let limit = match self.below(20) {
            0 => 1,
            1..7 => 128,
            7..14 => 4 << 10,
            14..19 => 16 << 10,
            _ => 96 << 10,
        };
        let length = self.below(limit);
        let mut bytes = self.random_bytes(length);
        match self.below(8) {
            0 => bytes.fill([0, 0xff][self.below(2) as usize]),
            1 | 2 => self.imitate_a_file(&mut bytes),
            _ => {}
        }
        bytes
    }

    /// Copies the start or the end of one of the store's files, which a recovery may mistake for its own.
    fn imitate_a_file(&mut self, bytes: &mut [u8]) {
        let files = node::files(self.directory);
        let Some(Ok(file)) = files
            .get(self.below(files.len() as u64) as usize)
            .map(File::open)
        else {
            return;
        };
        let end = file.metadata().map_or(0, |file| file.len());
        _ = file.read_at(
            bytes,
            self.below(2) * end.saturating_sub(bytes.len() as u64),
        );
    }

    fn change(&mut self, key: u64) -> KeyChange {
        let deletes = self.supports("delete") && self.below(5) == 0;
        (key, (!deletes).then(|| self.value()))
    }

    /// Whether the store gets time for the work of its timers before step number `step` of `steps`.
    pub const fn rests_before(step: u64, steps: u64) -> bool {
        steps >= LONG_LOAD && step + 10 == steps
    }

    /// The steps that follow a short load of `steps`, so that chance leaves no operation untried.
    fn closing_steps(&self, steps: u64) -> Vec<ClosingStep> {
        use ClosingStep::{Delete, Maintain, Put, Transaction};
        let all = [
            ("transaction", Transaction),
            ("delete", Put),
            ("maintain", Maintain),
            ("delete", Delete),
        ];
        let due = all
            .into_iter()
            .filter(|(name, _)| (1..LONG_LOAD).contains(&steps) && self.supports(name));
        due.map(|(_, step)| step).collect()
    }

    /// The number of steps in a load of `steps`, with those that close it.
    pub fn length(&self, steps: u64) -> u64 {
        steps + self.closing_steps(steps).len() as u64
    }

    /// It leaves the first write in place, for the verification.
    fn closing_request(&mut self, step: ClosingStep) -> StoreRequest {
        let [single, pair @ ..] = [1, 2, 3].map(|distance| (self.first_key + distance) % KEYS);
        StoreRequest::Write(match step {
            ClosingStep::Transaction => pair.map(|key| (key, Some(self.value()))).into(),
            ClosingStep::Put => vec![(single, Some(self.value()))],
            ClosingStep::Maintain => return StoreRequest::Maintain,
            ClosingStep::Delete => vec![(single, None)],
        })
    }

    /// The requests of step number `step` of `steps`. They have different keys, and are sent together.
    pub fn step(&mut self, step: u64, steps: u64) -> Vec<StoreRequest> {
        use StoreRequest::{Get, Maintain, Reopen, Scan, Write};
        if let Some(index) = step.checked_sub(steps)
            && let Some(&closing) = self.closing_steps(steps).get(index as usize)
        {
            return vec![self.closing_request(closing)];
        }
        let (left, choice) = (
            if steps < LONG_LOAD { 0 } else { steps - step },
            self.below(100),
        );
        // Key 0 keeps the large value.
        let mut keys = Vec::from_iter(u64::from(left > 7)..KEYS);
        let mut key = |load: &mut Self| keys.swap_remove(load.below(keys.len() as u64) as usize);
        let single = match choice {
            _ if left == 12 => {
                let length =
                    LARGE_VALUE_BYTES + self.below(LARGE_VALUE_BYTES + LARGE_VALUE_BYTES / 2);
                Write(vec![(0, Some(self.random_bytes(length)))])
            }
            _ if left == 7 => Write(vec![(0, (!self.supports("delete")).then(Vec::new))]),
            // Many stores move data from their log to their main files only when they close.
            _ if self.supports("reopen") && [10, 5].contains(&left) => Reopen,
            _ if self.supports("maintain") && [20, 9, 6, 4, 2].contains(&left) => Maintain,
            // A short load must write.
            _ if left == 0 && step == 0 => {
                self.first_key = key(self);
                Write(vec![(self.first_key, Some(self.value()))])
            }
            0..6 if self.supports("maintain") => Maintain,
            // A new store behaves differently until its first recovery.
            6..9 if self.supports("reopen") && step > steps / 2 => Reopen,
            9..12 if self.supports("scan") => Scan,
            12..20 => Get(key(self)),
            20..40 if self.supports("transaction") => {
                let keys = Vec::from_iter((0..2 + self.below(3)).map(|_| key(self)));
                Write(keys.into_iter().map(|key| self.change(key)).collect())
            }
            40..65 if self.supports("concurrent") && self.concurrency > 1 => {
                let count = 2 + self.below(self.concurrency.min(KEYS - 1) - 1);
                let request = |index| match key(self) {
                    key if index == 2 => Get(key),
                    key => Write(vec![self.change(key)]),
                };
                return (0..count).map(request).collect();
            }
            _ => {
                let key = key(self);
                Write(vec![self.change(key)])
            }
        };
        vec![single]
    }
}
