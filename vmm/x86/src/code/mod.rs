//! Decoding of guest code into basic blocks, and the cache that finds them by physical address.

mod arena;
mod build;
mod cache;
mod decoded;

pub(crate) use build::{build, disassemble, truncate};
pub(crate) use cache::BlockCache;
pub(crate) use decoded::DecodedBlock;
