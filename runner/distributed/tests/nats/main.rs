//! Coordinators and workers against a real server on loopback.
//!
//! These tests need `nats-server` and `openssl`:
//! `cargo test --release --test nats -- --ignored`.

#![allow(
    clippy::disallowed_methods,
    reason = "deadlines turn hangs into failures"
)]

mod connecting;
mod jobs;
mod recovery;
mod server;
mod storage;
mod support;
