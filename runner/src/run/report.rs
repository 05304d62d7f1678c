//! MOVED

pub use crate::campaign::report::*; // MOVED
