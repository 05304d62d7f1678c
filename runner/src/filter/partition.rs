//! `--partition`: divides the selected scenarios among parallel CI jobs.

use std::str::FromStr;

use chaosrun_language::scenario::wording::clipped;
use miette::Diagnostic;
use thiserror::Error;

/// One CI job's share of the selected scenarios. Shares are numbered from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Partition {
    /// Assigns by the hash of the name, so adding or removing scenarios does not move the others.
    Hash {
        /// This job's share, from 1.
        share: u64,
        /// The total number of shares.
        shares: u64,
    },
    /// Assigns round-robin, so the shares differ in size by at most one.
    Slice {
        /// This job's share, from 1.
        share: u64,
        /// The total number of shares.
        shares: u64,
    },
}

impl Partition {
    /// Whether the scenario `name` at `index` of the sorted list belongs to this share.
    pub fn contains(self, name: &str, index: u64) -> bool {
        match self {
            Self::Hash { share, shares } => {
                twox_hash::XxHash3_64::oneshot(name.as_bytes()) % shares == share - 1
            }
            Self::Slice { share, shares } => index % shares == share - 1,
        }
    }

    /// Whether this share runs a shard, numbered from 0, of a scenario with a `shard` block.
    pub(super) const fn has_part(self, part: u64) -> bool {
        let (Self::Hash { share, shares } | Self::Slice { share, shares }) = self;
        part % shares == share - 1
    }
}

/// The value of `--partition`.
#[derive(Debug, Clone, Copy)]
pub(super) enum PartitionArg {
    /// `KIND:I/N` assigns whole scenarios.
    Scenarios(Partition),
    /// `I/N` divides every scenario.
    Shard { number: u64, shards: u64 },
}

impl FromStr for PartitionArg {
    type Err = PartitionError;

    fn from_str(text: &str) -> Result<Self, PartitionError> {
        match text.contains(':') {
            true => text.parse().map(Self::Scenarios),
            false => fraction(text, text).map(|(number, shards)| Self::Shard { number, shards }),
        }
    }
}

/// Parses `numbers`, which is the `I/N` in `text`.
fn fraction(numbers: &str, text: &str) -> Result<(u64, u64), PartitionError> {
    let syntax = || PartitionError::Syntax(clipped(text, 60));
    let (share, shares) = numbers.split_once('/').ok_or_else(syntax)?;
    let share: u64 = share.trim().parse().map_err(|_| syntax())?;
    let shares: u64 = shares.trim().parse().map_err(|_| syntax())?;
    match (1..=shares).contains(&share) {
        true => Ok((share, shares)),
        false => Err(PartitionError::Range { share, shares }),
    }
}

/// An invalid `--partition` value.
#[derive(Debug, Clone, PartialEq, Eq, Error, Diagnostic)]
pub enum PartitionError {
    /// The text is not of the form `KIND:M/N`.
    #[error("invalid partition `{0}`; expected a form like `1/4`, `hash:1/4` or `slice:1/4`")]
    #[diagnostic(code(chaosrun::partition::syntax))]
    Syntax(String),
    /// The share is zero or greater than the total.
    #[error("share {share} of {shares} does not exist; shares are numbered from 1")]
    #[diagnostic(code(chaosrun::partition::range))]
    Range {
        /// The requested share.
        share: u64,
        /// The total number of shares.
        shares: u64,
    },
}

impl FromStr for Partition {
    type Err = PartitionError;

    fn from_str(text: &str) -> Result<Self, PartitionError> {
        let syntax = || PartitionError::Syntax(clipped(text, 60));
        let (kind, numbers) = text.split_once(':').ok_or_else(syntax)?;
        let (share, shares) = fraction(numbers, text)?;
        match kind.trim() {
            "hash" => Ok(Self::Hash { share, shares }),
            "slice" | "count" => Ok(Self::Slice { share, shares }),
            _ => Err(syntax()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_scenario_is_in_exactly_one_share() {
        for kind in ["hash", "slice"] {
            let shares: Vec<Partition> = (1..=4)
                .map(|share| {
                    format!("{kind}:{share}/4")
                        .parse()
                        .expect("the partition is valid")
                })
                .collect();
            for index in 0..100 {
                let name = format!("scenario-{index}");
                let holders = shares
                    .iter()
                    .filter(|share| share.contains(&name, index))
                    .count();
                assert_eq!(holders, 1, "{kind} {name}");
            }
        }
    }

    #[test]
    fn hash_shares_do_not_depend_on_the_other_scenarios() {
        // The assignment is a stable interface: a release must not move scenarios between CI jobs.
        let first: Partition = "hash:1/2".parse().expect("the partition is valid");
        let names = ["raft", "boot", "queue", "kv", "disk-full"];
        let held: Vec<&str> = names
            .into_iter()
            .filter(|name| first.contains(name, 0))
            .collect();
        assert_eq!(held, ["raft", "boot", "queue", "kv"]);
    }

    #[test]
    fn wrong_partitions_are_refused() {
        for text in [
            "",
            "hash",
            "hash:1",
            "hash:0/4",
            "hash:5/4",
            "hash:1/0",
            "hash:-1/4",
            "x:1/2",
            "hash:1/2/3",
        ] {
            assert!(text.parse::<Partition>().is_err(), "{text}");
        }
    }
}
