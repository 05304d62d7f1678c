//! Replaying a span of the run with a probe attached, and searching the run span by span.

use std::ops::Range;

use chaosrun_vmm::engine::EngineError;
use chaosrun_vmm::machine::MachineProbe;
use chaosrun_vmm::world::WorldError;

use super::ReplayTimeline;
use crate::plan::model::EngineSetting;
use crate::run::probes::SharedProbe;
use crate::run::{NoopObserver, RunError};

/// The length of a search's first span. Most searches end nearby, and probes can be slow.
const FIRST_SPAN_NS: u64 = 100_000;
/// How far a search runs in a diversion, in virtual time.
const MAX_DIVERSION_NS: u64 = 10_000_000_000;
/// The length of slices while a search looks for the one that it then single-steps.
pub(super) const COARSE_INSTRUCTIONS: u64 = 4096;

impl ReplayTimeline<'_> {
    /// Replays `span` with `probe` on a node, or less of it once `is_done`. Ends at the span's start.
    pub fn observe<P: MachineProbe + 'static>(
        &mut self,
        node: usize,
        span: Range<u64>,
        probe: P,
        is_done: &mut dyn FnMut(&P) -> bool,
    ) -> Result<SharedProbe<P>, RunError> {
        // The same error from within a run would poison the world.
        if let Some(spec) = self
            .plan
            .nodes
            .get(node)
            .filter(|spec| spec.engine == EngineSetting::Kvm)
        {
            let source = EngineError::Lacks {
                engine: "kvm",
                feature: "breakpoints or tracing; use the exact engine",
            };
            return Err(WorldError::Engine {
                node: spec.name.clone(),
                source,
            }
            .into());
        }
        self.go_to(span.start)?;
        let (probe, start) = (
            SharedProbe::new(probe),
            self.simulation.snapshot_without_logs()?,
        );
        let result = self.run_probed(node, span.end, &probe, is_done);
        self.simulation.world.set_probe(node, None);
        // This also removes the probe's breakpoints.
        self.simulation.restore(&start, None)?;
        result.map(|()| probe)
    }

    fn run_probed<P: MachineProbe + 'static>(
        &mut self,
        node: usize,
        until: u64,
        probe: &SharedProbe<P>,
        is_done: &mut dyn FnMut(&P) -> bool,
    ) -> Result<(), RunError> {
        self.simulation.world.set_probe(node, probe.handle());
        if self.is_diverted() {
            return self.step_world(until);
        }
        let until = until.min(self.end_ns());
        while self.now_ns() < until && !is_done(&probe.get()) {
            let next = self
                .windows
                .partition_point(|window| *window <= self.now_ns());
            let (is_inside, window_end) =
                (self.windows[next - 1] < self.now_ns(), self.windows[next]);
            if is_inside {
                self.step_world(window_end.min(until))?;
                if let Some(start) = self.window_start.as_ref().filter(|_| window_end < until) {
                    // The controller must see the window in one piece.
                    self.simulation.world.set_probe(node, None);
                    self.simulation.restore(start, None)?;
                    self.step_window()?;
                    self.simulation.world.set_probe(node, probe.handle());
                }
            } else if window_end <= until {
                self.step_window()?;
            } else {
                self.simulation.decide(&mut NoopObserver)?;
                self.step_world(until)?;
            }
        }
        Ok(())
    }

    /// The time for which a node stays in its current boot: from just after power-on until the next one.
    pub fn boot_span(&self, node: usize) -> Range<u64> {
        let (boots, now) = (
            self.boots.get(node).map_or(&[][..], Vec::as_slice),
            self.now_ns(),
        );
        if self.is_diverted() {
            return now..now.saturating_add(MAX_DIVERSION_NS);
        }
        let next = boots.partition_point(|boot| *boot < now).max(1);
        let start = if next > 1 { boots[next - 1] + 1 } else { 0 };
        start..boots.get(next).copied().unwrap_or(self.end_ns())
    }

    /// Passes `scan` growing spans from the current time towards `limit`, until it finds something. The
    /// position does not change.
    pub(super) fn search<T>(
        &mut self,
        limit: u64,
        mut scan: impl FnMut(&mut Self, Range<u64>) -> Result<Option<T>, RunError>,
    ) -> Result<Option<T>, RunError> {
        let origin = self.now_ns();
        let (mut near, mut length, mut found) = (origin, FIRST_SPAN_NS, Ok(None));
        while near != limit && matches!(found, Ok(None)) {
            let far = limit.clamp(near.saturating_sub(length), near.saturating_add(length));
            found = scan(self, near.min(far)..near.max(far));
            (near, length) = (far, length.saturating_mul(3));
        }
        self.go_to(origin)?;
        found
    }
}
