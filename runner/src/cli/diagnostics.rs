//! Loading and compiling scenario files for `check`, `plan`, `list` and `fmt`, and printing their
//! diagnostics in the chosen format.

use std::collections::BTreeSet;
use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};

use clap::ValueEnum;

use super::color::ColorChoice;
use super::files::ScenarioFile;
use super::stdio::{print_annotations, write_unfiltered};
use crate::artifact::HostFiles;
use crate::artifact::{ArtifactProgress, ArtifactStore};
use crate::outcome::text::{inert, inert_colored};
use crate::plan::{CompiledPlan, compile_with_model};
use crate::scenario::codes;
use crate::scenario::diag::{Diag, DiagFormat, DiagSeverity, render};
use crate::scenario::source::{SourceMap, Span};
use crate::scenario::vocab::NEWEST_MODEL;

/// The output format of diagnostics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum MessageFormat {
    /// With source excerpts, on stderr.
    Human,
    /// As sentences for screen readers, on stderr.
    Narrated,
    /// One JSON object per line, on stdout.
    Json,
    /// As GitHub workflow commands, on stdout.
    Github,
}

/// The options that control how diagnostics are printed.
#[derive(Debug, Clone, Default, clap::Args)]
pub(super) struct MessageArgs {
    /// The format of diagnostics. `json` prints one object per line to stdout.
    #[arg(long, value_enum, value_name = "FORMAT")]
    message_format: Option<MessageFormat>,
    /// When to use color.
    #[arg(long, value_enum, default_value = "auto", value_name = "WHEN")]
    pub color: ColorChoice,
}

/// A scenario file with its compiled plans and diagnostics.
pub(super) struct CheckedFile {
    pub path: PathBuf,
    pub sources: SourceMap,
    /// One plan per variant; none if there are errors.
    pub plans: Vec<CompiledPlan>,
    pub diags: Vec<Diag>,
    /// Whether the file is a fragment for `include` rather than a scenario.
    pub fragment: bool,
    /// The commands that it runs and the outside files that it reads on the host, one per line.
    pub host_access: String,
    /// The canonical paths of the files that it includes.
    included: Vec<PathBuf>,
}

impl CheckedFile {
    /// A file that was parsed but not compiled.
    pub fn unplanned(path: &Path, sources: SourceMap, diags: Vec<Diag>) -> Self {
        Self {
            path: path.to_owned(),
            sources,
            plans: Vec::new(),
            diags,
            fragment: false,
            host_access: String::new(),
            included: Vec::new(),
        }
    }

    /// The number of diagnostics with this severity.
    pub fn count(&self, severity: DiagSeverity) -> usize {
        self.diags.iter().filter(|d| d.severity == severity).count()
    }
}

/// Loads and compiles scenario files. With `presence_only`, the files that they refer to are not
/// hashed.
///
/// A fragment that was found in a directory is not an error. It gets a warning if none of `files`
/// includes it, because it may be a scenario whose name was forgotten.
pub(super) fn check_all(files: &[ScenarioFile], presence_only: bool) -> Vec<CheckedFile> {
    check_all_with_model(files, presence_only, NEWEST_MODEL)
}

/// Like [`check_all`], with `model` as the machine model of scenarios that do not pin one.
pub(super) fn check_all_with_model(
    files: &[ScenarioFile],
    presence_only: bool,
    model: u32,
) -> Vec<CheckedFile> {
    let mut all: Vec<CheckedFile> = files
        .iter()
        .map(|file| check(file, presence_only, model))
        .collect();
    let included: BTreeSet<PathBuf> = all.iter().flat_map(|one| one.included.clone()).collect();
    for one in all.iter_mut().filter(|one| one.fragment) {
        if !included.contains(&identity(&one.path)) {
            let message = "this file has no scenario name, and no other file includes it";
            let help = "add a name to make it a scenario; without one it is a fragment for `include` \
             and is never run";
            let place = Span::new(0, 0, 0);
            let diag = Diag::warning(codes::MISSING_KEY, message);
            one.diags
                .push(diag.label(place, "treated as a fragment").help(help));
        }
    }
    all
}

fn identity(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

/// Loads and compiles one file.
fn check(file: &ScenarioFile, presence_only: bool, model: u32) -> CheckedFile {
    let mut loaded = super::files::load(file);
    let files = HostFiles {
        kernels: if presence_only {
            Default::default()
        } else {
            cached_kernels()
        },
        presence_only,
    };
    let plans: Vec<CompiledPlan> = loaded
        .scenarios
        .iter()
        .map(|s| compile_with_model(s, &loaded.sources, &files, &mut loaded.diags, model))
        .collect();
    let plans = if loaded.diags.has_errors() {
        Vec::new()
    } else {
        plans
    };
    CheckedFile {
        host_access: super::files::host_access_list(&loaded),
        path: file.path.clone(),
        included: loaded.included().map(identity).collect(),
        fragment: loaded.fragment,
        sources: loaded.sources,
        plans,
        diags: loaded.diags.into_sorted(),
    }
}

/// The hash and size of each cached kernel, by name. A plan identifies these by content, and other
/// kernels by recipe.
pub(super) fn cached_kernels() -> std::collections::BTreeMap<String, (String, u64)> {
    // Planning works without a cache.
    let listed = ArtifactStore::open(ArtifactProgress::Silent)
        .and_then(|store| store.list())
        .unwrap_or_default();
    listed
        .into_iter()
        .filter_map(|l| l.kernel.map(|k| (l.name, (k.hash, k.bytes))))
        .collect()
}

impl MessageArgs {
    /// Prints the diagnostics of one file.
    pub fn show(&self, checked: &CheckedFile) -> std::io::Result<()> {
        let rendered = |rendering| render(&checked.sources, &checked.diags, rendering);
        match self.format() {
            MessageFormat::Json => write(std::io::stdout(), &rendered(DiagFormat::Json))?,
            MessageFormat::Github => print_annotations(&rendered(DiagFormat::Github)),
            MessageFormat::Narrated => write(std::io::stderr(), &rendered(DiagFormat::Narrated))?,
            MessageFormat::Human => {
                let drawn = |color| rendered(DiagFormat::Graphical { color, width: 100 });
                let plain = drawn(false);
                // Escape sequences in the scenario would be indistinguishable from our colors.
                let text = match self.color() && !plain.contains('\u{1b}') {
                    true => inert_colored(&drawn(true)),
                    false => inert(&plain),
                };
                write_unfiltered(std::io::stderr(), text.as_bytes())?;
                // In GitHub Actions, also print the diagnostics as annotations.
                if std::env::var_os("GITHUB_ACTIONS").is_some_and(|v| v == "true")
                    && self.message_format.is_none()
                {
                    print_annotations(&rendered(DiagFormat::Github));
                }
            }
        }
        Ok(())
    }

    /// Whether `--message-format json` is in effect.
    pub fn is_json(&self) -> bool {
        self.format() == MessageFormat::Json
    }

    fn format(&self) -> MessageFormat {
        self.message_format.unwrap_or(MessageFormat::Human)
    }

    fn color(&self) -> bool {
        let variable = |name: &str| std::env::var(name).ok();
        self.color
            .resolve(std::io::stderr().is_terminal(), variable)
    }
}

/// Writes text or JSON, escaped as by [`super::print`], for callers that report a failed write.
pub(super) fn write(to: impl Write, text: &str) -> std::io::Result<()> {
    write_unfiltered(to, inert(text).as_bytes())
}
