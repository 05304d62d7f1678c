//! The operation mix of a run: what the scenario has fixed, and what the seed draws.

use chaosrun_sdk::random::ChaosRng;
use serde_json::{Value, json};

use crate::config::{GeneratorKind, OperationRate, ReadShare, WorkloadConfig};
use crate::value::ValueCodec;

#[derive(Debug)]
pub struct OperationMix {
    pub keys: u64,
    pub transaction_size: u64,
    pub reads: ReadShare,
    pub rate: OperationRate,
    pub codec: ValueCodec,
    /// The number of writes after which a key is replaced. That bounds the size of reads and the checkers'
    /// work, and leaves old data to be read back at the end.
    pub key_lifetime: u64,
    /// The bits that an operation's `choice` may have. Each run leaves some out, so that one kind of request
    /// cannot hide the bugs of another.
    pub choices: u64,
    /// How many of eight writes are deletes.
    pub deletes: u64,
}

impl OperationMix {
    /// The values up to `aged_until` were written before.
    pub fn draw(config: &WorkloadConfig, aged_until: u64) -> Self {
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
        let most = draw(&[0, 0, 128, 1024, 8192]) / divisor;
        let key_lifetime = draw(&[8, 16, 32])
            * if config.generator == GeneratorKind::Log {
                4
            } else {
                1
            };
        let (mut codec, mut choices, mut deletes) = (ValueCodec::Mixed(most), 0, 0);
        if config.wide_data {
            codec = ValueCodec::Wide {
                most: draw(&[1, 8, 64, 256]) * 1024 / divisor,
                aged_until,
            };
            choices = (0..8).map(|bit| draw(&[0, 1]) << bit).sum();
            deletes = draw(&[0, 1, 2, 4]);
        }
        let codec = config.value_bytes.map_or(codec, ValueCodec::Fixed);
        let mix = Self {
            keys,
            transaction_size,
            reads,
            rate,
            codec,
            key_lifetime,
            choices,
            deletes,
        };
        let has_transactions = matches!(
            config.generator,
            GeneratorKind::ListAppend | GeneratorKind::RwRegister
        );
        if config.wide_data && has_transactions && draw(&[0, 1]) == 1 {
            return mix.contended(config, aged_until, draw(&[2, 3, 4]));
        }
        mix
    }

    /// Makes many cheap transactions overlap on a few keys, and often create one. Isolation is tested only
    /// where all of that holds at once, which independent draws would rarely give.
    fn contended(self, config: &WorkloadConfig, aged_until: u64, keys: u64) -> Self {
        let small = ValueCodec::Wide {
            most: 0,
            aged_until,
        };
        Self {
            keys: config.keys.unwrap_or(keys),
            transaction_size: config.transaction_size.unwrap_or(4),
            reads: config.reads.unwrap_or(ReadShare { num: 1, den: 2 }),
            rate: config.rate.unwrap_or(OperationRate {
                count: 1000,
                per_ns: 1_000_000_000,
            }),
            codec: config.value_bytes.map_or(small, ValueCodec::Fixed),
            key_lifetime: 4,
            ..self
        }
    }

    /// The mix that fills a store before the start.
    pub fn for_aging(config: &WorkloadConfig) -> Self {
        let codec = ValueCodec::Wide {
            most: 0,
            aged_until: u64::MAX,
        };
        Self {
            keys: 2,
            transaction_size: 2,
            reads: ReadShare { num: 0, den: 1 },
            rate: OperationRate {
                count: 1,
                per_ns: 0,
            },
            codec: config.value_bytes.map_or(codec, ValueCodec::Fixed),
            key_lifetime: 32,
            choices: 0,
            deletes: 1,
        }
    }

    pub fn describe(&self) -> Value {
        json!({
            "keys": self.keys,
            "transaction-size": self.transaction_size,
            "reads": format!("{}%", u128::from(self.reads.num) * 100 / u128::from(self.reads.den)),
            "rate": format!("{}/s", self.rate.count as f64 * 1e9 / self.rate.per_ns as f64),
            "value-size": match self.codec {
                ValueCodec::Fixed(bytes) => format!("{bytes}B"),
                ValueCodec::Mixed(most) | ValueCodec::Wide { most, .. } => format!("up to {most}B"),
            },
        })
    }
}
