//! The settings of a history check, which the `history` property and `chaosrun history check` share.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::property::ConsistencyLevel;

/// The data type or guarantee that a history is checked against.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CheckedModel {
    /// Transactions that append to lists and read them.
    ListAppend,
    /// Transactions that write and read registers.
    RwRegister,
    /// A linearizable register.
    Register,
    /// A linearizable register with compare-and-set.
    CasRegister,
    /// A linearizable key-value store.
    Kv,
    /// A linearizable lock.
    Mutex,
    /// A grow-only set that keeps every acknowledged element.
    Set,
    /// A counter whose value is the sum of its additions.
    Counter,
    /// Accounts with a constant total.
    Bank,
    /// An unordered queue that delivers every message once.
    Queue,
    /// A log or watch stream that is ordered and has no gaps.
    Stream,
    /// Reads that agree on the order of independent writes.
    LongFork,
    /// A generator that never repeats an ID.
    UniqueIds,
    /// A lock whose fencing tokens increase.
    FencingTokens,
}

/// A behavior that a model rejects unless the check allows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ToleratedAnomaly {
    /// Only final reads must reflect all acknowledged writes.
    StaleReads,
    /// A value may be stored or delivered more than once.
    Duplicates,
    /// Accounts may be overdrawn.
    NegativeBalances,
}

/// A model with its options.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HistoryCheck {
    /// The model.
    pub model: CheckedModel,
    /// The isolation level of transactions; strict serializability if absent.
    pub level: Option<ConsistencyLevel>,
    /// The sum of a bank's accounts; that of the first read if absent.
    pub total: Option<i64>,
    /// The behaviors that do not count as violations.
    pub allow: Vec<ToleratedAnomaly>,
    /// The balance with which each account starts. If present, final reads must reflect the transfers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opening_balance: Option<i64>,
    /// The time for which no lease of a lock expires. If present, holders must exclude each other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_lease_ns: Option<u64>,
}

impl HistoryCheck {
    /// A check of `model` with the default options.
    #[must_use]
    pub const fn new(model: CheckedModel) -> Self {
        Self {
            model,
            level: None,
            total: None,
            allow: Vec::new(),
            opening_balance: None,
            min_lease_ns: None,
        }
    }

    /// The name of an option that the model would ignore, and an error message for it.
    #[must_use]
    pub fn unused_option(&self) -> Option<(&'static str, &'static str)> {
        use CheckedModel::{Bank, Counter, ListAppend, Queue, RwRegister, Set, Stream};
        if self.level.is_some() && !matches!(self.model, ListAppend | RwRegister) {
            let message = "`level` applies only to the models `list-append` and `rw-register`";
            return Some(("level", message));
        }
        if self.total.is_some() && self.model != Bank {
            return Some(("total", "`total` applies only to the model `bank`"));
        }
        self.allow.iter().find_map(|anomaly| {
            let (models, message): (&[_], _) = match anomaly {
                ToleratedAnomaly::StaleReads => (
                    &[Set, Counter],
                    "`stale-reads` applies only to the models `set` and `counter`",
                ),
                ToleratedAnomaly::Duplicates => (
                    &[Set, Queue, Stream],
                    "`duplicates` applies only to the models `set`, `queue` and `stream`",
                ),
                ToleratedAnomaly::NegativeBalances => (
                    &[Bank],
                    "`negative-balances` applies only to the model `bank`",
                ),
            };
            (!models.contains(&self.model)).then_some(("allow", message))
        })
    }
}
