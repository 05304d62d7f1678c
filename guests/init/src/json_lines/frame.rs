//! A streaming splitter of bytes into JSON objects of bounded size.
//!
//! An object ends at its closing brace, wherever the newlines are. An oversized member is replaced
//! by a placeholder as it streams by, so that later members are still read.

use chaosrun_protocol::message::placeholder;

/// The longest member of an inner object, such as an assertion's `details`, in bytes.
const MAX_MEMBER: usize = 64 * 1024;
/// The longest object, in bytes.
const MAX_OBJECT: usize = 4 * MAX_MEMBER;
/// How much of a line that is not JSON is quoted, in bytes.
const MAX_QUOTED: usize = 60;
/// The nesting depth of an inner object's members, such as the fields of `antithesis_assert`.
const INNER: usize = 2;

/// A piece of the stream.
#[derive(Debug, PartialEq, Eq)]
pub enum JsonFrame {
    /// Text between matching braces.
    Object(Vec<u8>),
    /// An incomplete object, closed after its last complete inner member. Empty if it has none.
    Truncated(Vec<u8>),
    /// The start of text outside any object.
    Stray(Vec<u8>),
}

/// An oversized member that is being dropped.
#[derive(Debug)]
struct SkippedMember {
    depth: usize,
    bytes: usize,
    /// Whether the member is truncated instead of replaced by a placeholder.
    is_shortened: bool,
}

/// The splitter's state between reads.
#[derive(Debug, Default)]
pub struct Framer {
    /// The current object, or stray text while `depth` is 0.
    text: Vec<u8>,
    depth: usize,
    in_string: bool,
    escaped: bool,
    at_line_start: bool,
    /// Where in `text` the current member's value starts, at depths 1 and 2.
    value_starts: [Option<usize>; INNER],
    /// Where in `text` the last complete inner member ends.
    complete_until: usize,
    skip: Option<SkippedMember>,
}

impl Framer {
    /// Consumes bytes, and appends the completed frames to `frames`.
    pub fn push(&mut self, bytes: &[u8], frames: &mut Vec<JsonFrame>) {
        for &byte in bytes {
            // Detect an object that its writer abandoned, or that another writer interrupted.
            let breaks_off = match self.in_string {
                true => byte == b'\n',
                false => byte == b'{' && self.at_line_start && !self.expects_value(),
            };
            if breaks_off {
                frames.extend(self.finish());
            }
            match self.depth {
                0 => self.outside(byte, frames),
                _ => self.inside(byte, frames),
            }
            self.at_line_start = byte == b'\n';
        }
    }

    /// Whether it holds bytes that are not part of a frame yet.
    pub fn is_partial(&self) -> bool {
        !self.text.is_empty()
    }

    /// Ends the current frame, because no more of it will arrive.
    pub fn finish(&mut self) -> Option<JsonFrame> {
        let Self {
            mut text,
            depth,
            complete_until,
            ..
        } = std::mem::take(self);
        if depth == 0 {
            return (!text.is_empty()).then_some(JsonFrame::Stray(text));
        }
        text.truncate(complete_until);
        if !text.is_empty() {
            text.extend(b"}}");
        }
        Some(JsonFrame::Truncated(text))
    }

    /// Whether the text ends with a key, so that a brace on the next line starts its value.
    fn expects_value(&self) -> bool {
        self.text.trim_ascii_end().ends_with(b":")
    }

    fn outside(&mut self, byte: u8, frames: &mut Vec<JsonFrame>) {
        match byte {
            b'\n' => frames.extend(self.finish()),
            b'{' => {
                frames.extend(self.finish());
                self.text.push(byte);
                self.depth = 1;
            }
            // White space, separators and the bytes of a byte order mark.
            0..=b' ' | b',' | 0xef | 0xbb | 0xbf if self.text.is_empty() => {}
            _ if self.text.len() < MAX_QUOTED => self.text.push(byte),
            _ => {}
        }
    }

    fn inside(&mut self, byte: u8, frames: &mut Vec<JsonFrame>) {
        let is_syntax = !self.in_string;
        if is_syntax && matches!(byte, b',' | b'}' | b']') {
            self.end_member();
        }
        match &mut self.skip {
            Some(skip) => skip.bytes += 1,
            None => self.text.push(byte),
        }
        match byte {
            _ if self.escaped => self.escaped = false,
            b'\\' => self.escaped = self.in_string,
            b'"' => self.in_string = !self.in_string,
            b'{' | b'[' if is_syntax => self.depth += 1,
            b'}' | b']' if is_syntax => self.depth -= 1,
            b':' if is_syntax && self.depth <= INNER && self.skip.is_none() => {
                self.value_starts[self.depth - 1] = Some(self.text.len());
            }
            _ => {}
        }
        if self.depth == 0 {
            frames.push(JsonFrame::Object(std::mem::take(self).text));
        } else if self.text.len() > MAX_MEMBER && self.skip.is_none() && !self.escaped {
            self.limit();
        }
    }

    /// Handles the end of a member at the current depth.
    fn end_member(&mut self) {
        if let Some(skip) = self.skip.take_if(|skip| skip.depth == self.depth)
            && !skip.is_shortened
        {
            self.text.extend(placeholder(skip.bytes).bytes());
        }
        if self.depth <= INNER
            && self.value_starts[self.depth - 1].take().is_some()
            && self.depth == INNER
        {
            self.complete_until = self.text.len();
        }
    }

    /// Starts to drop the current member if it or the object is too long.
    fn limit(&mut self) {
        let length = self.text.len();
        let (depth, start) = match self.value_starts {
            [_, Some(start)] if length - start > MAX_MEMBER => (INNER, start),
            _ if length <= MAX_OBJECT => return,
            [Some(start), _] => (1, start),
            // No single member is too long, so drop the rest. The object then fails to parse.
            [None, _] => (0, length),
        };
        // An assertion's message names its property, so it has to stay a string.
        let is_shortened =
            depth == INNER && self.in_string && self.text[..start].ends_with(b"\"message\":");
        if is_shortened {
            self.text.push(b'"');
        } else {
            self.text.truncate(start);
        }
        if depth < INNER {
            (self.value_starts[1], self.complete_until) = (None, 0);
        }
        let bytes = length - start;
        self.skip = Some(SkippedMember {
            depth,
            bytes,
            is_shortened,
        });
    }
}
