//! Splitting of a node's console output into lines, for pattern matching and the event log.

use crate::outcome::text::cut;
use crate::property::checker::ConsoleLine;
use crate::property::lines::LineSplitter;

/// The event log truncates each console line to this length.
const MAX_RECORDED_BYTES: usize = 4096;

/// The line splitter and counters of one node's console.
#[derive(Debug, Clone, Default)]
pub(crate) struct ConsoleReader {
    node: String,
    lines: LineSplitter,
    bytes: u64,
    count: u64,
}

impl ConsoleReader {
    /// Creates the reader for the node with this name.
    pub fn new(node: &str) -> Self {
        Self {
            node: node.to_owned(),
            ..Self::default()
        }
    }

    /// Consumes bytes that arrived at `time`. Passes `sink` each line that they complete, and then
    /// the incomplete rest.
    pub fn push(&mut self, time: u64, bytes: &[u8], mut sink: impl FnMut(&ConsoleLine<'_>)) {
        self.bytes += bytes.len() as u64;
        let count = &mut self.count;
        self.lines.push(&self.node, (0, time), bytes, |line| {
            *count += u64::from(is_recorded(line));
            sink(line);
        });
    }

    /// When the incomplete line will have been idle long enough to be matched as it is.
    pub fn idle_deadline(&self) -> Option<u64> {
        self.lines.next_idle_ns()
    }

    /// Passes `sink` the incomplete line if it has been idle long enough by `now`.
    pub fn flush_idle(&mut self, now: u64, sink: impl FnMut(&ConsoleLine<'_>)) {
        self.lines.flush_idle(now, sink);
    }

    /// Terminates the incomplete line, because the machine has stopped.
    pub fn end(&mut self, mut sink: impl FnMut(&ConsoleLine<'_>)) {
        let count = &mut self.count;
        self.lines.end(&self.node, |line| {
            *count += u64::from(is_recorded(line));
            sink(line);
        });
    }

    /// The number of bytes received.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The number of lines received.
    pub fn count(&self) -> u64 {
        self.count
    }
}

/// Whether this piece of a line is logged. Only the first piece is, once it is complete.
fn is_recorded(line: &ConsoleLine<'_>) -> bool {
    line.ended && !line.continued
}

/// The text to log for this piece of a line, if any. A cut is marked, so that a part of a secret is masked.
pub(crate) fn recorded_text(line: &ConsoleLine<'_>) -> Option<String> {
    let mut text = is_recorded(line).then(|| line.text.to_owned())?;
    cut(&mut text, MAX_RECORDED_BYTES);
    text.shrink_to_fit();
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_recorded_once_and_bounded() {
        let mut console = ConsoleReader::new("n1");
        let mut seen = Vec::new();
        for _ in 0..100 {
            console.push(0, &[b'x'; 1000], |line| seen.extend(recorded_text(line)));
        }
        console.push(0, "\r\none\rtwo\nthr\u{e9}".as_bytes(), |line| {
            seen.extend(recorded_text(line));
        });
        assert_eq!(
            console.idle_deadline(),
            Some(crate::property::lines::IDLE_FLUSH_NS)
        );
        console.end(|line| seen.extend(recorded_text(line)));
        assert_eq!(seen[0], "x".repeat(MAX_RECORDED_BYTES) + "…");
        assert_eq!(seen[1..], ["one", "two", "thr\u{e9}"]);
        assert_eq!((console.count(), console.bytes()), (4, 100_015));
        console.end(|_| panic!("the line was already terminated"));
    }
}
