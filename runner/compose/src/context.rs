//! The state of one translation: files, variables, problems and the size budget.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use chaosrun_model::ModelRule;

use crate::yaml::Yaml;
use crate::{ComposeHost, ComposeProblem, ComposeSpan, Declaration};

const MAX_FILE_BYTES: usize = 1 << 20;
/// Aliases, variables and `extends` can all grow exponentially, so they share one budget.
const MAX_EXPANDED_BYTES: usize = 32 << 20;
/// The limit on the nesting of YAML, of `${...}` and of `extends`.
pub(crate) const MAX_DEPTH: usize = 64;

pub(crate) struct ComposeContext<'a> {
    host: &'a mut dyn ComposeHost,
    directories: BTreeMap<u32, PathBuf>,
    expanded_bytes: usize,
    /// The variables of `.env`, which those of the host override.
    pub dotenv: BTreeMap<String, String>,
    pub project_name: String,
    pub project_directory: PathBuf,
    model: u32,
    /// The files whose `include` is being read.
    pub including: Vec<PathBuf>,
    /// The `x-chaosrun` of each included project.
    pub included_settings: Vec<Yaml>,
    /// A set, so that a problem in an anchor is reported once.
    pub problems: BTreeSet<ComposeProblem>,
}

impl<'a> ComposeContext<'a> {
    pub fn new(host: &'a mut dyn ComposeHost, model: u32) -> Self {
        Self {
            model,
            including: Vec::new(),
            included_settings: Vec::new(),
            host,
            directories: BTreeMap::new(),
            expanded_bytes: 0,
            dotenv: BTreeMap::new(),
            project_name: String::new(),
            project_directory: PathBuf::new(),
            problems: BTreeSet::new(),
        }
    }

    /// Whether the scenario's machine model has a rule.
    pub const fn has(&self, rule: ModelRule) -> bool {
        rule.applies_to(self.model)
    }

    pub fn error(
        &mut self,
        span: impl Into<Option<ComposeSpan>>,
        message: &str,
        label: &str,
        help: &str,
    ) {
        self.report(true, span.into(), [message, label, help]);
    }

    pub fn warn(
        &mut self,
        span: impl Into<Option<ComposeSpan>>,
        message: &str,
        label: &str,
        help: &str,
    ) {
        self.report(false, span.into(), [message, label, help]);
    }

    fn report(&mut self, is_error: bool, span: Option<ComposeSpan>, texts: [&str; 3]) {
        let [message, label, help] = texts.map(str::to_owned);
        self.problems.insert(ComposeProblem {
            is_error,
            message,
            span,
            label,
            help,
        });
    }

    /// Reports a bad value without quoting it, because it may come from a secret variable.
    pub fn invalid(&mut self, span: ComposeSpan, key: &str, expected: &str) {
        let message = format!("invalid value for `{}`", clip(key));
        self.error(
            span,
            &message,
            "invalid value",
            &format!("expected {expected}"),
        );
    }

    pub fn undefined<'n>(
        &mut self,
        span: ComposeSpan,
        kind: &str,
        name: &str,
        known: impl Iterator<Item = &'n str>,
    ) {
        let help =
            suggest(name, known).unwrap_or(format!("define it under the top-level `{kind}s` key"));
        self.error(
            span,
            &format!("{kind} `{}` is not defined", clip(name)),
            "not defined",
            &help,
        );
    }

    pub fn has_errors(&self) -> bool {
        self.problems.iter().any(|problem| problem.is_error)
    }

    /// Charges the size budget. Returns `None` once it is exhausted, which is reported once.
    pub fn charge(&mut self, bytes: usize, span: Option<ComposeSpan>) -> Option<()> {
        if self.expanded_bytes > MAX_EXPANDED_BYTES {
            return None;
        }
        self.expanded_bytes += bytes;
        if self.expanded_bytes > MAX_EXPANDED_BYTES {
            let help = "look for aliases, variables or `extends` that multiply each other";
            self.error(
                span,
                "the project expands to more than 32 MiB",
                "limit reached here",
                help,
            );
            return None;
        }
        Some(())
    }

    pub fn variable(&self, name: &str) -> Option<String> {
        self.host
            .variable(name)
            .or_else(|| self.dotenv.get(name).cloned())
    }

    /// Reads a file that is named at `span`.
    pub fn read(&mut self, path: &Path, span: Option<ComposeSpan>) -> Option<(u32, Arc<str>)> {
        self.charge(0, span)?;
        let why = match self.host.read(path) {
            Ok((_, text)) if text.len() > MAX_FILE_BYTES => "it is larger than 1 MiB".to_owned(),
            Ok((_, text)) if text.contains('\0') => "it contains NUL bytes".to_owned(),
            Ok((file, text)) => {
                self.charge(text.len(), span)?;
                self.directories.insert(file, directory_of(path));
                return Some((file, text));
            }
            Err(why) => why,
        };
        let message = format!("can't read `{}`: {why}", path.display());
        self.error(
            span,
            &message,
            "named here",
            "expected a text file in UTF-8, of at most 1 MiB",
        );
        None
    }

    /// Declares an absolute host path, relative to the file of `span` where that means the same.
    pub fn host_path(&self, key: &str, span: ComposeSpan, path: &Path) -> Declaration {
        let relative = self.directories.get(&span.file).and_then(|directory| {
            let mut bases = directory
                .ancestors()
                .filter(|base| base.parent().is_some())
                .enumerate();
            let (up, rest) =
                bases.find_map(|(up, base)| Some((up, path.strip_prefix(base).ok()?)))?;
            // Compose resolves `..` lexically, whereas the kernel follows symbolic links.
            let is_exact = up == 0
                || directory
                    .canonicalize()
                    .is_ok_and(|real| real == *directory);
            let parts = std::iter::repeat_n(Component::ParentDir, up).chain(rest.components());
            is_exact.then(|| parts.collect::<PathBuf>())
        });
        let text = relative.as_deref().unwrap_or(path).to_string_lossy();
        Declaration::text(key, span, if text.is_empty() { "." } else { &text })
    }
}

/// Returns the absolute directory of a file.
pub(crate) fn directory_of(file: &Path) -> PathBuf {
    clean(&std::path::absolute(file).unwrap_or_default().join(".."))
}

/// Removes `.`, `..` and extra slashes from an absolute path.
pub(crate) fn clean(path: &Path) -> PathBuf {
    let mut out = PathBuf::new();
    for part in path.components() {
        if part == Component::ParentDir {
            out.pop();
        } else {
            out.push(part);
        }
    }
    out
}

/// Shortens input for a message.
pub(crate) fn clip(text: &str) -> String {
    text.chars()
        .take(100)
        .map(|c| if c.is_control() { ' ' } else { c })
        .collect()
}

/// Suggests the known name that is closest to a misspelled one.
pub(crate) fn suggest<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<String> {
    let name = clip(name).to_lowercase();
    let candidates = known
        .take(200)
        .filter(|known| known.len().abs_diff(name.len()) <= 3);
    let (distance, best) = candidates
        .map(|known| (strsim::osa_distance(&name, known), known))
        .min()?;
    (distance <= name.len().div_ceil(4)).then(|| format!("did you mean `{best}`?"))
}
