//! Asks a guest's kernel whether the changes that seem to be outside its mounted disks really are.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use chaosrun_simulator::internal::{
    ChangedObject, OutsideChangeProbe, ThreadTransition, host_files,
};
use syscalls::Sysno;

use super::guest_calls::GuestCaller;
use super::{DebugError, DebugSession};
use crate::crash_test::may_be_program;

/// A change to a disk at which no fault can be injected.
pub(crate) enum UntracedChange {
    /// The programs that use asynchronous I/O.
    Async(String),
    /// A description of the program and its way to the disk.
    Aliased(String),
    /// A relative name that the commands use for data, although it became the path of a host's file.
    HostFile(String),
}

/// What the replays of a search's timelines have established so far.
#[derive(Default)]
pub(crate) struct AliasAudit {
    /// The [routes](OutsideChangeProbe::routes) that they took.
    pub routes: BTreeSet<u64>,
    /// The device of each node's mount points.
    devices: BTreeMap<usize, BTreeMap<String, Vec<u8>>>,
}

/// The object's `st_dev`, which is the first field of its status. A new name has that of its directory.
fn read_device(mut caller: GuestCaller<'_>, object: &ChangedObject) -> io::Result<Vec<u8>> {
    let mut stat = |directory: u64, name: &[u8], flags: i32| {
        let (buffer, flags) = (caller.put_path(name)?, flags | libc::AT_EMPTY_PATH);
        caller.call(
            Sysno::newfstatat,
            &[directory, buffer, buffer, flags as u64],
        )
    };
    match object {
        ChangedObject::Descriptor(file) => stat(*file, &[], 0)?,
        ChangedObject::Path {
            directory,
            name,
            follows_link,
        } => {
            let slash = name
                .strip_suffix(b"/")
                .unwrap_or(name)
                .iter()
                .rposition(|byte| *byte == b'/');
            let parent = &name[..slash.map_or(0, |index| index + 1)];
            let flags = if *follows_link {
                0
            } else {
                libc::AT_SYMLINK_NOFOLLOW
            };
            stat(*directory, name, flags).or_else(|_| stat(*directory, parent, 0))?
        }
    };
    caller.get(8)
}

fn read_mode(mut caller: GuestCaller<'_>, path: &Path) -> io::Result<u32> {
    const ST_MODE: usize = 24;
    let buffer = caller.put_path(path.as_os_str().as_bytes())?;
    caller.call(Sysno::stat, &[buffer, buffer])?;
    let status = caller.get(ST_MODE as u64 + 2)?;
    Ok(u16::from_le_bytes([status[ST_MODE], status[ST_MODE + 1]]).into())
}

impl DebugSession<'_> {
    /// Makes calls in place of the one that a thread is entering.
    fn ask_at<T>(
        &mut self,
        node: usize,
        entry: &ThreadTransition,
        ask: impl Fn(GuestCaller<'_>) -> io::Result<T>,
    ) -> Result<io::Result<T>, DebugError> {
        self.timeline.go_to(entry.at_ns)?;
        Ok(self.timeline.with_scratch_world(|world| {
            let caller = GuestCaller::attach(world, node, Some(entry.thread)).with_buffer();
            Ok(caller.and_then(&ask))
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
        for mount in &probe.mounts {
            let path = Path::new(mount).join(name);
            if let Some((_, Some(entry))) = probe.namesakes.iter().find(|it| it.0 == path) {
                let mode = self.ask_at(node, entry, |caller| read_mode(caller, &path))?;
                if may_be_program(name, mode.ok()) {
                    return Ok(true);
                }
            }
            self.timeline.go_to(self.timeline.end_ns())?;
            let mode = self.file_mode(&plan.nodes[node].name, &path)?;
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
            let is_copy = |path: &[u8]| Path::new(OsStr::from_bytes(path)) == copy;
            let is_changed = probe.changes.iter().any(|change| {
                change
                    .file
                    .as_ref()
                    .is_some_and(|file| is_copy(file.as_bytes()))
                    || matches!(&change.object, ChangedObject::Path { name, .. } if is_copy(name))
            });
            if is_changed || self.has_namesake(node, probe, &name)? {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    /// Describes the first change to a mounted disk, since the nodes were ready, that is not traced as one.
    pub(crate) fn untraced_change(
        &mut self,
        audit: &mut AliasAudit,
    ) -> Result<Option<UntracedChange>, DebugError> {
        let aliased = |description| Ok(Some(UntracedChange::Aliased(description)));
        let span = self.outcome.ready_ns.unwrap_or(0)..self.timeline.end_ns();
        for node in 0..self.plan.nodes.len() {
            let probe = OutsideChangeProbe::new(self.plan, node);
            let probe = self
                .timeline
                .observe(node, span.clone(), probe, &mut |_| false)?;
            let mut probe = std::mem::take(&mut *probe.get());
            audit.routes.append(&mut probe.routes);
            if !probe.async_io.is_empty() {
                return Ok(Some(UntracedChange::Async(
                    Vec::from_iter(probe.async_io).join(", "),
                )));
            }
            if let Some(name) = self.host_file_as_data(node, &probe)? {
                return Ok(Some(UntracedChange::HostFile(name)));
            }
            let Some(first) = probe.changes.first() else {
                continue;
            };
            let devices = audit.devices.entry(node).or_default();
            probe.mounts.retain(|mount| !devices.contains_key(mount));
            for mount in probe.mounts {
                let object = ChangedObject::Path {
                    directory: libc::AT_FDCWD as u64,
                    name: format!("{mount}/.").into_bytes(),
                    follows_link: true,
                };
                let entry = probe.inside_call.as_ref().unwrap_or(&first.entry);
                let Ok(device) = self.ask_at(node, entry, |it| read_device(it, &object))? else {
                    return aliased(format!(
                        "may reach `{mount}` by another path: its device is unknown"
                    ));
                };
                devices.insert(mount, device);
            }
            // A thread can be killed while it is asked, so one answer stands for similar changes.
            let mut answered = BTreeMap::new();
            for change in probe.changes {
                let device =
                    self.ask_at(node, &change.entry, |it| read_device(it, &change.object))?;
                if devices.values().any(|it| Some(it) == device.as_ref().ok()) {
                    return aliased(change.description);
                }
                *answered.entry(change.description).or_insert(false) |= device
                    .err()
                    .is_none_or(|error| error.raw_os_error().is_some());
            }
            if let Some((change, _)) = answered.iter().find(|(_, is_answered)| !**is_answered) {
                return aliased(format!("{change}, whose device is unknown"));
            }
        }
        Ok(None)
    }
}
