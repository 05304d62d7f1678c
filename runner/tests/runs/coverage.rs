//! Coverage feedback of the search: its sources (CPU, SanitizerCoverage, kcov), the fallbacks between
//! them, and its restriction to chosen nodes and programs.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::runs::exploring::{puzzle, search_state};
use crate::runs::harness::{PASSED, PROPERTY_FAILED, Project, guest};

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn coverage_alone_solves_the_safe_puzzle_by_redrawing_decisions() {
    let scenario = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios/puzzles/safe.kdl");
    let project = Project::new("");
    let search = |coverage| {
        let mut command = project.chaosrun(&["explore", "--out", "out", "--coverage", coverage]);
        project.execute(command.arg(&scenario))
    };
    let edges = ["sancov", "cpu"].map(|coverage| {
        let result = search(coverage);
        result
            .exits(PROPERTY_FAILED)
            .has_verdict("the safe is open", "fail");
        let found = fs::read_to_string(project.path("out/findings/001/scenario.kdl")).unwrap();
        assert!(found.contains(r#"redraw "n1/sdk/""#), "{found}");
        result.report()["exploration"]["coverage"].as_u64()
    });
    assert!(
        edges[0] < edges[1],
        "CPU coverage should include libraries: {edges:?}"
    );
    search("none").exits(PASSED);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_c_program_reports_sancov_coverage() {
    let project = Project::new(
        r#"scenario "c" schema=1 {
    kernel "tiny"
    guest "steps" binary="steps"
    node "n1" { guest "steps"; memory "64MiB"; }
    ready console="begins"
    run duration="1s"
    explore mode="random" coverage="sancov" rounds=1
}"#,
    );
    let edges = [1, 9].map(|steps| {
        let steps = "if (getpid()) usleep(30000);".repeat(steps);
        let main = format!(
            r#"int main() {{ write(1, "begins\n", 7); usleep(200000); {steps} pause(); }}"#
        );
        fs::write(
            project.path("steps.c"),
            format!("#include <unistd.h>\n{main}"),
        )
        .unwrap();
        let mut compiler = Command::new("cc");
        compiler.args([
            "-static",
            "-fsanitize-coverage=trace-pc",
            "-o",
            "steps",
            "steps.c",
        ]);
        compiler.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../sdk/sancov.s"));
        assert!(
            compiler
                .current_dir(project.path("."))
                .status()
                .unwrap()
                .success()
        );
        let result = project.run(&["--check-determinism", "none"]);
        result.exits(PASSED).report()["exploration"]["coverage"]
            .as_u64()
            .unwrap()
    });
    // Each step has two instrumented blocks. CPU coverage would count one edge per step, plus the
    // library's edges.
    assert!(edges[0] < 8 && edges[1] >= edges[0] + 14, "{edges:?}");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn missing_instrumentation_falls_back_to_cpu_coverage_and_a_plateau_ends_the_search() {
    let edges = [("sancov", "cpu"), ("kcov", "kernel")].map(|(asked, instead)| {
        let project = puzzle(
            "safe",
            "",
            &format!(r#"mode="random" coverage="{asked}" plateau=3"#),
        );
        let result = project.run(&["--check-determinism", "none"]);
        result
            .exits(PASSED)
            .prints(&format!("so coverage is `{instead}`"))
            .prints("3 rounds found nothing new");
        result.report()["exploration"]["coverage"].as_u64()
    });
    assert!(Some(0) < edges[0] && edges[0] < edges[1], "{edges:?}");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn only_the_coverage_of_chosen_nodes_counts() {
    let busy = r#"node "n2" { guest "busy"; memory "64MiB"; }"#;
    let busy = format!(
        r#"guest "busy" crate="{}" {{ args "climb" "logged"; }}; {busy}"#,
        guest("puzzle")
    );
    let edges = ["n1", "all"].map(|on| {
        let project = puzzle(
            "safe",
            "",
            &format!(r#"rounds=1 coverage-on="{on}"; {busy}"#),
        );
        project
            .run(&["--check-determinism", "none"])
            .exits(PASSED)
            .report()["exploration"]["coverage"]
            .as_u64()
    });
    assert!(Some(0) < edges[0] && edges[0] < edges[1], "{edges:?}");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn only_the_coverage_of_chosen_programs_counts_however_they_are_executed() {
    let edges = |covered: [bool; 2], options: &[&str]| {
        let ([first, second], puzzle) = (covered, guest("puzzle"));
        let project = Project::new(&format!(
            r#"scenario "chosen" schema=1 {{
    kernel "tiny"
    guest "safe" crate="{puzzle}" covered=#{first} {{ args "safe"; }}
    guest "climb" crate="{puzzle}" covered=#{second} {{ args "climb"; }}
    node "n1" {{ guest "safe"; guest "climb"; memory "64MiB"; }}
    ready after="40ms" // Otherwise the second program may start inside the branches, or before them.
    run duration="200ms"
    explore rounds=1
}}"#
        ));
        project.run(options).exits(PASSED).report()["exploration"]["coverage"].as_u64()
    };
    let [one, both, all] =
        [[true, false], [true; 2], [false; 2]].map(|covered| edges(covered, &[]));
    assert!(
        Some(0) < one && one < both && both == all,
        "coverage should leave out init: {one:?} {both:?} {all:?}"
    );
    assert_eq!(edges([true, false], &["--interpret"]), one);
}

#[test]
#[ignore = "builds the kernel tiny-kcov, which takes minutes"]
fn a_kcov_kernel_reports_the_coverage_of_system_calls() {
    let edges = ["climb", "climb logged"].map(|name| {
        let project = puzzle(name, r#"kernel "tiny-kcov""#, r#"coverage="kcov" rounds=2"#);
        project.run(&[]).exits(PASSED);
        let all = search_state(&project.path("out"))["corpus"]["ways"].take();
        let all = all.as_object().unwrap();
        assert!(
            all.keys()
                .all(|edge| edge.parse::<u32>().unwrap() >> 16 == 3),
            "all edges should come from kcov"
        );
        all.len()
    });
    assert!(
        edges[1] > edges[0] + 50,
        "console output should cover more kernel code: {edges:?}"
    );
}
