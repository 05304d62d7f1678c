//! Draws the operation mix of a run, and then each operation. All choices come from the tape.

use std::collections::BTreeMap;
use std::time::Duration;

use chaosrun_sdk::random::ChaosRng;
use serde_json::{Value, json};

use crate::config::{GeneratorKind, OperationRate, ReadShare, WorkloadConfig};
use crate::operation::{Call, MicroOp, WorkloadOp};
use crate::value::ValueCodec;

/// The most messages that wait in a queue, so that the final drain is short.
const MAX_BACKLOG: u64 = 16;
/// The number of keys in each final read of a transactional workload.
const FINAL_BATCH: usize = 8;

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
    /// The key and token of a lock to release.
    lock: Option<(u64, i64)>,
    /// Whether the next new connection starts without a read of the last write.
    pub skips_read_back: bool,
}

/// The offset after the last record in a poll's result.
pub fn next_offset(records: &Value) -> Option<u64> {
    records.as_array()?.last()?[0].as_u64()?.checked_add(1)
}

impl WorkerMemory {
    pub fn holds_lock(&self) -> bool {
        self.lock.is_some()
    }

    pub fn on_success(&mut self, op: &WorkloadOp, result: &Value) {
        match op.call {
            Call::Poll { .. } => self
                .offsets
                .extend(next_offset(result).map(|next| (op.key, next))),
            Call::Acquire => self.lock = result.as_i64().map(|token| (op.key, token)),
            _ if op.proves_write(result) => self.last_written = op.key,
            _ => {}
        }
    }
}

#[derive(Debug)]
pub struct OpGenerator {
    kind: GeneratorKind,
    rng: ChaosRng,
    codec: ValueCodec,
    reads: ReadShare,
    transaction_size: u64,
    /// The number of writes after which a key is replaced. That bounds the size of reads and the checkers'
    /// work, and leaves old data to be read back at the end.
    key_lifetime: u64,
    /// The average time between two operations of a worker.
    interval_ns: u64,
    active: Vec<ActiveKey>,
    /// The number of keys so far. They are numbered from 0.
    pub keys: u64,
    last_value: u64,
}

impl OpGenerator {
    /// Creates a generator, and returns it with a description of its mix.
    pub fn new(config: &WorkloadConfig) -> (Self, Value) {
        let mut rng = ChaosRng::named(&format!("mix/{}", config.name));
        // Fixed parts are drawn too, so that fixing one does not change the others.
        let mut draw = |choices: &[u64]| choices[rng.below(choices.len() as u64) as usize];
        let keys = config.keys.unwrap_or(draw(&[1, 2, 4, 8, 16]));
        let transaction_size = config.transaction_size.unwrap_or(draw(&[2, 4, 4, 8, 16]));
        let reads = config.reads.unwrap_or(ReadShare {
            num: draw(&[1, 3, 5, 7]),
            den: 10,
        });
        let rate = config.rate.unwrap_or(OperationRate {
            count: draw(&[50, 100, 200, 400]),
            per_ns: 1_000_000_000,
        });
        // Most servers rewrite a whole list at each append.
        let divisor = if config.generator == GeneratorKind::ListAppend {
            8
        } else {
            1
        };
        let most_bytes = draw(&[0, 0, 128, 1024, 8192]) / divisor;
        let mix = json!({
            "keys": keys,
            "transaction-size": transaction_size,
            "reads": format!("{}%", u128::from(reads.num) * 100 / u128::from(reads.den)),
            "rate": format!("{}/s", rate.count as f64 * 1e9 / rate.per_ns as f64),
            "value-size": config.value_bytes.map_or(format!("up to {most_bytes}B"), |n| format!("{n}B")),
        });
        let generator = Self {
            kind: config.generator,
            rng: ChaosRng::named(&format!("operations/{}", config.name)),
            codec: config
                .value_bytes
                .map_or(ValueCodec::Mixed(most_bytes), ValueCodec::Fixed),
            reads,
            transaction_size,
            key_lifetime: draw(&[8, 16, 32])
                * if config.generator == GeneratorKind::Log {
                    4
                } else {
                    1
                },
            interval_ns: (rate.per_ns / rate.count).saturating_mul(config.concurrency as u64),
            active: (0..keys)
                .map(|key| ActiveKey {
                    key,
                    ..ActiveKey::default()
                })
                .collect(),
            keys,
            last_value: 0,
        };
        (generator, mix)
    }

    /// Draws the time from the start of a worker's operation to that of its next one.
    pub fn pause(&mut self) -> Duration {
        Duration::from_nanos(self.rng.below(self.interval_ns.saturating_mul(2)))
    }

    fn op(&self, key: u64, call: Call) -> WorkloadOp {
        WorkloadOp {
            key,
            call,
            codec: self.codec,
        }
    }

    /// Draws an active key, as its slot and its number, and whether to read it.
    fn draw_access(&mut self, must_write: bool) -> (usize, u64, bool) {
        let slot = self.rng.below(self.active.len() as u64) as usize;
        let is_read = self.rng.below(self.reads.den) < self.reads.num && !must_write;
        (slot, self.active[slot].key, is_read)
    }

    /// Returns a unique value to write to a slot's key, and retires the key if this is its last write.
    fn new_value(&mut self, slot: usize) -> u64 {
        self.last_value += 1;
        let active = &mut self.active[slot];
        active.writes += 1;
        active.previous_value = active.last_value.replace(self.last_value);
        if active.writes >= self.key_lifetime && self.kind != GeneratorKind::Queue {
            *active = ActiveKey {
                key: self.keys,
                ..ActiveKey::default()
            };
            self.keys += 1;
        }
        self.last_value
    }

    pub fn next(&mut self, worker: &mut WorkerMemory, must_write: bool) -> WorkloadOp {
        if let Some((key, token)) = worker.lock.take() {
            return self.op(key, Call::Release { token });
        }
        let (slot, key, is_read) = self.draw_access(must_write);
        let call = match self.kind {
            GeneratorKind::ListAppend | GeneratorKind::RwRegister => {
                return self.transaction(must_write);
            }
            _ if is_read && let Some(read) = self.read(key, worker) => return read,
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
            GeneratorKind::Lock => Call::Acquire,
        };
        self.op(key, call)
    }

    fn read_step(&self, key: u64) -> MicroOp {
        match self.kind {
            GeneratorKind::ListAppend => MicroOp::ReadList(key),
            _ => MicroOp::Read(key),
        }
    }

    fn transaction(&mut self, must_write: bool) -> WorkloadOp {
        let length = 1 + self.rng.below(self.transaction_size) as usize;
        let (mut steps, mut written_key) = (Vec::new(), 0);
        while steps.len() < length {
            let (slot, key, is_read) = self.draw_access(must_write);
            // The checker learns the order of a register's writes only from reads before them.
            if is_read || self.kind == GeneratorKind::RwRegister && steps.len() + 1 < length {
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
    pub fn final_reads(&self) -> Vec<WorkloadOp> {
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
