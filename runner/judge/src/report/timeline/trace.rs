//! The writer of `trace.json`, for trace viewers such as <https://ui.perfetto.dev>.
//!
//! The file is in Chrome's Trace Event Format, with times in microseconds. Each node is a process,
//! with threads for its state, its messages and each category of event. Faults are async spans,
//! published values are counters, and messages are flows between nodes.

use std::io::{self, Write};

use serde::Serialize;
use serde_json::{Value, json};

use super::{KINDS, MarkKind, RunTimeline};
use crate::outcome::text;

/// The pid for cluster-wide events. Nodes get the following pids.
const WORLD: usize = 1;
/// Thread ids per process: one for state, one for messages, and one per mark category.
const THREADS: usize = 2 + KINDS.len();
/// Maximum number of messages written. Each takes about 600 bytes.
const MAX_MESSAGES: usize = 10_000;
/// The mark categories that become instant events. Faults and states become spans instead.
const INSTANT_KINDS: [MarkKind; 5] = [
    MarkKind::Violation,
    MarkKind::Assertion,
    MarkKind::Event,
    MarkKind::Value,
    MarkKind::Console,
];

/// A thread within a node's trace process.
#[derive(Clone, Copy)]
enum TraceThread {
    State,
    Messages,
    Marks(MarkKind),
}

impl RunTimeline {
    /// Writes the timeline as a trace file. If there are too many messages, those closest to a
    /// failure or to the end are kept.
    ///
    /// # Errors
    /// Returns any I/O error from `out`.
    pub fn write_trace(&mut self, out: impl Write) -> io::Result<()> {
        self.truncate_messages(MAX_MESSAGES);
        let mut trace = TraceWriter::begin(io::BufWriter::new(out))?;
        self.names(&mut trace)?;
        self.lanes(&mut trace)?;
        self.spans(&mut trace)?;
        for (key, node, at, value) in self.curves.points() {
            let value = json!({ "args": { "value": value } });
            trace.add(
                "C",
                thread(process(Some(node)), TraceThread::State),
                at,
                key,
                value,
            )?;
        }
        let mut texts = vec![""; self.texts.len()];
        for (text, number) in &self.texts {
            texts[*number] = text;
        }
        self.flows(&mut trace, &texts)?;
        for mark in self
            .marks
            .iter()
            .filter(|mark| INSTANT_KINDS.contains(&mark.kind))
        {
            let thread = thread(process(mark.node), TraceThread::Marks(mark.kind));
            let of_thread = json!({ "s": "t" });
            trace.add("i", thread, mark.at, texts[mark.text], of_thread)?;
        }
        trace.end()
    }

    /// Writes the metadata events that name processes and threads.
    fn names<W: Write>(&self, trace: &mut TraceWriter<W>) -> io::Result<()> {
        let nodes = self.nodes.iter().map(String::as_str);
        for (pid, name) in (WORLD..).zip(std::iter::once("cluster").chain(nodes)) {
            let mut call = |what: &str, thread, name: &str| {
                trace.add("M", thread, 0, what, json!({ "args": { "name": name } }))
            };
            let state = if pid == WORLD { "phase" } else { "state" };
            call(
                "process_name",
                thread(pid, TraceThread::State),
                &text::line(name, 80),
            )?;
            call("thread_name", thread(pid, TraceThread::State), state)?;
            call(
                "thread_name",
                thread(pid, TraceThread::Messages),
                "messages",
            )?;
            for kind in INSTANT_KINDS {
                call(
                    "thread_name",
                    thread(pid, TraceThread::Marks(kind)),
                    KINDS[kind as usize],
                )?;
            }
        }
        Ok(())
    }

    /// Writes node states and run phases as spans.
    fn lanes<W: Write>(&self, trace: &mut TraceWriter<W>) -> io::Result<()> {
        let mut lanes = vec![Vec::new(); WORLD + 1 + self.nodes.len()];
        for (at, phase) in &self.phases {
            lanes[WORLD].push((*at, phase.as_str(), ""));
        }
        for state in &self.states {
            lanes[process(Some(state.node))].push((state.from, state.state, &state.detail));
        }
        for (pid, lane) in lanes.iter().enumerate() {
            let ends = lane.iter().skip(1).map(|next| next.0);
            for ((from, name, detail), to) in lane.iter().zip(ends.chain([self.end])) {
                let lasts = micros(to.saturating_sub(*from));
                let more = json!({ "dur": lasts, "args": { "detail": detail } });
                trace.add("X", thread(pid, TraceThread::State), *from, name, more)?;
            }
        }
        Ok(())
    }

    /// Writes faults as async spans, because they can overlap.
    fn spans<W: Write>(&self, trace: &mut TraceWriter<W>) -> io::Result<()> {
        for (id, span) in self.faults.spans.iter().enumerate() {
            let hit: Vec<usize> = match span.nodes.as_slice() {
                [] => vec![WORLD],
                nodes => nodes.iter().map(|node| process(Some(*node))).collect(),
            };
            let to = span.to.unwrap_or(span.from).min(self.end);
            for pid in hit {
                let more = json!({
                    "cat": "fault",
                    "id2": { "local": id.to_string() },
                    "args": { "about": span.about, "came_to_nothing": span.nothing },
                });
                trace.add(
                    "b",
                    thread(pid, TraceThread::State),
                    span.from,
                    &span.name,
                    more.clone(),
                )?;
                trace.add("e", thread(pid, TraceThread::State), to, &span.name, more)?;
            }
        }
        Ok(())
    }

    /// Writes each message as 1 ns send and receive spans, joined by a flow. These are most of a trace's
    /// events, so their strings are encoded only once.
    fn flows<W: Write>(&self, trace: &mut TraceWriter<W>, texts: &[&str]) -> io::Result<()> {
        let encode = |text: &str| Value::from(text).to_string();
        let texts = Vec::from_iter(texts.iter().map(|text| encode(text)));
        let nodes = Vec::from_iter(self.nodes.iter().map(|node| encode(node)));
        for (id, message) in self.messages.iter().enumerate() {
            let name = &texts[message.text];
            let mut add_end = |node: usize,
                               at: u64,
                               label: &str,
                               peer: usize,
                               flow: Option<char>| {
                let (pid, tid) = thread(process(Some(node)), TraceThread::Messages);
                let place = format!(
                    r#""pid":{pid},"tid":{tid},"ts":{}.{:03}"#,
                    at / 1000,
                    at % 1000
                );
                let peer = &nodes[peer];
                trace.add_encoded(&format!(
                    r#"{{"ph":"X",{place},"name":{name},"dur":0.001,"args":{{"{label}":{peer}}}}}"#
                ))?;
                flow.map_or(Ok(()), |phase| {
                    trace.add_encoded(&format!(
                        r#"{{"ph":"{phase}",{place},"name":"message","cat":"message","id":{id},"bp":"e"}}"#
                    ))
                })
            };
            match message.arrives {
                Some(arrives) => {
                    add_end(message.from, message.at, "to", message.to, Some('s'))?;
                    add_end(message.to, arrives, "from", message.from, Some('f'))?;
                }
                None => add_end(
                    message.from,
                    message.at,
                    "lost on the way to",
                    message.to,
                    None,
                )?,
            }
        }
        Ok(())
    }
}

/// The pid of a node index, or of the cluster for `None`.
const fn process(node: Option<usize>) -> usize {
    match node {
        Some(node) => WORLD + 1 + node,
        None => WORLD,
    }
}

/// The (pid, tid) of a thread. Thread ids are unique across processes.
fn thread(pid: usize, row: TraceThread) -> (usize, usize) {
    let row = match row {
        TraceThread::State => 0,
        TraceThread::Messages => 1,
        TraceThread::Marks(kind) => 2 + kind as usize,
    };
    (pid, pid * THREADS + row)
}

fn micros(ns: u64) -> f64 {
    ns as f64 / 1000.0
}

/// One trace event. It is serialized directly, because building a JSON value for each would be
/// slow.
#[derive(Serialize)]
struct TraceEvent<'a, More> {
    ph: &'a str,
    pid: usize,
    tid: usize,
    ts: f64,
    name: &'a str,
    #[serde(flatten)]
    more: More,
}

/// A streaming writer of a trace file.
struct TraceWriter<W> {
    out: W,
    first: bool,
}

impl<W: Write> TraceWriter<W> {
    fn begin(mut out: W) -> io::Result<Self> {
        out.write_all(b"{\"displayTimeUnit\":\"ns\",\"traceEvents\":[")?;
        Ok(Self { out, first: true })
    }

    /// Writes an event of type `phase` (the `ph` field), with the type-specific fields in `more`.
    fn add(
        &mut self,
        phase: &str,
        (pid, tid): (usize, usize),
        at: u64,
        name: &str,
        more: impl Serialize,
    ) -> io::Result<()> {
        let event = TraceEvent {
            ph: phase,
            pid,
            tid,
            ts: micros(at),
            name,
            more,
        };
        self.add_encoded(&serde_json::to_string(&event)?)
    }

    /// Writes an event that is already JSON.
    fn add_encoded(&mut self, event: &str) -> io::Result<()> {
        let between = if std::mem::take(&mut self.first) {
            "\n"
        } else {
            ",\n"
        };
        self.out.write_all(between.as_bytes())?;
        self.out.write_all(event.as_bytes())
    }

    fn end(mut self) -> io::Result<()> {
        self.out.write_all(b"\n]}\n")?;
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::messages::NodeMessage;
    use super::*;
    use crate::outcome::event::{
        FaultRecord, InjectedFault, NodeLifecycle, RunEvent, RunEventKind,
    };

    const MS: u64 = 1_000_000;

    fn trace(events: &[(u64, Option<&str>, RunEventKind)]) -> Vec<Value> {
        let mut timeline = RunTimeline::of_nodes(["n1", "n2"]);
        for (seq, (at, node, kind)) in (0..).zip(events.iter().cloned()) {
            timeline.add(&RunEvent::new(seq, at, node, kind));
        }
        written(&mut timeline)
    }

    fn written(timeline: &mut RunTimeline) -> Vec<Value> {
        let mut bytes = Vec::new();
        timeline
            .write_trace(&mut bytes)
            .expect("writing to a Vec cannot fail");
        let mut trace: Value = serde_json::from_slice(&bytes).expect("valid JSON");
        serde_json::from_value(trace["traceEvents"].take()).expect("traceEvents is an array")
    }

    /// The events of type `ph`, as (process name, event name, timestamp).
    fn of(trace: &[Value], ph: &str) -> Vec<(String, String, f64)> {
        let mut processes = BTreeMap::new();
        for event in trace.iter().filter(|event| event["name"] == "process_name") {
            processes.insert(
                event["pid"].to_string(),
                event["args"]["name"].as_str().unwrap(),
            );
        }
        let phase = trace.iter().filter(|event| event["ph"] == ph);
        phase
            .map(|event| {
                let process = processes[&event["pid"].to_string()].to_owned();
                let name = event["name"].as_str().unwrap().to_owned();
                (process, name, event["ts"].as_f64().unwrap())
            })
            .collect()
    }

    fn state(state: NodeLifecycle) -> RunEventKind {
        RunEventKind::Node {
            state,
            detail: None,
        }
    }

    #[test]
    fn states_follow_each_other_and_the_last_one_lasts_to_the_end() {
        let line = RunEventKind::Console {
            line: "<b>hello".to_owned(),
        };
        let trace = trace(&[
            (0, Some("n2"), state(NodeLifecycle::Booting)),
            (3 * MS, Some("n2"), state(NodeLifecycle::Ready)),
            (10 * MS, Some("n2"), line),
        ]);
        let spans = of(&trace, "X");
        let at = |name: &str, at| ("n2".to_owned(), name.to_owned(), at);
        assert_eq!(spans, [at("booting", 0.0), at("ready", 3000.0)]);
        let lasted = trace.iter().filter_map(|event| event["dur"].as_f64());
        assert_eq!(lasted.collect::<Vec<_>>(), [3000.0, 7000.0]);
        assert_eq!(of(&trace, "i"), [at("<b>hello", 10000.0)]);
    }

    #[test]
    fn a_fault_is_a_span_of_each_node_that_it_hits() {
        let fault = InjectedFault::new("partition", "network", &["n1", "n2"]).lasting(5 * MS);
        let record = RunEventKind::Fault(FaultRecord::new(2 * MS, fault));
        let trace = trace(&[
            (2 * MS, None, record),
            (9 * MS, Some("n1"), state(NodeLifecycle::Ready)),
        ]);
        for (ph, ts) in [("b", 2000.0), ("e", 7000.0)] {
            let at = |node: &str| (node.to_owned(), "partition".to_owned(), ts);
            assert_eq!(of(&trace, ph), [at("n1"), at("n2")]);
        }
    }

    #[test]
    fn a_message_is_a_flow_that_begins_and_ends_in_spans() {
        let mut timeline = RunTimeline::of_nodes(["n1", "n2"]);
        let text = timeline.intern_text("hello");
        let message = |arrives| NodeMessage {
            at: MS,
            from: 0,
            to: 1,
            arrives,
            text,
        };
        timeline.messages = vec![message(Some(3 * MS)), message(None)];
        let trace = written(&mut timeline);
        let at = |node: &str, name: &str, at| (node.to_owned(), name.to_owned(), at);
        let spans = [("n1", 1000.0), ("n2", 3000.0), ("n1", 1000.0)];
        assert_eq!(
            of(&trace, "X"),
            spans.map(|(node, ts)| at(node, "hello", ts))
        );
        assert_eq!(of(&trace, "s"), [at("n1", "message", 1000.0)]);
        assert_eq!(of(&trace, "f"), [at("n2", "message", 3000.0)]);
    }

    #[test]
    fn numbers_are_counters_of_their_node() {
        let published = |value: Value| RunEventKind::Published {
            key: "term".to_owned(),
            value,
        };
        let trace = trace(&[
            (MS, Some("n1"), published(3.into())),
            (MS, Some("n1"), published("x".into())),
        ]);
        assert_eq!(
            of(&trace, "C"),
            [("n1".to_owned(), "term".to_owned(), 1000.0)]
        );
    }
}
