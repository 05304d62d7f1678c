//! Source files of a scenario and spans within them, and the bounded reading of those files.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::access::real_path;
use super::codes;
use super::diag::Diag;

/// The maximum size of a scenario file, in bytes. Real ones are a few kilobytes; the limit prevents
/// a mistyped path (a disk image, a log) from exhausting memory and time.
pub const MAX_FILE_BYTES: u64 = 8 << 20;

/// The maximum nesting depth of braces or brackets.
pub const MAX_DEPTH: usize = 64;

/// A half-open range of bytes in one source file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Span {
    /// The index of the file in its [`SourceMap`].
    pub file: u32,
    /// Offset of the first byte.
    pub start: u32,
    /// Offset just past the last byte.
    pub end: u32,
}

impl Span {
    /// The span `start..end` of `file`. Offsets fit 32 bits because of [`MAX_FILE_BYTES`].
    #[must_use]
    pub fn new(file: u32, start: usize, end: usize) -> Self {
        let clip = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        Self {
            file,
            start: clip(start),
            end: clip(end.max(start)),
        }
    }

    /// The smallest span that covers both, which must be in the same file.
    #[must_use]
    pub fn to(self, other: Self) -> Self {
        Self {
            file: self.file,
            start: self.start.min(other.start),
            end: self.end.max(other.end),
        }
    }
}

/// A value with its source span.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Spanned<T> {
    /// The value.
    pub value: T,
    /// The span where it was written.
    pub span: Span,
}

impl<T> Spanned<T> {
    /// Pairs a value with its span.
    pub const fn new(value: T, span: Span) -> Self {
        Self { value, span }
    }
}

/// The syntax of a scenario file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScenarioSyntax {
    /// KDL 2.0.
    Kdl,
    /// TOML 1.0.
    Toml,
}

impl ScenarioSyntax {
    /// Selects the syntax by the file extension, case-insensitively.
    #[must_use]
    pub fn of_path(path: &Path) -> Option<Self> {
        match path.extension()?.to_str()?.to_ascii_lowercase().as_str() {
            "kdl" => Some(Self::Kdl),
            "toml" => Some(Self::Toml),
            _ => None,
        }
    }
}

/// One source file of a scenario.
#[derive(Debug, Clone)]
pub struct SourceFile {
    /// The display name: the path as the user gave it, or as an `include` resolved it.
    pub name: String,
    /// The host path, against which the file's relative paths are resolved.
    pub path: PathBuf,
    /// The whole text.
    pub text: Arc<str>,
    /// The file's syntax.
    pub language: ScenarioSyntax,
}

/// All files loaded so far. A [`Span`] refers to one by its index.
#[derive(Debug, Clone, Default)]
pub struct SourceMap {
    files: Vec<SourceFile>,
    /// The offset at which each line of each file starts.
    lines: Vec<Vec<u32>>,
}

impl SourceMap {
    /// Adds a file and returns its index.
    pub fn add(&mut self, source: SourceFile) -> u32 {
        let newlines = source
            .text
            .bytes()
            .zip(1..)
            .filter(|(b, _)| *b == b'\n')
            .map(|(_, next)| next);
        self.lines
            .push(std::iter::once(0).chain(newlines).collect());
        self.files.push(source);
        u32::try_from(self.files.len() - 1).unwrap_or(u32::MAX)
    }

    /// The file with this index.
    #[must_use]
    pub fn get(&self, file: u32) -> Option<&SourceFile> {
        self.files.get(file as usize)
    }

    /// The file that `path` leads to, as if it had been read from there under `name`.
    pub(super) fn reuse(&self, path: &Path, name: &str) -> Option<SourceFile> {
        let known = self
            .files
            .iter()
            .find(|known| real_path(&known.path) == real_path(path))?;
        Some(SourceFile {
            name: name.to_owned(),
            path: path.to_owned(),
            ..known.clone()
        })
    }

    /// All files, in load order.
    #[must_use]
    pub fn all(&self) -> &[SourceFile] {
        &self.files
    }

    /// Resolves `path` relative to the file that contains `span`.
    #[must_use]
    pub fn resolve(&self, path: &str, span: Span) -> PathBuf {
        let dir = self.get(span.file).and_then(|source| source.path.parent());
        dir.unwrap_or(Path::new("")).join(path)
    }

    /// The source text of a span.
    #[must_use]
    pub fn text(&self, span: Span) -> &str {
        self.get(span.file)
            .and_then(|s| s.text.get(span.start as usize..span.end as usize))
            .unwrap_or("")
    }

    /// The 1-based line and column of a span's start. Columns count characters.
    #[must_use]
    pub fn line_column(&self, span: Span) -> (usize, usize) {
        let (Some(source), Some(lines)) = (self.get(span.file), self.lines.get(span.file as usize))
        else {
            return (1, 1);
        };
        let line = lines.partition_point(|start| *start <= span.start);
        let start = lines.get(line.saturating_sub(1)).copied().unwrap_or(0);
        let before = source
            .text
            .get(start as usize..span.start as usize)
            .unwrap_or("");
        (line, before.chars().count() + 1)
    }
}

/// Reads a scenario file, which must be UTF-8 without NUL bytes and within [`MAX_FILE_BYTES`]. `at`
/// is the span of the `include` that names it, if any.
///
/// # Errors
/// Returns a diagnostic if the file can't be read, has an unknown extension, or breaks one of these
/// rules.
pub fn read(path: &Path, name: &str, at: Option<Span>) -> Result<SourceFile, Box<Diag>> {
    if ScenarioSyntax::of_path(path).is_some() {
        return read_text(path, name, at);
    }
    let diag = Diag::error(
        codes::UNKNOWN_LANGUAGE,
        format!("`{name}` is neither a .kdl nor a .toml file"),
    );
    let help = "the extension selects the syntax; rename the file to end in `.kdl` or `.toml`";
    Err(Box::new(diag.label_opt(at, "included here").help(help)))
}

/// Whether a path has the extension of a Compose file.
pub(super) fn is_compose(path: &Path) -> bool {
    path.extension()
        .is_some_and(|end| end.eq_ignore_ascii_case("yaml") || end.eq_ignore_ascii_case("yml"))
}

/// Whether a path has the extension of a scenario or a Compose file.
#[must_use]
pub fn is_loadable(path: &Path) -> bool {
    ScenarioSyntax::of_path(path).is_some() || is_compose(path)
}

/// Like [`read`], for a file with any extension.
///
/// # Errors
/// See [`read`].
pub fn read_text(path: &Path, name: &str, at: Option<Span>) -> Result<SourceFile, Box<Diag>> {
    let fail = |code, message: String, help: String| {
        Box::new(
            Diag::error(code, message)
                .label_opt(at, "included here")
                .help(help),
        )
    };
    let language = ScenarioSyntax::of_path(path).unwrap_or(ScenarioSyntax::Kdl);
    let bytes = read_bytes(path, name, &fail)?;
    if bytes.starts_with(b"\xff\xfe") || bytes.starts_with(b"\xfe\xff") {
        return Err(fail(
            codes::NOT_UTF8,
            format!("`{name}` is not UTF-8: it begins with a UTF-16 byte order mark"),
            "save the file as UTF-8".into(),
        ));
    }
    let text = match String::from_utf8(bytes) {
        Ok(text) => text,
        Err(e) => {
            let valid = e.utf8_error().valid_up_to();
            let line = e.as_bytes()[..valid]
                .iter()
                .filter(|b| **b == b'\n')
                .count()
                + 1;
            return Err(fail(
                codes::NOT_UTF8,
                format!("`{name}` is not UTF-8: invalid byte at offset {valid} (line {line})"),
                "save the file as UTF-8".into(),
            ));
        }
    };
    if let Some(at) = text.find('\0') {
        let line = text[..at].matches('\n').count() + 1;
        return Err(fail(
            codes::NUL_BYTE,
            format!("`{name}` contains a NUL byte at offset {at} (line {line})"),
            "a scenario is a text file; is this the right path?".into(),
        ));
    }
    Ok(SourceFile {
        name: name.to_owned(),
        path: path.to_owned(),
        text: text.into(),
        language,
    })
}

fn read_bytes(
    path: &Path,
    name: &str,
    fail: &dyn Fn(&'static codes::DiagCode, String, String) -> Box<Diag>,
) -> Result<Vec<u8>, Box<Diag>> {
    let io = |e: std::io::Error| {
        let (what, help) = match e.raw_os_error() {
            Some(40) => (
                "it is a loop of symbolic links".to_owned(),
                "follow the links with `readlink`, and point one of them at a file",
            ),
            _ if e.kind() == std::io::ErrorKind::NotFound => (
                "there is no such file".to_owned(),
                "check the path; it is relative to the current directory, or to the including file",
            ),
            _ if e.kind() == std::io::ErrorKind::PermissionDenied => (
                "permission denied".to_owned(),
                "check the file's permissions",
            ),
            _ => (e.to_string(), "check the path and the file system"),
        };
        fail(
            codes::UNREADABLE,
            format!("can't read `{name}`: {what}"),
            help.to_owned(),
        )
    };
    // Check the file type first, because opening a FIFO would block forever.
    let meta = std::fs::metadata(path).map_err(io)?;
    if !meta.is_file() {
        let what = if meta.is_dir() {
            "a directory"
        } else {
            "not a regular file"
        };
        return Err(fail(
            codes::UNREADABLE,
            format!("can't read `{name}`: it is {what}"),
            "give the path of a scenario file".into(),
        ));
    }
    let file = std::fs::File::open(path).map_err(io)?;
    let mut bytes = Vec::new();
    file.take(MAX_FILE_BYTES + 1)
        .read_to_end(&mut bytes)
        .map_err(io)?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(fail(
            codes::TOO_LARGE,
            format!("`{name}` is larger than {} MiB", MAX_FILE_BYTES >> 20),
            "if the scenario is generated, shorten it with `replicas`, selectors and `every`"
                .into(),
        ));
    }
    Ok(bytes)
}
