//! Guests in a plan: the programs that nodes run, with their files, environment and readiness
//! probes.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::container::ContainerSpec;
use super::model::{AddedFile, Artifact};
use super::workload::WorkloadSpec;

/// The source that a guest is built from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[schemars(rename = "Program")]
pub enum GuestSource {
    /// A cargo crate, which chaosrun builds.
    Crate {
        /// The package's sources.
        source: Artifact,
        /// The binary target.
        bin: String,
        /// Cargo features, sorted.
        features: Vec<String>,
        /// Whether the crate is built with SanitizerCoverage.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        sancov: bool,
    },
    /// A static executable.
    Binary {
        /// The executable file.
        file: Artifact,
    },
    /// A complete initial RAM disk.
    Initrd {
        /// The initrd file.
        file: Artifact,
    },
    /// A directory tree.
    Directory {
        /// The hashed directory.
        tree: Artifact,
    },
    /// Debian packages and their dependencies, unpacked into a directory tree.
    Packages {
        /// The sorted package list. An entry is `name`, `name=version`, `-name` for an exclusion,
        /// or `@suite`.
        packages: Vec<String>,
        /// The unpacked tree.
        tree: Artifact,
    },
    /// A container image.
    Image {
        /// The image archive.
        file: Artifact,
    },
    /// chaosrun's own program that runs a workload.
    Workload {
        /// The program's configuration.
        spec: Box<WorkloadSpec>,
    },
}

impl GuestSource {
    /// Whether the guest provides a node's entire root file system, of which a node can have only
    /// one.
    #[must_use]
    pub fn is_root_filesystem(&self) -> bool {
        !matches!(
            self,
            Self::Crate { .. } | Self::Binary { .. } | Self::Workload { .. }
        )
    }
}

/// Where a node stores its guest's root file system.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Root")]
pub enum RootStorage {
    /// On a disk for container images and large trees, if the kernel supports it; otherwise in
    /// memory.
    #[default]
    Auto,
    /// In the node's memory.
    Memory,
    /// On a shared read-only disk, with the node's writes held in its memory.
    Disk,
}

impl RootStorage {
    /// Whether this is the default, which plans omit.
    #[must_use]
    pub fn is_usual(&self) -> bool {
        *self == Self::Auto
    }
}

/// A program that nodes run, with its files and settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Guest")]
pub struct GuestSpec {
    /// The source of the program.
    pub program: GuestSource,
    /// The command to run inside a tree or initrd, with its arguments; empty for the default.
    pub command: Vec<String>,
    /// Additional arguments.
    pub args: Vec<String>,
    /// Environment variables.
    pub env: BTreeMap<String, String>,
    /// Files to add to the file system.
    pub files: Vec<AddedFile>,
    /// Whether init restarts the program when it exits.
    pub restart: RestartPolicy,
    /// The user to run as: a name, or IDs such as `1000:1000`. Root if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The working directory; `/` if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cwd: Option<String>,
    /// The probe with which init detects readiness. If absent, the guest reports readiness itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready: Option<ReadinessProbe>,
    /// The guests on the same node that must be ready before this one starts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs: Vec<String>,
    /// Where the root file system is stored.
    #[serde(default, skip_serializing_if = "RootStorage::is_usual")]
    pub root: RootStorage,
    /// The guest directory that contains test commands.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tests: Option<String>,
    /// Paths and glob patterns of files to copy from the node into the reports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub collect: Vec<String>,
    /// Whether `cpu` coverage is restricted to this guest and the others that set this flag.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub covered: bool,
    /// The time limit of each run of the probe's command.
    #[serde(default, skip_serializing_if = "super::compat::is_default")]
    pub ready_timeout_ns: Option<u64>,
    /// Whether placeholders in the guest's texts are left as they are.
    #[serde(default, skip_serializing_if = "super::compat::is_default")]
    pub literal: bool,
    /// The settings of a container image.
    #[serde(default, skip_serializing_if = "super::compat::is_default")]
    pub container: ContainerSpec,
}

impl GuestSpec {
    /// Whether an exit with code 0 means that the program has done its work and must not run again.
    #[must_use]
    pub fn may_complete(&self) -> bool {
        let is_job = matches!(
            self.ready,
            Some(ReadinessProbe::Started | ReadinessProbe::Completed)
        );
        (is_job || self.container.may_exit) && self.restart != RestartPolicy::Always
    }
}

/// How init detects that a guest is ready.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "GuestReady")]
pub enum ReadinessProbe {
    /// A process listens on this TCP port.
    Port(u16),
    /// This command exits with code 0.
    Command(Vec<String>),
    /// A process listens on this TCP port, and then this command exits with code 0.
    PortThenCommand(u16, Vec<String>),
    /// The program sends `READY=1` to `NOTIFY_SOCKET`, as it would under systemd.
    Notify,
    /// The program has started.
    Started,
    /// The program has exited with code 0.
    Completed,
}

/// Whether init restarts a program that exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RestartPolicy {
    /// Never restart.
    Never,
    /// Restart if the exit code is not 0.
    OnFailure,
    /// Always restart.
    Always,
}
