//! The debugger's syntax for points in time, and seeking from event to event.

use std::ops::Range;

use chaosrun_language::scenario::scalar;

use super::{DebugError, DebugOutput, DebugSession, event_matches};

/// The help for an invalid time.
const TIME_SYNTAX: &str = "expected a time since power-on such as `4.2s`, an offset such as \
    `+10ms` or `-1s`, or `start`, `ready`, `failure`, `call` or `end`";

impl DebugSession<'_> {
    /// Parses a time expression into nanoseconds since power-on.
    pub(super) fn parse_time(&mut self, word: &str) -> Result<u64, DebugError> {
        let duration = |text: &str| {
            scalar::duration(text).map_err(|error| {
                DebugError::unavailable(format!("`{text}` {}; {TIME_SYNTAX}", error.why))
            })
        };
        let now = self.now_ns();
        if let Some(step) = word.strip_prefix('+') {
            return Ok(now.saturating_add(duration(step)?));
        }
        if let Some(step) = word.strip_prefix('-') {
            return Ok(now.saturating_sub(duration(step)?));
        }
        match word {
            "start" => Ok(0),
            "end" => Ok(self.timeline.end_ns()),
            "ready" => {
                let ready = self.outcome.ready_ns;
                ready.ok_or_else(|| DebugError::unavailable("the nodes never became ready"))
            }
            "failure" => {
                let failure = self.failure_ns();
                failure.ok_or_else(|| {
                    DebugError::unavailable("this run has no failure at a specific time")
                })
            }
            "call" => {
                let failure = self.parse_time("failure")?;
                self.timeline.go_to(failure)?;
                let found = self
                    .seek_failing_call(&self.failing_node())
                    .map(|found| found.then(|| self.now_ns()));
                self.timeline.go_to(now)?;
                found?.ok_or_else(|| {
                    DebugError::unavailable(
                        "no call of a program is known to have caused the failure",
                    )
                })
            }
            _ => duration(word),
        }
    }

    pub(super) fn parse_interval(
        &mut self,
        from: &str,
        to: &str,
    ) -> Result<Range<u64>, DebugError> {
        let span = self.parse_time(from)?..self.parse_time(to)?.min(self.timeline.end_ns());
        Some(span).filter(|span| !span.is_empty()).ok_or_else(|| {
            DebugError::unavailable(
                "`--from` must be earlier than `--until` and the end of the run",
            )
        })
    }

    /// The `next` and `back` commands: seeks to the nearest event that contains `text`.
    pub(super) fn seek_event(
        &mut self,
        text: &[String],
        forward: bool,
    ) -> Result<DebugOutput, DebugError> {
        let now = self.now_ns();
        let wanted = text.join(" ").to_lowercase();
        let events = self.outcome.events.iter();
        let mut events = events.filter(|event| {
            (event.is_notable() || !wanted.is_empty()) && event_matches(event, &wanted)
        });
        let found = match forward {
            true => events.find(|event| event.vtime_ns > now),
            false => events.take_while(|event| event.vtime_ns < now).last(),
        };
        let Some(at) = found.map(|event| event.vtime_ns) else {
            let direction = if forward { "after" } else { "before" };
            return Err(DebugError::unavailable(format!(
                "no matching event {direction} the current time"
            )));
        };
        self.timeline.go_to(at)?;
        Ok(self.position())
    }
}
