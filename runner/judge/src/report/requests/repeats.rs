//! Marks the requests that a client sent again, as opposed to those that it sends all the time.

use std::collections::BTreeMap;

use super::{NodeRequest, RequestOutcome};
use crate::outcome::signature::template;

/// A request that has succeeded this often is routine, such as a poll or `BEGIN`.
const ROUTINE_SUCCESSES: usize = 3;

/// Two requests that overlap and are closer than this come from different threads.
const MIN_TIMEOUT_NS: u64 = 50_000_000;

/// Sorts the requests by time, and marks each that equals an earlier one of its client if that one got no
/// answer, or if requests of its form normally occur once.
pub(super) fn mark(requests: &mut [NodeRequest]) {
    requests.sort_by_key(|request| request.at);
    let mut forms = BTreeMap::<_, BTreeMap<u64, Vec<usize>>>::new();
    for (index, request) in requests.iter().enumerate() {
        if let Some(identity) = request.identity {
            let form = (request.from, request.server, template(&request.text));
            forms
                .entry(form)
                .or_default()
                .entry(identity)
                .or_default()
                .push(index);
        }
    }
    for form in forms.values() {
        let singles = form.values().filter(|equal| equal.len() == 1).count();
        let is_normally_unique = singles >= 2 && 2 * singles > form.len();
        for equal in form.values() {
            let succeeded = |index: usize| requests[index].outcome == RequestOutcome::Answered;
            let is_routine =
                equal.iter().filter(|index| succeeded(**index)).count() >= ROUTINE_SUCCESSES;
            for pair in equal.windows(2) {
                let earlier = &requests[pair[0]];
                let later_ns = requests[pair[1]].at;
                if later_ns < earlier.end && later_ns - earlier.at < MIN_TIMEOUT_NS {
                    continue;
                }
                if is_normally_unique && equal.len() <= singles
                    || !(is_routine || earlier.outcome.is_ordinary())
                {
                    let earlier_ns = earlier.at;
                    requests[pair[1]].repeats = Some(earlier_ns);
                }
            }
        }
    }
}
