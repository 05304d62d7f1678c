//! A size-bounded log that keeps its start, the entries around the first failure, and its end.

use std::collections::VecDeque;

use crate::outcome::time::thousands;

/// The start of the log gets the limit divided by this number, and so do the entries just after a
/// failure.
const SMALL_SHARE: usize = 16;

/// A log entry that has a size.
pub(crate) trait Weighted {
    /// How much of the log's limit the entry uses.
    fn weight(&self) -> usize;
}

impl Weighted for u8 {
    fn weight(&self) -> usize {
        1
    }
}

/// A run of consecutive entries.
#[derive(Debug, Clone)]
pub(crate) struct ExcerptSection<T> {
    /// How many entries were dropped before these.
    pub omitted: u64,
    pub entries: VecDeque<T>,
    weight: usize,
}

/// A log that drops entries to keep their total weight within `limit`.
#[derive(Debug, Clone)]
pub(crate) struct LogExcerpt<T> {
    limit: usize,
    /// The start, the entries up to the first failure, and those after it.
    sections: [ExcerptSection<T>; 3],
    /// The index of the section that receives new entries.
    current: usize,
    /// After a failure, the weight of the following entries that still belong to it, such as a
    /// backtrace.
    aftermath: Option<usize>,
}

impl<T: Weighted> LogExcerpt<T> {
    pub fn new(limit: usize) -> Self {
        let empty = |_| ExcerptSection {
            omitted: 0,
            entries: VecDeque::new(),
            weight: 0,
        };
        Self {
            limit,
            sections: std::array::from_fn(empty),
            current: 0,
            aftermath: None,
        }
    }

    /// Protects the latest entries from being displaced by later ones. Only the first call has an
    /// effect.
    pub fn mark_failure(&mut self) {
        self.aftermath.get_or_insert(self.limit / SMALL_SHARE);
    }

    pub fn push(&mut self, entry: T) {
        let weight = entry.weight();
        if self.current == 0 && self.sections[0].weight + weight > self.limit / SMALL_SHARE {
            self.current = 1;
        }
        match &mut self.aftermath {
            Some(0) => self.current = 2,
            Some(left) => *left = left.saturating_sub(weight),
            None => {}
        }
        self.sections[self.current].weight += weight;
        self.sections[self.current].entries.push_back(entry);
        let [start, before, after] = &mut self.sections;
        while start.weight + before.weight + after.weight > self.limit {
            let section = match after.entries.is_empty() || before.weight > self.limit / 4 * 3 {
                true => &mut *before,
                false => &mut *after,
            };
            section.weight -= section
                .entries
                .pop_front()
                .map_or(0, |entry| entry.weight());
            section.omitted += 1;
        }
    }

    /// The retained entries, in order.
    pub fn into_sections(self) -> [ExcerptSection<T>; 3] {
        self.sections
    }
}

impl LogExcerpt<u8> {
    /// Returns at most `limit` bytes, with a marker line wherever bytes were dropped.
    pub fn into_text(self) -> Vec<u8> {
        let marker = |bytes: u64| format!("\n[chaosrun: {} bytes left out]\n", thousands(bytes));
        let mut text = Vec::new();
        for ExcerptSection {
            omitted, entries, ..
        } in self.sections
        {
            // The marker displaces further bytes, which its count must include.
            let mut replaced = 0;
            if omitted > 0 {
                while replaced < marker(omitted + replaced as u64).len().min(entries.len()) {
                    replaced += 1;
                }
                text.extend(marker(omitted + replaced as u64).bytes());
            }
            text.extend(entries.into_iter().skip(replaced));
        }
        text.drain(..text.len().saturating_sub(self.limit));
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: usize = 4096;

    /// The excerpt of a log of numbered 7-byte lines, with an optional failure after one of them.
    fn excerpt_text(lines: usize, failure: Option<usize>) -> String {
        let mut excerpt = LogExcerpt::new(LIMIT);
        for line in 0..lines {
            format!("{line:06}\n")
                .bytes()
                .for_each(|byte| excerpt.push(byte));
            if failure.is_some_and(|failure| line >= failure) {
                excerpt.mark_failure();
            }
        }
        String::from_utf8(excerpt.into_text()).unwrap()
    }

    #[test]
    fn a_log_within_the_limit_is_whole() {
        let whole: String = (0..LIMIT / 7).map(|line| format!("{line:06}\n")).collect();
        for failure in [None, Some(0), Some(300)] {
            assert_eq!(excerpt_text(LIMIT / 7, failure), whole);
        }
    }

    #[test]
    fn a_long_log_keeps_its_start_and_end_and_counts_the_rest() {
        let text = excerpt_text(10_000, None);
        assert_eq!(text.len(), LIMIT);
        assert!(text.starts_with("000000\n") && text.ends_with("009999\n"));
        let (start, rest) = text.split_once("\n[chaosrun: ").unwrap();
        let (count, end) = rest.split_once(" bytes left out]\n").unwrap();
        assert_eq!(count, thousands((70_000 - start.len() - end.len()) as u64));
    }

    #[test]
    fn the_lines_around_the_first_failure_outlast_later_ones() {
        let text = excerpt_text(10_000, Some(5000));
        assert_eq!((text.len(), text.matches("left out").count()), (LIMIT, 2));
        for line in ["000000", "004700", "005000", "005020", "009999"] {
            assert!(text.contains(line), "{line}: {text}");
        }
    }
}
