//! The families of faults, a file for each: how its kinds are drawn, what they do to the world and how that
//! is undone, and how they are told of. The compiler sees to it that none of that leaves out a kind.

mod clock;
mod disk;
mod interrupt;
mod memory;
mod network;
mod node;
mod process;

use chaosrun_chance::Chance;
use chaosrun_vmm::tape::Stream;

use super::FaultInjector;
use super::prepare::PreparedFault;
use crate::plan::fault::{FaultEffect, FaultTarget};
use crate::plan::model::DurationRange;
use crate::scenario::vocab::FaultKind;

pub(super) use clock::{ClockEffect, ClockUndo};
pub(super) use disk::{DiskEffect, DiskUndo};
pub(super) use interrupt::{InterruptEffect, InterruptUndo};
pub(super) use network::{NetworkEffect, NetworkUndo};
pub(super) use node::{NodeEffect, NodeUndo};
pub(super) use process::{process_name, shell_line};

/// Nanoseconds of a millisecond.
const MS: u64 = 1_000_000;

/// What a fault of `random` is drawn from. The ranges of the strengths are with the kinds and not in the
/// plan. They are wide enough to hurt and small enough that a sound system survives them.
pub(super) struct DrawContext<'a> {
    pub stream: &'a mut Stream,
    /// Whom the generator may hit.
    pub all: FaultTarget,
    /// Whom this fault hits.
    pub target: FaultTarget,
    /// The node set among which a partition may cut.
    pub among: String,
    /// The networks of the plan.
    pub networks: Vec<String>,
    /// How long the generator's faults last.
    pub duration: DurationRange,
    /// The least memory of a node in bytes.
    pub memory_bytes: u64,
}

impl DrawContext<'_> {
    fn range(&mut self, low: u64, high: u64) -> u64 {
        self.stream.range(low, high)
    }

    /// So many percent.
    fn percent(&mut self, low: u64, high: u64) -> Chance {
        let percent = self.range(low, high).min(100);
        // As the language reads it, so that a fault that is written out is the same one.
        let shared = (1..=100)
            .rev()
            .find(|by| percent.is_multiple_of(*by) && 100_u64.is_multiple_of(*by));
        let shared = shared.unwrap_or(1);
        Chance::new(percent / shared, 100 / shared)
    }

    /// A number in this range, or what it is below zero.
    fn signed(&mut self, low: u64, high: u64) -> i64 {
        let by = i64::try_from(self.range(low, high)).unwrap_or(i64::MAX);
        if self.stream.below(2) == 0 { by } else { -by }
    }
}

/// A fault of this kind with a strength that is drawn; none of a kind that is never drawn.
pub(super) fn draw(kind: FaultKind, draw: &mut DrawContext<'_>) -> Option<FaultEffect> {
    Some(match kind {
        FaultKind::Network(kind) => FaultEffect::Network(network::draw(kind, draw)?),
        FaultKind::Disk(kind) => FaultEffect::Disk(disk::draw(kind, draw)),
        FaultKind::Node(kind) => FaultEffect::Node(node::draw(kind, draw)?),
        FaultKind::Process(kind) => FaultEffect::Process(process::draw(kind, draw)?),
        FaultKind::Clock(kind) => FaultEffect::Clock(clock::draw(kind, draw)),
        FaultKind::Memory(kind) => FaultEffect::Memory(memory::draw(kind, draw)),
        FaultKind::Interrupt(kind) => FaultEffect::Interrupt(interrupt::draw(kind, draw)),
    })
}

impl FaultInjector<'_> {
    /// Draws what the plan leaves open. None if there is nobody to hit.
    pub(super) fn prepare(&mut self, name: &str, action: &FaultEffect) -> Option<PreparedFault> {
        match action {
            FaultEffect::Network(action) => self.prepare_network(name, action),
            FaultEffect::Disk(action) => self.prepare_disk(name, action),
            FaultEffect::Node(action) => self.prepare_node(name, action),
            FaultEffect::Process(action) => self.prepare_process(name, action),
            FaultEffect::Clock(action) => self.prepare_clock(name, action),
            FaultEffect::Memory(action) => self.prepare_memory(name, action),
            FaultEffect::Interrupt(action) => self.prepare_interrupt(name, action),
        }
    }
}
