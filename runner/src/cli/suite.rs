//! `--load`, `--check` and `--engine`: they become a scenario that includes the given file.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use chaosrun_artifact::DEFAULT_OUTPUT_DIR;
use chaosrun_language::scenario::{load_with_model, vocab::NEWEST_MODEL};
use chaosrun_simulator::kdl_writer::NodeBuilder;
use clap::ValueEnum;
use miette::Diagnostic;
use thiserror::Error;

use super::{Exit, Failure, OrExit};
use crate::boot::MachineEngine;
use crate::campaign::kept_scenario::OPTIONS_HEADER;
use crate::explore::reproducer::relative_path;
use crate::input_dir::{InputDir, input_name};

#[derive(Debug, clap::Args)]
pub(super) struct SuiteArgs {
    /// Run a command repeatedly during faults, in the image of a service: `api: python load.py`.
    #[arg(long, value_name = "SERVICE: COMMAND", value_parser = service_and_command)]
    load: Vec<(String, String)>,
    /// Run a test command once the services have recovered: `tests: pytest`.
    #[arg(long, value_name = "SERVICE: COMMAND", value_parser = service_and_command)]
    check: Vec<(String, String)>,
}

#[derive(Debug, Error, Diagnostic)]
enum SuiteError {
    #[error("`--load`, `--check` and `--engine` {0}")]
    #[diagnostic(
        code(chaosrun::run::suite),
        help("a scenario has keys of the same names, and a Compose file has `x-chaosrun`")
    )]
    Usage(&'static str),
    #[error("cannot write `{}`", path.display())]
    #[diagnostic(
        code(chaosrun::run::suite),
        help("choose another directory with `--out`")
    )]
    File { path: PathBuf, source: io::Error },
}

fn service_and_command(text: &str) -> Result<(String, String), &'static str> {
    let parts = text
        .split_once(':')
        .map(|(service, command)| (service.trim(), command.trim()));
    let valid = parts.filter(|(service, command)| {
        !service.is_empty() && !service.contains(' ') && !command.is_empty()
    });
    let (service, command) =
        valid.ok_or("expected a service and a command, such as `tests: pytest`")?;
    Ok((service.to_owned(), command.to_owned()))
}

impl SuiteArgs {
    /// The files to load: `files`, or one that adds the commands and the engine to the only one of them.
    pub fn apply(
        &self,
        files: &[PathBuf],
        engine: Option<MachineEngine>,
        out: Option<&Path>,
        no_build: bool,
    ) -> Result<Vec<PathBuf>, Failure> {
        let file = match files {
            _ if self.load.is_empty() && self.check.is_empty() && engine.is_none() => {
                return Ok(files.to_vec());
            }
            _ if no_build => Err(SuiteError::Usage("cannot be combined with `--no-build`")),
            [file] if !file.is_dir() => Ok(file),
            _ => Err(SuiteError::Usage("apply to exactly one file")),
        };
        let file = file.or_exit(Exit::Usage)?;
        // Its errors are reported when it is included.
        let root = load_with_model(file, true, false, NEWEST_MODEL).root;
        let name = root
            .as_ref()
            .and_then(|root| root.text("name"))
            .unwrap_or("stack");
        let out = out.map_or_else(|| Path::new(DEFAULT_OUTPUT_DIR).join(name), Path::to_owned);
        let options = format!("{:?}", (file, self, engine));
        let input = InputDir::claim(&out, &input_name(&options))
            .map_err(|source| SuiteError::File { path: out, source })
            .or_exit(Exit::HostCannot)?;
        let dir = &input.path;
        let path = input.path.join("scenario.kdl");
        let written = fs::create_dir_all(dir).and_then(|()| {
            if fs::read_to_string(&path).is_ok_and(|text| !text.contains(OPTIONS_HEADER)) {
                return Err(io::Error::other(
                    "it exists, and chaosrun has not written it",
                ));
            }
            fs::write(
                &path,
                self.scenario(name, &relative_path(file, dir), engine),
            )
        });
        written
            .map_err(|source| SuiteError::File {
                path: path.clone(),
                source,
            })
            .or_exit(Exit::HostCannot)?;
        input.make_latest();
        Ok(vec![path])
    }

    fn scenario(&self, name: &str, included: &Path, engine: Option<MachineEngine>) -> String {
        let commands = [("load", &self.load), ("check", &self.check)]
            .into_iter()
            .flat_map(|(key, all)| {
                all.iter().map(move |(service, command)| {
                    NodeBuilder::new(key).arg(&**command).prop("in", &**service)
                })
            });
        let engine = engine.and_then(|engine| engine.to_possible_value());
        NodeBuilder::new("scenario")
            .arg(name)
            .prop("schema", 1)
            .child(NodeBuilder::new("include").arg(included.to_string_lossy()))
            .children(engine.map(|engine| NodeBuilder::new("engine").arg(engine.get_name())))
            .children(commands)
            .into_file(OPTIONS_HEADER)
    }
}
