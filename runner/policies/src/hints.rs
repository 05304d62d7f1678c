//! The search settings that travel with a tape (a run's source of random decisions): bursts of
//! faults (*storms*), crashes triggered by guest activity (*ambushes*), and the passes of
//! probabilistic concurrency testing (PCT).
//!
//! The VMM carries these settings as opaque [`TapeHints`](chaosrun_vmm::tape::TapeHints). This module
//! defines what they mean to the fault injector, the run loop and the search.

use chaosrun_vmm::tape::{StreamTopic, Tape};
use chaosrun_vmm::trace::CallPhase;

/// Stands for the phase of a probe at an edge.
const EDGE_PHASE: u32 = 1_000;

/// A fault at the next call of a node at a site.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SiteProbe {
    /// The node that makes the call.
    pub node: usize,
    /// The ID of the site.
    pub site: u32,
    /// When the fault hits the call.
    pub phase: CallPhase,
    /// Whether the site is a coverage edge.
    pub is_edge: bool,
    /// Selects the fault among those that are possible.
    pub attempt: u32,
}

/// The number by which a tape stores the phase of a call.
pub const fn phase_number(phase: CallPhase) -> u32 {
    match phase {
        CallPhase::Before => 0,
        CallPhase::After => 1,
        CallPhase::Flush(flush) => flush as u32 + 1,
    }
}

/// Access to the search policy of a [`Tape`].
pub trait TapePolicy {
    /// Whether the fault injector draws faults in storms (correlated bursts) instead of independently.
    fn storms_enabled(&self) -> bool;

    /// Turns storms on or off.
    fn enable_storms(&mut self, enabled: bool);

    /// Whether crashes with a random time instead wait for guest activity to trigger them.
    fn ambushes_enabled(&self) -> bool;

    /// Turns ambushes on or off.
    fn enable_ambushes(&mut self, enabled: bool);

    /// The vCPU scheduler's seed, and the steps of the PCT pass that starts when that seed takes effect.
    /// The run loop starts a new pass whenever this pair changes.
    fn schedule(&self) -> (u64, Option<u32>);

    /// Makes the current scheduler seed start with a PCT pass over `steps` steps; see
    /// [`Machine::set_pct_pass`](chaosrun_vmm::machine::Machine::set_pct_pass).
    fn set_pct_steps(&mut self, steps: u32);

    /// The probe that is armed when the fault seed takes effect.
    fn probe(&self) -> Option<SiteProbe>;

    /// Sets that probe.
    fn set_probe(&mut self, probe: SiteProbe);

    /// Gives `topic` its own seed, and cancels the old seed's PCT pass, probe or early quiet period.
    fn reseed_topic(&mut self, topic: StreamTopic, seed: u64);
}

impl TapePolicy for Tape {
    fn storms_enabled(&self) -> bool {
        self.hints().storms
    }

    fn enable_storms(&mut self, enabled: bool) {
        let mut hints = self.hints();
        hints.storms = enabled;
        self.set_hints(hints);
    }

    fn ambushes_enabled(&self) -> bool {
        self.hints().ambushes
    }

    fn enable_ambushes(&mut self, enabled: bool) {
        let mut hints = self.hints();
        hints.ambushes = enabled;
        self.set_hints(hints);
    }

    fn schedule(&self) -> (u64, Option<u32>) {
        (self.seed_of(StreamTopic::Schedule), self.hints().steps)
    }

    fn set_pct_steps(&mut self, steps: u32) {
        let mut hints = self.hints();
        hints.steps = Some(steps);
        self.set_hints(hints);
    }

    fn probe(&self) -> Option<SiteProbe> {
        let [node, site, phase, attempt] = self.hints().probe?;
        let is_edge = phase == EDGE_PHASE;
        let phase = match phase {
            0 => CallPhase::Before,
            1 | EDGE_PHASE => CallPhase::After,
            _ => CallPhase::Flush(u8::try_from(phase - 1).ok()?),
        };
        Some(SiteProbe {
            node: node as usize,
            site,
            phase,
            is_edge,
            attempt,
        })
    }

    fn set_probe(&mut self, probe: SiteProbe) {
        let mut hints = self.hints();
        hints.probe = Some([
            probe.node as u32,
            probe.site,
            if probe.is_edge {
                EDGE_PHASE
            } else {
                phase_number(probe.phase)
            },
            probe.attempt,
        ]);
        self.set_hints(hints);
    }

    fn reseed_topic(&mut self, topic: StreamTopic, seed: u64) {
        self.reseed(topic, seed);
        let mut hints = self.hints();
        match topic {
            StreamTopic::Schedule => hints.steps = None,
            StreamTopic::Faults => {
                hints.probe = None;
                hints.quiet_after_ns = None;
            }
            StreamTopic::Inputs => {}
        }
        self.set_hints(hints);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_scheduler_seed_cancels_the_pct_pass() {
        let mut tape = Tape::new(1);
        tape.set_pct_steps(9);
        tape.reseed_topic(StreamTopic::Faults, 2);
        assert_eq!(tape.schedule(), (1, Some(9)));
        tape.reseed_topic(StreamTopic::Schedule, 3);
        assert_eq!(tape.schedule(), (3, None));
    }

    #[test]
    fn the_serialized_form_keeps_its_released_keys_and_order() {
        let mut tape = Tape::new(1);
        tape.set_boot_seed(4);
        tape.reseed_topic(StreamTopic::Schedule, 3);
        tape.set_pct_steps(9);
        tape.enable_storms(true);
        tape.enable_ambushes(true);
        let json = concat!(
            r#"{"seed":1,"overrides":{},"sown":{"schedule":3},"first":4,"#,
            r#""storms":true,"ambushes":true,"steps":9}"#
        );
        assert_eq!(serde_json::to_string(&tape).unwrap(), json);
        assert_eq!(serde_json::from_str::<Tape>(json).unwrap(), tape);
    }
}
