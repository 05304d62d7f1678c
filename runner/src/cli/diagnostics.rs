//! Showing what is wrong with scenarios; shared by the subcommands that read them.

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

/// How messages are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum MessageFormat {
    /// Drawn for people, on stderr.
    Human,
    /// In sentences, for screen readers, on stderr.
    Narrated,
    /// One JSON object per line, on stdout.
    Json,
    /// GitHub's workflow commands, on stdout.
    Github,
}

/// Flags about messages.
#[derive(Debug, Default, clap::Args)]
pub(super) struct MessageArgs {
    /// How messages are written; `json` goes to stdout, one object per line.
    #[arg(long, value_enum, value_name = "FORMAT")]
    message_format: Option<MessageFormat>,
    /// When to use colours.
    #[arg(long, value_enum, default_value = "auto", value_name = "WHEN")]
    pub color: ColorChoice,
}

/// A file that was read and planned.
pub(super) struct CheckedFile {
    pub path: PathBuf,
    pub sources: SourceMap,
    /// One plan per variant; none if there are errors.
    pub plans: Vec<CompiledPlan>,
    pub diags: Vec<Diag>,
    /// Whether this is a fragment that other files include, and no scenario.
    pub fragment: bool,
    /// What it does on the host, as lines to print.
    pub host_access: String,
    /// The files that it includes.
    included: Vec<PathBuf>,
}

impl CheckedFile {
    /// A file that was read and not planned.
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

    /// How many diagnostics of a severity there are.
    pub fn count(&self, severity: DiagSeverity) -> usize {
        self.diags.iter().filter(|d| d.severity == severity).count()
    }
}

/// Reads scenarios and plans them. With `presence_only` files are not hashed. A fragment is no mistake if it
/// was found in a folder; if no other of the files includes it, there is a warning, since a scenario whose
/// name was forgotten looks like that.
pub(super) fn check_all(files: &[ScenarioFile], presence_only: bool) -> Vec<CheckedFile> {
    check_all_with_model(files, presence_only, NEWEST_MODEL)
}

/// As [`check_all`], with the machine model of scenarios that name none.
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
            let message = "the file has no name, and none of these files includes it";
            let help = "a scenario needs a name: without one this is a fragment for `include`, \
                and does nothing by itself";
            let place = Span::new(0, 0, 0);
            let diag = Diag::warning(codes::MISSING_KEY, message);
            one.diags
                .push(diag.label(place, "taken for a fragment").help(help));
        }
    }
    all
}

fn identity(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

/// Reads a scenario and plans it.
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

/// Kernels that are in the cache: these are known by content, others by recipe.
pub(super) fn cached_kernels() -> std::collections::BTreeMap<String, (String, u64)> {
    // Without a cache nothing is in it; planning needs none.
    let listed = ArtifactStore::open(ArtifactProgress::Silent)
        .and_then(|store| store.list())
        .unwrap_or_default();
    listed
        .into_iter()
        .filter_map(|l| l.kernel.map(|k| (l.name, (k.hash, k.bytes))))
        .collect()
}

impl MessageArgs {
    /// Shows diagnostics of one file.
    pub fn show(&self, checked: &CheckedFile) -> std::io::Result<()> {
        let rendered = |rendering| render(&checked.sources, &checked.diags, rendering);
        match self.format() {
            MessageFormat::Json => write(std::io::stdout(), &rendered(DiagFormat::Json))?,
            MessageFormat::Github => print_annotations(&rendered(DiagFormat::Github)),
            MessageFormat::Narrated => write(std::io::stderr(), &rendered(DiagFormat::Narrated))?,
            MessageFormat::Human => {
                let drawn = |color| rendered(DiagFormat::Graphical { color, width: 100 });
                let plain = drawn(false);
                // A scenario's own escape sequences could not be told from the colours.
                let text = match self.color() && !plain.contains('\u{1b}') {
                    true => inert_colored(&drawn(true)),
                    false => inert(&plain),
                };
                write_unfiltered(std::io::stderr(), text.as_bytes())?;
                // In GitHub's CI the mistakes become annotations, too.
                if std::env::var_os("GITHUB_ACTIONS").is_some_and(|v| v == "true")
                    && self.message_format.is_none()
                {
                    print_annotations(&rendered(DiagFormat::Github));
                }
            }
        }
        Ok(())
    }

    /// Whether messages are for a program.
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
