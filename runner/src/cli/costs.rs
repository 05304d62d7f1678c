//! The end of a slow command: where its time went, and what the user can do about that.

use std::sync::OnceLock;
use std::time::Duration;

use chaosrun_outcome::outcome::text::line;
use chaosrun_simulator::run::costs::{GuestWork, guest_costs};

use super::progress::say;
use super::site_progress::rough_time;
use crate::campaign::clock::cpu_time;

/// A command that takes less CPU time than this gets no advice.
const SLOW: Duration = Duration::from_secs(60);
const SHOWN: usize = 3;

/// The CPU time before the first guest ran.
static PREPARATION: OnceLock<Duration> = OnceLock::new();

pub(super) fn end_preparation() {
    PREPARATION.get_or_init(cpu_time);
}

/// Prints the most expensive programs and steps, if the command was slow.
pub(super) fn show() {
    let all = cpu_time();
    let preparation = PREPARATION.get().copied().unwrap_or_default();
    if all >= SLOW {
        say(&describe(all, preparation, Vec::from_iter(guest_costs())));
    }
}

/// Guests share all CPU time after the preparation, in proportion to their own.
fn describe(all: Duration, preparation: Duration, guests: Vec<(GuestWork, Duration)>) -> String {
    let own: u128 = guests.iter().map(|(_, time)| time.as_micros()).sum();
    let running = all.saturating_sub(preparation).as_micros();
    let parts = guests
        .iter()
        .map(|(work, time)| (time.as_micros() * running / own.max(1), advice(work)));
    let images = (
        "preparing images".to_owned(),
        "They are cached now, unless their files change.".to_owned(),
    );
    let mut parts = Vec::from_iter(parts.chain([(preparation.as_micros(), images)]));
    parts.sort_by_key(|(micros, _)| std::cmp::Reverse(*micros));
    let mut text = format!(
        "\nThis took {} of CPU time. The largest parts:",
        rough_time(all)
    );
    for (micros, (what, remedy)) in parts.into_iter().take(SHOWN) {
        if let percent @ 1.. = micros * 100 / all.as_micros().max(1) {
            text += &format!("\n  {percent:>3}%  {what}\n        {remedy}");
        }
    }
    text
}

/// The name of some work, and how to make it cheaper.
fn advice(work: &GuestWork) -> (String, String) {
    let (what, name, remedy) = match work {
        GuestWork::Load(command) => (
            "the load",
            command,
            "Each run starts its program again. Let one run last 10 s or more, and load few libraries.",
        ),
        GuestWork::Check(command) => (
            "the check",
            command,
            "Select only the tests that judge the data, and turn off coverage and plug-ins.",
        ),
        GuestWork::FirstStart(guest) => (
            "the first start of",
            guest,
            "It is cached until a program or node changes. Seeds share it with `ready seed=1`.",
        ),
        GuestWork::Restarts(guest) => (
            "restarts of",
            guest,
            "Compile or bundle its code in the image, and give it a cheap health check.",
        ),
        GuestWork::Serving(guest) => (
            "the work of",
            guest,
            "Lower the load, and let it poll and log less. `chaosrun profile` lists its functions.",
        ),
        GuestWork::Client(guest) => (
            "the client",
            guest,
            "Lower its rate, or keep its connections open.",
        ),
    };
    (format!("{what} `{}`", line(name, 70)), remedy.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_three_largest_parts_come_with_a_remedy() {
        let seconds = Duration::from_secs;
        let guests = vec![
            (GuestWork::Serving("db".into()), seconds(10)),
            (GuestWork::Load("node load.js".into()), seconds(45)),
            (GuestWork::Restarts("api".into()), seconds(20)),
        ];
        let text = describe(seconds(200), seconds(50), guests);
        let titles = Vec::from_iter(
            text.lines()
                .filter(|line| line.contains("%  "))
                .map(str::trim),
        );
        assert_eq!(
            titles,
            [
                "45%  the load `node load.js`",
                "25%  preparing images",
                "20%  restarts of `api`"
            ]
        );
        assert!(text.contains("3 min of CPU time") && text.contains("health check"));
    }
}
