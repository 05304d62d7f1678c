//! Tests through the fetcher, on a made-up host whose `PATH` has only the test's own scripts.

mod auth;
mod engines;
mod mock;
mod pins;
mod pulls;
mod real;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use crate::host::HostVariables;
use crate::{ImageFetcher, PullPolicy, RegistryError};

struct FetchFixture {
    home: tempfile::TempDir,
    variables: BTreeMap<&'static str, String>,
    notes: Mutex<String>,
}

impl FetchFixture {
    fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        let variables = ["HOME", "PATH"]
            .map(|name| (name, home.path().display().to_string()))
            .into();
        Self {
            home,
            variables,
            notes: Mutex::default(),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn write(&self, name: &str, text: impl ToString) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text.to_string()).unwrap();
    }

    /// Installs a script that logs its arguments in the file `calls`.
    fn program(&self, name: &str, body: &str) {
        self.write(
            "script",
            format!("#!/bin/sh\necho {name} \"$@\" >>\"$HOME/calls\"\n{body}\n"),
        );
        // Another thread's child could inherit a file that this process writes, and keep it from running.
        run(Command::new("install")
            .arg(self.path("script"))
            .arg(self.path(name)));
    }

    fn host(&self) -> HostVariables {
        HostVariables(
            self.variables
                .iter()
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
        )
    }

    fn with<T>(&self, action: impl FnOnce(ImageFetcher, &Path) -> T) -> T {
        let note = |line: &str| self.notes.lock().unwrap().extend([line, "\n"]);
        action(
            ImageFetcher::on_host(&self.path("cache"), &note, self.host()),
            &self.path("chaosrun.lock"),
        )
    }

    fn fetch_with(&self, image: &str, policy: PullPolicy) -> Result<PathBuf, RegistryError> {
        self.with(|fetcher, lock| fetcher.fetch(image, policy, lock))
    }

    fn fetch(&self, image: &str) -> Result<PathBuf, RegistryError> {
        self.fetch_with(image, PullPolicy::Missing)
    }

    fn cached(&self, image: &str) -> Result<Option<PathBuf>, RegistryError> {
        self.with(|fetcher, lock| fetcher.cached(image, lock))
    }

    /// Builds the stage `app` of `app/Recipe` with one argument.
    fn build(&self, argument: &str, inputs_hash: &str) -> Result<PathBuf, RegistryError> {
        let args = [("A".to_owned(), argument.to_owned())].into();
        let dockerfile = Some(Path::new("Recipe"));
        self.with(|fetcher, _| {
            fetcher.build(
                &self.path("app"),
                dockerfile,
                Some("app"),
                &args,
                inputs_hash,
            )
        })
    }

    fn take_notes(&self) -> String {
        std::mem::take(&mut self.notes.lock().unwrap())
    }
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}

/// Checks an error's message and returns its help. Every credential in these tests contains `s3cret`.
#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, RegistryError>, part: &str) -> String {
    let error = result.expect_err(part);
    assert_has(&error.to_string(), part);
    assert_eq!(error.to_string().lines().count(), 1);
    assert!(!format!("{error:?}").contains("s3cret"), "{error:?}");
    error.help()
}

/// The contents of the files in an archive, in order.
fn contents(archive: &Path) -> Vec<String> {
    let mut archive = tar::Archive::new(fs::File::open(archive).unwrap());
    archive
        .entries()
        .unwrap()
        .map(|entry| std::io::read_to_string(entry.unwrap()).unwrap())
        .collect()
}

#[track_caller]
fn last_layer(archive: Result<PathBuf, RegistryError>) -> String {
    contents(&archive.unwrap()).pop().unwrap()
}
