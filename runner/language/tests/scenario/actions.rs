//! Tests of actions and settings: what they add to plans, and what they reject.

use std::path::Path;

use chaosrun_language::plan::{CompiledPlan, Plan};
use chaosrun_language::scenario::load_text;
use chaosrun_language::scenario::source::ScenarioSyntax;

pub fn compile_whole(body: &str) -> (Vec<CompiledPlan>, String) {
    let text = format!(
        "scenario s schema=1 {{\nguest db image=db.tar\nnode n replicas=3 {{ guest db }}\n{body}\n}}"
    );
    super::plan(&mut load_text(
        &text,
        ScenarioSyntax::Kdl,
        "s.kdl",
        Path::new(""),
    ))
}

fn compile(body: &str) -> (Vec<Plan>, String) {
    let (plans, messages) = compile_whole(body);
    (
        plans.into_iter().map(|compiled| compiled.plan).collect(),
        messages,
    )
}

fn actions(body: &str) -> String {
    Vec::from_iter(compile(body).0.remove(0).faults.actions.into_keys()).join(" ")
}

#[test]
fn maintenance_adds_the_actions_that_suit_the_servers_once() {
    assert_eq!(actions("workload set client=redis"), "");
    assert_eq!(
        actions("workload set client=redis on=n1 maintenance=#true"),
        "rewrite-log snapshot"
    );
    assert_eq!(
        actions("workload set client=redis maintenance=#true"),
        "failover resync rewrite-log snapshot"
    );
    assert_eq!(
        actions(
            "workload set client=postgres maintenance=#true actions=vacuum,backup
                 workload bank client=postgres maintenance=#true"
        ),
        "alter-table backup bank/vacuum build-index checkpoint rewrite-table set/vacuum"
    );
}

#[test]
fn actions_are_drawn_by_one_generator() {
    for (faults, generators) in [
        ("", "actions"),
        ("random-actions #false", ""),
        ("random \"1/s\" from=action", "random action"),
    ] {
        let plan = compile(&format!("action a {{ command x }}; faults {{ {faults} }}"))
            .0
            .remove(0);
        assert_eq!(
            Vec::from_iter(plan.faults.random.into_iter().map(|it| it.name)).join(" "),
            generators
        );
    }
}

#[test]
fn each_combination_of_settings_is_a_plan_with_its_values() {
    let (plans, _) = compile(
        r#"setting a "1" "2"; setting b "x"; action it { command "{setting:a}{setting:b} ${setting:a}" }
           matrix { variant free; variant fixed { setting a "3" } }"#,
    );
    let names = plans
        .iter()
        .map(|plan| (&*plan.variant, plan.matrix_variant()));
    assert_eq!(
        Vec::from_iter(names),
        [
            ("free,a=1", "free"),
            ("free,a=2", "free"),
            ("fixed", "fixed")
        ]
    );
    for (plan, word) in plans.iter().zip(["1x ${setting:a}", "2x ${", "3x ${"]) {
        assert!(
            format!("{:?}", plan.faults.actions).contains(word),
            "{:?}",
            plan.faults.actions
        );
    }
}

#[test]
fn mistakes_are_named() {
    for (body, expected) in [
        ("faults { at \"1s\" { action x } }", "unknown action `x`"),
        (
            "faults { random \"1/s\" from=action }",
            "the scenario has no actions",
        ),
        (
            "action a on=n1 { command x }; faults { at \"1s\" { action a n2 } }",
            "runs on none of the selected",
        ),
        ("action a { command x }; model 2", "needs machine model 3"),
        (
            "action compact { command x }; workload set client=etcd maintenance=#true",
            "`compact`",
        ),
        (
            "workload set client=etcd actions=vacuum",
            "unknown etcd action `vacuum`",
        ),
        (
            "workload set client=\"./a\" actions=read",
            "`read` is an operation",
        ),
        (
            "workload set client=http actions=gc { request add; request read }",
            "no template for the operation `gc`",
        ),
        (
            "workload set client=etcd maintenance=#true; model 2",
            "needs machine model 3",
        ),
        (
            "setting a x x; description \"{setting:a}\"",
            "different values",
        ),
        (
            "setting a x; description \"{setting:b}\"",
            "unknown setting `b`",
        ),
        ("setting a x y", "nothing uses the setting `a`"),
    ] {
        let (_, messages) = compile(body);
        assert!(messages.contains(expected), "{body}: {messages}");
    }
}
