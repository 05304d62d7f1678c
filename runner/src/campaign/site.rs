//! Where the jobs of a sweep or search are executed.

use super::error::CampaignError;
use super::remote::WorkerFleet;
use super::shard::ShardWriter;
use super::shard_set::ShardSet;

#[derive(Clone, Copy)]
pub(super) enum JobSite<'a> {
    /// On local threads.
    Local,
    /// On workers: `--on`.
    Workers(&'a WorkerFleet),
    /// Some on local threads, with the results saved: `--partition I/N`.
    Shard(&'a ShardWriter),
    /// Nowhere, since shards have saved the results: `merge`.
    Merge(&'a ShardSet),
}

impl<'a> JobSite<'a> {
    pub const fn fleet(self) -> Option<&'a WorkerFleet> {
        match self {
            Self::Workers(fleet) => Some(fleet),
            _ => None,
        }
    }

    pub const fn shard(self) -> Option<&'a ShardWriter> {
        match self {
            Self::Shard(shard) => Some(shard),
            _ => None,
        }
    }

    /// Fails if remote work has ended with an error.
    pub fn check(self) -> Result<(), CampaignError> {
        self.fleet().map_or(Ok(()), WorkerFleet::check)
    }
}
