//! The `counter` model: each read lies between the lowest and the highest sum that the additions allow.
//! Additions that were acknowledged before the read began count, and concurrent or unknown ones may.

use std::collections::BTreeSet;

use chaosrun_language::plan::history::ToleratedAnomaly;

use super::{FINAL_READ, IndexedOperation, Invariant, ObjectCheck};

/// A violation lists this many of the last additions that make up its bound.
const SHOWN_ADDITIONS: usize = 8;

pub(crate) static COUNTER: Invariant = Invariant {
    operations: &["add", "read", FINAL_READ],
    check,
    holds: "every read was within the bounds of the additions",
    untested: "no read had to include an addition, so a lost addition would not show",
};

/// The sums of the negative and of the positive additions up to each time.
struct RunningSums(Vec<(u64, [i128; 2])>);

impl RunningSums {
    fn new(mut additions: Vec<(u64, i128)>) -> Self {
        additions.sort_unstable();
        let mut sums = [0; 2];
        let add = |(time_ns, delta): (u64, i128)| {
            sums[usize::from(delta > 0)] += delta;
            (time_ns, sums)
        };
        Self(additions.into_iter().map(add).collect())
    }

    fn count_before(&self, time_ns: u64) -> usize {
        self.0.partition_point(|(at_ns, _)| *at_ns < time_ns)
    }

    fn before(&self, time_ns: u64) -> [i128; 2] {
        let earlier = &self.0[..self.count_before(time_ns)];
        earlier.last().map_or([0; 2], |(_, sums)| *sums)
    }
}

fn check(object: &mut ObjectCheck<'_>) -> Result<(), String> {
    let mut attempted = Vec::new();
    let mut acknowledged = Vec::new();
    for add in object.attempted(&["add"]) {
        let delta = add.integer(&add.argument, "the argument of `add`")?;
        attempted.push((add.start(), delta));
        acknowledged.extend(add.is_ok().then_some((add.end(), delta)));
    }
    let attempted = RunningSums::new(attempted);
    let acknowledged = RunningSums::new(acknowledged);
    let mut covered = 0;
    let mut explained = BTreeSet::new();
    for (read, is_final) in object.reads() {
        let value = read.integer(&read.result, "the result of a read")?;
        let may_be_stale = object.allows(ToleratedAnomaly::StaleReads) && !is_final;
        let as_of_ns = if may_be_stale { 0 } else { read.start() };
        covered = covered.max(acknowledged.count_before(as_of_ns));
        let [sure_down, sure_up] = acknowledged.before(as_of_ns);
        let [all_down, all_up] = attempted.before(read.end().saturating_add(1));
        let (lowest, highest) = (sure_up + all_down, all_up + sure_down);
        let (names, bound) = match value {
            _ if value < lowest => (["too low", "too low at the end"], format!("least {lowest}")),
            _ if value > highest => (
                ["too high", "too high at the end"],
                format!("most {highest}"),
            ),
            _ => continue,
        };
        let why = format!("a read returned {value}, but the counter was at {bound}");
        let counts = |add: &IndexedOperation<'_>| match value < lowest {
            true => add.is_ok() && add.end() < as_of_ns,
            false => add.start() <= read.end(),
        };
        let mut involved = vec![read];
        // Only the first violation of a kind is shown, and a search for each would take quadratic time.
        if explained.insert(names) {
            let adds = object.attempted(&["add"]).into_iter().filter(counts);
            involved.extend(adds.rev().take(SHOWN_ADDITIONS));
        }
        object.report_read(names, is_final, why, &involved);
    }
    object.is_tested |= covered > 0;
    object.unverified += acknowledged.0.len() - covered;
    Ok(())
}
