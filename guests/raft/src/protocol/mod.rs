//! Raft as a pure state machine: it takes inputs and the current time, and returns effects as data.
//!
//! This module does no I/O and reads no clock. The caller of [`Node::step`] must persist the
//! records of a [`NodeOutput`] before it sends the messages and replies.

mod election;
mod log;
mod node;
mod replication;
mod service;
mod snapshot;
mod state_machine;
mod types;

pub use log::{Log, LogPosition};
pub use node::{
    Node, NodeEvent, NodeInput, NodeOutput, RaftConfig, ReadMode, RestoreError, Timestamp,
};
pub use state_machine::KvStateMachine;
pub use types::{
    AppendEntries, Command, DurableState, Entry, Index, MAX_KEY, MAX_KEYS, MAX_VALUE, Message,
    MessageBody, NodeId, Op, Outcome, Record, Reply, Request, Snapshot, Term,
};

#[cfg(test)]
mod tests;
