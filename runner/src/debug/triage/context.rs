//! Describes a plan to someone who does not know chaosrun: the promise, the steps and the versions.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::outcome::text::shell_line;
use crate::plan::Plan;
use crate::plan::history::{CheckedModel, HistoryCheck};
use crate::plan::model::{FileContent, GuestSource, NodeSpec, ProcessSpec};
use crate::plan::property::PropertyCheck;
use crate::plan::workload::RecoveryGoal;
use crate::recording::Recording;
use crate::report::triage::{TriageContext, TriageStep};

pub(crate) fn describe(recording: &Recording, property: &str) -> TriageContext {
    let plan = &recording.plan;
    let spec = plan.properties.iter().find(|spec| spec.name == property);
    let mut context = TriageContext::default();
    context.promise = spec.and_then(|spec| promise(plan, &spec.check));
    context.steps = steps(plan);
    context.versions = recording.package_versions();
    context
        .versions
        .push(format!("chaosrun {}", recording.recorded_by()));
    let added = plan.guests.values().flat_map(|guest| &guest.files);
    let added = added.chain(plan.nodes.iter().flat_map(|node| &node.files));
    let builds = added.filter_map(|file| match &file.content {
        FileContent::Made(step) => Some(step.command.clone()),
        _ => None,
    });
    context.builds = Vec::from_iter(BTreeSet::from_iter(builds));
    context
}

/// The name that a scenario uses for a variant.
fn word(variant: impl serde::Serialize) -> String {
    let value = serde_json::to_value(variant).unwrap_or_default();
    value.as_str().unwrap_or_default().to_owned()
}

/// The settings of a store's driver, if `guest` is one.
fn store_settings(plan: &Plan, guest: &str) -> Option<Value> {
    match &plan.guests.get(guest)?.command[..] {
        [program, mode, settings] if program == "chaosrun-guest" && mode == "store" => {
            serde_json::from_str(settings).ok()
        }
        _ => None,
    }
}

/// What a built-in check demands. Any other property says that in its name.
fn promise(plan: &Plan, check: &PropertyCheck) -> Option<String> {
    let text = match check {
        PropertyCheck::Store { workload, .. } => {
            match store_settings(plan, &format!("store-{workload}"))?["check"].is_string() {
                true => "The check succeeds, wherever the command was interrupted.",
                false => {
                    "After a crash or an I/O error, the store opens and works. It has every write that it \
                     acknowledged, and all or nothing of any other."
                }
            }
        }
        PropertyCheck::Recovery { goal, .. } => match goal {
            RecoveryGoal::WritesResume => {
                "Once the faults have ended, the system accepts writes again."
            }
            RecoveryGoal::FinalRead => "Once the faults have ended, all data can be read.",
            RecoveryGoal::ReplicasAgree => {
                "Once the faults have ended, all servers return the same data."
            }
            RecoveryGoal::ServersConsistent => {
                "The servers' own consistency checks find no damage."
            }
        },
        PropertyCheck::History { check, .. } => return Some(history_promise(check)),
        PropertyCheck::ServicesRecover => {
            "Once the faults have ended, every server runs and is healthy."
        }
        PropertyCheck::NoCrash | PropertyCheck::NoPanic { .. } => "No program crashes or panics.",
        _ => return None,
    };
    Some(text.to_owned())
}

fn history_promise(check: &HistoryCheck) -> String {
    use CheckedModel as Model;
    let text = match check.model {
        Model::ListAppend | Model::RwRegister | Model::LongFork => {
            let level = check.level.map_or("strict-serializable".to_owned(), word);
            return format!(
                "Transactions are isolated at the level {level}, and committed ones are kept."
            );
        }
        Model::Register | Model::CasRegister | Model::Kv | Model::Mutex => {
            "Operations are linearizable."
        }
        Model::Set => "Every acknowledged write is kept, and no refused one appears.",
        Model::Counter => "A counter has the sum of its acknowledged increments.",
        Model::Bank => "Transfers between accounts keep their total.",
        Model::Queue => "Every acknowledged message is delivered.",
        Model::Stream => "Readers get every acknowledged record, at its offset and in order.",
        Model::UniqueIds => "No ID is given out twice.",
        Model::FencingTokens => "A lock has one holder at a time, and its tokens increase.",
    };
    text.to_owned()
}

/// How to start each kind of node, and then each client.
fn steps(plan: &Plan) -> Vec<TriageStep> {
    let guests = |node: &NodeSpec| Vec::from_iter(node.workloads.iter().map(|it| it.guest.clone()));
    let (mut steps, mut clients) = (Vec::new(), Vec::new());
    for nodes in plan
        .nodes
        .chunk_by(|one, other| guests(one) == guests(other))
    {
        for process in &nodes[0].workloads {
            match plan.guests.get(&process.guest).map(|guest| &guest.program) {
                Some(GuestSource::Workload { spec }) => clients.push(TriageStep::new(
                    format!(
                        "Send operations of the {} workload from {} {} clients.",
                        word(spec.generator),
                        spec.concurrency,
                        spec.client.name()
                    ),
                    "",
                )),
                _ => steps.extend(process_steps(plan, nodes, process)),
            }
        }
    }
    steps.extend(clients);
    steps
}

fn process_steps(plan: &Plan, nodes: &[NodeSpec], process: &ProcessSpec) -> Vec<TriageStep> {
    let disks = nodes[0].disks.iter().filter_map(|disk| {
        let options = match &*disk.options {
            "" => String::new(),
            options => format!(" ({options})"),
        };
        Some(format!(
            ", with {} on {}{options}",
            disk.mount.as_ref()?,
            disk.filesystem().name()
        ))
    });
    let disks = String::from_iter(disks);
    let Some(settings) = store_settings(plan, &process.guest) else {
        let command = plan
            .guests
            .get(&process.guest)
            .into_iter()
            .flat_map(|guest| &guest.command);
        let words = Vec::from_iter(command.chain(&process.args).map(String::as_str));
        let names = Vec::from_iter(nodes.iter().map(|node| &*node.name)).join(", ");
        let text = format!("Start {} on {names}{disks}.", process.guest);
        return vec![TriageStep::new(text, shell_line(&words))];
    };
    let adapter = settings["adapter"].as_array().into_iter().flatten();
    let adapter = Vec::from_iter(adapter.filter_map(Value::as_str));
    let variables = plan.guests[&process.guest].env.iter();
    let variables = variables.filter(|(name, _)| !name.ends_with("PATH") && *name != "HOME");
    let exports =
        variables.map(|(name, value)| format!("export {name}={}\n", shell_line(&[value])));
    let mut steps = vec![TriageStep::new(
        format!("Start in an empty directory{disks}."),
        String::from_iter(exports),
    )];
    steps.extend((!adapter.is_empty()).then(|| {
        let text = "Open the store with this adapter, and send it the writes that the events list.";
        TriageStep::new(text, shell_line(&adapter))
    }));
    for (key, text) in [
        ("setup", "Run this, and sync the file system."),
        ("run", "Run this command."),
        (
            "check",
            "Run this check, which gets what the command has printed.",
        ),
    ] {
        steps.extend(settings[key].as_str().map(|command| {
            let mut step = TriageStep::new(text, command);
            step.follows_faults = key == "check";
            step
        }));
    }
    steps
}
