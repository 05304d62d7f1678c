//! Guests: programs with what comes with them.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::model::{AddedFile, Artifact};

/// What a guest is made of.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[schemars(rename = "Program")]
pub enum GuestSource {
    /// A cargo crate, which chaosrun builds.
    Crate {
        /// The package's sources.
        source: Artifact,
        /// Which binary.
        bin: String,
        /// Cargo features, sorted.
        features: Vec<String>,
        /// Whether it is built with SanitizerCoverage.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        sancov: bool,
    },
    /// A static executable.
    Binary {
        /// The file.
        file: Artifact,
    },
    /// A whole initial RAM disk.
    Initrd {
        /// The file.
        file: Artifact,
    },
    /// A directory tree.
    Directory {
        /// The tree.
        tree: Artifact,
    },
    /// Debian packages with what they depend on, as a directory tree.
    Packages {
        /// Their names, some with a version behind `=`, and with a `-` in front those that are left out;
        /// sorted.
        packages: Vec<String>,
        /// The tree.
        tree: Artifact,
    },
    /// The image of a container.
    Image {
        /// The archive that it is saved in.
        file: Artifact,
    },
}

impl GuestSource {
    /// Whether it is all of a node's file system, of which there can be only one.
    #[must_use]
    pub fn is_root_filesystem(&self) -> bool {
        !matches!(self, Self::Crate { .. } | Self::Binary { .. })
    }
}

/// Where a node has its guest's file system.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Root")]
pub enum RootStorage {
    /// On a disk if it is large, or an image, and the kernel can have it there; else in memory.
    #[default]
    Auto,
    /// In its memory.
    Memory,
    /// On a disk that is shared, with what the node writes in its memory.
    Disk,
}

impl RootStorage {
    /// Whether it is what guests have unless they say otherwise.
    #[must_use]
    pub fn is_usual(&self) -> bool {
        *self == Self::Auto
    }
}

/// A program with what comes with it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Guest")]
pub struct GuestSpec {
    /// What it is made of.
    pub program: GuestSource,
    /// The program inside of a tree or initrd, with arguments; empty for the default.
    pub command: Vec<String>,
    /// Arguments.
    pub args: Vec<String>,
    /// Environment.
    pub env: BTreeMap<String, String>,
    /// Files to add.
    pub files: Vec<AddedFile>,
    /// What init does when it exits.
    pub restart: RestartPolicy,
    /// Who runs it: a name, or two numbers as in `1000:1000`; none is root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The directory that it starts in; none is `/`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cwd: Option<String>,
    /// How the node's init finds out that it is ready; none if it says so itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready: Option<ReadinessProbe>,
    /// The guests on its node that have to be ready before it starts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs: Vec<String>,
    /// Where its file system is.
    #[serde(default, skip_serializing_if = "RootStorage::is_usual")]
    pub root: RootStorage,
    /// The directory in it with the test commands that its nodes run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tests: Option<String>,
    /// Paths and patterns of its nodes' files that are in the reports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub collect: Vec<String>,
    /// Whether it is one of the guests to which the coverage `cpu` is confined.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub covered: bool,
}

/// How to find out that a guest is ready.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "GuestReady")]
pub enum ReadinessProbe {
    /// Something listens at this TCP port.
    Port(u16),
    /// This command, with its arguments, ends with code 0.
    Command(Vec<String>),
    /// Something listens at this TCP port, and then this command ends with code 0.
    PortThenCommand(u16, Vec<String>),
    /// It tells so as to systemd: `READY=1` to the socket that `NOTIFY_SOCKET` names.
    Notify,
}

/// What init does when a program exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RestartPolicy {
    /// Nothing.
    Never,
    /// Starts it again if the exit code is not 0.
    OnFailure,
    /// Starts it again.
    Always,
}
