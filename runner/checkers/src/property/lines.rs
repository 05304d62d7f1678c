//! Splits console output into lines, independently of how the bytes were chunked.
//!
//! Unfinished lines are emitted as they grow, so a prompt without a newline can match. A line ends
//! at a line feed, at a carriage return followed by other text (which a terminal would overwrite),
//! or when its node goes down. An unfinished line that gets no bytes for [`IDLE_FLUSH_NS`] is
//! flushed as idle: patterns treat it as complete, although it may still grow.

use std::collections::BTreeMap;

use super::checker::ConsoleLine;

/// Maximum size of a chunk, in bytes. Longer lines are emitted as overlapping chunks.
pub const MAX_LINE_BYTES: usize = 16 * 1024;
/// Bytes shared by consecutive chunks, so that a pattern can match across the boundary.
pub const OVERLAP_BYTES: usize = 1024;
/// Maximum size of a line that [`LineSplitter::joining`] reassembles, in bytes.
pub const MAX_JOINED_BYTES: usize = 1 << 20;
/// Virtual nanoseconds without output after which an unfinished line is flushed as idle.
pub const IDLE_FLUSH_NS: u64 = 100_000_000;

/// A line splitter that holds the unfinished line of each console.
#[derive(Debug, Clone, Default)]
pub struct LineSplitter {
    nodes: BTreeMap<String, PartialLine>,
    joins: bool,
}

#[derive(Debug, Clone, Default)]
struct PartialLine {
    bytes: Vec<u8>,
    /// The earlier chunks of a long line, if joining is on.
    earlier: Option<Vec<u8>>,
    /// The line number, starting at 0.
    number: u64,
    seq: u64,
    time_ns: u64,
    continued: bool,
    /// Whether the last byte was a carriage return.
    after_carriage_return: bool,
    /// Whether the line has been flushed as idle since its last byte.
    flushed: bool,
}

/// The state in which a line is emitted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LineState {
    Growing,
    Idle,
    Ended,
}

impl LineSplitter {
    /// Creates a splitter that also emits each long line whole, marked as idle, just before its
    /// last chunk. A pattern can then match across any number of chunks.
    #[must_use]
    pub fn joining() -> Self {
        Self {
            nodes: BTreeMap::new(),
            joins: true,
        }
    }

    /// Adds console output of `node`. Emits each line that it completes, and then the unfinished
    /// rest.
    pub fn push(
        &mut self,
        node: &str,
        (seq, time_ns): (u64, u64),
        bytes: &[u8],
        mut sink: impl FnMut(&ConsoleLine<'_>),
    ) {
        if bytes.is_empty() {
            return;
        }
        if !self.nodes.contains_key(node) {
            let earlier = self.joins.then(Vec::new);
            self.nodes.insert(
                node.to_owned(),
                PartialLine {
                    earlier,
                    ..PartialLine::default()
                },
            );
        }
        let Some(partial) = self.nodes.get_mut(node) else {
            return;
        };
        if partial
            .next_idle_ns()
            .is_some_and(|due_ns| due_ns <= time_ns)
        {
            partial.flush_idle(node, &mut sink);
        }
        partial.seq = seq;
        partial.time_ns = time_ns;
        partial.flushed = false;
        partial.add(node, bytes, &mut sink);
        if !partial.bytes.is_empty() {
            // After a carriage return, the line's text cannot grow.
            let state = if partial.after_carriage_return {
                LineState::Idle
            } else {
                LineState::Growing
            };
            partial.flushed = partial.after_carriage_return;
            partial.emit(node, state, &mut sink);
        }
    }

    /// The virtual time at which the next unfinished line becomes idle, in nanoseconds.
    #[must_use]
    pub fn next_idle_ns(&self) -> Option<u64> {
        self.nodes
            .values()
            .filter_map(PartialLine::next_idle_ns)
            .min()
    }

    /// Emits the unfinished lines that are idle by the given time.
    pub fn flush_idle(&mut self, due_ns: u64, mut sink: impl FnMut(&ConsoleLine<'_>)) {
        for (node, partial) in &mut self.nodes {
            if partial.next_idle_ns().is_some_and(|at| at <= due_ns) {
                partial.flush_idle(node, &mut sink);
            }
        }
    }

    /// Ends the unfinished line of `node`, for example when it loses power.
    pub fn end(&mut self, node: &str, mut sink: impl FnMut(&ConsoleLine<'_>)) {
        if let Some(partial) = self.nodes.get_mut(node) {
            partial.end_unfinished(node, &mut sink);
        }
    }

    /// Ends all unfinished lines, in order of node name.
    pub fn end_all(&mut self, mut sink: impl FnMut(&ConsoleLine<'_>)) {
        for (node, partial) in &mut self.nodes {
            partial.end_unfinished(node, &mut sink);
        }
    }
}

impl PartialLine {
    /// Appends bytes and emits the lines and chunks that they complete.
    fn add(&mut self, node: &str, mut bytes: &[u8], sink: &mut impl FnMut(&ConsoleLine<'_>)) {
        while let Some(&byte) = bytes.first() {
            match byte {
                b'\n' => {
                    self.end_line(node, sink);
                    bytes = &bytes[1..];
                }
                b'\r' => {
                    self.after_carriage_return = true;
                    bytes = &bytes[1..];
                }
                _ => {
                    // A carriage return does not end an empty line.
                    if self.after_carriage_return && !self.bytes.is_empty() {
                        self.end_line(node, sink);
                    }
                    self.after_carriage_return = false;
                    let is_end = |byte: &u8| matches!(byte, b'\n' | b'\r');
                    let text = bytes.iter().position(is_end).unwrap_or(bytes.len());
                    let take = text.min(MAX_LINE_BYTES - self.bytes.len());
                    self.bytes.extend_from_slice(&bytes[..take]);
                    bytes = &bytes[take..];
                    if self.bytes.len() == MAX_LINE_BYTES && !bytes.first().is_some_and(is_end) {
                        self.emit(node, LineState::Ended, sink);
                        let passed = self.bytes.drain(..MAX_LINE_BYTES - OVERLAP_BYTES);
                        if let Some(earlier) = &mut self.earlier {
                            earlier.extend(passed.take(MAX_JOINED_BYTES - earlier.len()));
                        }
                        self.continued = true;
                    }
                }
            }
        }
    }

    fn end_line(&mut self, node: &str, sink: &mut impl FnMut(&ConsoleLine<'_>)) {
        let mut whole = self
            .earlier
            .as_mut()
            .map(std::mem::take)
            .unwrap_or_default();
        if (1..MAX_JOINED_BYTES).contains(&whole.len()) {
            whole.extend_from_slice(&self.bytes);
            let last = std::mem::replace(&mut self.bytes, whole);
            self.emit(node, LineState::Idle, sink);
            self.bytes = last;
        }
        self.emit(node, LineState::Ended, sink);
        self.bytes.clear();
        self.number += 1;
        self.continued = false;
        self.after_carriage_return = false;
    }

    fn end_unfinished(&mut self, node: &str, sink: &mut impl FnMut(&ConsoleLine<'_>)) {
        if !self.bytes.is_empty() {
            self.end_line(node, sink);
        }
        self.after_carriage_return = false;
    }

    fn next_idle_ns(&self) -> Option<u64> {
        let waits = !self.bytes.is_empty() && !self.flushed;
        waits.then(|| self.time_ns.saturating_add(IDLE_FLUSH_NS))
    }

    fn flush_idle(&mut self, node: &str, sink: &mut impl FnMut(&ConsoleLine<'_>)) {
        self.time_ns = self.time_ns.saturating_add(IDLE_FLUSH_NS);
        self.flushed = true;
        self.emit(node, LineState::Idle, sink);
    }

    fn emit(&self, node: &str, state: LineState, sink: &mut impl FnMut(&ConsoleLine<'_>)) {
        let text = String::from_utf8_lossy(&self.bytes);
        sink(&ConsoleLine {
            seq: self.seq,
            time_ns: self.time_ns,
            node,
            number: self.number,
            text: &text,
            continued: self.continued,
            ended: state == LineState::Ended,
            rests: state != LineState::Growing,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ended(chunks: &[&[u8]]) -> Vec<String> {
        let mut lines = LineSplitter::default();
        let mut out = Vec::new();
        let mut sink = |line: &ConsoleLine<'_>| {
            if line.ended {
                out.push(line.text.to_owned());
            }
        };
        for (seq, chunk) in chunks.iter().enumerate() {
            lines.push("n1", (seq as u64, 0), chunk, &mut sink);
        }
        lines.end_all(&mut sink);
        out
    }

    #[test]
    fn lines_do_not_depend_on_where_they_are_cut() {
        let text = b"one\r\ntwo\n\nfour\r\r\n\rfive\rsix\r\rseven\r";
        let whole = ended(&[text]);
        let expected = ["one", "two", "", "four", "five", "six", "seven"];
        assert_eq!(whole, expected);
        for at in 0..text.len() {
            assert_eq!(ended(&[&text[..at], &text[at..]]), whole, "cut at {at}");
        }
    }

    #[test]
    fn a_line_without_end_takes_bounded_memory_and_hides_nothing() {
        let mut lines = LineSplitter::default();
        let mut found = 0;
        let mut longest = 0;
        let mut text = vec![b'x'; MAX_LINE_BYTES - 3];
        text.extend_from_slice(b"needle");
        text.extend(vec![b'y'; 5 * MAX_LINE_BYTES]);
        for chunk in text.chunks(1000) {
            lines.push("n1", (0, 0), chunk, |line| {
                longest = longest.max(line.text.len());
                found += usize::from(line.ended && line.text.contains("needle"));
            });
        }
        assert_eq!(found, 1);
        assert!(longest <= MAX_LINE_BYTES);
    }

    #[test]
    fn joined_pieces_are_the_whole_line() {
        let long = format!("start{}end", "x".repeat(3 * MAX_LINE_BYTES));
        let mut lines = LineSplitter::joining();
        let mut whole = 0;
        for chunk in format!("{long}\n{long}\r\n").as_bytes().chunks(1000) {
            lines.push("n1", (0, 0), chunk, |line| {
                whole += usize::from(line.text == long)
            });
        }
        assert_eq!(whole, 2);
    }

    #[test]
    fn a_line_is_flushed_when_idle_or_after_a_carriage_return() {
        let mut lines = LineSplitter::default();
        let mut seen = Vec::new();
        let record = |seen: &mut Vec<_>, line: &ConsoleLine<'_>| {
            seen.push((line.time_ns, line.number, line.text.to_owned(), line.rests));
        };
        lines.push("n1", (0, 5), b"a\nlogin: ", |line| record(&mut seen, line));
        assert_eq!(lines.next_idle_ns(), Some(5 + IDLE_FLUSH_NS));
        lines.flush_idle(4 + IDLE_FLUSH_NS, |_| panic!("the line is not idle yet"));
        lines.flush_idle(9 + IDLE_FLUSH_NS, |line| record(&mut seen, line));
        lines.flush_idle(u64::MAX, |_| panic!("the line was already flushed"));
        assert_eq!(lines.next_idle_ns(), None);
        // An idle line can still grow, and `push` emits an idle flush that is overdue.
        lines.push("n1", (0, 2 * IDLE_FLUSH_NS), b"me", |line| {
            record(&mut seen, line)
        });
        lines.push("n1", (0, 4 * IDLE_FLUSH_NS), b"!\r", |line| {
            record(&mut seen, line)
        });
        assert_eq!(lines.next_idle_ns(), None);
        lines.push("n1", (0, 4 * IDLE_FLUSH_NS), b"\n", |line| {
            record(&mut seen, line)
        });
        let expected = [
            (5, 0, "a", true),
            (5, 1, "login: ", false),
            (5 + IDLE_FLUSH_NS, 1, "login: ", true),
            (2 * IDLE_FLUSH_NS, 1, "login: me", false),
            (3 * IDLE_FLUSH_NS, 1, "login: me", true),
            (4 * IDLE_FLUSH_NS, 1, "login: me!", true),
            (4 * IDLE_FLUSH_NS, 1, "login: me!", true),
        ];
        assert_eq!(
            seen,
            expected.map(|(at, n, text, rests)| (at, n, text.to_owned(), rests))
        );
    }

    #[test]
    fn an_unfinished_line_is_seen_as_it_grows() {
        let mut lines = LineSplitter::default();
        let mut seen = Vec::new();
        for byte in b"ok:" {
            lines.push("n1", (0, 0), &[*byte], |line| {
                seen.push((line.text.to_owned(), line.ended));
            });
        }
        lines.end("n1", |line| seen.push((line.text.to_owned(), line.ended)));
        let expected = [("o", false), ("ok", false), ("ok:", false), ("ok:", true)];
        assert_eq!(seen, expected.map(|(text, ended)| (text.to_owned(), ended)));
    }
}
