//! The options that write extra copies of the reports, shared by every command that runs scenarios.

use std::io::{self, Write};
use std::path::PathBuf;

use chaosrun_judge::report::junit::{JunitFlavor, JunitInconclusive, JunitOptions};
use chaosrun_judge::report::terminal::TerminalStyle;
use chaosrun_judge::report::write::{ReportTargets, ReportWriteError};
use chaosrun_judge::report::{ctrf, github, json, junit};
use chaosrun_outcome::outcome::ReportDocument;

use super::color::ColorChoice;
use crate::export::{ExportKind, ExportedFiles, is_stdout};

/// Report options.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct ReportArgs {
    /// Also write the JUnit report to this file.
    #[arg(long, value_name = "FILE")]
    pub junit: Option<PathBuf>,
    /// Restrict the JUnit report to what Jenkins' junit-10.xsd allows.
    #[arg(long)]
    pub junit_strict: bool,
    /// Report inconclusive properties as JUnit errors instead of as skipped.
    #[arg(long)]
    pub junit_undecided_is_error: bool,
    /// Also write the JSON report to this file.
    #[arg(long = "json-report", value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Also write a Common Test Report Format (CTRF) report to this file.
    #[arg(long, value_name = "FILE")]
    pub ctrf: Option<PathBuf>,
}

impl ReportArgs {
    /// The files to write in addition to those in the output directory. `variable` looks up an
    /// environment variable; under GitHub Actions the step summary is included.
    pub fn targets(&self, variable: impl Fn(&str) -> Option<String>) -> ReportTargets {
        let summary = on_github(&variable)
            .then(|| variable("GITHUB_STEP_SUMMARY"))
            .flatten();
        ReportTargets {
            json: self.json.clone(),
            junit: self.junit.clone(),
            junit_options: self.junit_options(),
            ctrf: self.ctrf.clone(),
            html: None,
            text: None,
            github_summary: summary.filter(|path| !path.is_empty()).map(PathBuf::from),
        }
    }

    /// The files that [`Self::publish`] writes in this process's environment.
    pub(super) fn exports(&self) -> ExportedFiles {
        let targets = self.targets(|name| std::env::var(name).ok());
        let reports = [targets.json, targets.junit, targets.ctrf]
            .into_iter()
            .flatten();
        let summary = ExportKind::Summary.file(targets.github_summary.as_ref());
        reports
            .map(|path| (ExportKind::Report, path))
            .chain(summary)
            .collect()
    }

    /// Whether a report goes to standard output, which must then contain nothing else.
    pub(super) fn uses_stdout(&self) -> bool {
        [&self.json, &self.junit, &self.ctrf]
            .into_iter()
            .flatten()
            .any(|path| is_stdout(path))
    }

    /// The JUnit options that the flags select.
    pub fn junit_options(&self) -> JunitOptions {
        JunitOptions {
            flavor: if self.junit_strict {
                JunitFlavor::Strict
            } else {
                JunitFlavor::Lenient
            },
            undecided: if self.junit_undecided_is_error {
                JunitInconclusive::Error
            } else {
                JunitInconclusive::Skipped
            },
        }
    }

    /// Writes every requested file. Returns the GitHub Actions annotations to print on stdout,
    /// which are empty outside GitHub Actions.
    ///
    /// # Errors
    /// Names the first file that cannot be written.
    pub fn publish(
        &self,
        document: &ReportDocument,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<String, ReportWriteError> {
        let targets = self.targets(&variable);
        let write = |kind: ExportKind,
                     path: Option<PathBuf>,
                     render: &dyn Fn(&mut Vec<u8>) -> io::Result<()>| {
            let Some(path) = path else { return Ok(()) };
            let mut bytes = Vec::new();
            render(&mut bytes)
                .and_then(|()| match is_stdout(&path) {
                    // Opening the file again would give it a second offset.
                    true => super::stdio::write_exact(&bytes),
                    false => kind.write(&path, &bytes),
                })
                .map_err(|source| ReportWriteError { path, source })
        };
        write(ExportKind::Report, targets.json, &|out| {
            json::write(document, out)
        })?;
        write(ExportKind::Report, targets.junit, &|out| {
            let xml =
                junit::to_string(document, targets.junit_options).map_err(io::Error::other)?;
            out.write_all(xml.as_bytes())
        })?;
        write(ExportKind::Report, targets.ctrf, &|out| {
            ctrf::write(document, out)
        })?;
        write(ExportKind::Summary, targets.github_summary, &|out| {
            out.write_all(github::summary(document).as_bytes())
        })?;
        Ok(if on_github(&variable) {
            github::annotations(document)
        } else {
            String::new()
        })
    }
}

fn on_github(variable: &impl Fn(&str) -> Option<String>) -> bool {
    variable("GITHUB_ACTIONS").as_deref() == Some("true")
}

/// The terminal style for an output stream. `columns` is the terminal's width, or `None` if the
/// stream is not a terminal.
pub fn style(
    color: ColorChoice,
    columns: Option<usize>,
    variable: impl Fn(&str) -> Option<String>,
) -> TerminalStyle {
    TerminalStyle {
        color: color.resolve(columns.is_some(), variable),
        width: columns,
    }
}

#[cfg(test)]
mod tests {
    use chaosrun_outcome::outcome::model::ErrorCause;
    use chaosrun_outcome::outcome::{RunInfo, RunReport, ToolError};

    use super::*;

    /// A document for a scenario that could not be run.
    fn document() -> ReportDocument {
        let mut report = RunReport::new(RunInfo::default());
        report.errors.push(ToolError {
            cause: ErrorCause::Host,
            code: "chaosrun::host::full".to_owned(),
            message: "a disk is full".to_owned(),
            help: None,
        });
        ReportDocument::new("0.1.0", vec![report.finish()])
    }

    #[test]
    fn every_requested_file_is_written() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let path = |name: &str| dir.path().join("deep").join(name);
        let outputs = ReportArgs {
            junit: Some(path("junit.xml")),
            json: Some(path("report.json")),
            ctrf: Some(path("ctrf.json")),
            ..ReportArgs::default()
        };
        let annotations = outputs.publish(&document(), |_| None);
        assert_eq!(annotations.expect("write the reports"), "");
        let mut names: Vec<_> = std::fs::read_dir(dir.path().join("deep"))
            .expect("list the directory")
            .map(|entry| entry.expect("read the entry").file_name())
            .collect();
        names.sort();
        assert_eq!(names, ["ctrf.json", "junit.xml", "report.json"]);
    }

    #[test]
    fn on_github_the_summary_is_appended_and_annotations_are_returned() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let summary = dir.path().join("summary.md");
        std::fs::write(&summary, "before\n").expect("write the summary");
        let variable = |name: &str| match name {
            "GITHUB_ACTIONS" => Some("true".to_owned()),
            "GITHUB_STEP_SUMMARY" => summary.to_str().map(str::to_owned),
            _ => None,
        };
        let annotations = ReportArgs::default().publish(&document(), variable);
        assert!(
            annotations
                .expect("append to the summary")
                .starts_with("::error ")
        );
        let text = std::fs::read_to_string(&summary).expect("read the summary");
        assert!(text.starts_with("before\n### "));
    }

    #[test]
    fn an_unwritable_file_is_named() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        std::fs::write(dir.path().join("file"), "").expect("write the file");
        let json = dir.path().join("file").join("report.json");
        let outputs = ReportArgs {
            json: Some(json),
            ..ReportArgs::default()
        };
        let error = outputs
            .publish(&document(), |_| None)
            .expect_err("the parent is not a directory");
        assert!(error.to_string().contains("report.json"));
    }
}
