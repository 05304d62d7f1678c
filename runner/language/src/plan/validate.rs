//! Checks of plans that were deserialized instead of compiled, such as those in recordings and jobs.
//!
//! These are the compiler's guarantees that a run relies on to stay in bounds and to make progress. A run
//! tolerates or reports other defects, such as a reference to an unknown set of nodes.

use std::collections::BTreeSet;
use std::io;
use std::ops::RangeInclusive;

use super::fault::{
    ActionMethod, DiskAction, FaultEffect, FaultTrigger, NetworkAction, PartitionLayout,
    ProcessAction,
};
use super::model::{ExploreSpec, NodeSpec, Plan};
use super::placeholder::PlaceholderExpander;

/// The language's limit on repetitions of a trigger and on flipped bits.
const MAX_COUNT: u64 = 1_000_000;

fn invalid(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("invalid plan: {why}"))
}

fn in_range(key: &str, value: u64, range: RangeInclusive<u64>) -> io::Result<()> {
    let why = match range.into_inner() {
        (min, _) if value < min => format!("`{key}` is {value}, but must be at least {min}"),
        (_, max) if value > max => format!("`{key}` is {value}, but must be at most {max}"),
        _ => return Ok(()),
    };
    Err(invalid(&why))
}

/// Rejects repeated names, and names that would escape the output directory.
fn validate_names<'a>(names: impl Iterator<Item = &'a String>) -> io::Result<()> {
    let mut seen = BTreeSet::new();
    for name in names {
        if name.contains(['/', '\0']) || name.chars().all(|c| c == '.') {
            return Err(invalid(&format!(
                "{name:?} is not a valid name for a node or network"
            )));
        }
        if !seen.insert(name) {
            return Err(invalid(&format!("{name:?} is listed twice")));
        }
    }
    Ok(())
}

impl Plan {
    /// Checks that a deserialized plan is safe to run. Every compiled plan is.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`], with the first problem.
    pub fn validate(&self) -> io::Result<()> {
        if self.nodes.is_empty() {
            return Err(invalid("it has no nodes"));
        }
        validate_names(self.nodes.iter().map(|node| &node.name))?;
        validate_names(self.networks.iter().map(|network| &network.name))?;
        for set in self.node_sets.values() {
            validate_names(set.iter())?;
        }
        for node in &self.nodes {
            in_range("vcpus", node.vcpus.into(), 1..=8)?;
            in_range("memory_bytes", node.memory_bytes, 1..=1 << 40)?;
        }
        if let Some(crash) = self.ready.start.crash {
            in_range("node", crash.node as u64, 0..=self.nodes.len() as u64 - 1)?;
        }
        for command in &self.suite {
            let runs_it = |node: &NodeSpec| node.runs_suite && node.name == command.node;
            if !self.nodes.iter().any(runs_it) {
                return Err(invalid(&format!("no node runs {:?}", command.name)));
            }
        }
        if self.selectable_nodes().is_empty() {
            return Err(invalid("it has no nodes to test"));
        }
        for scheduled in &self.faults.schedule {
            match scheduled.trigger {
                FaultTrigger::Every { period_ns, .. } => {
                    in_range("period_ns", period_ns, 1..=u64::MAX)?
                }
                FaultTrigger::Between { times, .. } | FaultTrigger::After { times, .. } => {
                    in_range("times", times, 1..=MAX_COUNT)?;
                }
                FaultTrigger::At { .. } | FaultTrigger::Call(_) => {}
            }
            for fault in &scheduled.faults {
                self.validate_fault(&fault.action)?;
            }
        }
        for action in self.faults.actions.values() {
            if let ActionMethod::Command { guest, command } = &action.method {
                self.validate_command(&action.on, guest.as_ref(), command)?;
            }
        }
        self.explore.iter().try_for_each(ExploreSpec::validate)
    }

    fn validate_fault(&self, action: &FaultEffect) -> io::Result<()> {
        match action {
            FaultEffect::Network(NetworkAction::Partition {
                split: PartitionLayout::Groups { count, .. },
                ..
            }) => in_range("groups", *count, 2..=u64::MAX),
            FaultEffect::Disk(DiskAction::BitFlip { bits, .. }) => {
                in_range("bits", *bits, 1..=MAX_COUNT)
            }
            FaultEffect::Process(exec @ ProcessAction::Exec { command, .. }) => {
                self.validate_command(&exec.target().from, exec.process(), command)
            }
            _ => Ok(()),
        }
    }

    fn validate_command(
        &self,
        set: &str,
        guest: Option<&String>,
        command: &[String],
    ) -> io::Result<()> {
        if command.is_empty() {
            return Err(invalid("an `exec` fault or an action has no command"));
        }
        let expander = PlaceholderExpander::new(&self.nodes);
        let targets = BTreeSet::from_iter(self.node_sets.get(set).into_iter().flatten());
        let nodes = self.nodes.iter().enumerate();
        for (index, node) in nodes.filter(|(_, node)| targets.contains(&node.name)) {
            let guest = guest.or(node.workloads.first().map(|process| &process.guest));
            for word in command {
                let expanded = expander.expand(word, index, guest.map(String::as_str));
                expanded.map_err(|why| invalid(&format!("cannot expand {word:?}: {why}")))?;
            }
        }
        Ok(())
    }
}

impl ExploreSpec {
    /// Like [`Plan::validate`], for the settings of a search.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`], with the first problem.
    pub fn validate(&self) -> io::Result<()> {
        in_range("branches", self.branches, 1..=65_536)?;
        in_range("islands", self.islands.count, 1..=16_384)
    }
}
