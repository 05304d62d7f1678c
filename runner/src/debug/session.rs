//! A run that somebody looks into: the present moment, what each node was doing then, and what programs say
//! when they are run there.

mod answer;
mod commands;
mod disks;
mod files;
mod gdb;
mod guest;
mod moments;
mod stack;
mod threads;

use std::collections::BTreeMap;

use chaosrun_vmm::world::Underway;
use clap::Parser;
use serde_json::{Value, json};

use crate::outcome::event::{Event, EventKind};
use crate::outcome::model::Verdict;
use crate::outcome::text;
use crate::outcome::time::{human_duration, seconds_nanos};
use crate::plan::Plan;
use crate::report::faults::{FaultSpan, Faults};
use crate::report::terminal::{self, Style};
use crate::report::timeline::told;
use crate::run::{Outcome, RunError, Setup, Traveller, Watch};

pub use answer::Answer;
use commands::{Command, Line};
use files::Files;
pub use files::Programs;
pub use stack::{Frame, stack_told};

/// Why something that was asked for is not done.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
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

impl Refusal {
    fn nothing(why: impl Into<String>) -> Self {
        Self::Nothing(why.into())
    }
}

/// See the module.
pub struct Session<'a> {
    plan: &'a Plan,
    outcome: Outcome,
    traveller: Traveller<'a>,
    style: Style,
    files: Files<'a>,
}

impl<'a> Session<'a> {
    /// Runs a run, and stops where a property was violated first, or else at the end. `programs` knows those
    /// that were built for it.
    ///
    /// # Errors
    /// If the world fails.
    pub fn new(
        setup: Setup<'a>,
        style: Style,
        programs: Programs<'a>,
        watch: &mut dyn Watch,
    ) -> Result<Self, RunError> {
        let plan = setup.plan;
        let (traveller, outcome) = Traveller::new(setup, watch)?;
        let mut session = Self {
            plan,
            outcome,
            traveller,
            style,
            files: Files::new(programs),
        };
        let to = session.failure_ns().unwrap_or(session.traveller.end_ns());
        session.traveller.go(to)?;
        Ok(session)
    }

    /// What the run came to.
    #[must_use]
    pub fn outcome(&self) -> &Outcome {
        &self.outcome
    }

    /// The node on which a property was violated first; the first one if that is not known.
    #[must_use]
    pub fn trouble(&self) -> String {
        let failed = self.outcome.judgements.iter();
        let failed = failed.filter(|judgement| judgement.verdict == Verdict::Fail);
        let moments = failed.filter_map(|judgement| judgement.moment.as_ref());
        let first = moments.min_by_key(|moment| moment.vtime_ns);
        let node = first.and_then(|moment| moment.node.clone());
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
    pub fn say(&mut self, line: &str) -> Result<Option<Answer>, Refusal> {
        let words = shlex::split(line);
        let words = words.ok_or(Refusal::Unknown("a quotation mark has no end".to_owned()))?;
        if words.is_empty() {
            return Ok(Some(Answer::default()));
        }
        match Line::try_parse_from(words) {
            Ok(line) => Ok(self.obey(&line.command)?.map(|mut answer| {
                // It can have names from guests in it, and gdb prints it as it is.
                answer.text = match self.style.color {
                    true => text::inert_colored(&answer.text),
                    false => text::inert(&answer.text),
                };
                answer
            })),
            // Help is an error to clap, which is what was asked for.
            Err(error) if !error.use_stderr() => {
                Ok(Some(Answer::new(error.to_string(), error.to_string())))
            }
            Err(error) => Err(Refusal::Unknown(error.to_string())),
        }
    }

    /// Does what a command says, and returns what there is to be shown. None ends the session.
    ///
    /// # Errors
    /// There is nothing of that kind, or the world failed.
    fn obey(&mut self, command: &Command) -> Result<Option<Answer>, Refusal> {
        let shown = match command {
            Command::Quit => return Ok(None),
            Command::Goto { moment } => {
                let to = self.moment(moment)?;
                self.traveller.go(to)?;
                self.here()
            }
            Command::Next { text } => self.jump(text, true)?,
            Command::Back { text } => self.jump(text, false)?,
            Command::Where => self.here(),
            Command::Events { count, all, text } => self.events(*count, *all, text),
            Command::Nodes => self.nodes(),
            Command::Values { node } => self.values(node.as_deref())?,
            Command::Faults => self.faults(),
            Command::Frames => self.frames(),
            Command::Frame { back } => self.frame(!back)?,
            Command::Disks { node } => self.disks(node)?,
            Command::Console { node, count } => self.console(node, *count)?,
            Command::Threads { node } => self.threads(node)?,
            Command::Backtrace { node, thread } => self.backtrace(node, *thread)?,
            Command::Registers { node } => self.registers(node)?,
            Command::Memory {
                node,
                address,
                length,
            } => {
                let address = self.place(node, address)?;
                self.memory(node, address, *length)?
            }
            Command::Disassemble {
                node,
                address,
                count,
            } => {
                let address = address.as_ref().map(|place| self.place(node, place));
                self.disassemble(node, address.transpose()?, *count)?
            }
            Command::Run { node, command } => self.run(node, command)?,
            Command::Step { node, count, back } => self.steps(node, *count, !back)?,
            Command::Until { node, address } => {
                let address = self.place(node, address)?;
                self.until(node, address)?
            }
            Command::Written {
                node,
                address,
                size,
            } => {
                let address = self.place(node, address)?;
                self.written(node, address, *size)?
            }
            Command::State { parts } => self.state(*parts)?,
        };
        Ok(Some(shown))
    }

    /// Goes to a moment, in nanoseconds of virtual time since power-on.
    ///
    /// # Errors
    /// If the world fails.
    pub fn go(&mut self, to_ns: u64) -> Result<(), Refusal> {
        Ok(self.traveller.go(to_ns)?)
    }

    fn now_ns(&self) -> u64 {
        self.traveller.now_ns()
    }

    fn node(&self, name: &str) -> Result<usize, Refusal> {
        let mut nodes = self.plan.nodes.iter();
        nodes.position(|node| node.name == name).ok_or_else(|| {
            let names: Vec<&str> = self
                .plan
                .nodes
                .iter()
                .map(|node| node.name.as_str())
                .collect();
            Refusal::nothing(format!(
                "there is no node `{name}`; there are {}",
                names.join(", ")
            ))
        })
    }

    /// The present moment in words, and what happened in it.
    #[must_use]
    pub fn here(&self) -> Answer {
        let now = self.now_ns();
        let ready = self.outcome.ready_ns;
        let since = match ready.and_then(|ready| now.checked_sub(ready)) {
            Some(0) => ", when all nodes were ready".to_owned(),
            Some(since) => format!(", {} after all nodes were ready", human_duration(since)),
            None => ", before all nodes were ready".to_owned(),
        };
        let events = self.outcome.events.iter();
        let here: Vec<&Event> = events
            .filter(|event| event.vtime_ns == now && event.is_telling())
            .collect();
        let events = terminal::events(&here, self.style);
        Answer::new(
            format!("at {} s{since}\n{events}", seconds_nanos(now)),
            json!({ "at_ns": now, "ready_ns": ready, "events": here }),
        )
    }

    /// The events up to now that have a text in them.
    fn past<'s>(
        &'s self,
        all: bool,
        text: &'s [String],
    ) -> impl DoubleEndedIterator<Item = &'s Event> {
        let now = self.now_ns();
        let wanted = text.join(" ").to_lowercase();
        let events = self.outcome.events.iter();
        events
            .take_while(move |event| event.vtime_ns <= now)
            .filter(move |event| (all || event.is_telling()) && has(event, &wanted))
            .collect::<Vec<_>>()
            .into_iter()
    }

    fn events(&self, count: usize, all: bool, text: &[String]) -> Answer {
        let mut last: Vec<&Event> = self.past(all, text).rev().take(count).collect();
        last.reverse();
        let text = match last.is_empty() {
            true => "nothing of that kind happened up to now\n".to_owned(),
            false => terminal::events(&last, self.style),
        };
        Answer::new(text, last)
    }

    /// What each node is doing, and the last line of its console.
    fn nodes(&self) -> Answer {
        let (mut out, mut data) = (String::new(), Vec::new());
        for (index, node) in self.plan.nodes.iter().enumerate() {
            let status = self.traveller.world().status(index);
            let status =
                status.map_or_else(String::new, |status| format!("{status:?}").to_lowercase());
            let last = self.lines(&node.name).next_back().unwrap_or_default();
            let line = format!("{:<10} {status:<8} {}", node.name, text::short_line(last));
            out.push_str(&self.style.cut(line.trim_end()));
            out.push('\n');
            data.push(json!({ "node": node.name, "status": status, "last_line": last }));
        }
        Answer::new(out, data)
    }

    /// The lines of a node's console up to now.
    fn lines<'s>(&'s self, node: &'s str) -> impl DoubleEndedIterator<Item = &'s str> {
        let now = self.now_ns();
        let events = self.outcome.events.iter();
        let lines = events.filter_map(move |event| match &event.kind {
            EventKind::Console { line }
                if event.node.as_deref() == Some(node) && event.vtime_ns <= now =>
            {
                Some(line.as_str())
            }
            _ => None,
        });
        lines.collect::<Vec<_>>().into_iter()
    }

    fn console(&self, node: &str, count: usize) -> Result<Answer, Refusal> {
        self.node(node)?;
        let mut last: Vec<&str> = self.lines(node).rev().take(count).collect();
        last.reverse();
        let lines = last.iter().map(|line| text::short_line(line) + "\n");
        Ok(Answer::new(lines.collect::<String>(), &last))
    }

    /// What programs have published last.
    fn values(&self, node: Option<&str>) -> Result<Answer, Refusal> {
        if let Some(node) = node {
            self.node(node)?;
        }
        let mut values = BTreeMap::new();
        for event in self.past(true, &[]) {
            let name = event.node.as_deref().unwrap_or("·");
            if let EventKind::Published { key, value } = &event.kind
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
        Ok(Answer::new(out, data))
    }

    /// The faults that go on.
    fn faults(&self) -> Answer {
        let now = self.now_ns();
        let mut all = Faults::default();
        for event in &self.outcome.events {
            if let EventKind::Fault(record) = &event.kind {
                let hits = |name: &String| record.fault.affected_nodes.contains(name);
                let nodes = self.plan.nodes.iter().enumerate();
                let nodes = nodes.filter(|(_, node)| hits(&node.name));
                all.take(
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
            about,
            ..
        } in all.spans.iter().filter(lasts)
        {
            let nodes = nodes
                .iter()
                .map(|node| self.plan.nodes[*node].name.as_str());
            let nodes: Vec<&str> = nodes.collect();
            out.push_str(&format!(
                "{name} of {} since {} s, for {} more  {about}\n",
                nodes.join(", "),
                seconds_nanos(*from),
                human_duration(to.unwrap_or(now) - now),
            ));
            data.push(json!({
                "kind": name, "nodes": nodes, "from_ns": from, "to_ns": to, "about": about,
            }));
        }
        if out.is_empty() {
            out = "no fault goes on\n".to_owned();
        }
        Answer::new(out, data)
    }

    /// The frames that travel.
    fn frames(&self) -> Answer {
        let now = self.now_ns();
        let (mut out, mut data) = (String::new(), Vec::new());
        for frame in self.traveller.world().underway() {
            let after = human_duration(frame.arrival.as_nanos().saturating_sub(now));
            let (about, told) = of_frame(&frame);
            let (network, from, to) = (&frame.network, &frame.from, &frame.to);
            out.push_str(&format!(
                "{network:<8} {from} → {to}, frame {}, arrives in {after:<12} {about}\n",
                frame.number
            ));
            data.push(told);
        }
        if out.is_empty() {
            out = "no frame is on its way\n".to_owned();
        }
        Answer::new(out, data)
    }

    /// Goes to where the next frame arrives, or the last one did.
    fn frame(&mut self, ahead: bool) -> Result<Answer, Refusal> {
        let Some(frame) = self.traveller.arrival(ahead)? else {
            let way = if ahead {
                "arrives after"
            } else {
                "arrived before"
            };
            return Err(Refusal::nothing(format!("no frame {way} now")));
        };
        self.traveller.go(frame.arrival.as_nanos())?;
        let (about, told) = of_frame(&frame);
        let here = self.here();
        let Underway {
            network, from, to, ..
        } = &frame;
        Ok(Answer::new(
            format!("{}{network}: {from} → {to}  {about}\n", here.text),
            json!({ "here": here.data, "frame": told }),
        ))
    }

    /// The hash of the state, and the digests of its parts if these are wanted.
    fn state(&mut self, parts: bool) -> Result<Answer, Refusal> {
        let state = self.traveller.state()?;
        let parts = state.components.iter().filter(|_| parts);
        let parts = parts.map(|part| (&part.name, format!("{:032x}", part.digest)));
        let parts: Vec<_> = parts.collect();
        let hash = format!("{:032x}", state.alone());
        let lines = parts
            .iter()
            .map(|(name, digest)| format!("  {name:<24} {digest}\n"));
        let lines: String = lines.collect();
        let parts: BTreeMap<_, _> = parts.into_iter().collect();
        let data = json!({ "hash": hash, "parts": parts });
        Ok(Answer::new(format!("{hash}\n{lines}"), data))
    }
}

/// What a frame is, for people and for programs.
fn of_frame(frame: &Underway) -> (String, Value) {
    let about = told(&frame.bytes).unwrap_or("nothing but what keeps it going".to_owned());
    let data = json!({
        "network": frame.network, "from": frame.from, "to": frame.to,
        "number": frame.number,
        "arrives_ns": frame.arrival.as_nanos(), "about": about, "bytes": frame.bytes.len(),
    });
    (about, data)
}

/// Whether an event has a text in its line, in any case.
fn has(event: &Event, wanted: &str) -> bool {
    let node = event.node.as_deref().unwrap_or_default();
    wanted.is_empty()
        || format!("{node} {}", event.summary())
            .to_lowercase()
            .contains(wanted)
}
