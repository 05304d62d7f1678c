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
    /// An `open` that neither creates nor empties its file.
    Open,
    /// A change of a file's mode, owner, times or extended attributes.
    Metadata,
    /// Not a call, but a store to a shared mapping of a file.
    Store,
    /// The middle of a write that covers several pages.
    PartialWrite,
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
            Self::Open => "open",
            Self::Metadata => "metadata",
            Self::Store => "store",
            Self::PartialWrite => "partial-write",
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
        matches!(self, Self::Read | Self::Create) || self.must_be_named()
    }

    /// Whether only a trap that names this kind matches it, because finding its site costs too much.
    const fn must_be_named(self) -> bool {
        matches!(
            self,
            Self::Open | Self::Metadata | Self::Store | Self::PartialWrite
        )
    }

    /// Whether the call changes a file or directory.
    pub const fn is_change(self) -> bool {
        use CallKind::{Create, Metadata, Rename, Store, Truncate, Unlink, Write};
        matches!(
            self,
            Write | Rename | Unlink | Truncate | Create | Metadata | Store
        )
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

/// Converts between the site of a write and that of its middle.
pub const fn partial_write_site(site: u32) -> u32 {
    !site
}

/// A system call of a guest program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TracedCall {
    /// What the call does.
    pub kind: CallKind,
    /// The file name of the executable.
    pub program: Arc<str>,
    /// The file's absolute path, or the new path of a rename.
    pub file: Option<Arc<str>>,
    /// The server's port, on both sides of a connection.
    pub port: Option<u16>,
    /// A hash of the calling context, which is equal across nodes, restarts and runs.
    pub site: u32,
}

impl TracedCall {
    /// Whether the call is on the client's end of a connection. Only the sites of model 4 and later say so.
    #[must_use]
    pub const fn is_on_client_socket(&self) -> bool {
        self.port.is_some() && self.site & 1 == 1
    }
}

/// What the tracer knows about a running thread. The IDs are not those that the guest uses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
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
    pub call: Option<TracedCall>,
    /// What else is known about that call's file.
    pub details: FileDetails,
}

/// What a probe learns about a call's file, if the kernel describes its structures.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileDetails {
    /// `None` if the file does not exist, or is not cached.
    pub inode: Option<u64>,
    /// The old path of a rename or link.
    pub source: Option<String>,
    /// The address of a store.
    pub address: u64,
    /// The offset of a store in the file.
    pub offset: u64,
}

/// The properties of a call that decide which faults fit it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallTraits {
    /// Whether a read or write can end early, at a page boundary.
    pub spans_pages: bool,
    /// Whether it fails, at least in part, on a full disk.
    pub needs_space: bool,
    /// Whether it returns a descriptor.
    pub opens: bool,
    /// Whether it is a write that also syncs its data.
    pub syncs_write: bool,
    /// For a trapped partial write, the time since it began. A trap must be armed before that.
    pub elapsed_ns: u64,
    /// The other end of a connection, if the program knows it.
    #[serde(default)]
    pub peer: Option<std::net::Ipv4Addr>,
}

/// A call that was observed or trapped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
    /// The call's traits.
    #[serde(default)]
    pub traits: CallTraits,
    /// The request that a client sends with it.
    #[serde(default)]
    pub request: Option<super::TracedRequest>,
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
    pub fn at_edge(edge: u32) -> Self {
        Self {
            phase: CallPhase::After,
            kinds: vec![CallKind::Edge.name().to_owned()],
            site: Some(edge),
            ..Self::default()
        }
    }

    pub(super) fn edge(&self) -> Option<u32> {
        let site = self.site?;
        (self.kinds == [CallKind::Edge.name()]).then_some(site)
    }

    pub(super) fn selects(&self, kind: CallKind, phase: CallPhase) -> bool {
        let is_named = |name: &String| name == kind.name() || name == "sync" && kind.is_sync();
        let is_implied = !kind.is_optional() || self.site.is_some() && !kind.must_be_named();
        self.phase == phase
            && (self.kinds.is_empty() && is_implied || self.kinds.iter().any(is_named))
    }

    /// `opened_as` is the path that the program used for the file, which patterns match too.
    pub(super) fn matches(
        &self,
        call: &TracedCall,
        opened_as: Option<&str>,
        phase: CallPhase,
    ) -> bool {
        let glob_matches = |pattern: &Option<String>, text: Option<&str>| match (pattern, text) {
            (Some(pattern), Some(text)) => {
                glob::Pattern::new(pattern).is_ok_and(|glob| glob.matches(text))
            }
            (pattern, _) => pattern.is_none(),
        };
        self.selects(call.kind, phase)
            // Otherwise the edges that happen to be observed would change the run.
            && (call.kind == CallKind::Edge) == self.edge().is_some()
            && self.site.is_none_or(|site| site == call.site)

            && (self.port.is_none() || self.port == call.port)
            && glob_matches(&self.program, Some(&call.program))
            && (glob_matches(&self.file, call.file.as_deref()) || glob_matches(&self.file, opened_as))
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
    pub drops_pages: bool,
    /// A read or write transfers only about half of its data.
    pub is_short: bool,
    /// The file's disk is full from this call on, for a while.
    pub fills_disk: bool,
}
