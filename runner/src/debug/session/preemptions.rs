//! Explains a decision of the vCPU scheduler in terms of threads and functions.

use std::ops::Range;
use std::sync::Arc;

use chaosrun_outcome::outcome::text;
use chaosrun_simulator::replay::timeline::transitions::in_user_mode;
use chaosrun_simulator::run::RandomDecision;
use chaosrun_vmm::machine::{MachineProbe, ProbedSlice};
use serde::Serialize;

use super::{DebugError, DebugSession, StackFrame};

/// The interval at which vCPUs are sampled around the switch, in instructions.
const SAMPLE_INSTRUCTIONS: u64 = 50;

/// Where a thread was at some time.
#[derive(Debug, Serialize)]
pub(crate) struct ThreadPosition {
    thread: u32,
    name: String,
    stack: Vec<StackFrame>,
}

impl ThreadPosition {
    /// Prefers the innermost frame with a source line, which skips libraries.
    fn describe(&self, verb: &str) -> String {
        let is_own = |frame: &&StackFrame| {
            frame
                .place
                .as_ref()
                .is_some_and(|at| !at.starts_with("/rustc/"))
        };
        let named = || self.stack.iter().find(|frame| frame.function.is_some());
        let frame = self
            .stack
            .iter()
            .find(is_own)
            .or_else(named)
            .or(self.stack.first());
        let place = frame.map_or(String::new(), |frame| format!(" in {}", frame.describe()));
        format!(
            "thread {} ({}) {verb}{place}",
            self.thread,
            text::line(&self.name, 16)
        )
    }
}

/// The end of a time slice.
#[derive(Debug, Serialize)]
pub(crate) struct Preemption {
    pub at_ns: u64,
    /// The thread whose vCPU was stopped.
    stopped: Option<ThreadPosition>,
    /// A thread that ran meanwhile.
    overtaking: Option<ThreadPosition>,
}

impl Preemption {
    pub fn describe(&self) -> String {
        let stopped = self.stopped.as_ref().map(|it| it.describe("was preempted"));
        let stopped = stopped.unwrap_or("a vCPU was preempted in the kernel".to_owned());
        match &self.overtaking {
            Some(other) => format!("{stopped}, and {}", other.describe("ran")),
            None => stopped,
        }
    }
}

#[derive(Default)]
struct SwitchProbe {
    stream: Arc<str>,
    number: u64,
    /// The vCPU of the decision's slice, and the end of the slice so far.
    own: Option<(usize, u64)>,
    /// The last time at which that vCPU was in user mode.
    own_user_ns: Option<u64>,
    has_switched: bool,
    /// The first vCPU that was in user mode afterwards, and when.
    other: Option<(usize, u64)>,
    is_done: bool,
}

impl MachineProbe for SwitchProbe {
    fn max_instructions(&self) -> u64 {
        if self.own.is_some() && !self.is_done {
            SAMPLE_INSTRUCTIONS
        } else {
            u64::MAX
        }
    }

    fn on_slice(&mut self, slice: &ProbedSlice<'_>) {
        let is_drawn = || {
            let streams = slice.machine.stream_positions();
            streams
                .iter()
                .any(|stream| *stream.name == *self.stream && stream.next > self.number)
        };
        if self.is_done || self.own.is_none() && !is_drawn() {
            return;
        }
        let (vcpu, end) = (slice.vcpu as usize, slice.span_ns.end);
        let is_user = slice
            .machine
            .cpu_states()
            .is_ok_and(|cpus| in_user_mode(&cpus[vcpu]));
        if self.own.is_some_and(|(own, _)| own != vcpu) {
            (self.has_switched, self.is_done, self.other) =
                (true, is_user, is_user.then_some((vcpu, end)));
        } else if self.has_switched {
            self.is_done = true;
        } else {
            (self.own, self.own_user_ns) = (
                Some((vcpu, end)),
                is_user.then_some(end).or(self.own_user_ns),
            );
        }
    }
}

impl DebugSession<'_> {
    /// Finds the end of the time slice that `decision`, which was made during `span`, determined.
    pub(crate) fn preemption(
        &mut self,
        decision: &RandomDecision,
        span: Range<u64>,
    ) -> Result<Option<Preemption>, DebugError> {
        let node = self.node(decision.stream.split('/').next().unwrap_or_default())?;
        let (stream, number) = (Arc::clone(&decision.stream), decision.number);
        let probe = SwitchProbe {
            stream,
            number,
            ..SwitchProbe::default()
        };
        let probe = self
            .timeline
            .observe(node, span, probe, &mut |probe| probe.is_done)?;
        let probe = std::mem::take(&mut *probe.get());
        let Some((vcpu, at_ns)) = probe.own.filter(|_| probe.has_switched) else {
            return Ok(None);
        };
        let mut position = |at: Option<(usize, u64)>| {
            let (vcpu, at_ns) = at?;
            self.timeline.go_to(at_ns).ok()?;
            let table = self.process_table(node).ok()?;
            let thread = table
                .threads
                .iter()
                .find(|thread| thread.runs_on == Some(vcpu))?;
            let stack = self.unwind_thread(node, thread, &table).unwrap_or_default();
            Some(ThreadPosition {
                thread: thread.thread,
                name: thread.name.clone(),
                stack,
            })
        };
        let stopped = position(probe.own_user_ns.map(|at_ns| (vcpu, at_ns)));
        Ok(Some(Preemption {
            at_ns,
            stopped,
            overtaking: position(probe.other),
        }))
    }
}
