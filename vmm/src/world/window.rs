//! Lockstep: how far nodes may run without hearing of each other, and what happens at the end.
//!
//! No frame can arrive before its sender has sent it and the link's latency has passed. So all nodes
//! can run, each by itself, up to the least moment at which a frame could arrive that none of them
//! has sent yet. Then what they gave out is merged in the order of time, node and number, and frames
//! go through the fabric in that order. Where windows end makes no difference to the result: a frame
//! that a node sent at or behind the end, within its last instruction, waits for the next window.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::dispatch::{WindowJob, WindowResult};
use super::fabric::FrameArrival;
use super::node::{PowerState, WorldNode};
use super::{World, WorldError, WorldEvent, WorldEventKind};
use crate::engine::CoverageScope;
use crate::invariant::invariant;
use crate::machine::{MachineInput, MachineOutput, MachineOutputKind, MachineStop};
use crate::time::VirtTime;

/// The longest that any node runs at once, in nanoseconds, even if no frame can reach it.
pub const WINDOW_MAX_NS: u64 = 10_000_000;

/// Something that a node gave out and that has not been merged yet, by world time, node and number.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PendingEmission {
    pub time: VirtTime,
    pub node: usize,
    pub number: u64,
    pub what: NodeEmission,
}

/// What a node gave out.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum NodeEmission {
    Frame { nic: usize, bytes: Vec<u8> },
    Event(WorldEventKind),
}

impl World {
    /// Runs all nodes up to the end of one window, at most to `until`. World time is then at its end.
    ///
    /// # Errors
    /// If an engine failed; that node is then down, and the others have run. The world can go on.
    pub fn step(&mut self, until: VirtTime) -> Result<(), WorldError> {
        self.check_not_poisoned()?;
        if until <= self.now {
            return Ok(());
        }
        let end = self.window_end(until);
        // A window of no length would be the same one for ever.
        assert!(
            self.now < end && end <= until,
            "a window from {:?} to {end:?}, within {until:?}",
            self.now
        );
        let jobs = self.prepare(end);
        // Code can only settle while none is executed, which hardly ever happens once several threads run.
        self.code.flush_patches();
        let done = match self.code.covered() {
            CoverageScope::Nothing | CoverageScope::Told => self.dispatcher.run(jobs),
            // All count in one place, where threads would lose each other's counts.
            _ => jobs.into_iter().map(WindowJob::run).collect(),
        };
        let mut result = Ok(());
        for done in done {
            result = result.and(self.finish_job(done));
        }
        self.now = end;
        self.merge();
        self.deliver_to_stopped_nodes();
        result
    }

    /// The end of the next window.
    fn window_end(&mut self, until: VirtTime) -> VirtTime {
        self.update_lookahead();
        let mut end = until;
        self.earliest.clear();
        self.earliest
            .extend(self.nodes.iter().map(WorldNode::earliest));
        for (index, own) in self.earliest.iter().enumerate() {
            let Some(own) = *own else {
                continue;
            };
            let arrival = self.fabric.next_arrival(index);
            let earliest = arrival
                .map_or(own, |arrival| own.min(arrival))
                .max(self.now);
            let lookahead = self.lookahead[index]
                .unwrap_or(WINDOW_MAX_NS)
                .min(WINDOW_MAX_NS);
            end = end.min(earliest.after(lookahead));
        }
        for pending in &self.pending {
            if let (NodeEmission::Frame { .. }, Some(lookahead)) =
                (&pending.what, self.lookahead[pending.node])
            {
                end = end.min(pending.time.after(lookahead));
            }
        }
        end
    }

    /// Finds for each node how soon a frame from it can be at another node that runs.
    fn update_lookahead(&mut self) {
        if !self.lifecycle_changed {
            return;
        }
        self.lifecycle_changed = false;
        let (nodes, fabric) = (&self.nodes, &self.fabric);
        let runs = |node: usize| nodes[node].status() == PowerState::Running;
        self.lookahead = (0..nodes.len())
            .map(|node| fabric.lookahead(node, runs))
            .collect();
    }

    /// Hands out the frames that arrive before `end`, which is the [`Self::window_end`], and collects the
    /// nodes that have something to do until then.
    fn prepare(&mut self, end: VirtTime) -> Vec<WindowJob> {
        let mut jobs = Vec::new();
        for index in 0..self.nodes.len() {
            let arrivals = match self.fabric.next_arrival(index) {
                Some(first) if first < end => self.fabric.take_arrivals(index, end),
                _ => Vec::new(),
            };
            match self.earliest[index] {
                None => self.deliver_to_stopped_node(index, arrivals),
                Some(earliest) if arrivals.is_empty() && earliest >= end => {}
                Some(_) => jobs.extend(self.job(index, arrivals, end)),
            }
        }
        jobs
    }

    /// Frames that were sent in the window that just ended, and have arrived in it as well, go to nodes
    /// that did not run: for those no window is kept short.
    fn deliver_to_stopped_nodes(&mut self) {
        for index in 0..self.nodes.len() {
            let runs = self.nodes[index].status() == PowerState::Running;
            if !runs
                && self
                    .fabric
                    .next_arrival(index)
                    .is_some_and(|first| first < self.now)
            {
                let arrivals = self.fabric.take_arrivals(index, self.now);
                self.deliver_to_stopped_node(index, arrivals);
            }
        }
    }

    /// Frames come to a node that stands still or is down.
    fn deliver_to_stopped_node(&mut self, index: usize, arrivals: Vec<FrameArrival>) {
        for FrameArrival { nic, frame, .. } in arrivals {
            let bytes = frame.bytes.0.to_vec();
            let taken = self.nodes[index].input(MachineInput::Frame { nic, bytes });
            self.fabric.record_delivery(&frame, taken);
        }
    }

    /// Takes the machine of a node out to run up to `end`.
    pub(super) fn job(
        &mut self,
        index: usize,
        arrivals: Vec<FrameArrival>,
        end: VirtTime,
    ) -> Option<WindowJob> {
        let node = &mut self.nodes[index];
        // The node has run up to now. A frame from before would come late by however long the window before
        // happened to be, and the run would depend on where windows end.
        for FrameArrival { time, .. } in &arrivals {
            assert!(
                *time >= self.now,
                "a frame arrives at {time:?}, before {:?}",
                self.now
            );
        }
        let body = node.take_backend()?;
        let inputs = arrivals.iter().map(|FrameArrival { time, nic, frame }| {
            let bytes = frame.bytes.0.to_vec();
            (
                node.machine_time(*time),
                MachineInput::Frame { nic: *nic, bytes },
            )
        });
        let job = WindowJob {
            node: index,
            inputs: inputs.collect(),
            until: node.machine_time(end),
            weight: node.weight,
            worker: node.worker,
            pin: Arc::clone(&node.pin),
            backend: body,
        };
        self.arriving[index] = arrivals;
        Some(job)
    }

    /// Puts the machine of a node that has run back and keeps what it gave out.
    pub(super) fn finish_job(&mut self, done: WindowResult) -> Result<(), WorldError> {
        let WindowResult {
            node: index,
            backend: body,
            outputs,
            taken,
            ran,
            worker,
            stop,
        } = done;
        let over = self.nodes[index].world_time(body.now());
        self.nodes[index].return_backend(body);
        self.nodes[index].weight = ran;
        self.nodes[index].worker = worker;
        for (number, arrival) in self.arriving[index].drain(..).enumerate() {
            self.fabric.record_delivery(&arrival.frame, number < taken);
        }
        for output in outputs {
            self.queue_output(index, output);
        }
        match stop {
            Ok(MachineStop::Reached) => Ok(()),
            Ok(stop) => {
                self.end_node(index);
                self.push(
                    index,
                    over,
                    NodeEmission::Event(WorldEventKind::Stopped(stop)),
                );
                Ok(())
            }
            Err(source) => {
                self.end_node(index);
                let node = self.nodes[index].name.clone();
                Err(WorldError::Engine { node, source })
            }
        }
    }

    fn end_node(&mut self, index: usize) {
        self.nodes[index].stopped();
        self.lifecycle_changed = true;
    }

    /// Keeps an output until it is merged.
    fn queue_output(&mut self, index: usize, output: MachineOutput) {
        let time = self.nodes[index].world_time(output.time);
        let what = match output.kind {
            MachineOutputKind::Frame { nic, bytes } => NodeEmission::Frame { nic, bytes },
            MachineOutputKind::Event(event) => NodeEmission::Event(WorldEventKind::Machine(event)),
        };
        self.push(index, time, what);
    }

    /// Adds something that happens at `time`, or now if that has passed: a clock that was changed
    /// within an instruction may put the instruction's end before the change.
    pub(super) fn push(&mut self, node: usize, time: VirtTime, what: NodeEmission) {
        self.emitted += 1;
        self.pending.push(PendingEmission {
            time: time.max(self.now),
            node,
            number: self.emitted,
            what,
        });
    }

    /// Sends the frames and tells the events that happened before now, in their order.
    fn merge(&mut self) {
        self.pending
            .sort_by_key(|pending| (pending.time, pending.node, pending.number));
        let ready = self
            .pending
            .partition_point(|pending| pending.time < self.now);
        for PendingEmission {
            time, node, what, ..
        } in self.pending.drain(..ready)
        {
            match what {
                NodeEmission::Frame { nic, bytes } => self.fabric.send(time, node, nic, bytes),
                NodeEmission::Event(kind) => {
                    invariant!(
                        self.events.last().is_none_or(|last| last.time <= time),
                        "an event came before the last one"
                    );
                    self.events.push(WorldEvent {
                        time,
                        node: Some(node),
                        kind,
                    });
                }
            }
        }
    }
}
