//! Support code that chaosrun's integration tests and benchmarks share. It has no stable interface.

#![allow(missing_docs, reason = "test support, not a public interface")]

pub mod bench;
pub mod cxx;
pub mod elf;
pub mod guest;
pub mod packages;
pub mod raft;
