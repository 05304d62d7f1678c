//! Finds the instruction at which a program caused a failure.
//!
//! A failure's own time is when the host heard of it. By then the kernel or init has usually passed the
//! message on, and the program is somewhere else.

use std::collections::BTreeMap;

use chaosrun_outcome::outcome::event::RunEventKind;
use chaosrun_outcome::outcome::init_event::InitEvent;
use chaosrun_simulator::run::probes::ThreadTransition;
use chaosrun_vmm::machine::{MachineProbe, ProbedThread};
use serde_json::Value;
use syscalls::Sysno;

use super::guest_calls::call_number;
use super::strace::written_data;
use super::{DebugError, DebugSession, StackFrame};

/// How long before a failure its cause is sought.
const LOOK_BACK_NS: u64 = 500_000_000;
/// The number of bytes that are examined in each write.
const MAX_WRITE: usize = 1 << 20;
/// A shorter write could be a part of any line.
const MIN_FRAGMENT: usize = 8;

/// Whether JSON lines report a violation of the assertion `message`.
fn reports_violation(data: &[u8], message: &str) -> bool {
    let is_violation = |record: &Value| {
        record["message"] == message && record["hit"] != false && record["condition"] != true
    };
    let mut lines = data
        .split(|byte| *byte == b'\n')
        .flat_map(serde_json::from_slice::<Value>);
    lines.any(|line| is_violation(&line["antithesis_assert"]))
}

/// Whether `data` printed `line`, or a part of it. Init may have put the service's name in front.
fn prints(data: &[u8], line: &str) -> bool {
    let own = line.split_once(": ").map_or(line, |(_, own)| own);
    let text = String::from_utf8_lossy(data);
    let is_fragment = text.trim().len() >= MIN_FRAGMENT && line.contains(text.trim());
    is_fragment
        || text
            .lines()
            .any(|printed| !printed.is_empty() && [line, own].contains(&printed))
}

/// The last transitions of each thread, by process.
#[derive(Default)]
struct ProcessEndProbe {
    threads: BTreeMap<(u64, u64), (ThreadTransition, Option<Sysno>)>,
    last_calls: BTreeMap<u64, ThreadTransition>,
}

impl MachineProbe for ProcessEndProbe {
    fn on_transition(&mut self, thread: &mut ProbedThread<'_>) {
        let process = thread.identity.process;
        let transition = ThreadTransition::of(thread);
        if !thread.identity.program.is_empty() {
            self.threads.insert(
                (process, transition.thread),
                (transition, call_number(thread)),
            );
            self.last_calls
                .extend(thread.is_call.then_some((process, transition)));
        }
    }
}

impl DebugSession<'_> {
    /// Seeks from a failure of `node` at the current time back to the call that reported it, or to the
    /// instruction that crashed. Returns whether there is one; otherwise the position stays.
    pub(crate) fn seek_failing_call(&mut self, node: &str) -> Result<bool, DebugError> {
        let index = self.node(node)?;
        let now = self.now_ns();
        let mut events = self
            .outcome
            .events
            .iter()
            .filter(|event| event.is_notable());
        let event =
            events.find(|event| event.vtime_ns == now && event.node.as_deref() == Some(node));
        let since = now
            .saturating_sub(LOOK_BACK_NS)
            .max(self.timeline.boot_span(index).start);
        let data = |thread: &ProbedThread<'_>| {
            Some(thread)
                .filter(|it| !it.identity.program.is_empty())
                .and_then(|it| written_data(it, MAX_WRITE))
        };
        let found = match event.map(|event| event.kind.clone()) {
            Some(RunEventKind::Assertion {
                antithesis_assert: record,
            }) => {
                // The first violation is the failure, and more may have been written before init read it.
                self.timeline.go_to(since)?;
                let write = self.timeline.find_transition(index, now, move |thread| {
                    data(thread).is_some_and(|data| reports_violation(&data, &record.message))
                })?;
                if write.is_none() {
                    // The native SDKs call the host directly.
                    self.timeline.go_to(now)?;
                    let caller = self.last_active_vcpu(index)?;
                    // If init made the call, the program's line was not found.
                    let threads = self
                        .focus_on(index, caller)
                        .process_table(index)
                        .unwrap_or_default()
                        .threads;
                    let runs_thread = threads.iter().any(|thread| thread.runs_on == caller);
                    let caller = if runs_thread { caller } else { None };
                    return Ok(self.focus_on(index, caller).focus.is_some());
                }
                write
            }
            Some(RunEventKind::Console { line }) => {
                self.timeline.find_transition(index, since, move |thread| {
                    data(thread).is_some_and(|data| prints(&data, &line))
                })?
            }
            Some(RunEventKind::Guest { name, details })
                if name == InitEvent::ProcessEnded.name() =>
            {
                self.last_transition_of(index, details["pid"].as_u64(), since)?
            }
            _ => None,
        };
        match found {
            Some(transition) => self.seek_last_user_instruction(index, transition)?,
            None => self.timeline.go_to(now)?,
        }
        self.focus_on(index, found.map(|transition| transition.vcpu));
        Ok(found.is_some())
    }

    /// The backtrace of the call at which a trap has stopped `node`, for a fault that begins at `at_ns`.
    pub(crate) fn stack_at_trap(
        &mut self,
        node: &str,
        at_ns: u64,
    ) -> Result<Vec<StackFrame>, DebugError> {
        let index = self.node(node)?;
        let since = at_ns.saturating_sub(LOOK_BACK_NS);
        self.timeline.go_to(at_ns.saturating_sub(1))?;
        let mut found = self.timeline.find_transition(index, since, |_| true)?;
        if let Some(ThreadTransition {
            thread,
            is_call: false,
            ..
        }) = found
        {
            found = self.timeline.find_transition(index, since, move |it| {
                it.is_call && it.identity.thread == thread
            })?;
        }
        let Some(call) = found else {
            return Ok(Vec::new());
        };
        self.seek_last_user_instruction(index, call)?;
        self.focus_on(index, Some(call.vcpu)).stack(node, None)
    }

    fn focus_on(&mut self, node: usize, vcpu: Option<usize>) -> &mut Self {
        self.focus = vcpu.map(|vcpu| (self.now_ns(), node, vcpu));
        self
    }

    /// The vCPU that executed the instruction before the current time.
    fn last_active_vcpu(&mut self, node: usize) -> Result<Option<usize>, DebugError> {
        let now = self.now_ns();
        let after = self.vcpu_states(node).unwrap_or_default();
        self.timeline.go_to(now.saturating_sub(1))?;
        let before = self.vcpu_states(node).unwrap_or_default();
        self.timeline.go_to(now)?;
        Ok(before
            .iter()
            .zip(after)
            .position(|(before, after)| before.retired != after.retired))
    }

    /// The call that ended a process, or else the last return of a thread that then stayed in user mode.
    fn last_transition_of(
        &mut self,
        node: usize,
        pid: Option<u64>,
        since: u64,
    ) -> Result<Option<ThreadTransition>, DebugError> {
        let span = since..self.now_ns();
        let probe = self
            .timeline
            .observe(node, span, ProcessEndProbe::default(), &mut |_| false)?;
        let ProcessEndProbe {
            threads,
            last_calls,
        } = std::mem::take(&mut *probe.get());
        let is_fatal = |call| {
            matches!(
                call,
                Sysno::exit_group | Sysno::tgkill | Sysno::tkill | Sysno::kill
            )
        };
        let mut candidates = Vec::from_iter(
            threads
                .iter()
                .filter(|(_, (_, call))| call.is_none_or(is_fatal)),
        );
        candidates.sort_by_key(|(_, (last, _))| std::cmp::Reverse((last.is_call, last.at_ns)));
        for ((process, _), (last, _)) in candidates {
            let call = match last_calls.get(process) {
                Some(call) => Some(*call),
                None => {
                    let process = *process;
                    self.timeline.go_to(since)?;
                    self.timeline.find_transition(node, 0, move |it| {
                        it.is_call && it.identity.process == process
                    })?
                }
            };
            if let Some(call) = call
                && self
                    .guest_ids(node, call)?
                    .is_some_and(|(own, _)| Some(own) == pid)
            {
                return Ok(Some(*last));
            }
        }
        Ok(None)
    }
}
