//! Scenarios derived from one that has already run, such as findings and the minimiser's trials.
//!
//! They are compiled without looking at programs, kernels or other files, and boot what the original
//! booted. So they keep working after the user has rebuilt or deleted the project.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};

use super::edits::read_current;
use super::out::{OutputManifest, writing};
use super::progress::say;
use super::sweep::SelectedScenario;
use super::{Exit, Failure, OrExit};
use crate::plan::artifacts::{ArtifactLookupError, CargoPackage};
use crate::plan::model::{Artifact, DiskSource};
use crate::plan::{ArtifactResolver, CompiledPlan, NameOnlyResolver, compile_all};
use crate::recording::resolve_path;
use crate::scenario::source::ScenarioSyntax;
use crate::scenario::{load, load_text};

/// The folder, below an output folder, for the scenario's files as they were recorded.
const COPY_DIR: &str = "recorded-scenario";

/// Compiles `text`, a scenario in `folder` that includes the one of `original`. `None` if it is invalid.
pub(super) fn compile_derived(
    original: &CompiledPlan,
    dir: &Path,
    text: &str,
) -> Option<CompiledPlan> {
    // Reports name places in the included files relative to this.
    let name = dir.join("scenario.kdl").display().to_string();
    let mut loaded = load_text(text, ScenarioSyntax::Kdl, &name, Path::new(""));
    let mut compiled = compile_all(&mut loaded, &RecordedArtifacts(original)).pop()?;
    let plan = &mut compiled.plan;
    for (name, guest) in &mut plan.guests {
        guest.clone_from(original.plan.guests.get(name)?);
    }
    for node in &mut plan.nodes {
        let own = original
            .plan
            .nodes
            .iter()
            .find(|own| own.name == node.name)?;
        node.engine = own.engine;
        node.kernel.clone_from(&own.kernel);
        node.files.clone_from(&own.files);
        node.disks.clone_from(&own.disks);
    }
    compiled.origins.files.clone_from(&original.origins.files);
    Some(compiled)
}

/// Stands in for the host's files. Only the sizes of disk images affect the rest of a plan.
struct RecordedArtifacts<'a>(&'a CompiledPlan);

impl ArtifactResolver for RecordedArtifacts<'_> {
    fn disk(&self, path: &Path) -> Result<Artifact, ArtifactLookupError> {
        let disks = self.0.plan.nodes.iter().flat_map(|node| &node.disks);
        let images = disks.filter_map(|disk| match &disk.source {
            DiskSource::Image { file } | DiskSource::Base { file } => Some(file),
            DiskSource::Blank | DiskSource::Formatted { .. } => None,
        });
        // The scenario may be a copy in another folder, so paths are compared from their end.
        let common_suffix = |image: &&Artifact| {
            let own = self.0.origins.files.get(image.hash());
            let own = own.into_iter().flat_map(|own| own.components().rev());
            let pairs = own.zip(path.components().rev());
            pairs.take_while(|(a, b)| a == b).count()
        };
        let image = images.max_by_key(common_suffix).cloned();
        image.map_or_else(|| NameOnlyResolver.file(path), Ok)
    }

    fn kernel(&self, name: &str) -> Result<Artifact, ArtifactLookupError> {
        NameOnlyResolver.kernel(name)
    }

    fn file(&self, path: &Path) -> Result<Artifact, ArtifactLookupError> {
        NameOnlyResolver.file(path)
    }

    fn tree(&self, path: &Path) -> Result<Artifact, ArtifactLookupError> {
        NameOnlyResolver.tree(path)
    }

    fn packages(&self, names: &[String]) -> Result<Artifact, ArtifactLookupError> {
        NameOnlyResolver.packages(names)
    }

    fn package(&self, path: &Path) -> Result<CargoPackage, ArtifactLookupError> {
        NameOnlyResolver.package(path)
    }
}

/// Points a recorded scenario at files that say what was recorded: the project's if they are unchanged, or
/// else a copy below `out`. `folder` is where the run was started.
pub(super) fn locate(
    selected: &mut SelectedScenario,
    dir: &Path,
    out: &Path,
) -> Result<(), Failure> {
    let texts = &selected.compiled.origins.texts;
    let is_unchanged = |(name, recorded): (&String, &String)| {
        read_current(dir, name).is_some_and(|now| now == *recorded)
    };
    if texts.iter().all(is_unchanged) {
        selected.file = resolve_path(dir, &selected.file);
        return check_includes(selected);
    }
    let root = out.join(COPY_DIR);
    let copy = || {
        if root.is_symlink() {
            return Err(io::Error::other("it is a symbolic link"));
        }
        write_copy(texts, dir, &root)
    };
    writing(&root, copy).or_exit(Exit::HostCannot)?;
    selected.file = root.join(confine(&dir.join(&selected.file)).0);
    say("chaosrun: the scenario has changed or is gone, so its recorded text is used");
    check_includes(selected)
}

/// A recorded scenario includes a file of the host.
#[derive(Debug, thiserror::Error, miette::Diagnostic)]
#[error("the recorded scenario includes `{0}`, which is not as the recording has it")]
#[diagnostic(
    code(chaosrun::recording::other_include),
    help("restore that file, or use `chaosrun reproduce`, which needs no scenario")
)]
struct OtherInclude(String);

/// Makes sure that a recorded scenario's includes lead to recorded texts only. Otherwise a forged
/// recording could have a file of the host copied into the results.
fn check_includes(selected: &SelectedScenario) -> Result<(), Failure> {
    let recorded = &selected.compiled.origins.texts;
    let loaded = load(&selected.file);
    let mut sources = loaded.sources.all().iter();
    match sources.find(|source| recorded.values().all(|text| **text != *source.text)) {
        Some(other) => Err(OtherInclude(other.name.clone())).or_exit(Exit::HostCannot),
        None => Ok(()),
    }
}

/// Whether a scenario's file is such a copy, whose paths lead to no programs.
pub(super) fn is_copy(selected: &SelectedScenario) -> bool {
    selected.recorded.is_some() && selected.file.iter().any(|part| part == COPY_DIR)
}

fn write_copy(texts: &BTreeMap<String, String>, dir: &Path, root: &Path) -> io::Result<()> {
    let manifest = OutputManifest::open(root)?;
    for (name, text) in texts {
        let (file, detours) = confine(&dir.join(name));
        for detour in detours {
            // Claiming a name creates its folder, without following links.
            manifest.claim(&detour.join(".keep").to_string_lossy())?;
        }
        if fs::read(root.join(&file)).ok().as_deref() != Some(text.as_bytes()) {
            fs::write(manifest.claim(&file.to_string_lossy())?, text)?;
        }
    }
    Ok(())
}

/// An absolute path as a relative one that cannot lead upwards, and the folders that it enters and leaves
/// again with `..`. Those must exist, because includes pass through them.
fn confine(path: &Path) -> (PathBuf, Vec<PathBuf>) {
    let (mut inside, mut detours) = (PathBuf::new(), Vec::new());
    for component in path.components() {
        match component {
            Component::Normal(name) => inside.push(name),
            Component::ParentDir => {
                detours.push(inside.clone());
                inside.pop();
            }
            Component::Prefix(_) | Component::RootDir | Component::CurDir => {}
        }
    }
    (inside, detours)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorded_names_cannot_leave_the_copy() {
        let outer = tempfile::tempdir().unwrap();
        let root = outer.path().join("copy");
        let escape = outer.path().join("absolute.kdl").display().to_string();
        let names = ["a/../s.kdl", "../../../../up.kdl", &escape];
        let texts = names.map(|name| (name.to_owned(), name.to_owned())).into();
        write_copy(&texts, Path::new("/project"), &root).unwrap();
        assert_eq!(fs::read_dir(outer.path()).unwrap().count(), 1);
        let read = |path: &str| fs::read_to_string(root.join(path)).unwrap();
        assert_eq!(read("project/a/../s.kdl"), names[0]);
        assert_eq!(read("up.kdl"), names[1]);
    }
}
