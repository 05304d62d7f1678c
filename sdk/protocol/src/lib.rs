//! The wire protocol between guests and the chaosrun host. Programs under test normally use
//! `chaosrun-sdk` instead of this crate.
//!
//! | entry point | direction | content | encoding |
//! |---|---|---|---|
//! | [`port`] | guest to VMM | the hypercall: one I/O instruction and a block of memory | binary |
//! | [`Envelope`], [`Message`] | program to host | assertions, events, values, histories | postcard |
//! | [`InitReport`] | init to host | boot stages, process exits, command results | postcard |
//! | [`input`] | init to host | program output that init could not read | JSON |
//! | [`control`] | host to init | commands, such as killing a process | JSON lines |
//! | [`node`] | host to init | the node's configuration | JSON |
//!
//! ```
//! use chaosrun_protocol::{Envelope, Message, Value};
//!
//! let message = Message::Publish { key: "term".into(), value: Value::Uint(4) };
//! let envelope = Envelope { pid: 42, message };
//! let bytes = envelope.clone().encode();
//! assert_eq!(Envelope::decode(&bytes), Ok(envelope));
//! ```
//!
//! `schemas/sdk-protocol.md` specifies the bytes for authors of other clients. The crate is
//! `no_std`; the `std` feature adds the JSON encodings.
#![no_std]

extern crate alloc;
#[cfg(feature = "std")]
extern crate std;

pub mod control;
pub mod input;
pub mod message;
pub mod node;
pub mod port;
pub mod report;
pub mod setup;
pub mod store;

pub use message::{
    Assertion, DecodeError, Envelope, HIGHEST, Kind, LOWEST, Message, OpKind, Operation, Site,
    Value,
};
pub use report::InitReport;
