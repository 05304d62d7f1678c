//! Compilation of scenario files into plans, with all of their errors and warnings.

pub(crate) mod lock;
mod memoized;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use chaosrun_artifact::{ArtifactProgress, ArtifactStore, HostFiles};
use chaosrun_language::plan::{CompiledPlan, compile_with_model};
use chaosrun_language::scenario::access::host_access;
use chaosrun_language::scenario::diag::{Diag, DiagSeverity};
use chaosrun_language::scenario::source::{SourceMap, Span};
use chaosrun_language::scenario::{self, LoadedFile, codes};
use memoized::MemoizedFiles;

use super::files::ScenarioFile;

/// A scenario file after parsing and compiling.
#[derive(Debug)]
pub struct CheckedFile {
    /// The path, as given or as found.
    pub path: PathBuf,
    /// The texts of the file and its includes, which the spans in `diags` refer to.
    pub sources: SourceMap,
    /// One plan for each variant; empty if there are errors.
    pub plans: Vec<CompiledPlan>,
    /// The errors and warnings, in source order.
    pub diags: Vec<Diag>,
    /// Whether the file is a fragment for `include` rather than a scenario.
    pub fragment: bool,
    /// One line for each command that the scenario runs on the host and each outside file that it reads.
    pub(crate) host_access: String,
    /// The canonical paths of the files that it includes.
    included: Vec<PathBuf>,
}

impl CheckedFile {
    /// A file that was parsed but not compiled.
    pub(crate) fn unplanned(path: &Path, sources: SourceMap, diags: Vec<Diag>) -> Self {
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
    #[must_use]
    pub fn count(&self, severity: DiagSeverity) -> usize {
        self.diags
            .iter()
            .filter(|diag| diag.severity == severity)
            .count()
    }
}

/// How scenario files are compiled.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CheckOptions {
    /// Only check that referenced files exist, without hashing them.
    pub presence_only: bool,
    /// The machine model of scenarios that name none.
    pub model: u32,
    /// Report host commands and reads outside the scenario's directory as errors.
    pub no_build: bool,
    /// Compile as if the scenario had no lock.
    pub ignores_lock: bool,
}

/// Compiles scenario files. A fragment that was found in a directory is not an error. It gets a warning if
/// none of the files includes it, because a scenario without a name looks the same.
pub(crate) fn check_files(files: &[ScenarioFile], options: CheckOptions) -> Vec<CheckedFile> {
    let mut all: Vec<CheckedFile> = files.iter().map(|file| check(file, options)).collect();
    let included: BTreeSet<PathBuf> = all.iter().flat_map(|file| file.included.clone()).collect();
    for file in all.iter_mut().filter(|file| file.fragment) {
        if !included.contains(&canonical(&file.path)) {
            let message = "the file has no name, and none of these files includes it";
            let help = "a scenario needs a name; without one, the file is a fragment for `include` \
                        and is not run";
            let diag = Diag::warning(codes::MISSING_KEY, message);
            file.diags.push(
                diag.label(Span::new(0, 0, 0), "treated as a fragment")
                    .help(help),
            );
        }
    }
    all
}

fn canonical(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

fn check(file: &ScenarioFile, options: CheckOptions) -> CheckedFile {
    let CheckOptions {
        presence_only,
        model,
        no_build,
        ignores_lock,
    } = options;
    let mut loaded = scenario::load_with_model(&file.path, file.in_directory, no_build, model);
    let files = MemoizedFiles::new(HostFiles {
        kernels: if presence_only {
            BTreeMap::new()
        } else {
            cached_kernels()
        },
        presence_only,
    });
    let compile =
        |scenario| compile_with_model(scenario, &loaded.sources, &files, &mut loaded.diags, model);
    let mut plans: Vec<CompiledPlan> = loaded.scenarios.iter().map(compile).collect();
    if !ignores_lock
        && !loaded.diags.has_errors()
        && !plans.is_empty()
        && let Err(diag) = lock::apply(&loaded.sources, &mut plans, options)
    {
        loaded.diags.push(*diag);
    }
    if loaded.diags.has_errors() {
        plans.clear();
    }
    CheckedFile {
        // With `no_build`, each access is already reported as an error.
        host_access: if no_build {
            String::new()
        } else {
            host_access_list(&loaded)
        },
        path: file.path.clone(),
        included: loaded.included().map(canonical).collect(),
        fragment: loaded.fragment,
        sources: loaded.sources,
        plans,
        diags: loaded.diags.into_sorted(),
    }
}

/// Lists a scenario's accesses to the host, one on each line, without a final newline.
fn host_access_list(loaded: &LoadedFile) -> String {
    let accesses = host_access(loaded);
    let lines = accesses.iter().map(|access| {
        let file = loaded.sources.get(access.span.file);
        let file = file.map_or("", |source| &source.name).escape_debug();
        let (line, _) = loaded.sources.line_column(access.span);
        format!("{file}:{line}: on the host: {}", access.value)
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// The hash and size of each cached kernel, by name. A plan identifies these kernels by content, and all
/// others by their recipe.
fn cached_kernels() -> BTreeMap<String, (String, u64)> {
    // Compiling works without a cache, so an unusable one counts as empty.
    let listed = ArtifactStore::open(ArtifactProgress::Silent).and_then(|store| store.list());
    let listed = listed.unwrap_or_default().into_iter();
    listed
        .filter_map(|item| {
            item.kernel
                .map(|kernel| (item.name, (kernel.hash, kernel.bytes)))
        })
        .collect()
}
