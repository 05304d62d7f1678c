//! When a service that has exited starts again.

use chaosrun_protocol::node::Restart;

use super::KillRequest;
use crate::sys::ExitReason;

/// The delay before a restart by policy. It doubles after each run shorter than a second, so that a
/// crash loop does not flood the console.
const FIRST_DELAY_NS: u64 = 100_000_000;
const MAX_DOUBLINGS: u32 = 6;

/// The delay before an exited service restarts, or `None` if it does not.
pub(super) fn restart_delay(
    policy: Restart,
    end: ExitReason,
    asked: KillRequest,
    short_runs: u32,
) -> Option<u64> {
    if let KillRequest::Restart { after_ns, .. } = asked {
        return Some(after_ns);
    }
    let again = match policy {
        Restart::Never => false,
        Restart::OnFailure => end != ExitReason::Code(0),
        Restart::Always => true,
    };
    again.then(|| FIRST_DELAY_NS << short_runs.saturating_sub(1).min(MAX_DOUBLINGS))
}

#[cfg(test)]
mod tests {
    use super::*;

    const KILLED: ExitReason = ExitReason::Signal(9);

    #[test]
    fn policy_decides_about_restarts() {
        let restarts = |policy, end| restart_delay(policy, end, KillRequest::None, 0).is_some();
        assert!(!restarts(Restart::Never, KILLED));
        assert!(!restarts(Restart::OnFailure, ExitReason::Code(0)));
        assert!(restarts(Restart::OnFailure, ExitReason::Code(1)));
        assert!(restarts(Restart::OnFailure, KILLED));
        assert!(restarts(Restart::Always, ExitReason::Code(0)));
    }

    #[test]
    fn commands_overrule_the_policy() {
        let asked = KillRequest::Restart { after_ns: 7, by: 1 };
        assert_eq!(restart_delay(Restart::Never, KILLED, asked, 3), Some(7));
        assert_eq!(
            restart_delay(Restart::Never, KILLED, KillRequest::Kill, 0),
            None
        );
        assert!(restart_delay(Restart::Always, KILLED, KillRequest::Kill, 0).is_some());
    }

    #[test]
    fn short_runs_delay_the_restart() {
        let delay =
            |lives| restart_delay(Restart::Always, KILLED, KillRequest::None, lives).unwrap();
        assert_eq!(delay(0), FIRST_DELAY_NS);
        assert_eq!(delay(1), FIRST_DELAY_NS);
        assert_eq!(delay(3), 4 * FIRST_DELAY_NS);
        assert_eq!(delay(u32::MAX), FIRST_DELAY_NS << MAX_DOUBLINGS);
    }
}
