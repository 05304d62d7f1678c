//! Files and directories of guests that a command of the user makes: Python's packages, a Go program, or
//! whatever else the host's tools write.
//!
//! The command runs in a copy of what it is given, so that nothing that it leaves there is taken for a source
//! the next time, and what it makes is kept until the command or what it is given changes.

use std::cell::Cell;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::error::ArtifactError;
use super::host_files::hash_file;
use super::tree::{TreeHashDetail, hash_tree};
use super::{ArtifactStore, BuildContext, ProducedArtifact, is_generated_dir, process};
use chaosrun_language::plan::model::{Artifact, BuildStep};

/// What the names of these begin with in the cache, and how many bytes it has for all of them.
const CACHE_PREFIX: &str = "made-";
const CACHE_BYTES_MAX: u64 = 16 << 30;

/// What a command has made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BuildStepOutput {
    /// The file or directory.
    pub path: PathBuf,
    /// BLAKE3 of it as plans have trees, in hexadecimal digits.
    pub hash: String,
    /// The sum of the lengths of its files.
    pub bytes: u64,
}

/// Whether a command is given this part of a tree. What tools have written there is left out: the reports of
/// an earlier run would be something new each time.
pub(super) fn is_source(path: &Path) -> bool {
    let is_folder = fs::symlink_metadata(path).is_ok_and(|data| data.is_dir());
    !is_folder || !is_generated_dir(path)
}

/// What the command made, which runs if the cache does not have that. `find` tells where what it is given is.
///
/// # Errors
/// The command fails, makes nothing, or must not run.
pub(super) fn obtain(
    store: &ArtifactStore,
    step: &BuildStep,
    find: &dyn Fn(&Artifact) -> Result<PathBuf, ArtifactError>,
) -> Result<BuildStepOutput, ArtifactError> {
    let recipe = step.recipe();
    let name = format!("{CACHE_PREFIX}{recipe:.16}");
    let is_new = Cell::new(false);
    let listing = store.obtain(&name, &recipe, &|workshop| {
        if !store.runs_commands() {
            let command = step.command.clone();
            return Err(ArtifactError::NotRun { command });
        }
        is_new.set(true);
        run(step, find, workshop)
    })?;
    if is_new.get() {
        // Whoever changes his program leaves one of them each time. To measure them takes a while.
        store.evict(CACHE_PREFIX, &name, CACHE_BYTES_MAX);
    }
    let text = fs::read_to_string(&listing).map_err(ArtifactError::io("read", &listing))?;
    let mut words = text.split_whitespace();
    Ok(BuildStepOutput {
        path: store.tree_of_object(&listing).join("out"),
        hash: words.next().unwrap_or_default().to_owned(),
        bytes: words.next().and_then(|n| n.parse().ok()).unwrap_or(0),
    })
}

/// Copies what a command is given into the folder `work`, and makes sure that it is what the plan says.
fn copy(
    from: &Artifact,
    path: PathBuf,
    work: &Path,
    workshop: &BuildContext<'_>,
) -> Result<(), ArtifactError> {
    let mut copy = process::command("cp");
    copy.arg("--archive");
    let is_folder = path.is_dir();
    match is_folder {
        true => copy.arg(path.join(".")),
        false => copy.arg(&path),
    };
    let what = format!("copying `{}`", path.display());
    process::run_logged(&what, copy.arg(work), workshop)?;
    let copied = match is_folder {
        true => {
            prune(work).map_err(ArtifactError::io("arrange", work))?;
            hash(work)?.0
        }
        false => {
            let copied = work.join(path.file_name().unwrap_or_default());
            let hashed = hash_file(&copied).map_err(ArtifactError::io("read", &copied))?;
            hashed.0.to_hex().to_string()
        }
    };
    match copied == from.hash() {
        true => Ok(()),
        false => Err(ArtifactError::Changed { path }),
    }
}

/// Removes what is no source.
fn prune(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            true if is_source(&entry.path()) => prune(&entry.path())?,
            true => fs::remove_dir_all(entry.path())?,
            false => {}
        }
    }
    Ok(())
}

/// The hash of a tree as plans have it, and the sum of the lengths of its files.
fn hash(tree: &Path) -> Result<(String, u64), ArtifactError> {
    hash_tree(tree, TreeHashDetail::FileSystem, &|_| true)
        .map_err(|problem| ArtifactError::io("read", tree)(io::Error::other(problem.to_string())))
}

fn run(
    made: &BuildStep,
    find: &dyn Fn(&Artifact) -> Result<PathBuf, ArtifactError>,
    workshop: &BuildContext<'_>,
) -> Result<ProducedArtifact, ArtifactError> {
    let (work, tree) = (workshop.scratch.join("work"), workshop.scratch.join("tree"));
    for folder in [&work, &tree] {
        fs::create_dir(folder).map_err(ArtifactError::io("create", folder))?;
    }
    if let Some(from) = &made.from {
        copy(from, find(from)?, &work, workshop)?;
    }
    let short: String = made.command.chars().take(60).collect();
    let step = workshop.progress.spinner(&format!("running `{short}`"));
    let out = tree.join("out");
    let mut command = process::command("sh");
    command
        .arg("-euc")
        .arg(format!("umask 022\n{}", made.command))
        .current_dir(&work)
        .env("OUT", &out)
        // What compilers of Python and others write as the time, which would be another one each time. Zip
        // files know none before 1980.
        .env("SOURCE_DATE_EPOCH", "315532800");
    process::run_logged(&format!("`{short}`"), &mut command, workshop)?;
    drop(step);
    if fs::symlink_metadata(&out).is_err() {
        return Err(ArtifactError::NothingMade {
            command: made.command.clone(),
        });
    }
    let (hash, bytes) = hash(&tree)?;
    let file = workshop.scratch.join("listing");
    fs::write(&file, format!("{hash} {bytes}\n")).map_err(ArtifactError::io("write", &file))?;
    Ok(ProducedArtifact {
        file,
        version: short,
        tree: Some(tree),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{GITIGNORE_ALL, HostFiles};
    use chaosrun_language::plan::artifacts::ArtifactResolver;

    fn made(command: &str) -> BuildStep {
        BuildStep {
            command: command.to_owned(),
            from: None,
        }
    }

    fn nothing(_: &Artifact) -> Result<PathBuf, ArtifactError> {
        panic!("it is given nothing")
    }

    #[test]
    fn a_command_works_on_a_copy_and_runs_once() {
        let place = tempfile::tempdir().unwrap();
        let store = ArtifactStore::at(&place.path().join("cache"), Vec::new());
        let from = place.path().join("from");
        fs::create_dir_all(from.join("reports")).unwrap();
        fs::write(from.join("a"), "one").unwrap();
        fs::write(from.join("reports/.gitignore"), GITIGNORE_ALL).unwrap();
        let count = place.path().join("count");
        let count = count.display();
        let step = BuildStep {
            command: format!("echo >> {count}; echo two >> a; ls > $OUT; cat a >> $OUT"),
            from: Some(HostFiles::default().sources(&from).unwrap()),
        };
        let find = |_: &Artifact| Ok(from.clone());
        for _ in 0..2 {
            // What tools write there makes no difference, and is not given to the command.
            fs::write(from.join("reports/new"), "").unwrap();
            let outcome = obtain(&store, &step, &find).unwrap();
            assert_eq!(fs::read_to_string(outcome.path).unwrap(), "a\nonetwo\n");
            assert_eq!(outcome.bytes, 9);
        }
        assert_eq!(fs::read_to_string(from.join("a")).unwrap(), "one");
        assert_eq!(fs::read_to_string(count.to_string()).unwrap(), "\n");
        fs::write(from.join("a"), "other").unwrap();
        let changed = BuildStep {
            command: "true".to_owned(),
            ..step
        };
        let refused = obtain(&store, &changed, &find);
        assert!(matches!(refused, Err(ArtifactError::Changed { .. })));
    }

    #[test]
    fn untrusted_commands_are_not_run() {
        let place = tempfile::tempdir().unwrap();
        let own = ArtifactStore::at(&place.path().join("cache"), Vec::new());
        let theirs = ArtifactStore::at(&place.path().join("cache"), Vec::new()).without_commands();
        let trace = place.path().join("trace");
        let step = made(&format!("touch {} $OUT", trace.display()));
        let refused = obtain(&theirs, &step, &nothing);
        assert!(matches!(refused, Err(ArtifactError::NotRun { .. })));
        assert!(!trace.exists());
        // What is there already can be used.
        let outcome = obtain(&own, &step, &nothing).unwrap();
        assert_eq!(obtain(&theirs, &step, &nothing).unwrap(), outcome);
    }

    #[test]
    fn the_oldest_outputs_are_evicted_with_their_trees() {
        let place = tempfile::tempdir().unwrap();
        let store = ArtifactStore::at(place.path(), Vec::new());
        let [old, new] = ["a", "b"].map(|letter| {
            let step = made(&format!("printf %01000d 0 > $OUT; echo {letter} >> $OUT"));
            let outcome = obtain(&store, &step, &nothing).unwrap();
            (format!("{CACHE_PREFIX}{:.16}", step.recipe()), outcome.path)
        });
        store.evict(CACHE_PREFIX, &new.0, 1 << 20);
        assert!(old.1.exists() && new.1.exists());
        store.evict(CACHE_PREFIX, &new.0, 1500);
        assert!(!old.1.exists() && new.1.exists());
    }

    #[test]
    fn failures_and_missing_output_name_the_command() {
        let place = tempfile::tempdir().unwrap();
        let store = ArtifactStore::at(place.path(), Vec::new());
        let failed = obtain(
            &store,
            &made("echo no such thing; false; touch $OUT"),
            &nothing,
        );
        let failed = failed.unwrap_err().to_string();
        assert!(
            failed.contains("no such thing") && failed.contains("exit status: 1"),
            "{failed}"
        );
        let nothing = obtain(&store, &made("true"), &nothing)
            .unwrap_err()
            .to_string();
        assert!(nothing.contains("`true`"), "{nothing}");
    }
}
