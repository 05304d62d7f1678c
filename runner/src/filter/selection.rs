//! The `--filterset` and `--partition` options, and their application to a list of scenarios.

use std::collections::BTreeMap;

use chaosrun_language::plan::Plan;
use chaosrun_language::plan::model::ShardBy;

use super::ShardId;
use super::error::FilterError;
use super::expression::{FilterSubject, Filterset};
use super::partition::{Partition, PartitionArg};

/// The options that select scenarios.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct SelectionArgs {
    /// Select scenarios with a filterset, such as `tag(slow) and not fault(kill)`.
    ///
    /// The predicates are scenario(), tag(), property(), fault() and node(). Their argument is
    /// ~substring, =exact, #glob* or /regex/. Combine them with `and`, `or`, `not`, `-` and
    /// parentheses. If the option is repeated, a scenario has to match at least one filterset.
    #[arg(short = 'E', long = "filterset", value_name = "EXPRESSION")]
    filtersets: Vec<String>,
    /// Select one CI job's share of the work, such as `1/4`, `hash:1/4` or `slice:1/4`.
    ///
    /// `1/4` divides the seeds or islands of every scenario, for `chaosrun merge`. The other forms assign
    /// whole scenarios.
    #[arg(long, value_name = "SHARE")]
    partition: Option<PartitionArg>,
}

/// Parsed filtersets and a partition, ready to apply.
#[derive(Debug, Clone)]
pub struct ScenarioSelector {
    filters: Vec<Filterset>,
    partition: Option<Partition>,
}

impl SelectionArgs {
    /// The selection that `-E` and `--partition` would give. Loading scenarios validates the filtersets.
    #[must_use]
    pub const fn new(filtersets: Vec<String>, partition: Option<Partition>) -> Self {
        Self {
            filtersets,
            partition: match partition {
                Some(partition) => Some(PartitionArg::Scenarios(partition)),
                None => None,
            },
        }
    }

    fn scenario_partition(&self) -> Option<Partition> {
        match self.partition? {
            PartitionArg::Scenarios(partition) => Some(partition),
            PartitionArg::Shard { .. } => None,
        }
    }

    /// This job's part of the scenario at `index` of `count`, with `--partition I/N`.
    pub(crate) fn shard(&self, index: usize, count: usize) -> Option<ShardId> {
        let PartitionArg::Shard { number, shards } = self.partition? else {
            return None;
        };
        Some(ShardId {
            number,
            shards,
            scenario: index as u64,
            scenarios: count as u64,
        })
    }

    /// Whether a filterset or a partition was given.
    #[must_use]
    pub const fn narrows(&self) -> bool {
        !self.filtersets.is_empty() || self.partition.is_some()
    }

    /// Whether this job runs `seed` of a scenario whose `shard` block may divide its seeds.
    pub(crate) fn has_seed(&self, plan: &Plan, seed: u64) -> bool {
        let is_divided = plan.shard.count > 1 && plan.shard.by == ShardBy::Seed;
        let share = self.scenario_partition().filter(|_| is_divided);
        share.is_none_or(|share| share.has_part(seed % plan.shard.count))
    }

    /// Parses the filtersets.
    ///
    /// # Errors
    /// The error of the first invalid filterset.
    pub(crate) fn parse(&self) -> Result<ScenarioSelector, FilterError> {
        let filters: Result<Vec<Filterset>, FilterError> = self
            .filtersets
            .iter()
            .map(|text| Filterset::parse(text))
            .collect();
        Ok(ScenarioSelector {
            filters: filters?,
            partition: self.scenario_partition(),
        })
    }
}

impl ScenarioSelector {
    /// Returns the selected items in order. `subject` extracts an item's attributes.
    ///
    /// The partition applies after the filtersets, so that the shares stay similar in size.
    pub fn select<T>(&self, items: Vec<T>, subject: impl Fn(&T) -> FilterSubject) -> Vec<T> {
        self.select_where(items, subject, |_, _| None)
    }

    /// Like [`ScenarioSelector::select`], for plans. A plan with a `shard` block is divided among
    /// the shares instead of assigned to one.
    pub(crate) fn select_plans<T>(&self, items: Vec<T>, plan: impl Fn(&T) -> &Plan) -> Vec<T> {
        let mut variants: BTreeMap<String, u64> = BTreeMap::new();
        let sharded = |item: &T, share: Partition| {
            let plan = plan(item);
            (plan.shard.count > 1).then(|| match plan.shard.by {
                // Each job filters the seeds later, with `has_seed`.
                ShardBy::Seed => (0..plan.shard.count).any(|part| share.has_part(part)),
                ShardBy::Variant => {
                    let seen = variants.entry(plan.name.clone()).or_default();
                    *seen += 1;
                    share.has_part((*seen - 1) % plan.shard.count)
                }
            })
        };
        self.select_where(items, |item| FilterSubject::of_plan(plan(item)), sharded)
    }

    /// `overrides` may decide whether an item is in the share; `None` leaves it to the partition.
    fn select_where<T>(
        &self,
        items: Vec<T>,
        subject: impl Fn(&T) -> FilterSubject,
        mut overrides: impl FnMut(&T, Partition) -> Option<bool>,
    ) -> Vec<T> {
        let mut index = 0;
        let mut selected = Vec::new();
        for item in items {
            let subject = subject(&item);
            let wanted =
                self.filters.is_empty() || self.filters.iter().any(|f| f.matches(&subject));
            if !wanted {
                continue;
            }
            let in_share = self.partition.is_none_or(|share| {
                overrides(&item, share).unwrap_or_else(|| share.contains(&subject.scenario, index))
            });
            index += 1;
            if in_share {
                selected.push(item);
            }
        }
        selected
    }
}

impl FilterSubject {
    /// Extracts the attributes of a plan.
    pub fn of_plan(plan: &Plan) -> Self {
        let mut tags: Vec<String> = plan.tags.clone();
        tags.extend(plan.nodes.iter().flat_map(|node| node.tags.iter().cloned()));
        let scheduled = plan
            .faults
            .schedule
            .iter()
            .flat_map(|scheduled| &scheduled.faults);
        let mut faults: Vec<String> = scheduled
            .map(|fault| fault.action.kind().name().to_owned())
            .collect();
        faults.extend(
            plan.faults
                .random
                .iter()
                .flat_map(|generator| &generator.kinds)
                .map(|kind| kind.name().to_owned()),
        );
        Self {
            scenario: title(plan),
            tags: distinct(tags),
            properties: plan
                .properties
                .iter()
                .map(|property| property.name.clone())
                .collect(),
            faults: distinct(faults),
            nodes: plan.nodes.iter().map(|node| node.name.clone()).collect(),
        }
    }
}

/// The scenario's name, followed by its matrix variant in brackets.
fn title(plan: &Plan) -> String {
    if plan.variant.is_empty() {
        return plan.name.clone();
    }
    format!("{}[{}]", plan.name, plan.variant)
}

fn distinct(mut words: Vec<String>) -> Vec<String> {
    words.sort();
    words.dedup();
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &&str) -> FilterSubject {
        FilterSubject {
            scenario: (*name).to_owned(),
            ..FilterSubject::default()
        }
    }

    fn select(selection: &SelectionArgs) -> Vec<&'static str> {
        let names = vec!["raft", "raft-disk", "boot", "queue"];
        selection
            .parse()
            .expect("the selection is valid")
            .select(names, named)
    }

    #[test]
    fn several_filtersets_are_joined_by_or() {
        let filtersets = vec!["scenario(=boot)".to_owned(), "scenario(=queue)".to_owned()];
        assert_eq!(
            select(&SelectionArgs {
                filtersets,
                partition: None
            }),
            ["boot", "queue"]
        );
    }

    #[test]
    fn slices_count_only_what_the_filterset_selects() {
        let filtersets = vec!["scenario(raft) or scenario(queue)".to_owned()];
        let partition = "slice:2/3".parse().ok();
        assert_eq!(
            select(&SelectionArgs {
                filtersets,
                partition
            }),
            ["raft-disk"]
        );
    }

    #[test]
    fn without_flags_everything_is_selected() {
        assert_eq!(select(&SelectionArgs::default()).len(), 4);
    }
}
