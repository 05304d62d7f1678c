//! Differences in the fault injector's behavior between machine models, the numbered versions of
//! the simulator that keep old recordings replayable.

use crate::plan::Plan;

/// Whether a search's crashes last no longer than they must. Only other nodes could notice.
pub(crate) fn restarts_at_once(plan: &Plan) -> bool {
    plan.model >= 3 && plan.nodes.len() == 1
}

/// The rules of one machine model.
#[derive(Debug, Clone, Copy)]
pub(super) struct InjectorRules {
    model: u32,
}

impl InjectorRules {
    pub(super) const fn of(plan: &Plan) -> Self {
        Self { model: plan.model }
    }

    /// Whether init runs containers, and takes requests before the cluster is ready.
    pub(super) fn has_containers(&self) -> bool {
        self.model >= 2
    }

    /// Whether a test waits until every guest has listed its commands, faults wait until `first_` has
    /// finished, and `finally_` does not run once a driver has been killed.
    pub(super) fn protects_test_commands(&self) -> bool {
        self.model >= 2
    }

    /// Whether probes try scattered and repeated crash states.
    pub(super) fn scatters_crash_states(&self) -> bool {
        self.model >= 3
    }

    /// Whether the probes of a call on a file begin with the likeliest fault, instead of an arbitrary one.
    pub(super) fn probes_likeliest_first(&self) -> bool {
        self.model >= 3
    }

    /// Whether a fork redraws the next fault of every `random` block, given the time since its last one.
    /// Older models redraw only those that are scheduled, and lose a block whose wait outlasted its window.
    pub(super) fn redraws_all_generators(&self) -> bool {
        self.model >= 3
    }

    /// Whether the scenario's own outages return while sequences find no call to hit.
    pub(super) fn limits_idle_sequences(&self) -> bool {
        self.model >= 3
    }

    /// Whether sequences in a varied environment always get a slow network.
    pub(super) fn slows_links_of_sequences(&self) -> bool {
        self.model >= 3
    }

    /// Whether the event of a `heal` names its network.
    pub(super) fn names_healed_network(&self) -> bool {
        self.model >= 3
    }

    /// Whether init checks disks and services in the quiet period.
    pub(super) fn inspects_healed_nodes(&self) -> bool {
        self.model >= 3
    }

    /// The most retries at the end of one `gap`. Each retry schedules another for every fault that still
    /// waits, so their number grows factorially. Retries draw random targets, so a limit would change the
    /// recordings of model 1. The limit takes effect when more than six faults are due at once.
    pub(super) fn max_gap_retries(&self) -> u32 {
        match self.model {
            1 => u32::MAX,
            _ => 128,
        }
    }
}
