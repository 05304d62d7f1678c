//! Finds where the event logs of two runs diverge, and renders them side by side from that point.

use chaosrun_outcome::outcome::event::RunEvent;
use chaosrun_outcome::outcome::{text, time};

/// The number of common events shown before the divergence.
const CONTEXT_EVENTS: usize = 3;
/// The width of the time column.
const TIME_WIDTH: usize = 16;

/// Two event logs, split into their common prefix and the two remainders.
#[derive(Debug, Clone, Copy)]
pub struct EventDivergence<'a> {
    shared: &'a [RunEvent],
    first: &'a [RunEvent],
    second: &'a [RunEvent],
}

/// An event, and which of the two runs have it.
struct ComparisonRow<'a> {
    event: &'a RunEvent,
    first: bool,
    second: bool,
}

fn same(a: &RunEvent, b: &RunEvent) -> bool {
    (a.vtime_ns, &a.node, &a.kind) == (b.vtime_ns, &b.node, &b.kind)
}

impl<'a> EventDivergence<'a> {
    /// Compares the events of two runs.
    #[must_use]
    pub fn new(first: &'a [RunEvent], second: &'a [RunEvent]) -> Self {
        let both = first.iter().zip(second);
        let common = both.take_while(|(a, b)| same(a, b)).count();
        Self {
            shared: &first[..common],
            first: &first[common..],
            second: &second[common..],
        }
    }

    /// Each run's first `count` events from the first difference on.
    pub(crate) fn remainders(&self, count: usize) -> [&'a [RunEvent]; 2] {
        [self.first, self.second].map(|events| &events[..count.min(events.len())])
    }

    /// The time of the first difference, in nanoseconds of virtual time since power-on. `None` if
    /// the logs are equal.
    #[must_use]
    pub fn at_ns(&self) -> Option<u64> {
        let times = [self.first.first(), self.second.first()];
        times
            .into_iter()
            .flatten()
            .map(|event| event.vtime_ns)
            .min()
    }

    /// Renders both runs side by side in `width` columns, starting shortly before the divergence,
    /// with at most `max_rows` rows.
    #[must_use]
    pub fn render(&self, titles: [&str; 2], width: usize, max_rows: usize) -> String {
        let half = width.saturating_sub(TIME_WIDTH + 4).max(40) / 2;
        let line = |when: &str, cells: [&str; 2]| {
            let [first, second] = cells.map(|cell| text::line(cell, half - 1));
            let line = format!("{when:>TIME_WIDTH$}  {first:<half$}  {second}");
            line.trim_end().to_owned() + "\n"
        };
        let mut out = line("", titles);
        let rows = self.rows();
        for ComparisonRow {
            event,
            first,
            second,
        } in rows.iter().take(max_rows)
        {
            let node = event.node.as_deref().unwrap_or("·");
            let summary = format!("{node}  {}", event.summary());
            let cell = |there: &bool| if *there { summary.as_str() } else { "" };
            let when = format!("{} s", time::seconds_micros(event.vtime_ns));
            out.push_str(&line(&when, [cell(first), cell(second)]));
        }
        let more = rows.len().saturating_sub(max_rows);
        if more > 0 {
            let more = time::counted(more as u64, "more event", "more events");
            out.push_str(&format!("{:>TIME_WIDTH$}  and {more}\n", ""));
        }
        out
    }

    /// Merges the notable events of both runs in time order.
    fn rows(&self) -> Vec<ComparisonRow<'a>> {
        let notable = |events: &'a [RunEvent]| events.iter().filter(|event| event.is_notable());
        let shared: Vec<&RunEvent> = notable(self.shared).collect();
        let last = shared.len().saturating_sub(CONTEXT_EVENTS);
        let both = |event| ComparisonRow {
            event,
            first: true,
            second: true,
        };
        let mut rows: Vec<ComparisonRow<'_>> = shared[last..].iter().copied().map(both).collect();
        let mut first = notable(self.first).peekable();
        let mut second = notable(self.second).peekable();
        loop {
            let row = match (first.peek(), second.peek()) {
                (Some(a), Some(b)) if same(a, b) => {
                    second.next();
                    first.next().map(both)
                }
                (Some(a), Some(b)) if a.vtime_ns > b.vtime_ns => {
                    second.next().map(|event| ComparisonRow {
                        first: false,
                        ..both(event)
                    })
                }
                (Some(_), _) => first.next().map(|event| ComparisonRow {
                    second: false,
                    ..both(event)
                }),
                (None, _) => second.next().map(|event| ComparisonRow {
                    first: false,
                    ..both(event)
                }),
            };
            match row {
                Some(row) => rows.push(row),
                None => return rows,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use chaosrun_outcome::outcome::event::RunEventKind;

    use super::*;

    fn events(lines: &[(u64, &str)]) -> Vec<RunEvent> {
        let event = |(seq, (ms, line)): (u64, &(u64, &str))| {
            let line = (*line).to_owned();
            RunEvent::new(
                seq,
                ms * 1_000_000,
                Some("n1"),
                RunEventKind::Console { line },
            )
        };
        (1..).zip(lines).map(event).collect()
    }

    #[test]
    fn runs_are_shown_from_where_they_diverge() {
        let first = events(&[(1, "a"), (2, "b"), (3, "c"), (4, "d"), (5, "e"), (9, "z")]);
        let second = events(&[(1, "a"), (2, "b"), (3, "c"), (4, "d"), (6, "f"), (9, "z")]);
        let divergence = EventDivergence::new(&first, &second);
        assert_eq!(divergence.at_ns(), Some(5_000_000));
        let shown = divergence.render(["was", "is"], 100, 10);
        let words: Vec<Vec<&str>> = shown
            .lines()
            .map(|line| line.split_whitespace().collect())
            .collect();
        let expected = [
            vec!["was", "is"],
            vec!["0.002000", "s", "n1", "b", "n1", "b"],
            vec!["0.003000", "s", "n1", "c", "n1", "c"],
            vec!["0.004000", "s", "n1", "d", "n1", "d"],
            vec!["0.005000", "s", "n1", "e"],
            vec!["0.006000", "s", "n1", "f"],
            vec!["0.009000", "s", "n1", "z", "n1", "z"],
        ];
        assert_eq!(words, expected);
        let column = |line: usize, word: &str| shown.lines().nth(line).and_then(|l| l.rfind(word));
        assert_eq!(column(5, "n1"), column(1, "n1"), "{shown}");
        let short = divergence.render(["was", "is"], 100, 4);
        assert!(short.ends_with("and 2 more events\n"), "{short}");
    }

    #[test]
    fn equal_runs_do_not_diverge() {
        let run = events(&[(1, "a"), (2, "b")]);
        assert_eq!(EventDivergence::new(&run, &run).at_ns(), None);
        let longer = events(&[(1, "a"), (2, "b"), (7, "c")]);
        assert_eq!(EventDivergence::new(&run, &longer).at_ns(), Some(7_000_000));
    }
}
