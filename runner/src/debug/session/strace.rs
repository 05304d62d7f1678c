//! The `strace` command: the system calls of a node's programs over an interval, taken by replay.

mod arguments;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use chaosrun_outcome::outcome::text;
use chaosrun_outcome::outcome::time::{human_duration, seconds_nanos};
use chaosrun_simulator::run::probes::ThreadTransition;
use chaosrun_vmm::machine::{MachineProbe, ProbedThread};
use serde::Serialize;
use serde_json::json;
use syscalls::{Errno, Sysno};

use super::commands::StraceOptions;
use super::guest_calls::{GuestCaller, RAX, RSP, call_number, error_number};
use super::{DebugError, DebugOutput, DebugSession};
pub(super) use arguments::written_data;

/// The guest's process and thread ID.
type GuestIds = Option<(u64, u64)>;

/// Finds the first selected call of each thread.
struct ThreadCensus {
    filter: StraceOptions,
    /// The process of each thread that has been counted and has not exited.
    live: BTreeMap<u64, u64>,
    first_calls: Vec<ThreadTransition>,
    calls: u64,
}

impl StraceOptions {
    /// Applies all filters but the one for an ID.
    fn selects(&self, thread: &ProbedThread<'_>) -> Option<Sysno> {
        let program = &*thread.identity.program;
        let is_wanted =
            self.id().is_some() || self.process.as_ref().is_none_or(|name| name == program);
        let number = call_number(thread).filter(|_| is_wanted && !program.is_empty())?;
        (self.calls.is_empty() || self.calls.contains(&number)).then_some(number)
    }

    fn id(&self) -> Option<u64> {
        self.process.as_ref()?.parse().ok()
    }
}

impl ThreadCensus {
    fn is_full(&self) -> bool {
        self.filter.id().is_none() && self.calls > self.filter.count
    }
}

impl MachineProbe for ThreadCensus {
    fn on_transition(&mut self, thread: &mut ProbedThread<'_>) {
        let (id, process) = (thread.identity.thread, thread.identity.process);
        if !self.is_full() && self.filter.selects(thread).is_some() {
            self.calls += 1;
            if self.live.insert(id, process) != Some(process) {
                self.first_calls.push(ThreadTransition::of(thread));
            }
        }
        if call_number(thread) == Some(Sysno::exit) {
            self.live.remove(&id);
        }
    }
}

#[derive(Serialize)]
struct StraceLine {
    at_ns: u64,
    process: Option<u64>,
    thread: Option<u64>,
    program: Arc<str>,
    call: &'static str,
    arguments: Vec<String>,
    /// `None` if the call did not return in the interval, or was restarted.
    result: Option<i64>,
    error: Option<&'static str>,
    duration_ns: Option<u64>,
}

impl StraceLine {
    fn render(&self) -> String {
        let result = match (self.result, self.error) {
            (_, Some(error)) => format!("-1 {error}"),
            (Some(address), _) if ["mmap", "mremap", "brk"].contains(&self.call) => {
                format!("{address:#x}")
            }
            (result, _) => result.map_or("?".to_owned(), |result| result.to_string()),
        };
        format!(
            "{:>14} {}[{}] {}({}) = {result}{}\n",
            seconds_nanos(self.at_ns),
            text::line(&self.program, 32),
            self.thread
                .map_or("?".to_owned(), |thread| thread.to_string()),
            self.call,
            self.arguments.join(", "),
            self.duration_ns
                .map_or(String::new(), |ns| format!(" <{}>", human_duration(ns))),
        )
    }
}

struct StraceProbe {
    filter: StraceOptions,
    /// By the tracer's thread ID and the time of the first call.
    ids: BTreeMap<(u64, u64), GuestIds>,
    /// The line, number and return address of calls in progress, by thread and stack pointer.
    pending: BTreeMap<(u64, u64), (usize, Sysno, u64)>,
    lines: Vec<StraceLine>,
    /// The time of the first call beyond the limit.
    truncated_ns: Option<u64>,
}

impl MachineProbe for StraceProbe {
    fn on_transition(&mut self, thread: &mut ProbedThread<'_>) {
        let (id, width) = (
            thread.identity.thread,
            usize::from(self.filter.string_limit),
        );
        let key = (id, thread.regs[RSP]);
        if let Some((index, number, rip)) = self.pending.remove(&key)
            && !thread.is_call
            && rip == thread.rip
        {
            let (line, result) = (&mut self.lines[index], thread.regs[RAX]);
            arguments::update(&mut line.arguments, number, thread, width);
            line.result = Some(result.cast_signed());
            line.error = error_number(result).and_then(|errno| Errno::new(errno).name());
            line.duration_ns = Some(thread.at_ns - line.at_ns);
        }
        let Some(number) = self.filter.selects(thread) else {
            return;
        };
        let ids = self.ids.range((id, 0)..=(id, thread.at_ns)).next_back();
        let (process, guest_thread) = ids.and_then(|(_, ids)| *ids).unzip();
        if self
            .filter
            .id()
            .is_some_and(|wanted| ![process, guest_thread].contains(&Some(wanted)))
        {
            return;
        }
        if self.lines.len() as u64 == self.filter.count {
            self.truncated_ns.get_or_insert(thread.at_ns);
            return;
        }
        self.pending
            .insert(key, (self.lines.len(), number, thread.rip));
        self.lines.push(StraceLine {
            at_ns: thread.at_ns,
            process,
            thread: guest_thread,
            program: Arc::clone(&thread.identity.program),
            call: number.name(),
            arguments: arguments::describe(number, thread, width),
            result: None,
            error: None,
            duration_ns: None,
        });
    }
}

impl DebugSession<'_> {
    /// The IDs of the thread that makes `call`, which it is made to request in a copy of the cluster.
    pub(super) fn guest_ids(
        &mut self,
        node: usize,
        call: ThreadTransition,
    ) -> Result<GuestIds, DebugError> {
        self.timeline.go_to(call.at_ns)?;
        Ok(self.timeline.with_scratch_world(|world| {
            let mut caller = GuestCaller::attach(world, node, Some(call.thread));
            let mut ask = |number| caller.call(number, &[]).ok();
            Ok(ask(Sysno::getpid).and_then(|process| Some((process, ask(Sysno::gettid)?))))
        })?)
    }

    pub(super) fn strace(&mut self, options: &StraceOptions) -> Result<DebugOutput, DebugError> {
        let (node, origin) = (self.node(&options.node)?, self.now_ns());
        let span = self.parse_interval(&options.from, &options.to)?;
        let output = self.trace_calls(node, span, options);
        self.timeline.go_to(origin)?;
        output
    }

    fn trace_calls(
        &mut self,
        node: usize,
        span: Range<u64>,
        filter: &StraceOptions,
    ) -> Result<DebugOutput, DebugError> {
        let census = ThreadCensus {
            filter: filter.clone(),
            live: BTreeMap::new(),
            first_calls: Vec::new(),
            calls: 0,
        };
        let census =
            self.timeline
                .observe(node, span.clone(), census, &mut ThreadCensus::is_full)?;
        let mut probe = StraceProbe {
            filter: filter.clone(),
            ids: BTreeMap::new(),
            pending: BTreeMap::new(),
            lines: Vec::new(),
            truncated_ns: None,
        };
        let first_calls = std::mem::take(&mut census.get().first_calls);
        for call in first_calls {
            probe
                .ids
                .insert((call.thread, call.at_ns), self.guest_ids(node, call)?);
        }
        let probe = self
            .timeline
            .observe(node, span, probe, &mut |probe| probe.truncated_ns.is_some())?;
        let StraceProbe {
            lines,
            truncated_ns,
            ..
        } = &*probe.get();
        let mut out: String = lines.iter().map(StraceLine::render).collect();
        if let Some(at_ns) = truncated_ns {
            out += &format!(
                "more calls follow from {}s on; raise `-n` to see them\n",
                seconds_nanos(*at_ns)
            );
        } else if lines.is_empty() {
            out += "no matching system calls in this interval\n";
        }
        Ok(DebugOutput::new(
            out,
            json!({ "calls": lines, "truncated_ns": truncated_ns }),
        ))
    }
}
