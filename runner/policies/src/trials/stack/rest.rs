//! The time between two turns of a stack.

use chaosrun_faults::log_uniform_over;

use super::StackFault;
use crate::PolicyContext;
use crate::trials::pace::Readiness;
use crate::trials::strike::HeldFault;
use crate::trials::{MS, STREAM, TICK_NS, TrialFault};

const REST_NS: (u64, u64) = (200 * MS, 600 * MS);
/// The time in which the load starts, and the trial learns its requests.
const FIRST_REST_NS: u64 = 2_000 * MS;
/// After a long fault, the load must resume and get work done. Only that shows a consumer that has given up.
const LONG_REST_NS: u64 = 2_500 * MS;
/// A service that has not come back by then is left to the final checks.
const PATIENCE_NS: u64 = 40_000 * MS;

#[derive(Debug, Clone, Default)]
pub(in crate::trials) struct StackRests {
    /// The rests that are about to end or have ended, including one before the first fault.
    pub count: u64,
    /// The longest time that a killed service has taken to serve again.
    pub longest_start_ns: u64,
    /// The last fault, with the end of its drawn time.
    last: Option<(TrialFault, u64)>,
    /// When the current rest ends, and whether it has been counted.
    current: Option<(u64, bool)>,
}

impl StackRests {
    pub const fn on_fault(&mut self, strike: &HeldFault) {
        self.last = Some((strike.fault, strike.until_ns));
    }

    /// Begins a rest once the stack has recovered. The last fault has ended `waited_ns` ago, if it has.
    pub fn advance(
        &mut self,
        waited_ns: Option<u64>,
        are_back: bool,
        cx: &mut PolicyContext<'_, '_>,
    ) -> Readiness {
        let is_waiting = cx.executor.holds_faults() || cx.executor.awaits_backoff(cx.now);
        let waited_ns = waited_ns.filter(|_| !is_waiting);
        if waited_ns.is_none() || !are_back {
            self.current = None;
            return match waited_ns {
                Some(PATIENCE_NS..) => Readiness::Stuck,
                _ => Readiness::Reacting,
            };
        }
        let (until_ns, was_counted) = (self.current).unwrap_or_else(|| (self.begin(cx), false));
        // The snapshot of a rest must have the work that was done in it, but not the next fault.
        let is_counted = cx.now + TICK_NS >= until_ns;
        self.count += u64::from(is_counted && !was_counted);
        self.current = Some((until_ns, is_counted));
        match cx.now >= until_ns {
            true => Readiness::Ready,
            false => Readiness::Reacting,
        }
    }

    /// Returns when the rest ends.
    fn begin(&mut self, cx: &mut PolicyContext<'_, '_>) -> u64 {
        use StackFault::{LongOutage, LongPause, StartWithoutPeer};
        let last = self.last.take();
        if let Some((_, restart_ns)) = last.filter(|(fault, _)| fault.is_crash()) {
            self.longest_start_ns = (self.longest_start_ns).max(cx.now.saturating_sub(restart_ns));
        }
        let rest_ns = match last {
            None if self.count == 0 => FIRST_REST_NS,
            Some((TrialFault::Stack(LongOutage | LongPause | StartWithoutPeer), _)) => LONG_REST_NS,
            _ => log_uniform_over(cx.stream(STREAM), REST_NS.0, REST_NS.1),
        };
        cx.now + rest_ns
    }
}
