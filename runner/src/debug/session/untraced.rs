//! Looks for the changes to a node's disks at which no fault can be injected.
//!
//! It compares the files at the start and at the end of a run with the operations that the tracer has seen.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use chaosrun_outcome::outcome::text::line;
use chaosrun_simulator::run::outside_changes::OutsideChangeProbe;
use chaosrun_simulator::run::outside_changes::host_files::host_files;
use chaosrun_simulator::run::probes::ThreadTransition;
use chaosrun_vmm::machine::{MachineProbe, ProbedThread};
use chaosrun_vmm::trace::CallKind;
use syscalls::Sysno;

use super::guest_calls::{GuestCaller, GuestFileStamp};
use super::node_files::NodeFileSystem;
use super::{DebugError, DebugSession};
use crate::crash_test::may_be_program;

/// The limit on the files that are compared.
const MAX_FILES: usize = 20_000;

/// A change to a disk at which no fault can be injected.
pub(crate) enum UntracedChange {
    /// The programs that use asynchronous I/O.
    Async(String),
    /// A description of a change that no traced operation explains.
    Unexplained(String),
    /// A relative name that the commands use for data, although it became the path of a host's file.
    HostFile(String),
    /// The disks have more files than are compared.
    TooManyFiles,
}

type FileListing = BTreeMap<PathBuf, GuestFileStamp>;

/// The files that some kinds of operation have hit.
#[derive(Default)]
struct TouchedFiles {
    inodes: BTreeSet<u64>,
    /// Those whose inode the tracer did not know.
    paths: BTreeSet<PathBuf>,
}

#[derive(Default)]
struct TracedChanges {
    contents: TouchedFiles,
    metadata: TouchedFiles,
    /// The paths that were created, removed or renamed.
    names: BTreeSet<PathBuf>,
    /// Whether the old path of a rename is unknown, because the kernel does not describe itself.
    lacks_sources: bool,
}

impl MachineProbe for TracedChanges {
    fn describes_calls(&self) -> bool {
        true
    }

    fn watches_stores(&self) -> bool {
        true
    }

    fn on_store(&mut self, thread: &ProbedThread<'_>) {
        self.contents.inodes.extend(thread.identity.details.inode);
    }

    fn on_transition(&mut self, thread: &mut ProbedThread<'_>) {
        let call = thread.identity.call.as_ref();
        let details = &thread.identity.details;
        let Some((kind, path)) =
            call.and_then(|it| Some((it.kind, Path::new(it.file.as_deref()?))))
        else {
            return;
        };
        let files = match kind {
            CallKind::Write | CallKind::Truncate => &mut self.contents,
            CallKind::Metadata => &mut self.metadata,
            CallKind::Create | CallKind::Rename | CallKind::Unlink => {
                self.lacks_sources |= kind == CallKind::Rename && details.source.is_none();
                self.names.extend(
                    details
                        .source
                        .iter()
                        .map(PathBuf::from)
                        .chain([path.to_owned()]),
                );
                return;
            }
            _ => return,
        };
        match details.inode {
            Some(inode) => files.inodes.insert(inode),
            None => files.paths.insert(path.to_owned()),
        };
    }
}

impl TracedChanges {
    fn has_named(&self, path: &Path) -> bool {
        path.ancestors().any(|it| self.names.contains(it))
    }

    /// Without an inode, a file that has got a new name may be any of those with a known path.
    fn has_touched(&self, files: &TouchedFiles, path: &Path, inode: u64) -> bool {
        let is_gone =
            |other: &PathBuf| self.lacks_sources || self.has_named(other) && other != path;
        files.inodes.contains(&inode)
            || files.paths.contains(path)
            || self.has_named(path) && files.paths.iter().any(is_gone)
    }

    /// What has happened to a file without a traced operation. `old` is its inode at the start.
    fn unexplained_change(
        &self,
        path: &Path,
        new: GuestFileStamp,
        old: Option<GuestFileStamp>,
    ) -> Option<&'static str> {
        let is_written = self.has_touched(&self.contents, path, new.inode);
        let has_metadata = self.has_touched(&self.metadata, path, new.inode);
        // `open` can empty a file, and a new file can get the inode of a removed one.
        let is_named = self.has_named(path);
        let has_new_contents = match old {
            Some(old) => old.size != new.size || old.modified != new.modified && !has_metadata,
            None => new.size > 0,
        };
        if new.is(libc::S_IFREG) && has_new_contents && !is_written && !(is_named && new.size == 0)
        {
            return Some("got new contents");
        }
        let has_new_rights = old.is_some_and(|old| (old.mode, old.owner) != (new.mode, new.owner));
        // A write can clear the set-user-ID bit.
        (has_new_rights && !has_metadata && !is_written && !is_named)
            .then_some("got another mode or owner")
    }

    fn first_unexplained(
        &self,
        before: &FileListing,
        after: &FileListing,
        mounts: &[String],
    ) -> Option<String> {
        let disk_of = |path: &Path| {
            mounts
                .iter()
                .filter(|it| path.starts_with(it))
                .max_by_key(|it| it.len())
        };
        let by_inode = BTreeMap::from_iter(
            before
                .iter()
                .map(|(path, it)| ((disk_of(path), it.inode), *it)),
        );
        let mut changes = after.iter().filter_map(|(path, new)| {
            if before.get(path).is_none_or(|old| old.inode != new.inode) && !self.has_named(path) {
                return Some((path, "appeared"));
            }
            let old = by_inode.get(&(disk_of(path), new.inode)).copied();
            Some((path, self.unexplained_change(path, *new, old)?))
        });
        let mut removed = before
            .keys()
            .filter(|path| !after.contains_key(*path) && !self.has_named(path));
        let removal = if self.lacks_sources {
            None
        } else {
            removed.next().map(|path| (path, "disappeared"))
        };
        let (path, what) = changes.next().or(removal)?;
        Some(format!("`{}` {what}", line(&path.to_string_lossy(), 200)))
    }
}

/// Returns `None` if there are too many files.
fn list_files(caller: &mut GuestCaller<'_>, mounts: &[String]) -> io::Result<Option<FileListing>> {
    // Stop all programs, so that the files belong together. There may be none.
    _ = caller.call(Sysno::kill, &[u64::MAX, libc::SIGSTOP as u64]);
    let mut files = FileListing::new();
    let mut waiting = Vec::from_iter(mounts.iter().map(PathBuf::from));
    while let Some(path) = waiting.pop() {
        if files.len() == MAX_FILES {
            return Ok(None);
        }
        let stamp = caller.stamp_at(&path, false)?;
        if stamp.is(libc::S_IFDIR) {
            waiting.extend(caller.children(&path)?);
        }
        // `bind` creates a socket's name, and no data is behind it.
        if !stamp.is(libc::S_IFSOCK) {
            files.insert(path, stamp);
        }
    }
    Ok(Some(files))
}

impl DebugSession<'_> {
    /// The mode of a file as a thread enters a call.
    fn mode_at(
        &mut self,
        node: usize,
        entry: &ThreadTransition,
        path: &Path,
    ) -> Result<Option<u32>, DebugError> {
        self.timeline.go_to(entry.at_ns)?;
        Ok(self.timeline.with_scratch_world(|world| {
            let caller = GuestCaller::attach(world, node, Some(entry.thread)).with_buffer();
            Ok(caller
                .and_then(|mut it| it.stamp_at(path, true))
                .ok()
                .map(|it| it.mode))
        })?)
    }

    /// Whether a disk has a program called `name` when that is last used, or at the end of the run.
    fn has_namesake(
        &mut self,
        node: usize,
        probe: &OutsideChangeProbe,
        name: &str,
    ) -> Result<bool, DebugError> {
        let plan = self.plan;
        for (path, last_use) in probe
            .namesakes
            .iter()
            .filter(|(path, _)| path.ends_with(name))
        {
            if let Some(entry) = last_use
                && may_be_program(name, self.mode_at(node, entry, path)?)
            {
                return Ok(true);
            }
            self.timeline.go_to(self.timeline.end_ns())?;
            let mode = self.file_mode(&plan.nodes[node].name, path)?;
            if mode.is_some() && may_be_program(name, mode) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The name of a host's file whose copy is changed, or which has a namesake on a disk.
    fn host_file_as_data(
        &mut self,
        node: usize,
        probe: &OutsideChangeProbe,
    ) -> Result<Option<String>, DebugError> {
        for (copy, name) in host_files(self.plan) {
            if probe.copies.contains(&(copy, true)) || self.has_namesake(node, probe, &name)? {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    fn files_at(
        &mut self,
        node: usize,
        at_ns: u64,
        mounts: &[String],
    ) -> Result<Option<FileListing>, DebugError> {
        self.timeline.go_to(at_ns)?;
        let listing = self.timeline.with_scratch_world(|world| {
            Ok(GuestCaller::spawn(world, node)
                .and_then(|mut caller| list_files(&mut caller, mounts)))
        })?;
        listing.map_err(|why| {
            DebugError::unavailable(format!("cannot list the files of a node: {why}"))
        })
    }

    fn unexplained_change(
        &mut self,
        node: usize,
        span: Range<u64>,
    ) -> Result<Option<UntracedChange>, DebugError> {
        // An overlay's files have other inodes in their status than in the kernel, and init writes there too.
        let mounts = Vec::from_iter(self.mounts(node).into_iter().filter(|it| it != "/"));
        if mounts.is_empty() {
            return Ok(None);
        }
        let before = self.files_at(node, span.start, &mounts)?;
        let traced =
            self.timeline
                .observe(node, span.clone(), TracedChanges::default(), &mut |_| false)?;
        let Some((before, after)) = before.zip(self.files_at(node, span.end, &mounts)?) else {
            return Ok(Some(UntracedChange::TooManyFiles));
        };
        let change = traced.get().first_unexplained(&before, &after, &mounts);
        Ok(change.map(UntracedChange::Unexplained))
    }

    /// Describes the first change to a mounted disk, since the nodes were ready, that is not traced as one.
    /// Adds the [routes](OutsideChangeProbe::routes) of this run to `routes`.
    pub(crate) fn untraced_change(
        &mut self,
        routes: &mut BTreeSet<u64>,
    ) -> Result<Option<UntracedChange>, DebugError> {
        let span = self.outcome.ready_ns.unwrap_or(0)..self.timeline.end_ns();
        for node in 0..self.plan.nodes.len() {
            let probe = OutsideChangeProbe::new(self.plan, node);
            let probe = self
                .timeline
                .observe(node, span.clone(), probe, &mut |_| false)?;
            let mut probe = std::mem::take(&mut *probe.get());
            routes.append(&mut probe.routes);
            if !probe.async_io.is_empty() {
                return Ok(Some(UntracedChange::Async(
                    Vec::from_iter(probe.async_io).join(", "),
                )));
            }
            if let Some(name) = self.host_file_as_data(node, &probe)? {
                return Ok(Some(UntracedChange::HostFile(name)));
            }
            // A fault changes files too.
            if self.outcome.faults.is_empty()
                && let Some(change) = self.unexplained_change(node, span.clone())?
            {
                return Ok(Some(change));
            }
        }
        Ok(None)
    }
}
