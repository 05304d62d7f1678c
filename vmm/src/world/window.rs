//! Conservative parallel simulation: nodes advance in windows that the minimum link latency (the
//! lookahead) bounds.
//!
//! No frame can arrive earlier than its send time plus the link's latency. All nodes can therefore
//! run independently up to the earliest time at which a frame that has not been sent yet could
//! arrive. Their outputs are then merged by time, node and sequence number, and frames enter the
//! fabric in that order. Window boundaries do not affect the result: a frame sent at or after the
//! end of a window, during its last instruction, waits for the next one.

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
use crate::trace::TRAP_STOP_NS;

/// The maximum time in nanoseconds that a node runs in one window, even if its frames can reach no
/// other node.
pub const WINDOW_MAX_NS: u64 = 10_000_000;

/// A node's output that awaits merging, with its sort key: world time, node and sequence number.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PendingEmission {
    pub time: VirtTime,
    pub node: usize,
    pub number: u64,
    #[serde(rename = "what")]
    pub emission: NodeEmission,
}

/// A frame or an event from a node.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum NodeEmission {
    Frame { nic: usize, bytes: Vec<u8> },
    Event(WorldEventKind),
}

impl World {
    /// Runs all nodes through one window, which ends no later than `until`, and advances world time
    /// to its end.
    ///
    /// # Errors
    /// If an engine failed. That node is then down, the others have run, and the world remains
    /// usable.
    pub fn step(&mut self, until: VirtTime) -> Result<(), WorldError> {
        self.check_not_poisoned()?;
        if until <= self.now {
            return Ok(());
        }
        let end = self.window_end(until);
        // An empty window would never make progress.
        assert!(
            self.now < end && end <= until,
            "invalid window from {:?} to {end:?} with limit {until:?}",
            self.now
        );
        let jobs = self.prepare(end);
        // The JIT can apply pending patches only while no thread executes its code, which is rare
        // within a parallel window.
        self.code.flush_patches();
        let done = match self.code.covered() {
            CoverageScope::Nothing | CoverageScope::Reported => self.dispatcher.run(jobs),
            // Coverage counters are shared and not atomic, so run on one thread.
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
            let limit = match &self.nodes[index].state.tracer {
                Some(tracer) if !tracer.traps.is_empty() => TRAP_STOP_NS,
                _ => WINDOW_MAX_NS,
            };
            let lookahead = self.lookahead[index].unwrap_or(limit).min(limit);
            end = end.min(earliest.after(lookahead));
        }
        for pending in &self.pending {
            if let (NodeEmission::Frame { .. }, Some(lookahead)) =
                (&pending.emission, self.lookahead[pending.node])
            {
                end = end.min(pending.time.after(lookahead));
            }
        }
        end
    }

    /// Recomputes each node's lookahead if a power state may have changed.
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

    /// Distributes the frames that arrive before `end`, the [`Self::window_end`], and returns jobs
    /// for the nodes that have work until then.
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

    /// Delivers frames that were sent and arrived within the last window. That happens only for
    /// paused and down nodes, which do not bound the lookahead.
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

    /// Queues frames for a paused node, or drops them if it is down.
    fn deliver_to_stopped_node(&mut self, index: usize, arrivals: Vec<FrameArrival>) {
        for FrameArrival { nic, frame, .. } in arrivals {
            let bytes = frame.bytes.0.to_vec();
            let taken = self.nodes[index].input(MachineInput::Frame { nic, bytes });
            self.fabric.record_delivery(&frame, taken);
        }
    }

    /// Takes a node's machine and builds its job for running until `end`.
    pub(super) fn job(
        &mut self,
        index: usize,
        arrivals: Vec<FrameArrival>,
        end: VirtTime,
    ) -> Option<WindowJob> {
        let node = &mut self.nodes[index];
        // A frame from the past would be delayed by the length of the previous window, making the
        // run depend on window boundaries.
        for FrameArrival { time, .. } in &arrivals {
            assert!(
                *time >= self.now,
                "a frame arrives at {time:?}, before {:?}",
                self.now
            );
        }
        let backend = node.take_backend()?;
        let mut tracer = node.state.tracer.take().unwrap_or_default();
        tracer.observes = self.observed.is_some();
        tracer.observes_optional = self.observes_optional;
        tracer.set_model(self.tape.model());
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
            backend,
            tracer: Some(tracer),
        };
        self.arriving[index] = arrivals;
        Some(job)
    }

    /// Returns a machine to its node after a job, and queues its outputs for merging.
    pub(super) fn finish_job(&mut self, done: WindowResult) -> Result<(), WorldError> {
        let WindowResult {
            node: index,
            backend,
            mut tracer,
            outputs,
            taken,
            ran,
            worker,
            stop,
        } = done;
        let stopped_at = self.nodes[index].world_time(backend.now());
        self.nodes[index].return_backend(backend);
        if let Some(tracer) = &mut tracer {
            self.collect_calls(index, tracer.events.drain(..));
        }
        self.nodes[index].state.tracer = tracer;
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
                tracing::debug!(node = %self.nodes[index].name, %stop, "machine stopped");
                self.end_node(index);
                self.push(
                    index,
                    stopped_at,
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

    /// Converts an output to world time and queues it for merging.
    fn queue_output(&mut self, index: usize, output: MachineOutput) {
        let time = self.nodes[index].world_time(output.time);
        let what = match output.kind {
            MachineOutputKind::Frame { nic, bytes } => NodeEmission::Frame { nic, bytes },
            MachineOutputKind::Event(event) => NodeEmission::Event(WorldEventKind::Machine(event)),
        };
        self.push(index, time, what);
    }

    /// Queues an emission at `time`, or now if that has passed. A drift change in the middle of an
    /// instruction can map that instruction's end to before the change.
    pub(super) fn push(&mut self, node: usize, time: VirtTime, emission: NodeEmission) {
        self.emitted += 1;
        self.pending.push(PendingEmission {
            time: time.max(self.now),
            node,
            number: self.emitted,
            emission,
        });
    }

    /// Sends the frames and publishes the events that precede the current time, in order.
    fn merge(&mut self) {
        self.pending
            .sort_by_key(|pending| (pending.time, pending.node, pending.number));
        let ready = self
            .pending
            .partition_point(|pending| pending.time < self.now);
        for PendingEmission {
            time,
            node,
            emission,
            ..
        } in self.pending.drain(..ready)
        {
            match emission {
                NodeEmission::Frame { nic, bytes } => {
                    self.connections.apply(node, bytes, |bytes, impairment| {
                        self.fabric
                            .send_impaired(time, node, nic, bytes, impairment);
                    });
                }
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
