//! A run that somebody looks into: the present moment, what each node was doing then, and what programs say
//! when they are run there.

mod commands;
mod disks;
mod files;
mod gdb;
mod guest;
mod output;
mod stack;
mod threads;
mod times;

use std::collections::BTreeMap;

use chaosrun_vmm::world::InFlightInfo;
use clap::Parser;
use serde_json::{Value, json};

use crate::outcome::event::{RunEvent, RunEventKind};
use crate::outcome::model::Verdict;
use crate::outcome::text;
use crate::outcome::time::{human_duration, seconds_nanos};
use crate::plan::Plan;
use crate::report::faults::{FaultSpan, FaultSpans};
use crate::report::terminal::{self, TerminalStyle};
use crate::report::timeline::describe_frame;
use crate::run::{ReplayTimeline, RunError, RunObserver, RunOutcome, RunSetup};

use commands::{DebugCommand, PromptLine};
use files::GuestFileCache;
pub use files::ProgramLookup;
pub use output::DebugOutput;
pub use stack::{StackFrame, format_stack};

/// Why something that was asked for is not done.
#[derive(Debug, thiserror::Error)]
pub enum DebugError {
    /// The words are none of the prompt's.
    #[error("{0}")]
    Unknown(String),
    /// There is nothing of that kind.
    #[error("{0}")]
    Nothing(String),
    /// The world failed.
    #[error(transparent)]
    Run(#[from] RunError),
}

impl DebugError {
    fn unavailable(why: impl Into<String>) -> Self {
        Self::Nothing(why.into())
    }
}

/// See the module.
pub struct DebugSession<'a> {
    plan: &'a Plan,
    outcome: RunOutcome,
    timeline: ReplayTimeline<'a>,
    style: TerminalStyle,
    files: GuestFileCache<'a>,
}

impl<'a> DebugSession<'a> {
    /// Runs a run, and stops where a property was violated first, or else at the end. `programs` knows those
    /// that were built for it.
    ///
    /// # Errors
    /// If the world fails.
    pub fn new(
        setup: RunSetup<'a>,
        style: TerminalStyle,
        programs: ProgramLookup<'a>,
        watch: &mut dyn RunObserver,
    ) -> Result<Self, RunError> {
        let plan = setup.plan;
        let (timeline, outcome) = ReplayTimeline::new(setup, watch)?;
        let mut session = Self {
            plan,
            outcome,
            timeline,
            style,
            files: GuestFileCache::new(programs),
        };
        let to = session.failure_ns().unwrap_or(session.timeline.end_ns());
        session.timeline.go_to(to)?;
        Ok(session)
    }

    /// What the run came to.
    #[must_use]
    pub fn outcome(&self) -> &RunOutcome {
        &self.outcome
    }

    /// The node on which a property was violated first; the first one if that is not known.
    #[must_use]
    pub fn failing_node(&self) -> String {
        let failed = self.outcome.judgements.iter();
        let failed = failed.filter(|judgement| judgement.verdict == Verdict::Fail);
        let times = failed.filter_map(|judgement| judgement.moment.as_ref());
        let first = times.min_by_key(|time| time.vtime_ns);
        let node = first.and_then(|time| time.node.clone());
        node.unwrap_or_else(|| self.plan.nodes[0].name.clone())
    }

    /// When a property was violated first.
    fn failure_ns(&self) -> Option<u64> {
        let failed = self.outcome.judgements.iter();
        let failed = failed.filter(|judgement| judgement.verdict == Verdict::Fail);
        failed
            .filter_map(|judgement| Some(judgement.moment.as_ref()?.vtime_ns))
            .min()
    }

    /// Does what a line of the prompt says, and returns what there is to be shown. None ends the session.
    ///
    /// # Errors
    /// It is not understood, there is nothing of that kind, or the world failed.
    pub fn execute_line(&mut self, line: &str) -> Result<Option<DebugOutput>, DebugError> {
        let words = shlex::split(line);
        let words = words.ok_or(DebugError::Unknown(
            "a quotation mark has no end".to_owned(),
        ))?;
        if words.is_empty() {
            return Ok(Some(DebugOutput::default()));
        }
        match PromptLine::try_parse_from(words) {
            Ok(line) => Ok(self.execute(&line.command)?.map(|mut output| {
                // It can have names from guests in it, and gdb prints it as it is.
                output.text = match self.style.color {
                    true => text::inert_colored(&output.text),
                    false => text::inert(&output.text),
                };
                output
            })),
            // Help is an error to clap, which is what was asked for.
            Err(error) if !error.use_stderr() => {
                Ok(Some(DebugOutput::new(error.to_string(), error.to_string())))
            }
            Err(error) => Err(DebugError::Unknown(error.to_string())),
        }
    }

    /// Does what a command says, and returns what there is to be shown. None ends the session.
    ///
    /// # Errors
    /// There is nothing of that kind, or the world failed.
    fn execute(&mut self, command: &DebugCommand) -> Result<Option<DebugOutput>, DebugError> {
        let output = match command {
            DebugCommand::Quit => return Ok(None),
            DebugCommand::Goto { moment: time } => {
                let to = self.parse_time(time)?;
                self.timeline.go_to(to)?;
                self.position()
            }
            DebugCommand::Next { text } => self.seek_event(text, true)?,
            DebugCommand::Back { text } => self.seek_event(text, false)?,
            DebugCommand::Where => self.position(),
            DebugCommand::Events { count, all, text } => self.events(*count, *all, text),
            DebugCommand::Nodes => self.nodes(),
            DebugCommand::Values { node } => self.values(node.as_deref())?,
            DebugCommand::Faults => self.faults(),
            DebugCommand::Frames => self.frames(),
            DebugCommand::Frame { back } => self.seek_frame(!back)?,
            DebugCommand::Disks { node } => self.disks(node)?,
            DebugCommand::Console { node, count } => self.console(node, *count)?,
            DebugCommand::Threads { node } => self.threads(node)?,
            DebugCommand::Backtrace { node, thread } => self.backtrace(node, *thread)?,
            DebugCommand::Registers { node } => self.registers(node)?,
            DebugCommand::Memory {
                node,
                address,
                length,
            } => {
                let address = self.resolve_address(node, address)?;
                self.memory(node, address, *length)?
            }
            DebugCommand::Disassemble {
                node,
                address,
                count,
            } => {
                let address = address
                    .as_ref()
                    .map(|place| self.resolve_address(node, place));
                self.disassemble(node, address.transpose()?, *count)?
            }
            DebugCommand::Run { node, command } => self.run(node, command)?,
            DebugCommand::Step { node, count, back } => self.steps(node, *count, !back)?,
            DebugCommand::Until { node, address } => {
                let address = self.resolve_address(node, address)?;
                self.run_until_address(node, address)?
            }
            DebugCommand::Written {
                node,
                address,
                size,
            } => {
                let address = self.resolve_address(node, address)?;
                self.last_write(node, address, *size)?
            }
            DebugCommand::State { parts } => self.state(*parts)?,
        };
        Ok(Some(output))
    }

    /// Goes to a moment, in nanoseconds of virtual time since power-on.
    ///
    /// # Errors
    /// If the world fails.
    pub fn seek_to(&mut self, to_ns: u64) -> Result<(), DebugError> {
        Ok(self.timeline.go_to(to_ns)?)
    }

    fn now_ns(&self) -> u64 {
        self.timeline.now_ns()
    }

    fn node(&self, name: &str) -> Result<usize, DebugError> {
        let mut nodes = self.plan.nodes.iter();
        nodes.position(|node| node.name == name).ok_or_else(|| {
            let names: Vec<&str> = self
                .plan
                .nodes
                .iter()
                .map(|node| node.name.as_str())
                .collect();
            DebugError::unavailable(format!(
                "there is no node `{name}`; there are {}",
                names.join(", ")
            ))
        })
    }

    /// The present moment in words, and what happened in it.
    #[must_use]
    pub fn position(&self) -> DebugOutput {
        let now = self.now_ns();
        let ready = self.outcome.ready_ns;
        let since = match ready.and_then(|ready| now.checked_sub(ready)) {
            Some(0) => ", when all nodes were ready".to_owned(),
            Some(since) => format!(", {} after all nodes were ready", human_duration(since)),
            None => ", before all nodes were ready".to_owned(),
        };
        let events = self.outcome.events.iter();
        let here: Vec<&RunEvent> = events
            .filter(|event| event.vtime_ns == now && event.is_notable())
            .collect();
        let events = terminal::events(&here, self.style);
        DebugOutput::new(
            format!("at {} s{since}\n{events}", seconds_nanos(now)),
            json!({ "at_ns": now, "ready_ns": ready, "events": here }),
        )
    }

    /// The events up to now that have a text in them.
    fn past_events<'s>(
        &'s self,
        all: bool,
        text: &'s [String],
    ) -> impl DoubleEndedIterator<Item = &'s RunEvent> {
        let now = self.now_ns();
        let wanted = text.join(" ").to_lowercase();
        let events = self.outcome.events.iter();
        events
            .take_while(move |event| event.vtime_ns <= now)
            .filter(move |event| (all || event.is_notable()) && event_matches(event, &wanted))
            .collect::<Vec<_>>()
            .into_iter()
    }

    fn events(&self, count: usize, all: bool, text: &[String]) -> DebugOutput {
        let mut last: Vec<&RunEvent> = self.past_events(all, text).rev().take(count).collect();
        last.reverse();
        let text = match last.is_empty() {
            true => "nothing of that kind happened up to now\n".to_owned(),
            false => terminal::events(&last, self.style),
        };
        DebugOutput::new(text, last)
    }

    /// What each node is doing, and the last line of its console.
    fn nodes(&self) -> DebugOutput {
        let (mut out, mut data) = (String::new(), Vec::new());
        for (index, node) in self.plan.nodes.iter().enumerate() {
            let status = self.timeline.world().status(index);
            let status =
                status.map_or_else(String::new, |status| format!("{status:?}").to_lowercase());
            let last = self
                .console_lines(&node.name)
                .next_back()
                .unwrap_or_default();
            let line = format!("{:<10} {status:<8} {}", node.name, text::short_line(last));
            out.push_str(&self.style.cut(line.trim_end()));
            out.push('\n');
            data.push(json!({ "node": node.name, "status": status, "last_line": last }));
        }
        DebugOutput::new(out, data)
    }

    /// The lines of a node's console up to now.
    fn console_lines<'s>(&'s self, node: &'s str) -> impl DoubleEndedIterator<Item = &'s str> {
        let now = self.now_ns();
        let events = self.outcome.events.iter();
        let lines = events.filter_map(move |event| match &event.kind {
            RunEventKind::Console { line }
                if event.node.as_deref() == Some(node) && event.vtime_ns <= now =>
            {
                Some(line.as_str())
            }
            _ => None,
        });
        lines.collect::<Vec<_>>().into_iter()
    }

    fn console(&self, node: &str, count: usize) -> Result<DebugOutput, DebugError> {
        self.node(node)?;
        let mut last: Vec<&str> = self.console_lines(node).rev().take(count).collect();
        last.reverse();
        let lines = last.iter().map(|line| text::short_line(line) + "\n");
        Ok(DebugOutput::new(lines.collect::<String>(), &last))
    }

    /// What programs have published last.
    fn values(&self, node: Option<&str>) -> Result<DebugOutput, DebugError> {
        if let Some(node) = node {
            self.node(node)?;
        }
        let mut values = BTreeMap::new();
        for event in self.past_events(true, &[]) {
            let name = event.node.as_deref().unwrap_or("·");
            if let RunEventKind::Published { key, value } = &event.kind
                && node.is_none_or(|node| node == name)
            {
                values.insert((name, key.as_str()), value);
            }
        }
        let (mut out, mut data) = (String::new(), Vec::new());
        for ((node, key), value) in values {
            data.push(json!({ "node": node, "key": key, "value": value }));
            let (key, value) = (text::line(key, 40), text::short_line(&value.to_string()));
            out.push_str(&format!("{node:<10} {key:<24} {value}\n"));
        }
        Ok(DebugOutput::new(out, data))
    }

    /// The faults that go on.
    fn faults(&self) -> DebugOutput {
        let now = self.now_ns();
        let mut all = FaultSpans::default();
        for event in &self.outcome.events {
            if let RunEventKind::Fault(record) = &event.kind {
                let hits = |name: &String| record.fault.affected_nodes.contains(name);
                let nodes = self.plan.nodes.iter().enumerate();
                let nodes = nodes.filter(|(_, node)| hits(&node.name));
                all.record(
                    event.vtime_ns,
                    &record.fault,
                    nodes.map(|(i, _)| i).collect(),
                );
            }
        }
        let (mut out, mut data) = (String::new(), Vec::new());
        let lasts = |span: &&FaultSpan| span.from <= now && span.to.is_some_and(|to| now < to);
        for FaultSpan {
            name,
            nodes,
            from,
            to,
            about: description,
            ..
        } in all.spans.iter().filter(lasts)
        {
            let nodes = nodes
                .iter()
                .map(|node| self.plan.nodes[*node].name.as_str());
            let nodes: Vec<&str> = nodes.collect();
            out.push_str(&format!(
                "{name} of {} since {} s, for {} more  {description}\n",
                nodes.join(", "),
                seconds_nanos(*from),
                human_duration(to.unwrap_or(now) - now),
            ));
            data.push(json!({
                "kind": name, "nodes": nodes, "from_ns": from, "to_ns": to, "about": description,
            }));
        }
        if out.is_empty() {
            out = "no fault goes on\n".to_owned();
        }
        DebugOutput::new(out, data)
    }

    /// The frames that travel.
    fn frames(&self) -> DebugOutput {
        let now = self.now_ns();
        let (mut out, mut data) = (String::new(), Vec::new());
        for frame in self.timeline.world().frames_in_flight() {
            let after = human_duration(frame.arrival.as_nanos().saturating_sub(now));
            let (description, frame_json) = format_frame(&frame);
            let (network, from, to) = (&frame.network, &frame.from, &frame.to);
            out.push_str(&format!(
                "{network:<8} {from} → {to}, frame {}, arrives in {after:<12} {description}\n",
                frame.number
            ));
            data.push(frame_json);
        }
        if out.is_empty() {
            out = "no frame is on its way\n".to_owned();
        }
        DebugOutput::new(out, data)
    }

    /// Goes to where the next frame arrives, or the last one did.
    fn seek_frame(&mut self, forward: bool) -> Result<DebugOutput, DebugError> {
        let Some(frame) = self.timeline.find_arrival(forward)? else {
            let direction = if forward {
                "arrives after"
            } else {
                "arrived before"
            };
            return Err(DebugError::unavailable(format!("no frame {direction} now")));
        };
        self.timeline.go_to(frame.arrival.as_nanos())?;
        let (description, frame_json) = format_frame(&frame);
        let here = self.position();
        let InFlightInfo {
            network, from, to, ..
        } = &frame;
        Ok(DebugOutput::new(
            format!("{}{network}: {from} → {to}  {description}\n", here.text),
            json!({ "here": here.data, "frame": frame_json }),
        ))
    }

    /// The hash of the state, and the digests of its parts if these are wanted.
    fn state(&mut self, parts: bool) -> Result<DebugOutput, DebugError> {
        let state = self.timeline.state_hash()?;
        let parts = state.components.iter().filter(|_| parts);
        let parts = parts.map(|part| (&part.name, format!("{:032x}", part.digest)));
        let parts: Vec<_> = parts.collect();
        let hash = format!("{:032x}", state.unchained());
        let lines = parts
            .iter()
            .map(|(name, digest)| format!("  {name:<24} {digest}\n"));
        let lines: String = lines.collect();
        let parts: BTreeMap<_, _> = parts.into_iter().collect();
        let data = json!({ "hash": hash, "parts": parts });
        Ok(DebugOutput::new(format!("{hash}\n{lines}"), data))
    }
}

/// What a frame is, for people and for programs.
fn format_frame(frame: &InFlightInfo) -> (String, Value) {
    let description =
        describe_frame(&frame.bytes).unwrap_or("nothing but what keeps it going".to_owned());
    let data = json!({
        "network": frame.network, "from": frame.from, "to": frame.to,
        "number": frame.number,
        "arrives_ns": frame.arrival.as_nanos(), "about": description, "bytes": frame.bytes.len(),
    });
    (description, data)
}

/// Whether an event has a text in its line, in any case.
fn event_matches(event: &RunEvent, wanted: &str) -> bool {
    let node = event.node.as_deref().unwrap_or_default();
    wanted.is_empty()
        || format!("{node} {}", event.summary())
            .to_lowercase()
            .contains(wanted)
}
