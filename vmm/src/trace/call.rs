//! Descriptions of traced calls, and the traps that select them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::time::VirtTime;

/// How long a trap stops a machine, in nanoseconds. The caller learns of a trap within this time, and must
/// act exactly at its end, so that the result does not depend on where windows end.
pub const TRAP_STOP_NS: u64 = 100_000;

/// What a system call does. `write` on a socket, for example, is [`Self::Send`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
#[allow(missing_docs, reason = "the variants are named after system calls")]
pub enum CallKind {
    Fsync,
    Fdatasync,
    /// `sync`, `syncfs` or `msync`.
    Sync,
    Write,
    Rename,
    Unlink,
    Truncate,
    Lock,
    Send,
    Receive,
    Connect,
    Accept,
    /// Not a call, but a coverage edge that the thread has taken. The site is the edge's ID.
    Edge,
    Read,
    /// A call that may create a file or directory, or empty a file as it opens it.
    Create,
    /// A `lock` call that releases its lock. Before model 3, it is [`Self::Lock`].
    Unlock,
}

impl CallKind {
    /// The kind's name in scenarios.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Fsync => "fsync",
            Self::Fdatasync => "fdatasync",
            Self::Sync => "sync",
            Self::Write => "write",
            Self::Rename => "rename",
            Self::Unlink => "unlink",
            Self::Truncate => "truncate",
            Self::Lock | Self::Unlock => "lock",
            Self::Send => "send",
            Self::Receive => "receive",
            Self::Connect => "connect",
            Self::Accept => "accept",
            Self::Edge => "edge",
            Self::Read => "read",
            Self::Create => "create",
        }
    }

    /// Whether the call makes earlier writes durable.
    pub const fn is_sync(self) -> bool {
        matches!(self, Self::Fsync | Self::Fdatasync | Self::Sync)
    }

    /// Whether the call takes or releases a file lock.
    pub const fn is_lock(self) -> bool {
        matches!(self, Self::Lock | Self::Unlock)
    }

    /// Whether such calls are observed and trapped only on request. They are frequent, and few faults apply.
    pub(super) const fn is_optional(self) -> bool {
        matches!(self, Self::Read | Self::Create)
    }

    /// The phase in which the call is observed. Calls that wait for a peer matter only once they succeed.
    pub(super) const fn observed_phase(self) -> CallPhase {
        match self {
            Self::Receive | Self::Accept => CallPhase::After,
            _ => CallPhase::Before,
        }
    }
}

/// A point in the course of a call.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CallPhase {
    /// The kernel has not seen the call.
    #[default]
    Before,
    /// The disk is about to complete its flush with this number, counted from one since the call began.
    Flush(u8),
    /// The call has succeeded, but the program has not seen its result.
    After,
}

/// A system call of a guest program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TracedCall {
    /// What the call does.
    pub kind: CallKind,
    /// The file name of the executable.
    pub program: Arc<str>,
    /// The file's absolute path when it was opened, or the new path of a rename.
    pub file: Option<Arc<str>>,
    /// The server's port, on both sides of a connection.
    pub port: Option<u16>,
    /// A hash of the calling context, which is equal across nodes, restarts and runs.
    pub site: u32,
}

/// What the tracer knows about a running thread. The IDs are not those that the guest uses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ThreadIdentity {
    /// Distinguishes the threads that exist at one time.
    pub thread: u64,
    /// Distinguishes the processes of one boot.
    pub process: u64,
    /// The file name of the executable; empty for init.
    pub program: Arc<str>,
    /// The path of the open file whose descriptor is in the register of a call's first argument.
    pub file: Option<Arc<str>>,
    /// The traced call that the thread is making, if the probe asks for it.
    #[doc(hidden)]
    pub call: Option<TracedCall>,
    /// The process's open files by descriptor, if that call can pass them to another program.
    #[doc(hidden)]
    pub passable_files: Vec<(u32, Arc<str>)>,
}

/// A call that was observed or trapped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CallEvent {
    /// The index of the node.
    pub node: usize,
    /// The world time.
    pub time: VirtTime,
    /// The call.
    pub call: TracedCall,
    /// How far the call has got.
    pub phase: CallPhase,
    /// At a flush, the number of disk pages that a power loss would revert.
    pub unflushed_pages: u64,
    /// The IDs of the traps that fired. The machine is stopped if there are any.
    pub traps: Vec<u64>,
}

/// A request to stop a machine at one call. It survives restarts, and is removed when it fires.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CallTrap {
    /// Where in the call to stop.
    pub phase: CallPhase,
    /// The [names](CallKind::name) of the kinds to match, or empty for all. `sync` matches every sync.
    pub kinds: Vec<String>,
    /// A glob pattern for the program.
    pub program: Option<String>,
    /// A glob pattern for the file, in which `*` also matches `/`.
    pub file: Option<String>,
    /// The port to match.
    pub port: Option<u16>,
    /// The site to match.
    pub site: Option<u32>,
    /// The number of matching calls to let pass first.
    pub skip: u64,
}

impl CallTrap {
    /// A trap at a coverage edge.
    #[doc(hidden)]
    pub fn at_edge(edge: u32) -> Self {
        Self {
            phase: CallPhase::After,
            kinds: vec![CallKind::Edge.name().to_owned()],
            site: Some(edge),
            ..Self::default()
        }
    }

    pub(super) fn edge(&self) -> Option<u32> {
        self.site.filter(|_| self.kinds == [CallKind::Edge.name()])
    }

    pub(super) fn matches(&self, call: &TracedCall, phase: CallPhase) -> bool {
        let is_named =
            |name: &String| name == call.kind.name() || name == "sync" && call.kind.is_sync();
        let glob_matches = |pattern: &Option<String>, text: Option<&str>| match (pattern, text) {
            (Some(pattern), Some(text)) => {
                glob::Pattern::new(pattern).is_ok_and(|glob| glob.matches(text))
            }
            (pattern, _) => pattern.is_none(),
        };
        self.phase == phase
            // Otherwise the edges that happen to be observed would change the run.
            && (call.kind == CallKind::Edge) == self.edge().is_some()
            && self.site.is_none_or(|site| site == call.site)
            && (self.kinds.is_empty() && (self.site.is_some() || !call.kind.is_optional())
                || self.kinds.iter().any(is_named))
            && (self.port.is_none() || self.port == call.port)
            && glob_matches(&self.program, Some(&call.program))
            && glob_matches(&self.file, call.file.as_deref())
    }
}

/// What happens to a trapped call when its machine continues.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CallFate {
    /// The calling thread first sleeps this long, rounded up to milliseconds.
    pub hold_ns: u64,
    /// The call returns this error. If it was trapped before it ran, it has no effect.
    pub errno: Option<u16>,
    /// A sync with an `errno` starts to write its pages, and the disk fails the first request. Linux then
    /// marks those pages clean.
    #[doc(hidden)]
    pub drops_pages: bool,
    /// A write transfers only half of its data.
    #[doc(hidden)]
    pub is_short: bool,
}
