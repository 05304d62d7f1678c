//! Containers in a plan, and what connects them: start order and shared volumes.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The name of the node that stores shared volumes, and of the network that leads to it. They come
/// last in a plan and are in no node set, so no fault affects them.
pub const VOLUME_NODE: &str = "shared-volumes";
/// The directory in which images have their test commands.
pub const TESTS_DIRECTORY: &str = "/opt/antithesis/test/v1";

/// The settings of a guest that is a container image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ContainerSpec {
    /// The image to take from an archive that has several.
    pub tag: Option<String>,
    /// Additional groups, by name or ID.
    pub groups: Vec<String>,
    /// Whether PID 1 is a process that reaps orphans and forwards signals.
    pub init: bool,
    /// The number of the signal that replaces the image's `StopSignal`.
    pub stop_signal: Option<i32>,
    /// The time that a drawn restart gives it to exit after that signal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_grace_ns: Option<u64>,
    /// Commands that run in the container each time it has started.
    pub post_start: Vec<PostStartCommand>,
    /// The properties of the image that the rest of the plan depends on.
    pub facts: ImageFacts,
    /// Resource limits, by Docker's names for them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub limits: BTreeMap<String, ResourceLimit>,
    /// Whether exiting with code 0 completes it, although it has inherited the image's health check.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_exit: bool,
    /// Whether it can write only to its mounts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
}

/// The values of a resource limit. -1 means unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ResourceLimit {
    /// The limit that applies.
    pub soft: i64,
    /// The ceiling to which a program may raise it.
    pub hard: i64,
}

/// The access to a bind mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum BindAccess {
    /// Writes fail.
    ReadOnly,
    /// Writes change the node's own copy.
    Writable,
}

/// A directory of a node that appears at a second path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BindMount {
    /// The existing directory.
    pub source: String,
    /// The mount point.
    pub mount: String,
    /// Whether writes through the mount point fail.
    pub read_only: bool,
}

/// A name that resolves on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExtraHost {
    /// The host name.
    pub name: String,
    /// An IPv4 address, or the name of a node.
    pub target: String,
}

/// The properties of a container image that affect a plan.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ImageFacts {
    /// The paths of its `Volumes`.
    pub volumes: Vec<String>,
    /// The command of its `Healthcheck`; empty if it has none.
    pub health_command: Vec<String>,
    /// The time limit of that command.
    pub health_timeout_ns: Option<u64>,
    /// Whether it has test commands in Antithesis's directory.
    pub has_tests: bool,
    /// Whether it was made for Antithesis.
    pub is_for_antithesis: bool,
    /// Whether only test commands that the scenario adds say so.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_only_added_tests: bool,
}

/// A command that runs in a container after its start. Absent settings are the container's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PostStartCommand {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// The user to run as.
    pub user: Option<String>,
    /// The working directory.
    pub cwd: Option<String>,
    /// Additional environment variables.
    pub env: BTreeMap<String, String>,
}

/// A state of another node that a node's programs wait for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeDependency {
    /// The other node.
    pub node: String,
    /// The state that it must have reached once.
    pub condition: StartCondition,
    /// The time that must have passed since.
    pub delay_ns: u64,
}

/// A state in the start-up of a node.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum StartCondition {
    /// All of its programs have started.
    Started,
    /// It is ready.
    Healthy,
    /// All of its programs have exited with code 0.
    Completed,
}

/// A mount of a shared volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SharedMount {
    /// The volume's name, optionally followed by `/` and a directory in it.
    pub source: String,
    /// The mount point.
    pub mount: String,
    /// Whether this node can only read it.
    pub read_only: bool,
}

/// The number of a signal on x86-64 Linux, from a form that Docker accepts: `SIGINT`, `int`, `2` or
/// `SIGRTMIN+3`.
#[must_use]
pub fn signal_number(text: &str) -> Option<i32> {
    const NAMES: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD \
                         CONT STOP TSTP TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";
    let text = text.to_ascii_uppercase();
    let name = text.strip_prefix("SIG").unwrap_or(&text);
    let real_time = |prefix, base: i32| match name.strip_prefix(prefix)? {
        "" => Some(base),
        offset => base.checked_add(offset.parse().ok()?),
    };
    let named = (1..)
        .zip(NAMES.split(' '))
        .find_map(|(number, known)| (known == name).then_some(number));
    let number = named
        .or(real_time("RTMIN", 34))
        .or(real_time("RTMAX", 64))
        .or(text.parse().ok());
    number.filter(|number| (1..=64).contains(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_have_the_numbers_of_linux() {
        let valid = [
            "SIGQUIT",
            "int",
            "9",
            "SIGWINCH",
            "SYS",
            "SIGRTMIN+3",
            "RTMAX-1",
        ];
        assert_eq!(
            valid.map(signal_number),
            [3, 2, 9, 28, 31, 37, 63].map(Some)
        );
        assert_eq!(
            ["", "0", "65", "SIG9", "RTMAX+1"].map(signal_number),
            [None; 5]
        );
    }
}
