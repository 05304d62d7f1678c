//! Escaping of untrusted text from guests and scenarios in every output, and the accuracy of what
//! reports claim to have checked.

use std::fs;

use crate::runs::harness::{
    INVALID_SCENARIO, PASSED, PROPERTY_FAILED, Project, RunResult, cluster,
};

/// The body of a JSON string that, unescaped, would end a KDL comment, retitle a terminal and send
/// commands to a CI runner.
const MESSAGE: &str = concat!(
    r"lost\rguest x build=y\u2028\u001b]2;t\u0007\u009b2J\u202e",
    r"\n::warning::a ##[group]b [[ATTACHMENT|/c]]"
);

/// Returns a project with escape sequences in its name and description, whose guest fails an
/// assertion named [`MESSAGE`].
fn noisy() -> Project {
    let assertion = format!(
        r#"{{"antithesis_assert":{{"hit":true,"must_hit":true,"assert_type":"always","condition":false,
        "display_type":"Always","id":"1","message":"{MESSAGE}","details":null,
        "location":{{"class":"","function":"","file":"f","begin_line":1,"begin_column":1}}}}}}"#
    )
    .replace('\n', "");
    Project::new(&format!(
        r####"scenario "n\u{{1b}}[2J\n::warning::a ##[group]b" schema=1 {{
    description "d\u{{1b}}]2;t\u{{7}}\r::warning::a"
    kernel "tiny"
    guest "g" {{
        packages "busybox-static"
        command "busybox" "sh" "-c" #"sleep 1; echo "$0" | tee $ANTITHESIS_SDK_LOCAL_OUTPUT; sleep 9"# \
            ###"{assertion}"###
    }}
    node "n1" {{ guest "g"; memory "64MiB"; }}
    ready after="500ms"
    run duration="2s"
}}"####
    ))
}

/// Asserts that `output` has no control characters or CI commands, other than chaosrun's own error
/// annotations.
#[track_caller]
fn assert_inert(output: &str) {
    for line in output.split('\n') {
        let is_active = |c: char| (c.is_control() && c != '\t') || "\u{2028}\u{202e}".contains(c);
        let is_command = line.trim_start().starts_with("::") && !line.starts_with("::error file=");
        assert!(
            !line.contains(is_active) && !is_command && !line.contains("##["),
            "{line:?}"
        );
    }
}

/// Runs a subcommand as in GitHub Actions, and asserts that stdout and stderr are inert.
#[track_caller]
fn run_inert(project: &Project, args: &[&str]) -> RunResult {
    let result = project.execute(project.chaosrun(args).env("GITHUB_ACTIONS", "true"));
    assert_inert(&result.stdout);
    assert_inert(&result.stderr);
    result
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_guests_message_is_text_in_a_finding_and_in_every_subcommand() {
    let project = noisy();
    let explore = [
        "explore",
        "test.kdl",
        "-j1",
        "--rounds",
        "1",
        "--branches",
        "1",
        "--out",
        "out",
    ];
    let result = run_inert(&project, &explore);
    result.exits(PROPERTY_FAILED).prints("\n::error file=");
    let text = |name: &str| String::from_utf8(result.file(name)).unwrap();
    assert_inert(&text("report.txt"));
    assert!(!text("junit.xml").contains("[[ATTACHMENT|/c"));
    let scenario = text("findings/001/scenario.kdl");
    let mut code = scenario
        .split(['\n', '\r', '\u{2028}'])
        .filter(|line| !line.starts_with("//"));
    assert!(
        scenario.contains("build=y") && !code.any(|line| line.contains("build=")),
        "{scenario}"
    );

    let finding = "out/findings/001";
    for args in [
        &["check", "out/findings/001/scenario.kdl"][..],
        &["plan", "test.kdl"],
        &["list", "test.kdl"],
        &["info", finding],
        &["info", finding, "--events"],
        &["info", finding, "--scenario"],
        &["reproduce", finding, "-j1"],
        &["events", finding, "-j1"],
        &["triage", finding, "-j1"],
    ] {
        run_inert(&project, args).exits(PASSED);
    }
    let json = run_inert(&project, &["info", finding, "--json"]).stdout;
    let recording: serde_json::Value = serde_json::from_str(&json).unwrap();
    let name = recording["plan"]["name"].as_str().unwrap();
    assert!(
        name.starts_with("n\u{1b}[2J\n::warning::a ##[group]b"),
        "{name:?}"
    );
}

#[test]
fn file_names_and_source_lines_are_text_in_errors() {
    let project = Project::new("");
    let name = "a\u{1b}[8m\n::warning::b ##[group].kdl";
    let source = "scenario \"s\" schema=1 {\n::warning::c \"\u{1b}]2;t\u{7} ##[group]\"\n}\n";
    fs::write(project.path(name), source).unwrap();
    for format in ["human", "narrated", "json", "github"] {
        run_inert(&project, &["check", name, "--message-format", format]).exits(INVALID_SCENARIO);
    }
    for subcommand in ["list", "fmt", "info", "new", "doctor"] {
        assert_ne!(
            run_inert(&project, &[subcommand, name]).code,
            PASSED,
            "{subcommand}"
        );
    }
}

/// Returns a project with a store that its first restart damages. Whether the damage is noticed
/// depends on a random number drawn at each boot.
fn damaged_by_a_restart(later_faults: &str) -> Project {
    Project::new(&format!(
        r##"scenario "late" schema=1 {{
    kernel "tiny"
    guest "store" {{
        packages "busybox-static"
        command "busybox" "sh" "-c" #"""
            test -e /data/booted && touch /data/damaged
            touch /data/booted; sync; chaosrun-guest ready
            luck=$(chaosrun-guest random 2); sleep 3
            test -e /data/damaged -a $luck = 0 && echo LOST; sleep 99
            """#
    }}
    node "n1" {{ guest "store"; memory "64MiB"; disk "data" size="16MiB" filesystem="ext4" mount="/data"; }}
    faults {{ at "100ms" {{ kill "n1" restart-after="10ms"; }}; {later_faults} quiet "4s"; }}
    properties {{ never "lost" console="LOST"; }}
    run duration="5500ms"
}}"##
    ))
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_crash_that_only_helps_by_chance_is_dropped_and_the_claim_says_what_was_tried() {
    let one_crash = damaged_by_a_restart("");
    let project = damaged_by_a_restart(r#"at "1s" { kill "n1" restart-after="10ms"; };"#);
    // With this seed, simply removing the second crash hides the failure.
    let misleads = |seed: &String| {
        one_crash.run(&["--seed", seed]).code == PASSED
            && project.run(&["--seed", seed]).code == PROPERTY_FAILED
    };
    assert!(
        (1..40)
            .map(|seed| seed.to_string())
            .any(|seed| misleads(&seed))
    );

    let result = project.invoke(&["minimize", "out", "-j1"]);
    result.prints("1 of 2 faults; removing any one made this run stop failing");
    let scenario =
        fs::read_to_string(project.path("out/minimal/findings/001/scenario.kdl")).unwrap();
    assert!(
        scenario.contains("// It needs 1 of 2 faults in this run"),
        "{scenario}"
    );
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_passing_run_says_how_much_each_property_checked() {
    let project = Project::new(&cluster("calm", "", r#"run duration="200ms""#));
    let result = project.run(&[]);
    let properties = result.exits(PASSED).report()["properties"]
        .as_array()
        .unwrap();
    let no_panic = properties.iter().find(|one| one["name"] == "no-panic");
    let checked = no_panic.unwrap()["checked"].as_str().unwrap();
    result.prints(checked);
    for file in ["report.txt", "junit.xml"] {
        assert!(
            String::from_utf8_lossy(&result.file(file)).contains(checked),
            "{file}"
        );
    }
}
