//! The settings, faults and promises that a Compose file gets without a scenario.

use chaosrun_compose::{Declaration, DeclarationValue};
use chaosrun_model::ModelRule;

/// The settings that come with the services. Real stacks are slow to start, so all seeds share one start.
pub(super) const DEFAULTS: &str = r#"
schema 1
properties { service-checks; }
ready on="auto" within="5m" seed=1"#;

/// Continues the last line of the defaults. Nobody has chosen the targets of the faults below, so they must
/// not hit a job.
const WAIT_FOR_JOBS: &str = r#" wait-for-jobs="1m""#;

/// The faults of a Compose file that is run by itself.
const NETWORK_FAULTS: &str = r#"random "1/3s" from="partition,latency,loss" target="role:service""#;
const OTHER_FAULTS: &str = r#"
    random "1/5s" from="process-kill,pause,kill" target="role:service" spare-tests=#true"#;
/// Takes the place of those from model 5 on.
const OTHER_FAULTS_WITH_STOPS: &str = r#"
    random "1/5s" from="process-kill,process-restart,pause,kill" target="role:service" spare-tests=#true"#;

/// The keys of `tolerates` that limit the default faults of a stack with a check. Any other replaces them.
const LIMITS: [&str; 4] = ["downtime", "clock-skew", "error-replies", "down"];

/// The settings that follow those faults.
const WITHOUT_CHECKS: &str = r#"
    quiet "12s"
}
run duration="30s"
"#;

/// With checks, the run lasts until they have finished, and a search is worth its time.
const WITH_CHECKS: &str = r#"
    quiet "5s"
}
run duration="23s"
"#;

/// The default settings of a Compose file that is run by itself, in KDL. Also makes its `tolerates` say
/// whether it has the standard faults.
pub(super) fn standalone(declarations: &mut [Declaration], has_checks: bool, model: u32) -> String {
    let is_deployment = has_checks && ModelRule::OpenPolicies.applies_to(model);
    let mut faults = default_faults(declarations, model);
    let mut down = "1".to_owned();
    if let Some(block) = declarations.iter_mut().find(|it| it.key == "tolerates") {
        let is_limit = |it: &Declaration| is_deployment && LIMITS.contains(&it.key.as_str());
        let value = |key| block.children.iter().find(|it| it.key == key)?.args.first();
        down = match value("down") {
            None => down,
            Some(DeclarationValue::Int(count @ 0..=4_096)) => count.to_string(),
            // Any other value is an error in `tolerates`.
            Some(_) => "minority".to_owned(),
        };
        if block.children.iter().all(is_limit) {
            block.children.push(Declaration {
                key: "standard-faults".to_owned(),
                span: block.span,
                args: vec![DeclarationValue::Bool(false)],
                children: Vec::new(),
            });
        } else if value("standard-faults") != Some(&DeclarationValue::Bool(false)) {
            faults.clear();
        }
    }
    if is_deployment {
        faults += "\n    deployment";
    }
    let wait = match ModelRule::AwaitedJobs.applies_to(model) {
        true => WAIT_FOR_JOBS,
        false => "",
    };
    let (rest, search) = match ModelRule::LongStackTimelines.applies_to(model) {
        _ if !has_checks => (WITHOUT_CHECKS, ""),
        true => (WITH_CHECKS, "explore rounds=1 branches=12\n"),
        false => (WITH_CHECKS, "explore rounds=2 branches=12\n"),
    };
    format!("{DEFAULTS}{wait}\nfaults {{\n{faults}\n    budget nodes={down}\n{rest}{search}")
}

/// The default `random` blocks, without one that could hit nothing.
fn default_faults(declarations: &[Declaration], model: u32) -> String {
    let has = |parent: &Declaration, key: &str, values: &[&str]| {
        let values = Vec::from_iter(
            values
                .iter()
                .map(|it| DeclarationValue::Text((*it).to_owned())),
        );
        let is_one = |it| values.contains(it);
        parent
            .children
            .iter()
            .any(|it| it.key == key && it.args.iter().any(is_one))
    };
    let all = |key: &'static str| declarations.iter().filter(move |it| it.key == key);
    let is_left_out =
        |node: &Declaration| all("leave-out").any(|it| it.args.contains(&node.args[0]));
    let services = || all("node").filter(|it| has(it, "role", &["service"]) && !is_left_out(it));
    let exposed = |faults: &[[&str; 2]]| {
        let is_spared =
            |node, [kind, family]: [&str; 2]| has(node, "spared-from", &["all", kind, family]);
        services()
            .filter(|node| faults.iter().any(|it| !is_spared(node, *it)))
            .count()
    };
    // No network fault can hit a single node.
    let has_links = match ModelRule::OpenPolicies.applies_to(model) {
        true => exposed(&["partition", "latency", "loss"].map(|kind| [kind, "network"])) > 1,
        false => {
            !ModelRule::NoLoneNetworkFaults.applies_to(model)
                || all("node").count() > 1 + all("leave-out").count()
        }
    };
    let has_targets = !ModelRule::OpenPolicies.applies_to(model)
        || exposed(&[
            ["process-kill", "process"],
            ["pause", "node"],
            ["kill", "node"],
        ]) > 0;
    let others = match ModelRule::OpenPolicies.applies_to(model) {
        true => OTHER_FAULTS_WITH_STOPS,
        false => OTHER_FAULTS,
    };
    let blocks = [(has_links, NETWORK_FAULTS), (has_targets, others)];
    blocks
        .into_iter()
        .filter_map(|(is_useful, text)| is_useful.then_some(text))
        .collect()
}
