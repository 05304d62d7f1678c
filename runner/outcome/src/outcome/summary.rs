//! Report statistics for nodes, networks and searches, and the list of attached files.

use std::collections::BTreeMap;
use std::fmt;

use chaosrun_language::plan::workload::IDLE_PROGRAM;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::time::{counted, thousands};

/// Statistics of one node in one run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NodeSummary {
    /// The node's name.
    pub name: String,
    /// The number of vCPUs.
    pub vcpus: u32,
    /// The RAM size in bytes.
    pub memory_bytes: u64,
    /// Instructions retired.
    pub instructions: u64,
    /// The number of boots.
    pub boots: u64,
    /// The number of kills and power losses.
    pub crashes: u64,
    /// Console lines printed.
    pub console_lines: u64,
    /// Bytes read from the node's disks.
    pub disk_read_bytes: u64,
    /// Bytes written to the node's disks.
    pub disk_written_bytes: u64,
    /// The node's state at the end of the run, such as `running` or `exited with code 1`.
    pub end_state: String,
}

/// Traffic counters of one network in one run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NetworkSummary {
    /// The network's name.
    pub name: String,
    /// Frames sent.
    pub frames_sent: u64,
    /// Frames delivered.
    pub frames_delivered: u64,
    /// Frames dropped by packet loss, full queues or partitions.
    pub frames_dropped: u64,
    /// Bytes delivered.
    pub bytes_delivered: u64,
}

/// Statistics of a whole search. The reports of earlier releases have further fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Exploration")]
pub struct ExplorationSummary {
    /// The search mode, such as `hybrid`.
    pub mode: String,
    /// The seed of the search.
    pub seed: String,
    /// The number of branches executed.
    pub branches: u64,
    /// The number of distinct guest states (cells) reached.
    pub cells: u64,
    /// The number of coverage edges hit in guest programs, if coverage was on. A conditional branch
    /// has two edges: taken and not taken.
    pub coverage: u64,
    /// The total virtual time of all branches, in nanoseconds.
    pub virtual_time_ns: u64,
    /// The total instructions of all branches.
    pub instructions: u64,
    /// The published values that the search tried to maximize or minimize.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub goals: Vec<GoalSummary>,
    /// The call sites at which the search could inject faults.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub call_sites: Vec<CallSiteSummary>,
    /// What the search has covered, if the scenario has `exhaustive` faults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exhaustive: Option<ExhaustiveSummary>,
    /// What the search's trials have covered, if it had any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trials: Option<TrialSummary>,
    /// Results per round, in order.
    pub rounds: Vec<RoundSummary>,
    /// The reason why the search stopped, as a clause.
    pub ended: String,
}

/// How many of some things a search has tried.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TriedCount {
    /// Those that it has tried.
    pub tried: u64,
    /// All that it knows.
    pub all: u64,
}

impl TriedCount {
    /// Counts one more.
    pub fn add(&mut self, is_tried: bool) {
        self.tried += u64::from(is_tried);
        self.all += 1;
    }

    /// Such as `3 of 40 sites`, or `all 40 sites`.
    pub fn describe(self, one: &str, many: &str) -> String {
        let all = counted(self.all, one, many);
        match self.tried == self.all && self.all > 1 {
            true => format!("all {all}"),
            false => format!("{} of {all}", thousands(self.tried)),
        }
    }

    fn sum<'a>(counts: impl Iterator<Item = &'a Self>) -> Self {
        counts.fold(Self::default(), |sum, it| Self {
            tried: sum.tried.saturating_add(it.tried),
            all: sum.all.saturating_add(it.all),
        })
    }
}

/// The faults that a search has tried alone, and at the moments of the system's reactions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrialSummary {
    /// The roles at which each class of faults was tried alone.
    pub singles: BTreeMap<String, TriedCount>,
    /// The reactions that had moments of their own.
    pub reactions: Vec<ReactionSummary>,
    /// The requests between the services of a stack, each with the classes of faults that suit it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub requests: BTreeMap<String, BTreeMap<String, TriedCount>>,
    /// Those that were repeated many times in a row without a delay while they got errors, and how often.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub undelayed_retries: BTreeMap<String, u32>,
}

/// The interruptions of a system's reaction to one class of faults.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReactionSummary {
    /// That class, or `no fault` for the steady state.
    pub fault: String,
    /// The moments at which each class of faults was tried.
    pub interruptions: BTreeMap<String, TriedCount>,
}

impl TrialSummary {
    /// A line for each request, with the faults that it has had, and one for each that was retried without a
    /// delay.
    pub fn request_lines(&self) -> impl Iterator<Item = String> {
        let retries = self.undelayed_retries.iter().map(|(request, count)| {
            format!(
                "{request}: retried {count} times in a row without a delay, while it got errors"
            )
        });
        let faults = self.requests.iter().map(|(request, faults)| {
            let tried = faults.iter().filter(|(_, count)| count.tried > 0);
            let tried = Vec::from_iter(tried.map(|(name, _)| name.as_str()));
            match (tried.len(), faults.len()) {
                (0, _) => format!("{request}: no fault yet"),
                (1, 1) => format!("{request}: {}", tried.concat()),
                (count, all) if count == all => format!("{request}: all {all} faults"),
                (count, all) => {
                    format!("{request}: {count} of {all} faults ({})", tried.join(", "))
                }
            }
        });
        faults.chain(retries)
    }
}

impl fmt::Display for TrialSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let interruptions = self
            .reactions
            .iter()
            .flat_map(|it| it.interruptions.values());
        write!(
            f,
            "{}, and {} of {}",
            TriedCount::sum(self.singles.values()).describe("single fault", "single faults"),
            TriedCount::sum(interruptions).describe("interruption", "interruptions"),
            counted(self.reactions.len() as u64, "reaction", "reactions"),
        )
    }
}

/// A system call in one calling context.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct CallSiteSummary {
    /// The file name of the program.
    pub program: String,
    /// The kind of call.
    pub syscall: String,
    /// The file of one of the calls.
    pub file: Option<String>,
    /// The server's port, for a call on a socket.
    pub port: Option<u16>,
    /// The ID that `site=` accepts.
    pub site: u32,
    /// The number of faults and crash states that the scenario allows there.
    pub faults: u64,
    /// How many of them the search has tried or queued.
    pub tried: u64,
}

impl CallSiteSummary {
    /// The call in words, such as `postgres fsync /data/wal`.
    #[must_use]
    pub fn describe(&self) -> String {
        // The driver of a store makes this call only to offer a place for a fault.
        if self.program == IDLE_PROGRAM {
            return "(while no work is in progress)".to_owned();
        }
        let target = match (&self.file, self.port) {
            (Some(file), _) => format!(" {file}"),
            (None, Some(port)) => format!(" port {port}"),
            (None, None) => String::new(),
        };
        format!("{} {}{target}", self.program, self.syscall)
    }
}

/// The progress of a search that tries faults at every call site.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExhaustiveSummary {
    /// The call sites that runs have reached.
    pub sites: u64,
    /// Those at which every planned fault has been judged in every context.
    pub sites_done: u64,
    /// The kills and power losses that have been judged.
    pub crash_states: u64,
    /// The errors of calls that have been judged.
    pub errors: u64,
    /// The known faults that have not been judged.
    pub left: u64,
}

impl fmt::Display for ExhaustiveSummary {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        use super::time::{counted, thousands};
        write!(
            out,
            "{} of {}, ",
            thousands(self.sites_done),
            counted(self.sites, "site", "sites")
        )?;
        out.write_str(&counted(self.crash_states, "crash state", "crash states"))?;
        if self.errors > 0 {
            write!(
                out,
                ", {}",
                counted(self.errors, "injected error", "injected errors")
            )?;
        }
        match self.left {
            0 => Ok(()),
            left => write!(out, ", {} left", counted(left, "fault", "faults")),
        }
    }
}

/// A published value that a search tried to maximize or minimize.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GoalSummary {
    /// `highest` or `lowest`, followed by the value's name.
    pub goal: String,
    /// The best value on any node; null if no node published it.
    pub value: Option<i64>,
}

/// The results of one search round.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RoundSummary {
    /// Distinct guest states reached by the end of the round.
    pub cells: u64,
    /// Coverage edges hit by the end of the round.
    pub coverage: u64,
    /// Branches in the round that violated a property.
    pub failed: u64,
}

/// A file that accompanies a report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Attachment")]
pub struct ReportAttachment {
    /// A description, such as `console of n1`.
    pub name: String,
    /// The path, absolute or relative to the report.
    pub path: String,
    /// The media type.
    pub content_type: String,
}
