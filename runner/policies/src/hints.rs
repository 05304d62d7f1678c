//! The [`TapeHints`](chaosrun_vmm::tape::TapeHints) that belong to one seed of a tape: probes, and the passes
//! of probabilistic concurrency testing (PCT).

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
    /// The vCPU scheduler's seed, and the steps of the PCT pass that starts when that seed takes effect.
    /// The run loop starts a new pass whenever this pair changes.
    fn schedule(&self) -> (u64, Option<u32>);

    /// The probe that is armed when the fault seed takes effect.
    fn probe(&self) -> Option<SiteProbe>;

    /// Sets that probe.
    fn set_probe(&mut self, probe: SiteProbe);

    /// Gives `topic` its own seed, and cancels the old seed's PCT pass, probe, trial or early quiet period.
    fn reseed_topic(&mut self, topic: StreamTopic, seed: u64);
}

impl TapePolicy for Tape {
    fn schedule(&self) -> (u64, Option<u32>) {
        (self.seed_of(StreamTopic::Schedule), self.hints.steps)
    }

    fn probe(&self) -> Option<SiteProbe> {
        let [node, site, phase, attempt] = self.hints.probe?;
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
        let phase = match probe.is_edge {
            true => EDGE_PHASE,
            false => phase_number(probe.phase),
        };
        self.hints.probe = Some([probe.node as u32, probe.site, phase, probe.attempt]);
    }

    fn reseed_topic(&mut self, topic: StreamTopic, seed: u64) {
        self.reseed(topic, seed);
        let hints = &mut self.hints;
        match topic {
            StreamTopic::Schedule => hints.steps = None,
            StreamTopic::Faults => {
                hints.probe = None;
                hints.trial.clear();
                hints.quiet_after_ns = None;
            }
            StreamTopic::Inputs => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_scheduler_seed_cancels_the_pct_pass() {
        let mut tape = Tape::new(1);
        tape.hints.steps = Some(9);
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
        tape.hints.steps = Some(9);
        tape.hints.storms = true;
        tape.hints.ambushes = true;
        let json = concat!(
            r#"{"seed":1,"overrides":{},"sown":{"schedule":3},"first":4,"#,
            r#""storms":true,"ambushes":true,"steps":9}"#
        );
        assert_eq!(serde_json::to_string(&tape).unwrap(), json);
        assert_eq!(serde_json::from_str::<Tape>(json).unwrap(), tape);
    }
}
