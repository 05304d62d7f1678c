//! `chaosrun fmt FILE...`: formats scenario files in place.

use std::path::{Path, PathBuf};

use chaosrun_files::FileAccess;
use chaosrun_language::scenario::diag::{DiagSeverity, Diags};
use chaosrun_language::scenario::source::{ScenarioSyntax, SourceMap, read};
use chaosrun_language::scenario::{codes, kdl, toml, toml_format};
use chaosrun_outcome::outcome::text::{path_argument, shell_line};
use miette::Diagnostic;
use thiserror::Error;

use super::diagnostics::MessageArgs;
use super::progress::say;
use super::{Exit, Failure};
use crate::campaign::CheckedFile;
use crate::campaign::files::find;

/// Format scenario files in place.
///
/// Changes only indentation, spaces and blank lines. Comments and numbers stay as written.
#[derive(Debug, clap::Args)]
pub(super) struct FmtArgs {
    /// Scenario files (KDL or TOML), or directories to search for them.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Change nothing; list the unformatted files and exit with 1 if there are any.
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    messages: MessageArgs,
}

/// A formatted file cannot be written.
#[derive(Debug, Error, Diagnostic)]
#[error("cannot write `{}`", path.display())]
#[diagnostic(
    code(chaosrun::cli::unwritable),
    help("the file is unchanged; check its permissions and the free disk space")
)]
struct FmtWriteError {
    path: PathBuf,
    #[source]
    source: std::io::Error,
}

impl FmtArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let mut exit = Exit::Passed;
        for found in find(&self.files, false)? {
            let file = &found.path;
            let (before, after) = match format_file(file) {
                Ok(texts) => texts,
                Err(checked) => {
                    exit = Exit::InvalidScenario;
                    if self.messages.show(&checked).is_err() {
                        return Ok(Exit::Internal);
                    }
                    continue;
                }
            };
            if before == after {
                continue;
            }
            if self.check {
                let command = shell_line(&["chaosrun", "fmt", &path_argument(file)]);
                say(&format!(
                    "{}: not formatted; run `{command}`",
                    file.display()
                ));
                if exit == Exit::Passed {
                    exit = Exit::PropertyFailed;
                }
            } else {
                replace(file, &after).map_err(|source| {
                    Failure::new(
                        Exit::HostCannot,
                        FmtWriteError {
                            path: file.clone(),
                            source,
                        },
                    )
                })?;
                say(&format!("{}: formatted", file.display()));
            }
        }
        Ok(exit)
    }
}

/// Returns the file's current and formatted text, or the diagnostics if it has syntax errors.
fn format_file(path: &Path) -> Result<(String, String), Box<CheckedFile>> {
    let name = path.display().to_string();
    let mut diags = Diags::default();
    let mut sources = SourceMap::default();
    match read(path, &name, None) {
        Ok(source) => {
            let (text, language) = (source.text.clone(), source.language);
            let file = sources.add(source);
            let formatted = match language {
                ScenarioSyntax::Kdl => {
                    kdl::parse(&text, file, &mut diags);
                    let formatted = kdl::format(&text);
                    // Refuse to format if the result would parse differently.
                    (diags.has_errors() || kdl::same(&text, &formatted)).then_some(formatted)
                }
                ScenarioSyntax::Toml => {
                    toml::parse(&text, file, &mut diags);
                    if diags.has_errors() {
                        None
                    } else {
                        toml_format::format(&text).ok()
                    }
                }
            };
            match formatted {
                Some(formatted) if !diags.has_errors() => return Ok((text.to_string(), formatted)),
                None if !diags.has_errors() => {
                    let code = match ScenarioSyntax::of_path(path) {
                        Some(ScenarioSyntax::Toml) => codes::TOML_SYNTAX,
                        _ => codes::KDL_SYNTAX,
                    };
                    let message = format!("cannot format `{name}`");
                    diags.push(chaosrun_language::scenario::diag::Diag::error(
                        code, message,
                    ));
                }
                _ => {}
            }
        }
        Err(diag) => diags.push(*diag),
    }
    let diags = diags
        .into_sorted()
        .into_iter()
        .filter(|d| d.severity == DiagSeverity::Error)
        .collect();
    Err(Box::new(CheckedFile::unplanned(path, sources, diags)))
}

/// Replaces a file atomically, keeping its permissions. For a symbolic link, the target is
/// replaced.
fn replace(path: &Path, text: &str) -> std::io::Result<()> {
    use std::io::Write;
    let path = path.canonicalize()?;
    chaosrun_files::replace(&path, FileAccess::Private, |out| {
        out.write_all(text.as_bytes())?;
        out.get_ref()
            .set_permissions(path.metadata()?.permissions())
    })
}
