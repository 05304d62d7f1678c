//! The traits between an executor and its clients.
//!
//! An executor's workers pull requests from a queue and push results back, like the consumers of a message
//! queue. The client's queue decides what runs next, in which order results are consumed, and when to stop.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::request::CacheHint;
use super::task::TaskError;
use crate::run::{NodeOutput, RunError, RunProgress};

/// A unit of work that can be sent to another process. Its result depends only on the request and on the
/// cluster that the executor was created for.
pub trait Request: Serialize + DeserializeOwned + Send {
    /// The result of a successful execution.
    type Output: Serialize + DeserializeOwned + Send;
    /// The reason why a request has no result.
    type Error: From<TaskError> + Send;
}

/// An executor's answer to a request.
pub type Response<R> = Result<<R as Request>::Output, <R as Request>::Error>;

/// Executes requests of type `R`, on local threads or elsewhere.
pub trait Executor<R: Request>: Send {
    /// Executes requests from `queue`, in parallel and in any order. Returns when the queue has no more
    /// requests or the executor has no usable worker left. By then, every request that was taken has been
    /// completed or put back.
    fn execute(&mut self, queue: &dyn RequestQueue<R, Response<R>>);
}

/// The client's side of an [`Executor`]: a source of requests and a sink for their responses. Workers call
/// it concurrently.
pub trait RequestQueue<Req, Res>: Sync {
    /// Takes the next request and its ID. Blocks while the client may still add one, and returns `None`
    /// when it will not.
    fn next(&self) -> Option<(usize, Req)>;

    /// Reports the progress of a running request. A returned reason cancels the request.
    fn progress(&self, id: usize, progress: RunProgress) -> Option<String>;

    /// Reports what the nodes of a request have written, if it is a whole run on this host.
    fn output(&self, _id: usize, _output: NodeOutput) {}

    /// Delivers the response to a request.
    fn complete(&self, id: usize, response: Res);

    /// Returns a request that was not executed, so that [`next`](Self::next) hands it out again.
    fn put_back(&self, id: usize, request: Req);

    /// An upper bound on the number of requests that are still to be handed out.
    fn remaining(&self) -> usize;

    /// Takes the hints for the snapshot cache that the client has given since the last call. Ignoring them
    /// costs memory but does not change any result.
    fn take_cache_hints(&self) -> Vec<CacheHint> {
        Vec::new()
    }
}

/// The progress to report for a request that is not a single local run, in order to poll for cancellation.
pub const NO_PROGRESS: RunProgress = RunProgress {
    now_ns: 0,
    ready_ns: None,
    end_ns: 0,
    instructions: 0,
};

/// The reason why an executor did not finish its work.
#[derive(Debug, thiserror::Error)]
pub enum ExecutorError {
    /// The work was cancelled or reached a limit, for the given reason.
    #[error("{0}")]
    Stopped(String),
    /// A world failed.
    #[error(transparent)]
    Failed(#[from] TaskError),
}

impl From<RunError> for ExecutorError {
    fn from(error: RunError) -> Self {
        Self::Failed(error.into())
    }
}

/// A cancellation check that several threads poll during execution. It returns the reason to stop, if any.
pub type StopCheck<'a> = &'a (dyn Fn() -> Option<String> + Sync);
