//! The TOML front end: parsing into the document tree.
//!
//! The text is scanned first to bound its nesting depth, because the parser's result is walked and
//! dropped recursively. The same scan warns about syntax that only TOML 1.1 allows, which other
//! readers of these files (Nix, editors) reject.

use toml::de::{DeTable, DeValue};

use super::codes;
use super::diag::{Diag, Diags};
use super::source::{MAX_DEPTH, Span};
use super::tree::{RawValue, TreeEntry, TreeValue};
use super::wording::{clipped, is_other_quote};

/// The maximum number of syntax errors reported for one file.
const MAX_ERRORS: usize = 100;

/// Parses TOML. Reports syntax errors to `diags` and returns everything that could be recovered, in
/// source order.
pub fn parse(text: &str, file: u32, diags: &mut Diags) -> Vec<TreeEntry> {
    let mut scan = TomlPrescan {
        text,
        file,
        at: 0,
        stack: Vec::new(),
        dots: 0,
        last: b'\n',
        diags,
    };
    if !scan.run() {
        return Vec::new();
    }
    let (table, errors) = DeTable::parse_recoverable(text);
    for error in errors.iter().take(MAX_ERRORS) {
        let range = error.span().unwrap_or(0..0);
        let message = error.message().lines().next().unwrap_or_default();
        diags.push(
            Diag::error(codes::TOML_SYNTAX, message)
                .label(Span::new(file, range.start, range.end), "here")
                .help_opt(hint(message, text, range.start)),
        );
    }
    let root = table.span();
    let mut reported: Vec<(usize, usize)> = errors
        .iter()
        .filter_map(|error| error.span().map(|span| (span.start, span.end)))
        .collect();
    reported.sort_unstable();
    let mut converter = TomlConverter {
        text,
        file,
        parser_errors: reported,
        count: 0,
        diags,
    };
    let value = converter.convert(
        DeValue::Table(table.into_inner()),
        Span::new(file, root.start, root.end),
        false,
    );
    match value.raw {
        RawValue::Table(entries) => entries,
        _ => Vec::new(),
    }
}

/// Returns help for a syntax error whose message alone does not suggest the fix.
fn hint(message: &str, text: &str, at: usize) -> Option<String> {
    let line = text
        .get(at..)
        .and_then(|t| t.lines().next())
        .unwrap_or_default();
    let start = text.get(..at)?.rfind('\n').map_or(0, |n| n + 1);
    let whole = text.get(start..)?.lines().next()?;
    if message.contains("duplicate key") {
        return Some(
            "a table or key can be defined only once; use `[[...]]` for repeated items".into(),
        );
    }
    if whole.trim_end().ends_with('{') || whole.contains(" {") && !whole.contains('=') {
        return Some(
            "blocks in braces are KDL; rename the file to `.kdl`, or write a `[table]`".into(),
        );
    }
    if message.contains("carriage return") {
        return Some("save the file with LF or CRLF line endings".into());
    }
    if whole.starts_with("```") {
        return Some("remove the Markdown fence around the scenario".into());
    }
    if let Some(space) = whole.chars().find(|c| c.is_whitespace() && !c.is_ascii()) {
        let code = u32::from(space);
        return Some(format!(
            "this line contains the whitespace character U+{code:04X}; TOML allows only \
             spaces and tabs"
        ));
    }
    if line.starts_with("//") || whole.trim_start().starts_with("//") {
        return Some("a comment begins with `#` in TOML".into());
    }
    let value = whole
        .split_once('=')
        .map_or("", |(_, value)| value.trim_start_matches([' ', '[']));
    if [line, value]
        .iter()
        .any(|text| text.starts_with(|c| c != '\'' && is_other_quote(c)))
    {
        return Some(
            "TOML quotes strings with `\"` or `'`, not with backticks or typographic quotes".into(),
        );
    }
    let digits = &line[..line
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(line.len())];
    if message.contains("leading zero") {
        let digits = clipped(digits, 20);
        return Some(format!(
            "remove the leading zero, or write a string: \"{digits}\""
        ));
    }
    let starts_word = line.starts_with(|c: char| c.is_ascii_alphanumeric());
    (starts_word && whole.contains('='))
        .then(|| "strings and values with a unit need quotes, e.g. \"5s\"".into())
}

/// Converts the parser's output into the document tree. The parser only locates numbers and times,
/// so this validates each of them, whatever its key.
struct TomlConverter<'a> {
    text: &'a str,
    file: u32,
    /// The byte ranges of the parser's own errors, sorted.
    parser_errors: Vec<(usize, usize)>,
    /// The number of errors that the conversion has reported.
    count: usize,
    diags: &'a mut Diags,
}

impl TomlConverter<'_> {
    /// Converts one value. The flag is set under an `x-` key, whose values no later pass validates.
    fn convert(&mut self, value: DeValue<'_>, span: Span, is_extension: bool) -> TreeValue {
        let raw = match value {
            DeValue::String(s) => RawValue::Str(s.into_owned()),
            DeValue::Integer(n) => match i64::from_str_radix(n.as_str(), n.radix()) {
                Ok(n) if self.is_valid_literal(span) => RawValue::Int(n),
                Err(e) if is_overflow(&e) => self.integer_overflow(span, is_extension),
                _ => self.invalid_literal(span),
            },
            DeValue::Float(_) if self.is_valid_literal(span) => RawValue::Float,
            DeValue::Datetime(time) if self.is_valid_literal(span) => {
                match time.time.is_some_and(|time| time.second.is_none()) {
                    true => self.without_seconds(span),
                    false => RawValue::Datetime,
                }
            }
            DeValue::Float(_) | DeValue::Datetime(_) => self.invalid_literal(span),
            DeValue::Boolean(b) => RawValue::Bool(b),
            DeValue::Array(items) => {
                let convert_item = |item: toml::Spanned<DeValue<'_>>| {
                    let range = item.span();
                    let span = Span::new(self.file, range.start, range.end);
                    self.convert(item.into_inner(), span, is_extension)
                };
                RawValue::List(items.into_iter().map(convert_item).collect())
            }
            DeValue::Table(table) => RawValue::Table(self.entries(table, is_extension)),
        };
        TreeValue { raw, span }
    }

    /// Converts a table's entries into source order; the `toml` crate sorts them alphabetically.
    fn entries(&mut self, table: DeTable<'_>, is_extension: bool) -> Vec<TreeEntry> {
        let mut out: Vec<TreeEntry> = Vec::with_capacity(table.len());
        for (key, value) in table {
            let (k, v) = (key.span(), value.span());
            let key = key.into_inner().into_owned();
            let is_extension = is_extension || key.starts_with("x-");
            let span = Span::new(self.file, v.start, v.end);
            out.push(TreeEntry {
                key,
                key_span: Span::new(self.file, k.start, k.end),
                value: self.convert(value.into_inner(), span, is_extension),
            });
        }
        out.sort_by_key(|e| e.key_span);
        out
    }

    fn written(&self, span: Span) -> &str {
        let range = span.start as usize..span.end as usize;
        self.text.get(range).unwrap_or_default()
    }

    /// Whether `toml_edit` accepts the number or time at `span`.
    fn is_valid_literal(&self, span: Span) -> bool {
        self.written(span).parse::<toml_edit::Value>().is_ok()
    }

    fn error(&mut self, span: Span, why: &str, label: &str, help: String) -> RawValue {
        let shown: String = self.written(span).chars().take(40).collect();
        // Do not repeat an error that the parser has already reported.
        let (start, end) = (span.start as usize, span.end as usize);
        let after = self
            .parser_errors
            .partition_point(|reported| reported.0 <= end);
        let near = &self.parser_errors[after.saturating_sub(4)..after];
        if near.iter().all(|reported| reported.1 < start) && self.count < MAX_ERRORS {
            self.count += 1;
            self.diags.push(
                Diag::error(
                    codes::TOML_SYNTAX,
                    format!("`{}` {why}", shown.escape_debug()),
                )
                .label(span, label)
                .help(help),
            );
        }
        RawValue::Broken
    }

    fn invalid_literal(&mut self, span: Span) -> RawValue {
        let text = self.written(span);
        let help = match text.get(..2) {
            Some("0x" | "0o" | "0b") if text.len() == 2 => {
                format!("expected digits after `{text}`; a string needs quotes: \"{text}\"")
            }
            _ => "strings and values with a unit need quotes, e.g. \"5s\"".to_owned(),
        };
        self.error(
            span,
            "is neither a number nor a time",
            "invalid value",
            help,
        )
    }

    fn without_seconds(&mut self, span: Span) -> RawValue {
        let help = "add the seconds, or put it in quotes; other tools accept only TOML 1.0";
        self.error(
            span,
            "is a time without seconds",
            "only in TOML 1.1",
            help.to_owned(),
        )
    }

    /// Handles an integer that does not fit 64 bits. Under a known key, validation reports it with
    /// that key's range.
    fn integer_overflow(&mut self, span: Span, is_extension: bool) -> RawValue {
        if !is_extension {
            return RawValue::BigInt;
        }
        let help = "TOML integers have 64 bits; put a larger number in quotes".to_owned();
        self.error(span, "is too large", "does not fit in 64 bits", help)
    }
}

fn is_overflow(error: &std::num::ParseIntError) -> bool {
    use std::num::IntErrorKind::{NegOverflow, PosOverflow};
    matches!(error.kind(), PosOverflow | NegOverflow)
}

/// A byte-level pre-scan that tracks only strings, comments and brackets.
struct TomlPrescan<'a> {
    text: &'a str,
    file: u32,
    at: usize,
    /// The open brackets with their offsets.
    stack: Vec<(u8, usize)>,
    /// The number of dots in the current key.
    dots: usize,
    /// The last byte that was not whitespace or part of a comment.
    last: u8,
    diags: &'a mut Diags,
}

impl TomlPrescan<'_> {
    /// Scans the text and returns whether it is safe to parse.
    fn run(&mut self) -> bool {
        let bytes = self.text.as_bytes();
        while let Some(&byte) = bytes.get(self.at) {
            match byte {
                b'#' => {
                    self.at += bytes[self.at..]
                        .iter()
                        .position(|b| *b == b'\n')
                        .unwrap_or(bytes.len() - self.at)
                }
                b'"' | b'\'' => self.string(byte),
                b'[' | b'{' => {
                    self.stack.push((byte, self.at));
                    self.step(byte, true);
                }
                b']' | b'}' => {
                    self.close(byte);
                    self.step(byte, true);
                }
                b'\n' => self.newline(),
                b' ' | b'\t' | b'\r' => self.at += 1,
                b'.' => {
                    self.dots += 1;
                    self.step(byte, false);
                }
                _ => self.step(byte, matches!(byte, b'=' | b',')),
            }
            if self.stack.len() > MAX_DEPTH || self.dots > MAX_DEPTH {
                let range = Span::new(self.file, self.at.saturating_sub(1), self.at);
                self.diags.push(
                    Diag::error(
                        codes::TOO_DEEP,
                        format!("tables and lists are nested more than {MAX_DEPTH} levels deep"),
                    )
                    .label(range, "too deep")
                    .help("a scenario needs at most five levels; is a `]` or `}` missing?"),
                );
                return false;
            }
        }
        true
    }

    fn step(&mut self, byte: u8, ends_key: bool) {
        self.last = byte;
        self.at += 1;
        if ends_key {
            self.dots = 0;
        }
    }

    fn newline(&mut self) {
        if let Some((b'{', open)) = self.stack.last().copied() {
            self.lint(open, 1, "an inline table that spans lines");
            // Warn only once per table.
            self.stack.pop();
            self.stack.push((b'(', open));
        }
        self.dots = 0;
        self.at += 1;
    }

    fn close(&mut self, byte: u8) {
        if byte == b'}' && self.last == b',' {
            self.lint(self.at, 1, "a trailing comma in an inline table");
        }
        self.stack.pop();
    }

    /// Skips a string, starting at its opening quote.
    fn string(&mut self, quote: u8) {
        let bytes = self.text.as_bytes();
        let triple = bytes[self.at..].starts_with(&[quote; 3]);
        let len = if triple { 3 } else { 1 };
        self.last = quote;
        self.at += len;
        while let Some(&byte) = bytes.get(self.at) {
            match byte {
                b'\\' if quote == b'"' => {
                    if let Some(b'e' | b'x') = bytes.get(self.at + 1) {
                        self.lint(self.at, 2, "the escape `\\e` or `\\x`");
                    }
                    self.at += 2;
                }
                b'\n' if !triple => return,
                _ if byte == quote && (!triple || bytes[self.at..].starts_with(&[quote; 3])) => {
                    self.at += len;
                    // A triple-quoted string may end with one or two quotes of its own.
                    while triple && bytes.get(self.at) == Some(&quote) {
                        self.at += 1;
                    }
                    return;
                }
                _ => self.at += 1,
            }
        }
    }

    fn lint(&mut self, at: usize, len: usize, what: &str) {
        self.diags.push(
            Diag::warning(codes::TOML_1_1, format!("{what} needs TOML 1.1"))
                .label(Span::new(self.file, at, at + len), "only in TOML 1.1")
                .help(
                    "use TOML 1.0, so that Nix and editors can read the file; write a \
                     [table] instead of an inline table",
                ),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn codes_of(text: &str) -> Vec<&'static str> {
        let mut diags = Diags::default();
        parse(text, 0, &mut diags);
        diags.into_sorted().into_iter().map(|d| d.code.id).collect()
    }

    #[test]
    fn entries_keep_the_order_of_the_text() {
        let mut diags = Diags::default();
        let entries = parse("b = 1\na = 2\n[[c]]\nx = 1\n[[c]]\ny = 1\n", 0, &mut diags);
        assert!(diags.is_empty());
        assert_eq!(
            entries.iter().map(|e| e.key.as_str()).collect::<Vec<_>>(),
            ["b", "a", "c"]
        );
    }

    #[test]
    fn deep_nesting_is_refused_before_it_is_parsed() {
        assert_eq!(
            codes_of(&format!("a = {}", "[".repeat(100_000))),
            [codes::TOO_DEEP.id]
        );
        assert_eq!(
            codes_of(&format!("{}a = 1", "a.".repeat(1_000_000))),
            [codes::TOO_DEEP.id]
        );
        assert!(codes_of(&format!("a = \"{}\"", "[.".repeat(1000))).is_empty());
        assert!(codes_of(&format!("a = '''\n{}'''", "[.\n".repeat(1000))).is_empty());
    }

    #[test]
    fn malformed_literals_are_errors_under_every_key() {
        for key in ["seed", "x-mine", "x-a.b"] {
            for bad in [
                "0x",
                "0o",
                "0b",
                "0b2",
                "+",
                "1_",
                "1__0",
                "01",
                "1.",
                "1e",
                "17:45",
                "25:00:00",
                "2026-13-01",
                "\u{0661}\u{0662}",
                "1\u{0662}",
                "\u{ff11}",
                "0x\u{ff21}",
            ] {
                let found = codes_of(&format!("{key} = {bad}\n"));
                assert_eq!(found, [codes::TOML_SYNTAX.id], "{key} = {bad}");
                assert!(!codes_of(&format!("{key} = [ 1, {{ a = {bad} }} ]\n")).is_empty());
            }
            for good in [
                "0x1F", "0o17", "0b1_0", "+1", "1_0", "1.5", "1e3", "inf", "-nan", "17:45:00",
            ] {
                assert!(codes_of(&format!("{key} = {good}\n")).is_empty(), "{good}");
            }
        }
        let large = "99999999999999999999";
        assert_eq!(
            codes_of(&format!("x-a = {large}\n")),
            [codes::TOML_SYNTAX.id]
        );
        assert!(
            codes_of(&format!("seed = {large}\n")).is_empty(),
            "validation reports it"
        );
    }

    #[test]
    fn a_radix_without_digits_is_not_called_large() {
        let mut diags = Diags::default();
        parse("seed = 0x\n", 0, &mut diags);
        let reported = diags.into_sorted().remove(0);
        assert_eq!(reported.message, "`0x` is neither a number nor a time");
        assert!(
            reported
                .help
                .is_some_and(|help| help.contains("expected digits after"))
        );
    }

    #[test]
    fn toml_1_1_syntax_is_a_warning() {
        assert_eq!(codes_of("a = {\n b = 1 }\n"), [codes::TOML_1_1.id]);
        assert_eq!(codes_of("a = { b = 1, }\n"), [codes::TOML_1_1.id]);
        assert_eq!(codes_of("a = \"\\e[0m\"\n"), [codes::TOML_1_1.id]);
        assert!(codes_of("a = { b = [\n 1,\n] }\n").is_empty());
    }
}
