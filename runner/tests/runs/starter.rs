//! `chaosrun new` and the quick start: executes the commands of docs/QUICKSTART.md and docs/CI.md.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use chaosrun_test_support::ScratchDir;

use crate::program::{self, output_text};
use crate::runs::harness::{PASSED, PROPERTY_FAILED};
use crate::runs::recordings::chaosrun;

const USAGE: Option<i32> = Some(2);
const PROPERTY: &str = "the counter keeps what it has acknowledged";

/// Returns the commands in the `sh` code blocks of a Markdown text.
fn commands(text: &str) -> Vec<&str> {
    let blocks = text.split("```sh\n").skip(1);
    let lines = blocks.flat_map(|block| block.split("```").next().unwrap_or_default().lines());
    lines
        .map(|line| line.split(" # ").next().unwrap_or_default().trim())
        .collect()
}

/// The short form of the other tests.
#[test]
fn a_new_project_has_a_valid_scenario() {
    for language in ["rust", "go", "python", "node"] {
        let parent = ScratchDir::new();
        assert_eq!(
            chaosrun(parent.path(), &["new", "demo", "--language", language])
                .status
                .code(),
            PASSED
        );
        let listed = chaosrun(&parent.path().join("demo"), &["list", "."]);
        assert_eq!(listed.status.code(), PASSED, "{}", output_text(&listed));
        assert!(output_text(&listed).contains("demo.kdl"));
    }
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn the_quick_start_finds_minimizes_and_fixes_the_bug() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/QUICKSTART.md");
    let page = fs::read_to_string(page).unwrap();
    // The path is fixed, because chaosrun's cache has a target directory for each project.
    let parent = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let project = parent.join("demo");
    let _ = fs::remove_dir_all(&project);
    let run = |dir: &Path, line: &str, code: Option<i32>| {
        let args: Vec<&str> = line.split(' ').skip(1).collect();
        let output = chaosrun(dir, &args);
        assert_eq!(
            output.status.code(),
            code,
            "{line}: {}",
            output_text(&output)
        );
        output_text(&output)
    };

    let [_, install, new, enter, all, minimize, again, seeds] = commands(&page)[..] else {
        panic!("QUICKSTART.md does not have the expected commands");
    };
    assert!(install.starts_with("cargo install ") && enter == "cd demo");
    run(parent, new, PASSED);
    let found = run(&project, all, PROPERTY_FAILED);
    assert!(found.contains(PROPERTY), "{found}");
    run(&project, minimize, PROPERTY_FAILED);
    let regression = fs::read_to_string(project.join("regressions/lost.kdl")).unwrap();
    let shown = page.split("```kdl\n").nth(1).unwrap();
    let shown = shown.split("```").next().unwrap();
    // Ignore the time of the power loss and the run's duration, which depend on Debian's current
    // kernel.
    let lines = |text: &str| -> Vec<String> {
        let lines = text.lines().skip_while(|line| line.starts_with("//"));
        let lines = lines.map(|line| match line.split_once(" { power-loss ") {
            Some((_, rest)) => rest.to_owned(),
            None => match line.split_once(" seed") {
                Some((_, rest)) => rest.to_owned(),
                None => line.to_owned(),
            },
        });
        lines.collect()
    };
    assert_eq!(lines(&regression), lines(shown));
    // An existing regression file is not overwritten.
    run(&project, minimize, USAGE);
    // The generated README has the same commands.
    let own = fs::read_to_string(project.join("README.md")).unwrap();
    assert_eq!(commands(&own), [all, minimize]);

    let main = project.join("src/main.rs");
    let text = fs::read_to_string(&main).unwrap();
    let (before, added) = ("log.write_all(b\"+\")?;\n", "        log.sync_data()?;\n");
    assert!(page.contains(&format!("         {before}+{added}")));
    let fixed = text.replace(before, &format!("{before}{added}"));
    assert_ne!(text, fixed);
    fs::write(&main, fixed).unwrap();
    let passed = run(&project, again, PASSED);
    assert!(passed.contains("PASS  lost"), "{passed}");
    run(&project, seeds, PASSED);
    in_ci(&project);
}

/// Runs the commands of the recipes in docs/CI.md, with the variables that the CI systems set.
fn in_ci(project: &Path) {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/CI.md");
    let page = fs::read_to_string(page).unwrap();
    let workflow = fs::read_to_string(project.join(".github/workflows/chaosrun.yml")).unwrap();
    assert!(page.contains(&format!("```yaml\n{workflow}```")));
    // Lines with backticks are prose, not recipes.
    let recipes = page.lines().filter(|line| !line.contains('`'));
    let commands = recipes.filter_map(|line| line.find("chaosrun .").map(|at| &line[at..]));
    let commands: BTreeSet<&str> = commands.map(|line| line.trim_end_matches('\'')).collect();
    assert_eq!(commands.len(), 5, "{commands:?}");
    // Also run the GitHub action's command and the nightly search.
    let action = Path::new(env!("CARGO_MANIFEST_DIR")).join("../.github/actions/run/action.yml");
    let action = fs::read_to_string(action).unwrap();
    let action = action
        .lines()
        .find_map(|line| line.trim().strip_prefix("run: chaosrun "));
    let action = format!("chaosrun {}", action.expect("the action runs scenarios"));
    let nightly = page
        .split("## Nightly searches")
        .nth(1)
        .expect("docs/CI.md has a nightly recipe");
    let nightly = nightly
        .split("```")
        .nth(1)
        .unwrap()
        .trim_start_matches("sh\n");
    // Two rounds test the recipe as well as twenty.
    let nightly = nightly.replace("20", "2");
    let commands = commands.into_iter().chain([action.as_str(), &nightly]);
    let variables = [
        ("CI_NODE_INDEX", "2"),
        ("CI_NODE_TOTAL", "2"),
        ("BUILDKITE_PARALLEL_JOB", "0"),
        ("BUILDKITE_PARALLEL_JOB_COUNT", "2"),
        ("SCENARIOS", "regressions"),
        ("ARGUMENTS", "--check-determinism none"),
        ("GITHUB_RUN_NUMBER", "2"),
    ];
    for line in commands {
        let mut shell = program::shell();
        shell.args(["-euc", line]).current_dir(project);
        let output = shell.envs(variables).output().unwrap();
        assert_eq!(
            output.status.code(),
            PASSED,
            "{line}: {}",
            output_text(&output)
        );
    }
}

/// Finds the bug of a project without the SDK, and confirms the fix that its README gives.
fn finds_and_fixes(language: &str, source: &str) {
    let parent = ScratchDir::new();
    let project = parent.path().join("demo");
    let run = |dir: &Path, line: &str, code| {
        let output = chaosrun(dir, &Vec::from_iter(line.split(' ').skip(1)));
        assert_eq!(
            output.status.code(),
            code,
            "{line}: {}",
            output_text(&output)
        );
        output_text(&output)
    };
    run(
        parent.path(),
        &format!("chaosrun new demo --language {language}"),
        PASSED,
    );
    let readme = fs::read_to_string(project.join("README.md")).unwrap();
    let [find, confirm] = commands(&readme)[..] else {
        panic!("the README does not have the expected commands");
    };
    let found = run(&project, find, PROPERTY_FAILED);
    assert!(
        found.contains("server lost power") && found.contains(" at server"),
        "{found}"
    );
    let fix = readme
        .split_once("`BUG` by\n`")
        .unwrap()
        .1
        .split('`')
        .next()
        .unwrap();
    let text = fs::read_to_string(project.join(source)).unwrap();
    let comment = text
        .lines()
        .find(|line| line.contains("BUG"))
        .unwrap()
        .trim_start();
    fs::write(project.join(source), text.replace(comment, fix)).unwrap();
    run(&project, confirm, PASSED);
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn the_go_project_has_a_bug_with_a_fix() {
    finds_and_fixes("go", "server/main.go");
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn the_python_project_has_a_bug_with_a_fix() {
    finds_and_fixes("python", "server.py");
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn the_node_project_has_a_bug_with_a_fix() {
    finds_and_fixes("node", "server.js");
}
