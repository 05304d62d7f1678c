//! Draws each operation of a run. All choices come from the tape.

use std::collections::BTreeMap;
use std::time::Duration;

use chaosrun_sdk::random::ChaosRng;
use serde_json::Value;
use tokio::time::Instant;

use crate::bursts::{RESTING_INTERVAL, WorkerRest};
use crate::config::{GeneratorKind, WorkloadConfig};
use crate::mix::OperationMix;
use crate::operation::{Call, MicroOp, OpVariation, WorkloadOp};
use crate::unread::UnreadKeys;

/// Reports look for a value in the traffic, where a small number could be anything.
const FIRST_VALUE: u64 = 100_001;
/// The most messages that wait in a queue, so that the final drain is short.
const MAX_BACKLOG: u64 = 16;
/// Workers that a burst wakes start within this time or a part of it, so that their order varies.
const BURST_SPREAD_NS: u64 = 16_000_000;
/// The least time between two volleys.
const VOLLEY_INTERVAL_NS: u64 = 120_000_000;
/// The number of keys in each final read of a transactional workload.
const FINAL_BATCH: usize = 8;
/// For each [`OpVariation`], one in how many operations has it.
const VARIATION_ODDS: [u64; 8] = [4, 2, 4, 12, 4, 6, 8, 150];

/// The writes of a surge that go to one key. Few keys keep the final reads short.
const SURGE_KEY_LIFETIME: u64 = 200;
/// A surge prefers values up to this size, and writes this much at most, so that it fills no disk.
const SURGE_VALUE_BYTES: usize = 128;
const SURGE_TOTAL_BYTES: usize = 8 << 20;

/// A key that is in use.
#[derive(Debug, Default)]
struct ActiveKey {
    key: u64,
    /// The number of writes. For a queue, the estimated number of messages.
    writes: u64,
    last_value: Option<u64>,
    /// The value before that, which a compare-and-set must reject.
    previous_value: Option<u64>,
}

/// What one worker remembers between operations.
#[derive(Debug, Default)]
pub struct WorkerMemory {
    /// The key of the last acknowledged write.
    last_written: u64,
    /// The next offset of each log.
    offsets: BTreeMap<u64, u64>,
    /// The highest offset that a send has had.
    highest_offset: u64,
    /// The key and token of a lock to release.
    lock: Option<(u64, i64)>,
    /// Whether the next new connection starts without a read of the last write.
    pub skips_read_back: bool,
}

/// The offset after the last record in a poll's result.
pub fn next_offset(records: &Value) -> Option<u64> {
    let is_record = |entry: &&Value| entry.get(1).is_some();
    records.as_array()?.iter().rfind(is_record)?[0]
        .as_u64()?
        .checked_add(1)
}

impl WorkerMemory {
    pub fn holds_lock(&self) -> bool {
        self.lock.is_some()
    }

    pub fn on_success(&mut self, op: &WorkloadOp, result: &Value) {
        match op.call {
            Call::Poll { from } => {
                _ = self
                    .offsets
                    .insert(op.key, next_offset(result).unwrap_or(from))
            }
            Call::Acquire => self.lock = result.as_i64().map(|token| (op.key, token)),
            _ if op.proves_write(result) => self.last_written = op.key,
            _ => {}
        }
        self.highest_offset = self.highest_offset.max(result.as_u64().unwrap_or(0));
    }
}

#[derive(Debug)]
pub struct OpGenerator {
    kind: GeneratorKind,
    rng: ChaosRng,
    pub mix: OperationMix,
    /// Whether the client can delete a key.
    can_delete: bool,
    /// The choice of the operation that is being drawn.
    choice: u64,
    rests_until: Option<Instant>,
    /// The average time between two operations of a worker.
    interval_ns: u64,
    active: Vec<ActiveKey>,
    /// The number of keys so far. They are numbered from 0.
    pub keys: u64,
    pub last_value: u64,
    /// The key of the last acknowledged write of any worker.
    last_acknowledged_key: u64,
    unread: UnreadKeys,
    /// The lock that was acquired last, until its release, and whether a worker has asked for such a lock.
    held_lock: Option<u64>,
    has_contended: bool,
    /// The last key that was retired at a fault.
    last_retired_key: u64,
    /// The key that a surge writes, and the bytes of all its values.
    surge_key: Option<ActiveKey>,
    surged_bytes: usize,
}

impl OpGenerator {
    /// Creates a generator that continues after the keys and values of `earlier`.
    pub fn new(
        config: &WorkloadConfig,
        mix: OperationMix,
        can_delete: bool,
        earlier: Option<&Self>,
    ) -> Self {
        let (first, last_value) = earlier.map_or((0, FIRST_VALUE - 1), |earlier| {
            (earlier.keys, earlier.last_value)
        });
        Self {
            kind: config.generator,
            rng: ChaosRng::named(&format!("operations/{}", config.name)),
            can_delete,
            choice: 0,
            rests_until: None,
            interval_ns: (mix.rate.per_ns / mix.rate.count)
                .saturating_mul(config.concurrency as u64),
            active: (first..first + mix.keys)
                .map(|key| ActiveKey {
                    key,
                    ..ActiveKey::default()
                })
                .collect(),
            keys: first + mix.keys,
            last_value,
            last_acknowledged_key: 0,
            unread: UnreadKeys::new(config.servers.len()),
            held_lock: None,
            has_contended: false,
            last_retired_key: 0,
            surge_key: None,
            surged_bytes: 0,
            mix,
        }
    }

    pub fn on_acknowledged(&mut self, op: &WorkloadOp) {
        self.last_acknowledged_key = op.key;
        match &op.call {
            Call::Txn(steps) => (steps.iter().filter_map(|step| step.written()))
                .for_each(|(key, _)| self.unread.on_acknowledged(key)),
            _ => self.unread.on_acknowledged(op.key),
        }
        self.held_lock = matches!(op.call, Call::Acquire).then_some(op.key);
    }

    /// Often chooses a lock that another worker holds, because only that tests exclusion.
    fn draw_lock(&mut self, other_key: u64, must_write: bool) -> u64 {
        match self.held_lock {
            Some(held) if !must_write && (!self.has_contended || self.rng.below(3) == 0) => {
                self.has_contended = true;
                held
            }
            _ => other_key,
        }
    }

    /// Draws the time from the start of a worker's operation to that of its next one.
    pub fn pause(&mut self) -> Duration {
        let rest = self
            .rests_until
            .map(|end| end.duration_since(Instant::now()));
        Duration::from_nanos(self.rng.below(self.interval_ns.saturating_mul(2)))
            + rest.unwrap_or_default()
    }

    /// Draws the times until a worker's next operation between bursts. None exceeds the mix's rate.
    pub fn rest(&mut self, concurrency: usize) -> WorkerRest {
        let mean_ns =
            (RESTING_INTERVAL.as_nanos() as u64 * concurrency as u64).max(self.interval_ns);
        let spread_ns = BURST_SPREAD_NS >> self.rng.below(4);
        WorkerRest {
            resting: Duration::from_nanos(self.rng.below(mean_ns.saturating_mul(2))),
            volleys: Duration::from_nanos(self.interval_ns.max(VOLLEY_INTERVAL_NS)),
            delay: Duration::from_nanos(self.rng.below(spread_ns)),
        }
    }

    /// Sometimes stops writing to the key that was written last. A later write would hide a loss if it
    /// overwrites the key, and could repair it otherwise. Each key costs a final read at every server.
    pub fn retire_last_key(&mut self) {
        let odds = match self.kind {
            GeneratorKind::Queue => return,
            GeneratorKind::Register | GeneratorKind::CasRegister | GeneratorKind::RwRegister => 2,
            _ => 8,
        };
        let is_last = |active: &ActiveKey| active.last_value == Some(self.last_value);
        if let Some(slot) = self.active.iter().position(is_last)
            && self.rng.below(odds) == 0
        {
            self.last_retired_key = self.active[slot].key;
            self.retire(slot);
        }
    }

    fn retire(&mut self, slot: usize) {
        self.active[slot] = ActiveKey {
            key: self.keys,
            ..ActiveKey::default()
        };
        self.keys += 1;
    }

    /// A read of the newest keys that a server has not been asked for since they were written.
    fn read_unread(&mut self, server: usize, worker: &WorkerMemory) -> Option<WorkloadOp> {
        self.choice = 0;
        if let GeneratorKind::ListAppend | GeneratorKind::RwRegister = self.kind {
            let keys = self.unread.take(server, self.mix.transaction_size as usize);
            let steps = keys.iter().map(|key| self.read_step(*key));
            return Some(self.op(*keys.first()?, Call::Txn(steps.collect())));
        }
        let key = self.unread.take(server, 1).pop()?;
        self.read(key, worker)
    }

    /// Like [`Self::next`], but half of the operations read what `server` has not shown yet.
    pub fn next_at_rest(&mut self, server: usize, worker: &mut WorkerMemory) -> WorkloadOp {
        let read = (self.rng.below(2) == 0).then(|| self.read_unread(server, worker));
        read.flatten().unwrap_or_else(|| self.next(worker, false))
    }

    /// A read of a key that a fault may have damaged, if the generator has reads.
    pub fn read_after_fault(&mut self, server: usize, worker: &WorkerMemory) -> Option<WorkloadOp> {
        self.read_unread(server, worker).or_else(|| {
            let key = match self.rng.below(4) {
                0 => self.last_retired_key,
                1 => self.rng.below(self.keys),
                _ => self.last_acknowledged_key,
            };
            self.read(key, worker)
        })
    }

    fn op(&self, key: u64, call: Call) -> WorkloadOp {
        WorkloadOp {
            key,
            call,
            codec: self.mix.codec,
            choice: self.choice,
        }
    }

    fn has(&self, variation: OpVariation) -> bool {
        self.choice & 1 << variation as u8 != 0
    }

    fn draw_choice(&mut self, is_plain: bool) {
        self.choice = 0;
        for (bit, odds) in VARIATION_ODDS.into_iter().enumerate() {
            if !is_plain && self.mix.choices & 1 << bit != 0 && self.rng.below(odds) == 0 {
                self.choice |= 1 << bit;
            }
        }
        if self.has(OpVariation::Rest) {
            self.rests_until =
                Some(Instant::now() + Duration::from_millis(50 << self.rng.below(4)));
        }
    }

    /// Draws where a read goes in wide data: to an old key, or to another offset of a log.
    fn vary_read(&mut self, mut key: u64, worker: &mut WorkerMemory) -> u64 {
        if self.has(OpVariation::OldKey) {
            // Half are recent, because their watches are still open.
            let span = if self.rng.below(2) == 0 {
                self.keys
            } else {
                self.keys.min(2 * self.mix.keys + 2)
            };
            key = self.keys - 1 - self.rng.below(span);
        }
        if self.has(OpVariation::Seek) && self.kind == GeneratorKind::Log {
            let ahead = worker.highest_offset + (1 << self.rng.below(11));
            worker
                .offsets
                .insert(key, if self.rng.below(2) == 0 { 0 } else { ahead });
        }
        key
    }

    fn draws_delete(&mut self, slot: usize) -> bool {
        let is_possible =
            self.can_delete && self.mix.deletes > 0 && self.active[slot].last_value.is_some();
        let deletes = is_possible && self.rng.below(8) < self.mix.deletes;
        if deletes {
            let active = &mut self.active[slot];
            (active.previous_value, active.writes) = (active.last_value.take(), active.writes + 1);
        }
        deletes
    }

    /// Draws an active key, as its slot and its number, and whether to read it.
    fn draw_access(&mut self, must_write: bool) -> (usize, u64, bool) {
        let slot = self.rng.below(self.active.len() as u64) as usize;
        let is_read = self.rng.below(self.mix.reads.den) < self.mix.reads.num && !must_write;
        (slot, self.active[slot].key, is_read)
    }

    /// Returns a unique value to write to a slot's key, and retires the key if this is its last write.
    fn new_value(&mut self, slot: usize) -> u64 {
        self.last_value += 1;
        let active = &mut self.active[slot];
        active.writes += 1;
        active.previous_value = active.last_value.replace(self.last_value);
        if active.writes >= self.mix.key_lifetime && self.kind != GeneratorKind::Queue {
            self.retire(slot);
        }
        self.last_value
    }

    pub fn next(&mut self, worker: &mut WorkerMemory, must_write: bool) -> WorkloadOp {
        if let Some((key, token)) = worker.lock.take() {
            self.held_lock.take_if(|held| *held == key);
            return self.op(key, Call::Release { token });
        }
        self.draw_choice(must_write);
        let (slot, key, is_read) = self.draw_access(must_write);
        let read_key = if is_read {
            self.vary_read(key, worker)
        } else {
            key
        };
        let deletes = !is_read && !must_write && self.draws_delete(slot);
        let call = match self.kind {
            GeneratorKind::ListAppend | GeneratorKind::RwRegister => {
                return self.transaction(must_write);
            }
            _ if is_read && let Some(read) = self.read(read_key, worker) => return read,
            GeneratorKind::Log if deletes => Call::Delete,
            _ if deletes => Call::Clear,
            GeneratorKind::CasRegister
                if let Some(old) = self.active[slot].previous_value
                    && !must_write
                    && self.rng.below(4) == 0 =>
            {
                // It should not take effect, so the key's value stays.
                self.last_value += 1;
                Call::Cas {
                    old,
                    new: self.last_value,
                }
            }
            GeneratorKind::CasRegister
                if let Some(old) = self.active[slot].last_value
                    && self.rng.below(2) == 0 =>
            {
                Call::Cas {
                    old,
                    new: self.new_value(slot),
                }
            }
            GeneratorKind::Register | GeneratorKind::CasRegister => {
                Call::Write(self.new_value(slot))
            }
            GeneratorKind::Set => Call::Insert(self.new_value(slot)),
            GeneratorKind::Counter => Call::Increment(1 + self.new_value(slot) % 5),
            GeneratorKind::Bank => Call::Transfer {
                from: key,
                to: (key + 1 + self.rng.below(self.keys - 1)) % self.keys,
                amount: 1 + self.rng.below(20).cast_signed(),
            },
            GeneratorKind::Queue if is_read || self.active[slot].writes >= MAX_BACKLOG => {
                self.active[slot].writes = self.active[slot].writes.saturating_sub(1);
                Call::Dequeue
            }
            GeneratorKind::Queue => Call::Enqueue(self.new_value(slot)),
            GeneratorKind::Log => Call::Send(self.new_value(slot)),
            GeneratorKind::UniqueIds => return self.op(0, Call::Generate),
            GeneratorKind::Lock => {
                let key = self.draw_lock(key, must_write);
                return self.op(key, Call::Acquire);
            }
        };
        self.op(key, call)
    }

    pub const fn may_surge(&self) -> bool {
        self.surged_bytes < SURGE_TOTAL_BYTES
    }

    /// Like [`Self::next`], but a write that costs the servers and the checkers as little as possible.
    pub fn next_in_surge(&mut self, worker: &mut WorkerMemory) -> WorkloadOp {
        let codec = self.mix.codec;
        let mut values = (1..=64).map(|step| self.last_value + step);
        let small = values.find(|value| codec.size(*value) <= SURGE_VALUE_BYTES);
        let value = small.unwrap_or(self.last_value + 1);
        self.surged_bytes += codec.size(value).max(SURGE_VALUE_BYTES);
        let is_usable = |active: &&ActiveKey| active.writes < SURGE_KEY_LIFETIME;
        let (key, writes) = match self.surge_key.as_ref().filter(is_usable) {
            Some(active) => (active.key, active.writes + 1),
            None => (self.keys, 1),
        };
        let call = match self.kind {
            GeneratorKind::Register | GeneratorKind::CasRegister => Call::Write(value),
            GeneratorKind::Set => Call::Insert(value),
            GeneratorKind::Log => Call::Send(value),
            GeneratorKind::ListAppend => Call::Txn(vec![MicroOp::Append(key, value)]),
            _ => return self.next(worker, true),
        };
        self.surge_key = Some(ActiveKey {
            key,
            writes,
            ..ActiveKey::default()
        });
        self.keys = self.keys.max(key + 1);
        self.last_value = value;
        self.choice = 0;
        self.op(key, call)
    }

    fn read_step(&self, key: u64) -> MicroOp {
        match self.kind {
            GeneratorKind::ListAppend => MicroOp::ReadList(key),
            _ => MicroOp::Read(key),
        }
    }

    fn transaction(&mut self, must_write: bool) -> WorkloadOp {
        let length = 1 + self.rng.below(self.mix.transaction_size) as usize;
        let (mut steps, mut written_key) = (Vec::new(), 0);
        while steps.len() < length {
            let (slot, key, is_read) = self.draw_access(must_write);
            // The checker learns the order of a register's writes only from reads before them.
            if is_read || self.kind == GeneratorKind::RwRegister && steps.len() + 1 < length {
                let is_old = is_read && self.has(OpVariation::OldKey) && steps.is_empty();
                let key = if is_old {
                    self.rng.below(self.keys)
                } else {
                    key
                };
                steps.push(self.read_step(key));
            }
            if !is_read {
                written_key = key;
                steps.push(match self.kind {
                    GeneratorKind::ListAppend => MicroOp::Append(key, self.new_value(slot)),
                    _ => MicroOp::Write(key, self.new_value(slot)),
                });
            }
        }
        self.op(written_key, Call::Txn(steps))
    }

    fn read(&self, key: u64, worker: &WorkerMemory) -> Option<WorkloadOp> {
        let call = match self.kind {
            GeneratorKind::Register | GeneratorKind::CasRegister => Call::Read,
            GeneratorKind::Set => Call::ReadSet,
            GeneratorKind::Counter => Call::ReadCounter,
            GeneratorKind::Bank => Call::ReadBalances,
            GeneratorKind::ListAppend | GeneratorKind::RwRegister => {
                Call::Txn(vec![self.read_step(key)])
            }
            GeneratorKind::Log => Call::Poll {
                from: worker.offsets.get(&key).copied().unwrap_or(0),
            },
            GeneratorKind::Queue | GeneratorKind::UniqueIds | GeneratorKind::Lock => return None,
        };
        Some(self.op(key, call))
    }

    /// A read of the worker's last write, which is the one that a failover most likely lost.
    pub fn read_back(&self, worker: &WorkerMemory) -> Option<WorkloadOp> {
        self.read(worker.last_written, worker)
    }

    /// The operations that together read all data.
    pub fn final_reads(&mut self) -> Vec<WorkloadOp> {
        self.choice = 0;
        let keys: Vec<u64> = (0..self.keys).collect();
        match self.kind {
            GeneratorKind::Bank => vec![self.op(0, Call::ReadBalances)],
            GeneratorKind::Queue => keys
                .iter()
                .map(|key| self.op(*key, Call::Dequeue))
                .collect(),
            GeneratorKind::ListAppend | GeneratorKind::RwRegister => {
                let steps = |keys: &[u64]| keys.iter().map(|key| self.read_step(*key)).collect();
                keys.chunks(FINAL_BATCH)
                    .map(|keys| self.op(keys[0], Call::Txn(steps(keys))))
                    .collect()
            }
            _ => keys
                .iter()
                .filter_map(|key| self.read(*key, &WorkerMemory::default()))
                .collect(),
        }
    }
}
