//! The job that advances one island by one epoch, and its executor on local threads.

use std::collections::BTreeSet;
use std::io;

use chaosrun_simulator::executor::interface::NO_PROGRESS;
use chaosrun_simulator::executor::pool::catch_panic;
use chaosrun_simulator::executor::wire::{pack, unpack};
use chaosrun_simulator::executor::{
    BranchExecutor, Executor, ExecutorError, Request, RequestQueue, Response, StopCheck,
};
use chaosrun_simulator::run::build_id;
use chaosrun_simulator::run::cluster::ClusterError;
use chaosrun_simulator::validation::require;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::explore::driver::drive_until;
use crate::explore::search::{Discoveries, Search};

/// What restoring, hashing and checking a branch costs, expressed in instructions. Without it, an epoch of
/// idle guests would take very long.
const BRANCH_INSTRUCTIONS: u64 = 2_000_000;

/// An island between two epochs.
#[derive(Serialize, Deserialize)]
pub struct IslandState {
    search: Search,
    /// The properties that have failed on this island.
    violated: BTreeSet<String>,
    /// The build that produced the state hashes.
    build: String,
}

impl IslandState {
    /// The packed state before the first epoch.
    pub fn initial(search: Search) -> ByteBuf {
        pack(&Self {
            search,
            violated: BTreeSet::new(),
            build: build_id(),
        })
        .into()
    }
}

/// A request to run one epoch. Its parts stay packed, so that a coordinator only copies them.
#[derive(Clone, Serialize, Deserialize)]
pub struct EpochRequest {
    pub island: u64,
    pub instructions: u64,
    pub state: ByteBuf,
    /// What other islands have published.
    pub imports: Vec<ByteBuf>,
}

/// The packed results of an epoch.
#[derive(Serialize, Deserialize)]
pub struct EpochResult {
    /// The input of the island's next epoch.
    pub state: ByteBuf,
    /// The discoveries for other islands, with the build that made them.
    pub published: ByteBuf,
    /// The report for the combined search.
    pub report: ByteBuf,
}

impl Request for EpochRequest {
    type Output = EpochResult;
    type Error = ExecutorError;
}

impl EpochRequest {
    fn run(&self, executor: &mut BranchExecutor<'_>, stop: StopCheck<'_>) -> Response<Self> {
        let (
            IslandState {
                mut search,
                mut violated,
                ..
            },
            imports,
        ) = self.open().map_err(|error| {
            let why = format!("the state of island {} is damaged: {error}", self.island);
            ExecutorError::Failed(ClusterError::Plan(why).into())
        })?;
        let baseline = search.begin_epoch(imports.into_iter());
        let earlier_branches = search.branches;
        // A new failure ends the epoch, so that it is saved and shown at once.
        let is_done = |search: &Search| {
            let executed: u64 = search
                .all_rounds()
                .map(|round| round.instructions)
                .fold(0, u64::saturating_add);
            executed.saturating_add((search.branches - earlier_branches) * BRANCH_INSTRUCTIONS)
                >= self.instructions
                || search
                    .found
                    .keys()
                    .any(|property| !violated.contains(property))
        };
        if let Some(reason) = drive_until(&mut search, executor, &mut |_| None, &is_done, stop)? {
            return Err(ExecutorError::Stopped(reason));
        }
        violated.extend(search.found.keys().cloned());
        let (report, published) = search.end_epoch(&baseline);
        Ok(EpochResult {
            state: pack(&IslandState {
                search,
                violated,
                build: build_id(),
            })
            .into(),
            published: pack(&(build_id(), published)).into(),
            report: pack(&report).into(),
        })
    }

    /// Decodes and checks the state and the imports, which come from files or from other workers.
    fn open(&self) -> io::Result<(IslandState, Vec<Discoveries>)> {
        let mut state: IslandState = unpack(&self.state)?;
        require(state.search.islands.is_none(), "it has islands of its own")?;
        state.search.validate()?;
        // As with checkpoints, an unreleased machine model may differ between builds.
        if state.build != build_id() {
            state.search.tree.clear_state_hashes();
        }
        let mut imports = Vec::new();
        for bytes in &self.imports {
            let (build, mut discoveries): (String, Discoveries) = unpack(bytes)?;
            discoveries.validate(state.search.time_span())?;
            if build != build_id() {
                discoveries.clear_state_hashes();
            }
            imports.push(discoveries);
        }
        Ok((state, imports))
    }
}

/// Executes several [`EpochRequest`]s at a time, with one snapshot cache for all islands.
pub struct EpochExecutor<'a>(Vec<BranchExecutor<'a>>);

impl<'a> EpochExecutor<'a> {
    /// Divides the workers of `branches` among at most `islands` concurrent epochs.
    pub fn new(branches: BranchExecutor<'a>, islands: usize) -> Self {
        Self(branches.split(islands))
    }

    pub fn cache_misses(&self) -> u64 {
        self.0[0].cache_misses()
    }
}

impl Executor<EpochRequest> for EpochExecutor<'_> {
    fn execute(&mut self, queue: &dyn RequestQueue<EpochRequest, Response<EpochRequest>>) {
        let work = |executor: &mut BranchExecutor<'_>| {
            while let Some((id, request)) = queue.next() {
                let response =
                    catch_panic(|| request.run(executor, &|| queue.progress(id, NO_PROGRESS)));
                let is_broken = matches!(response, Err(ExecutorError::Failed(_)));
                queue.complete(id, response);
                if is_broken {
                    return;
                }
            }
        };
        let (own, others) = self.0.split_first_mut().expect("an executor has a worker");
        std::thread::scope(|scope| {
            for executor in others {
                // Results do not depend on the number of threads, so continue with fewer.
                let _ = std::thread::Builder::new().spawn_scoped(scope, || work(executor));
            }
            work(own);
        });
    }
}

#[cfg(test)]
mod tests {
    use chaosrun_vmm::tape::Tape;
    use serde_json::json;

    use super::*;
    use crate::explore::checkpoint::tests::checkpoint;

    #[test]
    fn the_discoveries_of_another_build_lose_only_their_state_hashes() {
        let mut other = checkpoint().search.unwrap();
        let id = other.tree.add(0, Tape::new(2), 20);
        let discoveries = |hash| json!({"paths": {"1": [other.tree.get(id), hash]}, "entries": []});
        for (build, kept) in [(build_id(), Some(7)), ("another".to_owned(), None)] {
            let request = EpochRequest {
                island: 0,
                instructions: 1,
                state: IslandState::initial(checkpoint().search.unwrap()),
                imports: vec![pack(&(build, discoveries(Some(7)))).into()],
            };
            let (_, imports) = request.open().unwrap();
            assert_eq!(json!(imports), json!([discoveries(kept)]));
        }
    }
}
