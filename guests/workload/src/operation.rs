//! The operations that generators produce and clients perform, and their form in a history.

use std::time::Duration;

use serde_json::{Value, json};

use crate::value::ValueCodec;

/// A step of a transaction, with its key and the value that it writes.
#[derive(Debug, Clone, Copy)]
pub enum MicroOp {
    Read(u64),
    ReadList(u64),
    Write(u64, u64),
    Append(u64, u64),
}

impl MicroOp {
    /// The step's form in a history. `read` is ignored for a write.
    pub fn to_json(self, read: Value) -> Value {
        match self {
            Self::Read(key) | Self::ReadList(key) => json!(["r", key, read]),
            Self::Write(key, value) => json!(["w", key, value]),
            Self::Append(key, value) => json!(["append", key, value]),
        }
    }

    /// The key and the value, if this is a write.
    pub fn written(self) -> Option<(u64, u64)> {
        match self {
            Self::Read(_) | Self::ReadList(_) => None,
            Self::Write(key, value) | Self::Append(key, value) => Some((key, value)),
        }
    }
}

/// What an operation does. docs/WORKLOADS.md lists the results.
#[derive(Debug, Clone)]
pub enum Call {
    Read,
    Write(u64),
    Cas {
        old: u64,
        new: u64,
    },
    /// A write of null to a register.
    Clear,
    Insert(u64),
    ReadSet,
    Increment(u64),
    ReadCounter,
    Transfer {
        from: u64,
        to: u64,
        amount: i64,
    },
    ReadBalances,
    Txn(Vec<MicroOp>),
    Enqueue(u64),
    Dequeue,
    Send(u64),
    /// A record of a log that says that its key was deleted.
    Delete,
    Poll {
        from: u64,
    },
    Generate,
    Acquire,
    Release {
        token: i64,
    },
}

impl Call {
    pub fn has_result(&self) -> bool {
        use Call::{Clear, Enqueue, Increment, Insert, Release, Transfer, Write};
        !matches!(
            self,
            Write(_)
                | Clear
                | Insert(_)
                | Increment(_)
                | Enqueue(_)
                | Transfer { .. }
                | Release { .. }
        )
    }
}

#[derive(Debug, Clone)]
pub struct WorkloadOp {
    /// The object to operate on. For a transaction, one of its keys.
    pub key: u64,
    pub call: Call,
    pub codec: ValueCodec,
    /// Eight bits with which a client picks among equivalent ways to perform it. Zero is the plainest.
    pub choice: u64,
}

/// The bits of an operation's `choice`.
#[derive(Debug, Clone, Copy)]
pub enum OpVariation {
    /// Reads a range instead of one key, or through a consumer.
    Scan,
    /// Reads from a secondary index.
    Index,
    /// Changes data within a savepoint, and rolls that back.
    Savepoint,
    /// Keeps the transaction open for a while.
    Linger,
    /// Asks a watch how far it has come.
    Bookmark,
    /// Reads a key that is no longer written.
    OldKey,
    /// Polls a log from its start, or from beyond its end.
    Seek,
    /// Lets all connections rest.
    Rest,
}

impl WorkloadOp {
    pub fn has(&self, variation: OpVariation) -> bool {
        self.choice & 1 << variation as u8 != 0
    }

    /// Lets a long transaction wait after one of its steps, while it holds a snapshot and perhaps locks.
    pub async fn linger_after(&self, step: usize) {
        let steps = match &self.call {
            Call::Txn(steps) => steps.len() as u64,
            _ => 1,
        };
        let number = self.written().unwrap_or(self.key);
        if self.has(OpVariation::Linger) && number % steps == step as u64 {
            tokio::time::sleep(Duration::from_millis(10 << (number / steps % 5))).await;
        }
    }

    /// The same operation, unless it polls from before `first`.
    pub fn skipping_to(&self, first: u64) -> Self {
        match self.call {
            Call::Poll { from } => Self {
                call: Call::Poll {
                    from: from.max(first),
                },
                ..*self
            },
            _ => self.clone(),
        }
    }

    pub fn name(&self) -> &'static str {
        match self.call {
            Call::Read | Call::ReadSet | Call::ReadCounter | Call::ReadBalances => "read",
            Call::Write(_) | Call::Clear => "write",
            Call::Delete => "delete",
            Call::Cas { .. } => "cas",
            Call::Insert(_) | Call::Increment(_) => "add",
            Call::Transfer { .. } => "transfer",
            Call::Txn(_) => "txn",
            Call::Enqueue(_) => "enqueue",
            Call::Dequeue => "dequeue",
            Call::Send(_) => "send",
            Call::Poll { .. } => "poll",
            Call::Generate => "generate",
            Call::Acquire => "acquire",
            Call::Release { .. } => "release",
        }
    }

    /// The key, unless the operation is not about one object.
    pub fn history_key(&self) -> Option<u64> {
        match self.call {
            Call::Transfer { .. } | Call::ReadBalances | Call::Txn(_) | Call::Generate => None,
            _ => Some(self.key),
        }
    }

    pub fn argument(&self) -> Value {
        match &self.call {
            Call::Cas { old, new } => json!([old, new]),
            Call::Transfer { from, to, amount } => {
                json!({ "from": from, "to": to, "amount": amount })
            }
            Call::Txn(steps) => steps.iter().map(|step| step.to_json(Value::Null)).collect(),
            Call::Increment(number) | Call::Poll { from: number } => json!(number),
            Call::Release { token } => json!(token),
            _ => json!(self.written()),
        }
    }

    /// The first value that the operation stores.
    pub fn written(&self) -> Option<u64> {
        match &self.call {
            Call::Write(new)
            | Call::Cas { new, .. }
            | Call::Insert(new)
            | Call::Enqueue(new)
            | Call::Send(new) => Some(*new),
            Call::Txn(steps) => steps.iter().find_map(|step| Some(step.written()?.1)),
            _ => None,
        }
    }

    /// The size that the stored value should have, for clients that leave padding to the user.
    pub fn padding(&self) -> usize {
        self.written().map_or(0, |value| self.codec.size(value))
    }

    pub fn is_read_only(&self) -> bool {
        match self.call {
            Call::Txn(_) => self.written().is_none(),
            _ => matches!(self.name(), "read" | "poll"),
        }
    }

    /// Whether success with this result shows that the server accepts writes.
    pub fn proves_write(&self, result: &Value) -> bool {
        match self.call {
            Call::Cas { .. } => *result != false,
            Call::Dequeue | Call::Release { .. } => false,
            _ => !self.is_read_only(),
        }
    }
}
