//! Stopping, resuming and killing a program with all its descendants, across sessions and process
//! groups.
//!
//! Each program has a [subreaper](crate::subreaper) that adopts its orphans, so its process tree is
//! exactly the subreaper's descendants, found by scanning /proc. Processes can fork during a scan,
//! so it is repeated until none is left that could fork.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use crate::sys;

/// The most scans in one attempt. Remaining processes are handled by a later retry.
pub const PASSES: u32 = 50;
/// The most scans before a kill.
const FREEZE_PASSES: u32 = 10;
/// The pause between two scans, which lets signaled processes act on the signal. A small one needs about
/// this long to exit.
const PASS_US: u64 = 1_000;

/// The fields of `/proc/PID/stat` that init uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ProcessStat {
    pid: libc::pid_t,
    parent: libc::pid_t,
    state: u8,
    threads: u64,
    /// The start time, which distinguishes processes that reuse a PID.
    start_time: u64,
}

/// A process that init has stopped and must resume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoppedProcess {
    pid: libc::pid_t,
    start_time: u64,
}

/// The result of an attempt to stop a process tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopProgress {
    /// All processes are stopped.
    Done,
    /// Some processes are still running, so the caller must retry.
    Pending,
}

/// Stops all running descendants of a subreaper and appends them to `stopped`, parents first.
/// Processes that were already stopped are not recorded, so they are not resumed later.
pub fn stop(
    subreaper: libc::pid_t,
    stopped: &mut Vec<StoppedProcess>,
    passes: u32,
) -> StopProgress {
    for pass in 0..passes {
        if pass > 0 {
            sys::sleep_us(PASS_US);
        }
        if members(subreaper).is_some_and(|members| stop_all(&members, stopped)) {
            return StopProgress::Done;
        }
    }
    StopProgress::Pending
}

/// Sends SIGSTOP to the running members. Returns true if there were none.
fn stop_all(members: &[ProcessStat], stopped: &mut Vec<StoppedProcess>) -> bool {
    let mut all_stopped = true;
    for member in members.iter().filter(|member| member.is_alive()) {
        if member.is_stopped() {
            continue;
        }
        all_stopped = false;
        let mark = StoppedProcess {
            pid: member.pid,
            start_time: member.start_time,
        };
        // A recorded process may be running because its signal is still pending, or because it got
        // SIGCONT.
        if sys::signal(member.pid, libc::SIGSTOP).is_ok() && !stopped.contains(&mark) {
            stopped.push(mark);
        }
    }
    all_stopped
}

/// Resumes the stopped processes that still exist, children first, so that no running parent sees a
/// stopped child.
pub fn resume(stopped: &[StoppedProcess]) {
    for mark in stopped.iter().rev() {
        // The PID may have been reused.
        if process(mark.pid).is_some_and(|process| process.start_time == mark.start_time) {
            let _ = sys::signal(mark.pid, libc::SIGCONT);
        }
    }
}

/// Stops all descendants of a subreaper for good, ahead of a kill. One that waits for a disk stops later, but
/// before it runs its own code again.
pub fn freeze(subreaper: libc::pid_t) {
    stop(subreaper, &mut Vec::new(), FREEZE_PASSES);
}

/// Kills all descendants of a subreaper. None of them sees another die, as in a crash of the whole machine.
pub fn kill(subreaper: libc::pid_t, passes: u32) {
    for pass in 0..passes {
        if pass > 0 {
            sys::sleep_us(PASS_US);
        }
        let Some(members) = members(subreaper) else {
            continue;
        };
        let living: Vec<_> = members.iter().filter(|member| member.is_alive()).collect();
        if living.is_empty() {
            return;
        }
        if pass == 0 && living.len() > 1 {
            freeze(subreaper);
        }
        // Children first: the kernel continues a stopped process group that loses its parent.
        for member in living.iter().rev() {
            let _ = sys::signal(member.pid, libc::SIGKILL);
        }
    }
}

/// Whether any descendant of a subreaper may be alive.
pub fn any_alive(subreaper: libc::pid_t) -> bool {
    members(subreaper).is_none_or(|members| members.iter().any(ProcessStat::is_alive))
}

/// A subreaper's descendants, parents first. `None` if a parent exited during the scan, which
/// leaves the ancestry of its children unknown.
fn members(subreaper: libc::pid_t) -> Option<Vec<ProcessStat>> {
    // The scans that follow a kill cost more than the start of a small server.
    let children = fs::read(format!("/proc/{subreaper}/task/{subreaper}/children"));
    if children.is_ok_and(|list| list.is_empty()) {
        return Some(Vec::new());
    }
    let kernel = kernel_threads();
    let all: BTreeMap<libc::pid_t, ProcessStat> = fs::read_dir("/proc")
        .ok()?
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter(|pid| !kernel.contains(pid))
        .filter_map(process)
        .map(|process| (process.pid, process))
        .collect();
    descendants(subreaper, &all, &kernel)
}

/// The children of `kthreadd`. They are most of a node's processes, and reading their states would cost more
/// than the restart of a small server. A kernel without `CONFIG_PROC_CHILDREN` lists none.
fn kernel_threads() -> BTreeSet<libc::pid_t> {
    let children = fs::read_to_string("/proc/2/task/2/children").unwrap_or_default();
    children.split(' ').flat_map(str::parse).collect()
}

fn descendants(
    of: libc::pid_t,
    all: &BTreeMap<libc::pid_t, ProcessStat>,
    skipped: &BTreeSet<libc::pid_t>,
) -> Option<Vec<ProcessStat>> {
    let mut children: BTreeMap<libc::pid_t, Vec<ProcessStat>> = BTreeMap::new();
    for process in all.values() {
        let parent = &process.parent;
        if *parent != 0 && !all.contains_key(parent) && !skipped.contains(parent) {
            return None;
        }
        children.entry(process.parent).or_default().push(*process);
    }
    let mut found = children.remove(&of).unwrap_or_default();
    let mut next = 0;
    while let Some(parent) = found.get(next).map(|process| process.pid) {
        found.extend(children.remove(&parent).unwrap_or_default());
        next += 1;
    }
    Some(found)
}

fn process(pid: libc::pid_t) -> Option<ProcessStat> {
    parse(&fs::read(format!("/proc/{pid}/stat")).ok()?)
}

/// Parses `/proc/PID/stat` (proc_pid_stat(5)). The name is in parentheses and may contain any byte.
fn parse(line: &[u8]) -> Option<ProcessStat> {
    let close = line.iter().rposition(|&byte| byte == b')')?;
    let pid = std::str::from_utf8(&line[..line.iter().position(|&byte| byte == b' ')?]).ok()?;
    let rest = std::str::from_utf8(&line[close + 1..]).ok()?;
    // `fields[0]` is field 3 of the manual page.
    let fields: Vec<&str> = rest.split_whitespace().collect();
    let number = |field: usize| fields.get(field - 3)?.parse::<u64>().ok();
    Some(ProcessStat {
        pid: pid.parse().ok()?,
        parent: fields.get(1)?.parse().ok()?,
        state: *fields.first()?.as_bytes().first()?,
        threads: number(20)?,
        start_time: number(22)?,
    })
}

impl ProcessStat {
    /// Whether the process has not exited. A zombie leader with other threads is still alive.
    fn is_alive(&self) -> bool {
        !matches!(self.state, b'Z' | b'X' | b'x') || self.threads > 1
    }

    /// Whether all of its threads are stopped or dead.
    fn is_stopped(&self) -> bool {
        let is_halted = |state: u8| matches!(state, b'T' | b't' | b'Z' | b'X' | b'x');
        if self.threads <= 1 {
            return is_halted(self.state);
        }
        let Ok(threads) = fs::read_dir(format!("/proc/{}/task", self.pid)) else {
            return true;
        };
        threads.flatten().all(|thread| {
            let line = fs::read(thread.path().join("stat"));
            line.ok()
                .and_then(|line| parse(&line))
                .is_none_or(|thread| is_halted(thread.state))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(pid: libc::pid_t, parent: libc::pid_t) -> (libc::pid_t, ProcessStat) {
        let process = ProcessStat {
            pid,
            parent,
            state: b'S',
            threads: 1,
            start_time: 7,
        };
        (pid, process)
    }

    #[test]
    fn stat_is_parsed_whatever_the_process_name() {
        let line = b"412 (a) R (b) S 17 412 412 0 -1 4194560 1 2 3 4 5 6 7 8 20 0 3 0 9876 1 2 3";
        let process = parse(line).unwrap();
        assert_eq!((process.pid, process.parent), (412, 17));
        assert_eq!((process.state, process.threads), (b'S', 3));
        assert_eq!(process.start_time, 9876);
        assert_eq!(parse(b""), None);
        assert_eq!(parse(b"1 (x"), None);
        assert_eq!(parse(b"1 (x) S 0"), None);
    }

    #[test]
    fn descendants_are_listed_after_their_parents() {
        let all = BTreeMap::from([
            of(1, 0),
            of(2, 0),
            of(9, 1),
            of(5, 9),
            of(7, 5),
            of(6, 9),
            of(8, 1),
        ]);
        let pids = |of| -> Vec<libc::pid_t> {
            let found = descendants(of, &all, &BTreeSet::new()).unwrap();
            found.iter().map(|process| process.pid).collect()
        };
        assert_eq!(pids(9), [5, 6, 7]);
        assert_eq!(pids(7), [0; 0]);
        assert_eq!(pids(1), [8, 9, 5, 6, 7]);
    }

    #[test]
    fn a_missing_parent_invalidates_the_scan_unless_it_was_skipped() {
        let all = BTreeMap::from([of(1, 0), of(9, 1), of(5, 77)]);
        assert_eq!(descendants(9, &all, &BTreeSet::new()), None);
        assert_eq!(descendants(9, &all, &[77].into()), Some(Vec::new()));
    }

    #[test]
    fn a_zombie_with_other_threads_is_alive() {
        let (_, mut process) = of(5, 1);
        assert!(process.is_alive());
        process.state = b'Z';
        assert!(!process.is_alive());
        process.threads = 2;
        assert!(process.is_alive());
    }
}
