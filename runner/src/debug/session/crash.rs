//! Replays the last crash or failed call of a run, to explain it in terms of files.

use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use chaosrun_language::plan::fault::CallTrigger;
use chaosrun_language::plan::workload::STORE_EVENT;
use chaosrun_outcome::outcome::event::{FaultStage, InjectedFault, NodeLifecycle, RunEventKind};
use chaosrun_outcome::outcome::text::line;
use chaosrun_vmm::trace::{CallKind, CallPhase, TRAP_STOP_NS, partial_write_site};
use serde::Deserialize;
use syscalls::Sysno;

use super::file_calls::{FileCall, remove_chatter};
use super::guest_calls::{GuestCaller, call_number};
use super::node_files::NodeFileSystem;
use super::{DebugError, DebugSession, StackFrame};
use crate::debug::crash::{
    CrashStory, FileAction, FileAttribute, FileOperation, StorageFault, SurvivingFiles,
    assign_fates, follow_renames, unsynced_directories,
};

/// The operations that are examined before a fault, and after a failed call.
const MAX_BEFORE: usize = 300;
const MAX_AFTER: usize = 5;
/// The limits on the operations of a run without faults, and on the files that are listed after a power loss.
const MAX_OPERATIONS: usize = 100_000;
const MAX_FILES: usize = 3_000;
/// So much of a hole is compared with zeros.
const MAX_HOLE_BYTES: u64 = 1 << 20;
/// How long the reaction to a failed call is followed.
const REACTION_NS: u64 = 100_000_000;
/// Frames with these prefixes belong to a language's library.
const LIBRARIES: [&str; 12] = [
    "std::",
    "<std::",
    "<&std::",
    "core::",
    "<core::",
    "rustix::",
    "os.",
    "syscall.",
    "internal/",
    "runtime",
    "bufio.",
    "_",
];

/// The last fault on the storage of a node, with what a replay needs to inject it at the same call.
pub(crate) struct ExplainedCrash {
    pub story: CrashStory,
    pub node: usize,
    /// The name of the fault in the plan.
    pub source: String,
    calls: Vec<FileCall>,
    entries: SiteEntries,
    phase: CallPhase,
    ready_ns: u64,
}

/// The time and site of every call. A trigger also counts those that a story omits, such as failed ones.
type SiteEntries = Vec<(u64, u32)>;

impl ExplainedCrash {
    /// When and in which thread the operation with this index returned, and the trigger that reaches the
    /// fault's call from there, however long that takes.
    pub fn trigger_after(&self, index: usize) -> Option<((u64, u64), CallTrigger)> {
        let hit = self.story.hit.min(self.calls.len().checked_sub(1)?);
        let is_after = self.phase == CallPhase::After;
        let target = self.calls[..=hit].iter().rfind(|it| it.call.is_some())?;
        let call = target.call.as_ref()?;
        let from = &self.calls[index];
        let span = from.entry.at_ns + 1..=target.entry.at_ns;
        let is_counted = |(at_ns, site): &&(u64, u32)| *site == call.site && span.contains(at_ns);
        let trigger = CallTrigger {
            syscalls: vec![call.kind.name().to_owned()],
            after: is_after,
            flush: if let CallPhase::Flush(flush) = self.phase {
                Some(flush)
            } else {
                None
            },
            program: None,
            file: None,
            port: None,
            site: Some(call.site),
            nth: Some(self.entries.iter().filter(is_counted).count() as u64).filter(|n| *n > 0)?,
            start_ns: (from.returned_ns? + 1).checked_sub(self.ready_ns)?,
            on: "all".to_owned(),
            times: 1,
        };
        Some(((from.returned_ns?, from.entry.thread), trigger))
    }
}

fn detail(fault: &InjectedFault, key: &str) -> Option<String> {
    Some(fault.details.named.get(key)?.as_str()?.to_owned())
}

/// A fault's kind, its phase, and the site of the call that it has interrupted.
fn classify(fault: &InjectedFault) -> (StorageFault, CallPhase, Option<u32>) {
    let call = fault.details.named.get("call").cloned().unwrap_or_default();
    let phase = CallPhase::deserialize(&call["phase"]).unwrap_or(CallPhase::After);
    let is_partial = call["syscall"] == CallKind::PartialWrite.name();
    let site = match call["site"].as_u64() {
        _ if phase == CallPhase::After => None,
        Some(site) if is_partial => Some(partial_write_site(site as u32)),
        site => site.map(|site| site as u32),
    };
    let kind = match (&*fault.name, detail(fault, "error")) {
        (_, Some(error)) => StorageFault::Error(error),
        ("process-kill", _) if is_partial => StorageFault::KillInWrite,
        ("process-kill", _) => StorageFault::Kill,
        _ => StorageFault::PowerLoss {
            is_during: is_partial || matches!(phase, CallPhase::Flush(_)),
        },
    };
    (kind, phase, site)
}

const fn is_lookup(call: &FileCall) -> bool {
    matches!(call.operation.action, FileAction::Read | FileAction::Open)
}

/// An inlined function has only a short name, so its source shows where it belongs.
const LIBRARY_SOURCES: [&str; 5] = ["/rustc/", "sysdeps/", "/rustix-", "/nix-", "/memmap2-"];

/// A source line without the directories of the machine that built it. That of a crate names its version.
fn short_place(place: &str) -> &str {
    let in_registry = place
        .split_once("/registry/src/")
        .and_then(|(_, rest)| rest.split_once('/'));
    match in_registry {
        Some((_, rest)) => rest,
        None => place.rfind("/src/").map_or(place, |at| &place[at + 1..]),
    }
}

/// The innermost frame of the program's own code.
fn own_frame(frames: &[StackFrame]) -> Option<String> {
    frames.iter().find_map(|frame| {
        let function = frame
            .function
            .as_deref()
            .filter(|name| !LIBRARIES.iter().any(|it| name.starts_with(it)))?;
        let place = frame
            .place
            .as_deref()
            .filter(|place| !LIBRARY_SOURCES.iter().any(|it| place.contains(it)));
        let place = place.map(short_place);
        let function = function
            .split_once('<')
            .map(|it| it.0)
            .filter(|name| !name.is_empty())
            .unwrap_or(function);
        // C++ names include their parameters. In Go's, parentheses enclose the receiver.
        let function = function
            .split('(')
            .next()
            .filter(|name| name.contains("::") && !name.ends_with(':'))
            .unwrap_or(function);
        match place {
            Some(place) => Some(format!("`{}`, {}", line(function, 80), line(place, 80))),
            // The symbols of C are mostly those of its library.
            None => (frame.place.is_none() && function.contains("::"))
                .then(|| format!("`{}`", line(function, 80))),
        }
    })
}

/// Lists the files below `mounts`, and reads what has become of each write.
fn read_survivors(
    caller: &mut GuestCaller<'_>,
    mounts: &[String],
    operations: &[FileOperation],
) -> io::Result<SurvivingFiles> {
    let mut files = SurvivingFiles::default();
    let mut waiting = Vec::from_iter(mounts.iter().map(PathBuf::from));
    waiting.extend(
        operations
            .iter()
            .filter(|it| it.handle.is_some())
            .map(|it| PathBuf::from(&it.path)),
    );
    while let Some(path) = waiting.pop_if(|_| files.names.len() < MAX_FILES) {
        let name = path.to_string_lossy().into_owned();
        let stamp = (!files.names.contains_key(&name)).then(|| caller.stamp_at(&path, false));
        let Some(Ok(stamp)) = stamp else {
            continue;
        };
        let handle = caller.handle_at(path.as_os_str().as_bytes())?;
        files.sizes.insert(handle.clone(), stamp.size);
        for attribute in [FileAttribute::Mode, FileAttribute::Owner] {
            files.attributes.extend(
                stamp
                    .attribute(attribute)
                    .map(|it| ((handle.clone(), attribute), it)),
            );
        }
        files.names.insert(name, handle);
        if stamp.is(libc::S_IFDIR) {
            waiting.splice(..0, caller.children(&path)?);
        }
    }
    files.is_complete = waiting.is_empty();
    for (index, operation) in operations.iter().enumerate() {
        let name = files
            .names
            .iter()
            .find(|(_, handle)| Some(*handle) == operation.handle.as_ref());
        let range = match &operation.action {
            FileAction::Write { offset, data, .. } => offset.map(|it| (it, data.len() as u64)),
            FileAction::Space { offset, length, .. } => {
                Some((*offset, MAX_HOLE_BYTES.min(*length)))
            }
            _ => None,
        };
        if let (Some((offset, length)), Some((name, _))) = (range, name) {
            let path = caller.put_path(name.as_bytes())?;
            let file = caller.call(Sysno::open, &[path, libc::O_NONBLOCK as u64])?;
            files
                .ranges
                .insert(index, caller.read_at(file, offset, length)?);
            caller.call(Sysno::close, &[file])?;
        }
    }
    Ok(files)
}

impl DebugSession<'_> {
    /// The last kill, power loss or failed call before the failure on a node with a disk, and its time.
    pub(super) fn last_storage_fault(&self) -> Option<(u64, usize, InjectedFault)> {
        let failure_ns = self.failure_ns().unwrap_or(u64::MAX);
        self.outcome
            .events
            .iter()
            .rev()
            .filter(|event| event.vtime_ns <= failure_ns)
            .find_map(|event| {
                let RunEventKind::Fault(record) = &event.kind else {
                    return None;
                };
                let fault = &record.fault;
                let kinds = ["kill", "power-loss", "process-kill", "call-error"];
                let caller = fault
                    .details
                    .named
                    .get("call")
                    .and_then(|call| call["node"].as_str());
                let node = self
                    .node(caller.or(fault.affected_nodes.first().map(String::as_str))?)
                    .ok()?;
                let is_wanted =
                    kinds.contains(&&*fault.name) && fault.details.stage == Some(FaultStage::Begin);
                (is_wanted && !self.mounts(node).is_empty())
                    .then(|| (event.vtime_ns, node, fault.clone()))
            })
    }

    fn has_started_check(&self, at_ns: u64) -> bool {
        let mut earlier = self.outcome.events.iter().filter(|it| it.vtime_ns < at_ns);
        earlier.any(|event| match &event.kind {
            RunEventKind::Guest { name, details } => {
                name == STORE_EVENT && details["what"] == "`check`"
            }
            _ => false,
        })
    }

    /// When the node next had this state.
    pub(super) fn next_change(
        &self,
        node: usize,
        from_ns: u64,
        wanted: NodeLifecycle,
    ) -> Option<u64> {
        let events = self
            .outcome
            .events
            .iter()
            .filter(|event| event.vtime_ns >= from_ns);
        let mut own =
            events.filter(|event| event.node.as_ref() == Some(&self.plan.nodes[node].name));
        let change = own.find(
            |event| matches!(event.kind, RunEventKind::Node { state, .. } if state == wanted),
        );
        Some(change?.vtime_ns)
    }

    /// Reads the files through the first program of the next boot, before it runs.
    fn survivors(
        &mut self,
        node: usize,
        crash_ns: u64,
        operations: &[FileOperation],
    ) -> Result<Option<SurvivingFiles>, DebugError> {
        let Some(boot_ns) = self.next_change(node, crash_ns, NodeLifecycle::Restarted) else {
            return Ok(None);
        };
        self.timeline.go_to(boot_ns + 1)?;
        let end_ns = self.timeline.boot_span(node).end;
        let mounts = self.mounts(node);
        let Some(start) = self
            .timeline
            .find_transition(node, end_ns, |it| call_number(it) == Some(Sysno::execve))?
        else {
            return Ok(None);
        };
        self.timeline.go_to(start.at_ns)?;
        Ok(self.timeline.with_scratch_world(|world| {
            let caller = GuestCaller::attach(world, node, Some(start.thread)).with_buffer();
            Ok(caller
                .and_then(|mut caller| read_survivors(&mut caller, &mounts, operations))
                .ok())
        })?)
    }

    fn caller_of(&mut self, node: usize, call: &FileCall) -> Option<String> {
        let is_interpreter = |name: &str| {
            ["python", "perl", "ruby", "node", "java"]
                .iter()
                .any(|it| name.starts_with(it))
        };
        call.call.as_ref().filter(|it| {
            call.operation.action != FileAction::Idle && !is_interpreter(&it.program)
        })?;
        self.timeline.go_to(call.entry.at_ns).ok()?;
        self.focus = Some((self.now_ns(), node, call.entry.vcpu));
        own_frame(&self.stack(&self.plan.nodes[node].name, None).ok()?)
    }

    /// The operations up to a fault at `at_ns`, and after it if it fails a call. Also returns the index of
    /// the last call at `site`, or else their number.
    fn calls_around(
        &mut self,
        node: usize,
        at_ns: u64,
        site: Option<u32>,
        is_error: bool,
    ) -> Result<(Vec<FileCall>, usize, SiteEntries), DebugError> {
        self.timeline.go_to(at_ns - 1)?;
        let boot = self.timeline.boot_span(node);
        let since_ns = boot
            .start
            .max(self.outcome.ready_ns.unwrap_or(0))
            .min(at_ns);
        let mut calls = self.file_calls(node, since_ns..at_ns, MAX_BEFORE, site)?;
        let is_hit = |it: &FileCall| {
            it.entry.at_ns + TRAP_STOP_NS <= at_ns && it.call.as_ref().map(|it| it.site) == site
        };
        let hit = if site.is_some() {
            calls.iter().rposition(is_hit)
        } else {
            None
        };
        let hit_ns = hit.map(|hit| calls[hit].entry.at_ns);
        if is_error && let Some((hit, hit_ns)) = hit.zip(hit_ns) {
            let span = hit_ns - 1..boot.end.min(at_ns + REACTION_NS);
            let mut later = self.file_calls(node, span, MAX_OPERATIONS, site)?;
            later.retain(|it| {
                !is_lookup(it) || it.operation.error.is_some() || it.entry.at_ns == hit_ns
            });
            let reaction = later
                .into_iter()
                .take_while(|it| it.operation.action != FileAction::Idle);
            calls.splice(hit.., reaction.take(1 + MAX_AFTER));
        }
        let mut kept = Vec::new();
        let mut entries = Vec::new();
        for mut call in calls {
            entries.extend(call.call.as_ref().map(|it| (call.entry.at_ns, it.site)));
            let is_hit = Some(call.entry.at_ns) == hit_ns;
            let is_noise = match call.operation.error {
                Some(error) => !["EIO", "ENOSPC", "EXDEV"].contains(&error),
                None => is_lookup(&call),
            };
            if is_noise && !is_hit {
                continue;
            }
            if !self.identify_call(node, &mut call)? {
                call.operation.action = FileAction::Open;
                if !is_hit {
                    continue;
                }
            }
            kept.push(call);
        }
        remove_chatter(&mut kept, hit_ns, self.plan);
        let hit = kept
            .iter()
            .position(|it| Some(it.entry.at_ns) == hit_ns)
            .unwrap_or(kept.len());
        Ok((kept, hit, entries))
    }

    /// Explains the last fault on a node's storage. `failure` is the text of the failure.
    pub(crate) fn explain_crash(
        &mut self,
        failure: &str,
    ) -> Result<Option<ExplainedCrash>, DebugError> {
        let (Some((at_ns, node, fault)), Some(ready_ns)) =
            (self.last_storage_fault(), self.outcome.ready_ns)
        else {
            return Ok(None);
        };
        let (kind, phase, site) = classify(&fault);
        let (calls, hit, entries) =
            self.calls_around(node, at_ns, site, matches!(kind, StorageFault::Error(_)))?;
        let mut operations = Vec::from_iter(calls.iter().map(|call| call.operation.clone()));
        follow_renames(&mut operations);
        if let StorageFault::PowerLoss { is_during } = kind {
            let made = (hit + usize::from(is_during)).min(operations.len());
            let files = self.survivors(node, at_ns, &operations[..made])?;
            files.inspect(|files| assign_fates(&mut operations[..made], files));
        }
        // Otherwise the failure is probably about something else than files.
        let is_on_file = operations
            .get(hit)
            .is_some_and(|it| !matches!(it.action, FileAction::Tell(_)));
        if !is_on_file && !operations.iter().any(FileOperation::is_lost) {
            return Ok(None);
        }
        let mounts = self.mounts(node);
        let expects_one = |it: &FileOperation| {
            it.error == Some("EXDEV") || it.action == FileAction::Sync("syncfs")
        };
        let separate_mounts = match mounts.len() > 1 && operations.iter().any(expects_one) {
            true => mounts.clone(),
            false => Vec::new(),
        };
        let last_change = calls[..hit].iter().rfind(|it| it.operation.is_change());
        let story = CrashStory {
            mount: mounts.first().cloned().unwrap_or_default(),
            separate_mounts,
            culprits: None,
            caller: calls.get(hit).and_then(|call| self.caller_of(node, call)),
            is_only_fault: self.outcome.faults.values().sum::<u64>() == 1,
            repeats_check: last_change.is_some_and(|it| self.has_started_check(it.entry.at_ns)),
            fault: kind,
            operations,
            hit,
            failure: failure.to_owned(),
        };
        let source = detail(&fault, "source").unwrap_or_default();
        Ok(Some(ExplainedCrash {
            story,
            node,
            source,
            calls,
            entries,
            phase,
            ready_ns,
        }))
    }

    /// Warns of what ext4 forgives in a run without faults.
    pub(crate) fn durability_warnings(&mut self) -> Result<Vec<String>, DebugError> {
        let ready_ns = self.outcome.ready_ns.unwrap_or(0);
        let mut warnings = Vec::new();
        for node in 0..self.plan.nodes.len() {
            let calls = self.file_calls(node, 0..self.timeline.end_ns(), MAX_OPERATIONS, None)?;
            let setup = calls.partition_point(|call| call.entry.at_ns < ready_ns);
            warnings.extend(unsynced_directories(
                &Vec::from_iter(calls.into_iter().map(|call| call.operation)),
                setup,
            ));
        }
        Ok(warnings)
    }
}
