//! `chaosrun reproduce --current`: the faults of a recording against today's build, to check a fix.

use std::path::{Path, PathBuf};

use miette::Diagnostic;
use thiserror::Error;

use super::diagnostics::check_all;
use super::progress::say;
use super::recorded::RecordingArgs;
use super::run::CommonRunArgs;
use super::{Exit, Failure, OrExit, files, reproduce, snapshot};
use crate::outcome::text::short_line;
use crate::plan::Plan;
use crate::plan::model::DecisionSpec;
use crate::recording::{Recording, SnapshotFile, resolve_path};

#[derive(Debug, Error, Diagnostic)]
enum CurrentError {
    #[error("cannot find today's version of the scenario `{name}`, which was in `{file}`")]
    #[diagnostic(
        code(chaosrun::recording::no_scenario),
        help("run this in the project's folder, or name the file with `--current=FILE`")
    )]
    NoScenario { name: String, file: String },
    #[error("the recorded faults need {what}, which `{}` no longer has", file.display())]
    #[diagnostic(
        code(chaosrun::recording::other_cluster),
        help("run the scenario itself, or search it again")
    )]
    OtherCluster { what: String, file: PathBuf },
}

/// Runs the scenario of today with the recorded faults, seed and decisions. `file` names the scenario; by
/// default it is looked for where it was.
pub(super) fn run(recorded: &RecordingArgs, file: Option<PathBuf>) -> Result<Exit, Failure> {
    let path = &recorded.recording;
    let recording = match SnapshotFile::has_magic(path) {
        true => snapshot::read(path)?.recording,
        false => reproduce::read(path)?,
    };
    let missing = |file: &Path| {
        let (name, file) = (recording.plan.name.clone(), file.display().to_string());
        Failure::new(Exit::HostCannot, CurrentError::NoScenario { name, file })
    };
    let file = file.or_else(|| locate(&recording));
    let file = file.ok_or_else(|| missing(Path::new(&recording.file)))?;
    let out = reproduce::beside(path, "current");
    let options = CommonRunArgs::of_current(recorded, recording.tape.seed(), out);
    let Some(mut all) =
        options.select_with(std::slice::from_ref(&file), recording.plan.model, None)?
    else {
        return Ok(Exit::InvalidScenario);
    };
    let found = (all.iter()).position(|one| is_version_of(&one.compiled.plan, &recording.plan));
    let found = found.or((all.len() == 1).then_some(0));
    let mut selected = all.swap_remove(found.ok_or_else(|| missing(&file))?);
    if let Some(what) = removed_part(&selected.compiled.plan, &recording.plan) {
        return Err(CurrentError::OtherCluster { what, file }).or_exit(Exit::InvalidScenario);
    }
    say(&format!(
        "chaosrun: running the faults of {} against today's {}",
        short_line(&reproduce::run_label(&recording)),
        short_line(&file.display().to_string()),
    ));
    copy_faults(&mut selected.compiled.plan, &recording);
    options.run_all(&[selected])
}

/// The recorded scenario's file, or else a file that it included. A finding that was moved has lost the way
/// to the scenario that it includes, but that one has the same cluster.
fn locate(recording: &Recording) -> Option<PathBuf> {
    let names = std::iter::once(&recording.file).chain(recording.texts.keys());
    let paths = names.map(|name| resolve_path(&recording.folder, name));
    let existing: Vec<PathBuf> = paths.filter(|path| path.is_file()).collect();
    let has_it = |path: &&PathBuf| {
        let found = files::find(std::slice::from_ref(path)).unwrap_or_default();
        let mut plans = check_all(&found, true)
            .into_iter()
            .flat_map(|file| file.plans);
        plans.any(|one| is_version_of(&one.plan, &recording.plan))
    };
    let own = resolve_path(&recording.folder, &recording.file);
    // If none is valid, compiling the recorded file shows why.
    let best = existing.iter().find(has_it).cloned();
    best.or(own.is_file().then_some(own))
}

/// Whether `plan` is the recorded scenario, or the one that the recorded finding was found in.
fn is_version_of(plan: &Plan, recorded: &Plan) -> bool {
    let finding = match plan.variant.as_str() {
        "" => format!("{}-finding-", plan.name),
        variant => format!("{}-{variant}-finding-", plan.name),
    };
    (&plan.name, &plan.variant) == (&recorded.name, &recorded.variant)
        || recorded.name.starts_with(&finding)
}

/// A part of the recorded cluster that faults can name and `plan` does not have.
fn removed_part(plan: &Plan, recorded: &Plan) -> Option<String> {
    let parts = |plan: &Plan| {
        let networks = plan.networks.iter();
        let mut parts: Vec<_> = networks
            .map(|it| format!("the network `{}`", it.name))
            .collect();
        for node in &plan.nodes {
            let name = &node.name;
            parts.push(format!("the node `{name}`"));
            let disks = node.disks.iter();
            parts.extend(disks.map(|disk| format!("the disk `{}` of `{name}`", disk.name)));
            let guests = node.workloads.iter();
            parts.extend(guests.map(|it| format!("the guest `{}` on `{name}`", it.guest)));
        }
        parts
    };
    let today: std::collections::BTreeSet<String> = parts(plan).into_iter().collect();
    parts(recorded)
        .into_iter()
        .find(|part| !today.contains(part))
}

/// Replaces everything in `plan` that decides which faults happen.
fn copy_faults(plan: &mut Plan, recording: &Recording) {
    let recorded = &recording.plan;
    plan.model = recorded.model;
    plan.explore = None;
    plan.faults.clone_from(&recorded.faults);
    plan.run.clone_from(&recorded.run);
    plan.ready.seed = recorded.ready.seed;
    for (selector, nodes) in &recorded.node_sets {
        (plan.node_sets.entry(selector.clone())).or_insert_with(|| nodes.clone());
    }
    // `whatif` changes the tape and not the plan.
    let decision = |(stream, number, value): (&str, u64, u64)| DecisionSpec {
        stream: stream.to_owned(),
        number,
        value,
    };
    plan.run.decisions = recording.tape.overrides().map(decision).collect();
}
