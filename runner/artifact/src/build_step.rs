//! Build steps: user commands that run on the host and produce a file or directory for a guest,
//! such as a Go program or installed Python packages.
//!
//! The command runs in a copy of its input, so files that it leaves behind do not become inputs of
//! the next build. The output is cached until the command or its input changes.

use std::cell::Cell;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::cache::ProducedArtifact;
use crate::error::ArtifactError;
use crate::generated::is_generated_dir;
use crate::process;
use crate::source::BuildContext;
use crate::store::ArtifactStore;
use crate::tree::{TreeHashDetail, hash_file, hash_tree};
use chaosrun_language::plan::model::{Artifact, BuildStep};

/// The name prefix of build step outputs in the cache. `CACHE_BYTES_MAX` limits their total size.
const CACHE_PREFIX: &str = "made-";
const CACHE_BYTES_MAX: u64 = 16 << 30;

/// The cached output of a build step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BuildStepOutput {
    /// The file or directory.
    pub path: PathBuf,
    /// The hexadecimal BLAKE3 tree hash, as used in plans.
    pub hash: String,
    /// The total size of the files.
    pub bytes: u64,
}

/// Whether a path counts as input of a build step. Generated directories do not: the reports of an
/// earlier run would invalidate the cache every time.
pub(super) fn is_source(path: &Path) -> bool {
    let is_dir = fs::symlink_metadata(path).is_ok_and(|data| data.is_dir());
    !is_dir || !is_generated_dir(path)
}

/// Returns a build step's output, running the command on a cache miss. `find` locates the step's
/// input on the host.
///
/// # Errors
/// The command fails, produces nothing, or is not trusted.
pub(super) fn obtain(
    store: &ArtifactStore,
    step: &BuildStep,
    find: &dyn Fn(&Artifact) -> Result<PathBuf, ArtifactError>,
) -> Result<BuildStepOutput, ArtifactError> {
    let recipe = step.recipe();
    let name = format!("{CACHE_PREFIX}{recipe:.16}");
    let is_new = Cell::new(false);
    let listing = store.obtain(&name, &recipe, &|context| {
        if !store.runs_commands() {
            let command = step.command.clone();
            return Err(ArtifactError::NotRun { command });
        }
        is_new.set(true);
        run(step, find, context)
    })?;
    if is_new.get() {
        // Every edit of the input adds an entry. Measuring the entries is slow, so evict only after
        // a build.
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

/// Copies a step's input into the directory `work`, and verifies the copy against the plan's hash.
fn copy(
    from: &Artifact,
    path: PathBuf,
    work: &Path,
    context: &BuildContext<'_>,
) -> Result<(), ArtifactError> {
    let mut copy = process::command("cp");
    copy.arg("--archive");
    let is_dir = path.is_dir();
    match is_dir {
        true => copy.arg(path.join(".")),
        false => copy.arg(&path),
    };
    let what = format!("copying `{}`", path.display());
    process::run_logged(&what, copy.arg(work), context.log)?;
    let copied = match is_dir {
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

/// Recursively removes generated directories.
fn prune(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            true if is_source(&entry.path()) => prune(&entry.path())?,
            true => fs::remove_dir_all(entry.path())?,
            false => {}
        }
    }
    Ok(())
}

/// The tree hash as used in plans, and the total size of the files.
fn hash(tree: &Path) -> Result<(String, u64), ArtifactError> {
    hash_tree(tree, TreeHashDetail::FileSystem, &|_| true)
        .map_err(|problem| ArtifactError::io("read", tree)(io::Error::other(problem.to_string())))
}

fn run(
    made: &BuildStep,
    find: &dyn Fn(&Artifact) -> Result<PathBuf, ArtifactError>,
    context: &BuildContext<'_>,
) -> Result<ProducedArtifact, ArtifactError> {
    let (work, tree) = (context.scratch.join("work"), context.scratch.join("tree"));
    for dir in [&work, &tree] {
        fs::create_dir(dir).map_err(ArtifactError::io("create", dir))?;
    }
    if let Some(from) = &made.from {
        copy(from, find(from)?, &work, context)?;
    }
    let short: String = made.command.chars().take(60).collect();
    let step = context.progress.spinner(&format!("running `{short}`"));
    let out = tree.join("out");
    let mut command = process::command("sh");
    command
        .arg("-euc")
        .arg(format!("umask 022\n{}", made.command))
        .current_dir(&work)
        .env("OUT", &out)
        // A fixed timestamp for tools that embed one, such as Python's compiler. ZIP cannot store
        // dates before 1980.
        .env("SOURCE_DATE_EPOCH", "315532800");
    process::run_logged(&format!("`{short}`"), &mut command, context.log)?;
    drop(step);
    if fs::symlink_metadata(&out).is_err() {
        return Err(ArtifactError::NothingMade {
            command: made.command.clone(),
        });
    }
    let (hash, bytes) = hash(&tree)?;
    let file = context.scratch.join("listing");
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
        panic!("the step has no input")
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
            // Generated files neither invalidate the cache nor reach the command.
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
        // Cached output can be used without running the command.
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
