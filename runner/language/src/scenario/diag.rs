//! Diagnostics for scenarios, and their rendering for terminals, screen readers, JSON and GitHub
//! annotations.
//!
//! Messages start in lower case and have no final period. A diagnostic says what is wrong, labels
//! the relevant spans, and says what to write instead.

use std::fmt;
use std::io::Write as _;

use miette::{
    Diagnostic, GraphicalReportHandler, GraphicalTheme, LabeledSpan, MietteError,
    NarratableReportHandler, SourceCode, SourceSpan, SpanContents,
};

use super::codes::DiagCode;
use super::source::{SourceMap, Span};

/// The severity of a diagnostic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiagSeverity {
    /// The scenario can run, but probably does not do what its author intended.
    Warning,
    /// The scenario can't run.
    Error,
}

/// A labeled span of a diagnostic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiagLabel {
    /// The span to underline.
    pub span: Span,
    /// The text shown next to it.
    pub text: String,
}

/// An error or warning about a scenario.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diag {
    /// The code that `chaosrun explain` documents.
    pub code: &'static DiagCode,
    /// Whether this is an error or a warning.
    pub severity: DiagSeverity,
    /// The main message.
    pub message: String,
    /// The labeled spans, primary one first.
    pub labels: Vec<DiagLabel>,
    /// Advice on how to fix the problem.
    pub help: Option<String>,
}

impl Diag {
    /// Creates an error without labels.
    pub fn error(code: &'static DiagCode, message: impl Into<String>) -> Self {
        Self {
            code,
            severity: DiagSeverity::Error,
            message: message.into(),
            labels: Vec::new(),
            help: None,
        }
    }

    /// Creates a warning without labels.
    pub fn warning(code: &'static DiagCode, message: impl Into<String>) -> Self {
        Self {
            severity: DiagSeverity::Warning,
            ..Self::error(code, message)
        }
    }

    /// Adds a label. The first one added is the primary one.
    #[must_use]
    pub fn label(mut self, span: Span, text: impl Into<String>) -> Self {
        self.labels.push(DiagLabel {
            span,
            text: text.into(),
        });
        self
    }

    /// Adds a label if there is a span.
    #[must_use]
    pub fn label_opt(self, span: Option<Span>, text: impl Into<String>) -> Self {
        match span {
            Some(span) => self.label(span, text),
            None => self,
        }
    }

    /// Sets the help text.
    #[must_use]
    pub fn help(mut self, help: impl Into<String>) -> Self {
        self.help = Some(help.into());
        self
    }

    /// Sets the help text if `help` is `Some`.
    #[must_use]
    pub fn help_opt(mut self, help: Option<String>) -> Self {
        self.help = help.or(self.help);
        self
    }

    /// The span of the primary label.
    #[must_use]
    pub fn span(&self) -> Option<Span> {
        self.labels.first().map(|l| l.span)
    }
}

/// A collection of diagnostics.
#[derive(Debug, Clone, Default)]
pub struct Diags {
    list: Vec<Diag>,
}

impl Diags {
    /// Adds a diagnostic.
    pub fn push(&mut self, diag: Diag) {
        self.list.push(diag);
    }

    /// Adds all diagnostics of `other`.
    pub fn append(&mut self, mut other: Self) {
        self.list.append(&mut other.list);
    }

    /// Returns the diagnostics in source order, without duplicates. Duplicates arise because a
    /// template is checked once per node, and a file once per variant.
    #[must_use]
    pub fn into_sorted(mut self) -> Vec<Diag> {
        self.list.sort_by(|a, b| {
            (a.span(), a.code.id, &a.message).cmp(&(b.span(), b.code.id, &b.message))
        });
        self.list.dedup_by(|a, b| {
            a.code.id == b.code.id && a.span() == b.span() && a.message == b.message
        });
        self.list
    }

    /// Whether any diagnostic satisfies `test`.
    #[must_use]
    pub fn any(&self, test: impl Fn(&Diag) -> bool) -> bool {
        self.list.iter().any(test)
    }

    /// Whether any diagnostic is an error.
    #[must_use]
    pub fn has_errors(&self) -> bool {
        self.list.iter().any(|d| d.severity == DiagSeverity::Error)
    }

    /// Whether there are neither errors nor warnings.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }
}

/// The output format of diagnostics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiagFormat {
    /// Source excerpts with underlines, for a terminal.
    Graphical {
        /// Whether to use ANSI colors.
        color: bool,
        /// The terminal width in columns.
        width: usize,
    },
    /// Plain sentences, for screen readers.
    Narrated,
    /// One JSON object per line, in miette's format.
    Json,
    /// GitHub workflow commands, which annotate the source lines.
    Github,
}

/// The number of diagnostics that are shown in full; the rest are only counted.
pub const MAX_SHOWN: usize = 50;

/// Renders diagnostics as text. The output is bounded: at most [`MAX_SHOWN`] diagnostics (100 times
/// as many in JSON), and long source lines are truncated.
#[must_use]
pub fn render(sources: &SourceMap, diags: &[Diag], rendering: DiagFormat) -> String {
    let mut out = String::new();
    // Programs can handle more output than people.
    let shown = if rendering == DiagFormat::Json {
        100 * MAX_SHOWN
    } else {
        MAX_SHOWN
    };
    for diag in diags.iter().take(shown) {
        match rendering {
            DiagFormat::Github => out.push_str(&github(sources, diag)),
            DiagFormat::Json => out.push_str(&json(sources, diag)),
            _ => render_one(sources, diag, rendering, &mut out),
        }
    }
    if diags.len() > shown && rendering != DiagFormat::Json {
        out.push_str(&format!(
            "... and {} more; fix these first\n",
            diags.len() - shown
        ));
    }
    out
}

fn render_one(sources: &SourceMap, diag: &Diag, rendering: DiagFormat, out: &mut String) {
    let view = MietteDiag::new(sources, diag);
    let failed = match rendering {
        DiagFormat::Graphical { color, width } => {
            let theme = if color {
                GraphicalTheme::unicode()
            } else {
                GraphicalTheme::unicode_nocolor()
            };
            GraphicalReportHandler::new_themed(theme)
                .with_links(false)
                .with_width(width)
                .with_context_lines(1)
                .render_report(out, &view)
        }
        _ => NarratableReportHandler::new()
            .with_context_lines(1)
            .render_report(out, &view),
    };
    // Writing to a string can't fail, but miette fails on a span outside its file.
    if failed.is_err() {
        out.push_str(&format!("{}: {}", diag.code.id, diag.message));
    }
    if !out.ends_with('\n') {
        out.push('\n');
    }
}

/// Renders one line in miette's JSON format. Each label also gets its 1-based line and column, so
/// that consumers do not need the file.
fn json(sources: &SourceMap, diag: &Diag) -> String {
    let name = |span: Span| {
        sources
            .get(span.file)
            .map(|s| s.name.as_str())
            .unwrap_or_default()
    };
    let label = |l: &DiagLabel| {
        let (line, column) = sources.line_column(l.span);
        serde_json::json!({
            "label": l.text, "filename": name(l.span), "line": line, "column": column,
            "span": { "offset": l.span.start, "length": l.span.end - l.span.start },
        })
    };
    let value = serde_json::json!({
        "message": diag.message,
        "code": diag.code.id,
        "severity": if diag.severity == DiagSeverity::Error { "error" } else { "warning" },
        "help": diag.help,
        "filename": diag.span().map(name).unwrap_or_default(),
        "labels": diag.labels.iter().map(label).collect::<Vec<_>>(),
        "related": [],
    });
    format!("{value}\n")
}

/// Renders a GitHub workflow command, e.g. `::error file=a.kdl,line=3,col=5,title=...::message`.
fn github(sources: &SourceMap, diag: &Diag) -> String {
    let escape = |s: &str| {
        s.replace('%', "%25")
            .replace('\r', "%0D")
            .replace('\n', "%0A")
    };
    let property = |s: &str| escape(s).replace(':', "%3A").replace(',', "%2C");
    let kind = if diag.severity == DiagSeverity::Error {
        "error"
    } else {
        "warning"
    };
    let mut out = Vec::new();
    let _ = write!(out, "::{kind} ");
    if let Some((span, source)) = diag.span().and_then(|s| Some((s, sources.get(s.file)?))) {
        let (line, column) = sources.line_column(span);
        let _ = write!(
            out,
            "file={},line={line},col={column},",
            property(&super::annotation::repository_path(&source.name))
        );
    }
    let help = diag
        .help
        .as_deref()
        .map(|h| format!("\n{h}"))
        .unwrap_or_default();
    let _ = writeln!(
        out,
        "title={}::{}",
        property(diag.code.id),
        escape(&format!("{}{help}", diag.message))
    );
    String::from_utf8_lossy(&out).into_owned()
}

/// The adapter that presents a [`Diag`] and its source excerpt to miette.
struct MietteDiag<'a> {
    diag: &'a Diag,
    excerpt: Option<SourceExcerpt>,
    labels: Vec<LabeledSpan>,
    related: Vec<RelatedLabel>,
}

/// A label in a file other than the primary one. It becomes a related diagnostic, because miette
/// shows one file per diagnostic.
struct RelatedLabel {
    text: String,
    excerpt: SourceExcerpt,
    label: LabeledSpan,
}

impl<'a> MietteDiag<'a> {
    fn new(sources: &SourceMap, diag: &'a Diag) -> Self {
        let mut view = Self {
            diag,
            excerpt: None,
            labels: Vec::new(),
            related: Vec::new(),
        };
        let Some(primary) = diag.span() else {
            return view;
        };
        let here: Vec<Span> = diag
            .labels
            .iter()
            .map(|l| l.span)
            .filter(|s| s.file == primary.file)
            .collect();
        view.excerpt = SourceExcerpt::new(sources, &here);
        for (index, label) in diag.labels.iter().enumerate() {
            if label.span.file != primary.file {
                let Some(excerpt) = SourceExcerpt::new(sources, &[label.span]) else {
                    continue;
                };
                let span = LabeledSpan::new_primary_with_span(
                    Some(label.text.clone()),
                    excerpt.local_span(label.span),
                );
                view.related.push(RelatedLabel {
                    text: label.text.clone(),
                    excerpt,
                    label: span,
                });
            } else if let Some(excerpt) = &view.excerpt {
                let range = excerpt.local_span(label.span);
                view.labels.push(match index {
                    0 => LabeledSpan::new_primary_with_span(Some(label.text.clone()), range),
                    _ => LabeledSpan::new_with_span(Some(label.text.clone()), range),
                });
            }
        }
        view
    }
}

impl fmt::Display for MietteDiag<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.diag.message)
    }
}

impl fmt::Debug for MietteDiag<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.diag.message)
    }
}

impl std::error::Error for MietteDiag<'_> {}

impl Diagnostic for MietteDiag<'_> {
    fn code<'b>(&'b self) -> Option<Box<dyn fmt::Display + 'b>> {
        Some(Box::new(self.diag.code.id))
    }

    fn severity(&self) -> Option<miette::Severity> {
        Some(match self.diag.severity {
            DiagSeverity::Warning => miette::Severity::Warning,
            DiagSeverity::Error => miette::Severity::Error,
        })
    }

    fn help<'b>(&'b self) -> Option<Box<dyn fmt::Display + 'b>> {
        self.diag
            .help
            .as_ref()
            .map(|h| Box::new(h) as Box<dyn fmt::Display>)
    }

    fn source_code(&self) -> Option<&dyn SourceCode> {
        self.excerpt.as_ref().map(|e| e as &dyn SourceCode)
    }

    fn labels(&self) -> Option<Box<dyn Iterator<Item = LabeledSpan> + '_>> {
        Some(Box::new(self.labels.iter().cloned()))
    }

    fn related<'b>(&'b self) -> Option<Box<dyn Iterator<Item = &'b dyn Diagnostic> + 'b>> {
        if self.related.is_empty() {
            return None;
        }
        Some(Box::new(self.related.iter().map(|e| e as &dyn Diagnostic)))
    }
}

impl fmt::Display for RelatedLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (in {})", self.text, self.excerpt.name)
    }
}

impl fmt::Debug for RelatedLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for RelatedLabel {}

impl Diagnostic for RelatedLabel {
    fn severity(&self) -> Option<miette::Severity> {
        Some(miette::Severity::Advice)
    }

    fn source_code(&self) -> Option<&dyn SourceCode> {
        Some(&self.excerpt)
    }

    fn labels(&self) -> Option<Box<dyn Iterator<Item = LabeledSpan> + '_>> {
        Some(Box::new(std::iter::once(self.label.clone())))
    }
}

/// The longest source line that is shown in full, in bytes.
const WIDEST_LINE: usize = 240;

/// The part of a file that miette shows, with overlong lines cut around the labels. Otherwise an
/// error in a file with one 8 MB line would print the whole file.
struct SourceExcerpt {
    name: String,
    text: String,
    /// Where `text` starts in the file, in bytes.
    offset: usize,
    /// The 0-based number of the first line of `text`.
    first_line: usize,
    /// The 0-based column at which `text` starts.
    first_column: usize,
}

impl SourceExcerpt {
    fn new(sources: &SourceMap, spans: &[Span]) -> Option<Self> {
        let source = sources.get(spans.first()?.file)?;
        let text: &str = &source.text;
        let from = spans
            .iter()
            .map(|s| s.start as usize)
            .min()?
            .min(text.len());
        let to = spans.iter().map(|s| s.end as usize).max()?.min(text.len());
        // Take two lines of context on each side, unless a line is too long. Labels can be far
        // apart; miette elides the lines between them.
        let mut start = back_lines(text, from, 2);
        let mut end = forward_lines(text, to, 2);
        if text
            .get(start..end)?
            .split('\n')
            .any(|line| line.len() > WIDEST_LINE)
        {
            start = floor_char(
                text,
                from.saturating_sub(WIDEST_LINE / 3)
                    .max(back_lines(text, from, 0)),
            );
            end = floor_char(
                text,
                (to + WIDEST_LINE / 3)
                    .min(forward_lines(text, to, 0))
                    .min(start + 4 * WIDEST_LINE),
            );
        }
        let (line, column) = sources.line_column(Span::new(source_file(spans), start, start));
        Some(Self {
            name: source.name.clone(),
            text: text.get(start..end.max(start))?.to_owned(),
            offset: start,
            first_line: line - 1,
            first_column: column - 1,
        })
    }

    /// Converts a span of the file to a span of the excerpt, clamped to its bounds.
    fn local_span(&self, span: Span) -> SourceSpan {
        let clip = |n: u32| {
            floor_char(
                &self.text,
                (n as usize)
                    .saturating_sub(self.offset)
                    .min(self.text.len()),
            )
        };
        let (start, end) = (clip(span.start), clip(span.end));
        // A span at the very end is shown on the last character.
        (start.min(self.text.len()), end.saturating_sub(start)).into()
    }
}

/// The file of an excerpt's spans.
fn source_file(spans: &[Span]) -> u32 {
    spans.first().map_or(0, |s| s.file)
}

/// The start of the line that is `n` lines before the one containing offset `at`.
fn back_lines(text: &str, at: usize, n: usize) -> usize {
    let mut starts = text.as_bytes()[..at]
        .iter()
        .enumerate()
        .rev()
        .filter(|(_, b)| **b == b'\n')
        .map(|(i, _)| i + 1);
    starts.nth(n).unwrap_or(0)
}

/// The end of the line that is `n` lines after the one containing offset `at`.
fn forward_lines(text: &str, at: usize, n: usize) -> usize {
    let mut ends = text.as_bytes()[at..]
        .iter()
        .enumerate()
        .filter(|(_, b)| **b == b'\n')
        .map(|(i, _)| at + i);
    ends.nth(n).unwrap_or(text.len())
}

/// The last character boundary at or before `at`.
fn floor_char(text: &str, mut at: usize) -> usize {
    while !text.is_char_boundary(at) {
        at -= 1;
    }
    at
}

impl SourceCode for SourceExcerpt {
    fn read_span<'a>(
        &'a self,
        span: &SourceSpan,
        before: usize,
        after: usize,
    ) -> Result<Box<dyn SpanContents<'a> + 'a>, MietteError> {
        let inner = self.text.read_span(span, before, after)?;
        let column = if inner.line() == 0 {
            inner.column() + self.first_column
        } else {
            inner.column()
        };
        Ok(Box::new(miette::MietteSpanContents::new_named(
            self.name.clone(),
            inner.data(),
            *inner.span(),
            inner.line() + self.first_line,
            column,
            inner.line_count(),
        )))
    }
}
