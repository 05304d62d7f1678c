//! The executor: the one interface through which searches, the minimizer, `causes` and sweeps run
//! simulations, and its implementation on local threads.
//!
//! An [`Executor`] takes serializable requests from a [`RequestQueue`] and returns serializable results
//! that include a state hash. A request describes its starting point instead of containing it, so it gives
//! the same result on any executor for the same cluster. Snapshots are a cache private to each executor.
//!
//! | request | starts from | local executor | used by |
//! |---|---|---|---|
//! | [`BranchRequest`] | a path from the ready cluster | [`BranchExecutor`] | searches, `causes` |
//! | [`TrialRequest`] | the ready cluster, with another plan | [`TrialExecutor`] | the minimizer |
//! | [`RunRequest`] | power-on | [`RunExecutor`] | sweeps |
//!
//! The first two return a [`BranchResult`], and the last a [`RunOutcome`](crate::run::RunOutcome).
//!
//! The local executors share one work loop and differ only in what a worker does with a request.
//! `docs/design/search.md` explains the design.

mod assertions;
pub mod batch;
mod branches;
mod cluster;
pub mod interface;
pub mod ordered;
mod own_start;
pub mod pool;
mod request;
mod result;
pub mod runs;
mod snapshot_cache;
mod task;
mod trials;
pub mod wire;

pub use assertions::AssertionCounts;
pub use batch::execute_all;
pub use branches::{BranchExecutor, RootState};
pub use cluster::ClusterSpec;
pub use interface::{Executor, ExecutorError, Request, RequestQueue, Response, StopCheck};
pub use request::{BranchRequest, CacheHint, PathStep, Segment, SegmentTape, SnapshotId};
pub use result::{BranchResult, BranchSummary};
pub use runs::{BatchObserver, RunExecutor, RunRequest, run_batch};
pub use task::{RunRange, RunTask, TaskError};
pub use trials::{TrialBatchResult, TrialExecutor, TrialRequest};
