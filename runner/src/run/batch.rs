//! The former home of the executor's run tasks.

pub use crate::executor::{BatchObserver, RunRange, RunTask, TaskError, run_batch}; // MOVED
