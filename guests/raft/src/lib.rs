//! An example system under test: a replicated key-value store that implements Raft over TCP, with
//! one node per machine.
//!
//! | module | purpose |
//! |---|---|
//! | [`protocol`] | Raft as a pure state machine; the entry point is [`protocol::Node`] |
//! | [`storage`] | persists votes, the log and snapshots on a raw disk |
//! | [`server`], [`client`] | the two programs, started by [`server::run`] and [`client::run`] |
//! | [`settings`] | their configuration, read from the environment |
//! | [`bugs`] | planted bugs, selected at run time |
//!
//! A cluster of one node elects itself when its election timer expires:
//!
//! ```
//! use chaosrun_raft::bugs::Bugs;
//! use chaosrun_raft::protocol::{DurableState, Node, NodeInput, RaftConfig, Timestamp};
//!
//! let config = RaftConfig::new(1, vec![1], Bugs::NONE);
//! let mut node = Node::new(config, &DurableState::default(), 7, Timestamp::default())?;
//!
//! let now = Timestamp { steady: node.deadline(), wall: 0 };
//! let output = node.step(now, NodeInput::Tick);
//! assert!(node.is_leader());
//! // A server must persist these records before it sends `output.messages`.
//! assert!(!output.records.is_empty());
//! # Ok::<(), chaosrun_raft::protocol::RestoreError>(())
//! ```

pub mod bugs;
pub mod checksum;
pub mod client;
pub mod clock;
pub mod protocol;
pub mod rng;
mod sdk;
pub mod server;
pub mod settings;
pub mod storage;
pub mod wire;
