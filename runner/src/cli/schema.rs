//! `chaosrun schema [NAME]`: prints or writes the schemas of the file formats.

use std::path::PathBuf;

use miette::Diagnostic;
use thiserror::Error;

use super::{Exit, Failure, OrExit, print};
use chaosrun_language::scenario::suggest;
use chaosrun_language::scenario::wording::clipped;
use chaosrun_language::schema::SchemaFile;

/// Print the schemas of scenarios, plans, reports and events.
///
/// In a TOML scenario, the line `#:schema https://…/scenario.schema.json` enables completion in
/// editors.
#[derive(Debug, clap::Args)]
pub(super) struct SchemaArgs {
    /// The schema to print. Without a name, the schemas are listed.
    #[arg(conflicts_with = "write")]
    name: Option<String>,
    /// Write every schema to a file in this directory.
    #[arg(long, value_name = "DIR")]
    write: Option<PathBuf>,
}

#[derive(Debug, Error, Diagnostic)]
enum SchemaCommandError {
    #[error("unknown schema `{name}`")]
    #[diagnostic(code(chaosrun::schema::unknown), help("{help}"))]
    Unknown { name: String, help: String },
    #[error("cannot write `{}`", path.display())]
    #[diagnostic(code(chaosrun::schema::write))]
    Write {
        path: PathBuf,
        source: std::io::Error,
    },
}

/// The schemas of the language crate, then those of the reports.
fn all() -> impl Iterator<Item = &'static SchemaFile> {
    use chaosrun_judge::schema::ALL as OF_REPORTS;
    use chaosrun_language::schema::ALL as OF_THE_LANGUAGE;
    OF_THE_LANGUAGE.iter().chain(OF_REPORTS)
}

impl SchemaArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        match (&self.name, &self.write) {
            (Some(name), _) => print_schema(name).or_exit(Exit::Usage)?,
            (None, Some(dir)) => write_all(dir).or_exit(Exit::Usage)?,
            (None, None) => list(),
        }
        Ok(Exit::Passed)
    }
}

fn list() {
    let lines = all().map(|schema| format!("{:<14} {}\n", schema.name, schema.describes));
    print(&lines.collect::<String>());
}

fn print_schema(name: &str) -> Result<(), SchemaCommandError> {
    let schema = all().find(|schema| schema.name == name);
    let schema = schema.ok_or_else(|| {
        let names = || all().map(|schema| schema.name);
        let help = suggest::did_you_mean(name, names());
        SchemaCommandError::Unknown {
            name: clipped(name, 60),
            help: help.unwrap_or_else(|| format!("expected one of {}", suggest::one_of(names()))),
        }
    })?;
    print(&schema.text());
    Ok(())
}

fn write_all(dir: &std::path::Path) -> Result<(), SchemaCommandError> {
    for schema in all() {
        let path = dir.join(schema.file);
        let written =
            std::fs::create_dir_all(dir).and_then(|()| std::fs::write(&path, schema.text()));
        written.map_err(|source| SchemaCommandError::Write { path, source })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::all;

    fn schema_dir() -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../schemas")
    }

    /// Set `CHAOSRUN_WRITE_SCHEMAS=1` to write the files instead of comparing them.
    #[test]
    fn checked_in_schemas_are_up_to_date() {
        let write = std::env::var_os("CHAOSRUN_WRITE_SCHEMAS").is_some();
        for schema in all() {
            let path = schema_dir().join(schema.file);
            let text = schema.text();
            if write {
                std::fs::write(&path, &text).expect("the schema directory is writable");
            }
            let known = std::fs::read_to_string(&path).unwrap_or_default();
            assert!(
                known == text,
                "{} is stale; run `chaosrun schema --write schemas`",
                schema.file
            );
        }
    }

    #[test]
    fn the_schema_directory_has_no_unknown_file() {
        let entries = std::fs::read_dir(schema_dir()).expect("the schema directory exists");
        for entry in entries {
            let name = entry.expect("the schema directory is readable").file_name();
            let name = name.to_string_lossy();
            let known = all().any(|schema| schema.file == name)
                || name == "README.md"
                || name == "sdk-protocol.md";
            assert!(known, "{name} belongs to no schema");
        }
    }
}
