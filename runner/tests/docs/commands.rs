//! The shell commands of the pages: each `sh` block is run here, run by another test, or marked with the
//! reason why it cannot run. All `chaosrun` command lines that are not run are at least parsed.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::sync::LazyLock;

use chaosrun_test_support::ScratchDir;
use regex::{Captures, Regex};

use crate::docs::assert_no_problems;
use crate::docs::page::{CodeBlock, Page};
use crate::docs::repository::{REPOSITORY, root};
use crate::program::{self, output_text};

/// The repository's directories that a page's commands can use.
const LINKED: [&str; 3] = ["scenarios", "guests", "sdk"];

/// The programs that a block may run. Pages also show scripts for guests, which must never run on the host
/// because a marker was forgotten.
const PROGRAMS: [&str; 2] = ["chaosrun ", "cc "];

/// The factor by which `--rounds` is reduced, to keep searches short.
const ROUNDS_DIVISOR: u32 = 25;

static ROUNDS: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"--rounds (\d+)").unwrap());
static NUMBER: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\d+").unwrap());

fn is_run_here(block: &CodeBlock) -> bool {
    let mut excuses = block.values("not run").chain(block.values("run by"));
    block.language == "sh" && excuses.next().is_none()
}

/// The commands of a block, with continuation lines joined.
fn commands(block: &CodeBlock) -> Vec<String> {
    let text = block.text.replace("\\\n", " ");
    let lines = text.lines().map(str::trim);
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|line| line.replace("cargo run --release --", "chaosrun"))
        .collect()
}

/// Runs a command with the built chaosrun on `PATH`, checks its exit code and returns its output.
fn run(directory: &Path, command: &str, expected: i32) -> Result<String, String> {
    let shortened = ROUNDS.replace_all(command, |found: &Captures<'_>| {
        let rounds: u32 = found[1].parse().expect(command);
        format!("--rounds {}", rounds.div_ceil(ROUNDS_DIVISOR))
    });
    let output = program::shell()
        .args(["-euc", &shortened])
        .current_dir(directory)
        .output()
        .expect("sh starts");
    let text = output_text(&output);
    match output.status.code() {
        Some(code) if code == expected => Ok(text),
        code => Err(format!(
            "`{command}` exited with {code:?} instead of {expected}:\n{text}"
        )),
    }
}

/// Runs a block's setup and commands, and returns the output of the last command.
fn run_block(directory: &Path, block: &CodeBlock) -> Result<String, String> {
    let commands = commands(block);
    let is_allowed =
        |command: &&String| PROGRAMS.iter().any(|program| command.starts_with(program));
    if let Some(command) = commands.iter().find(|command| !is_allowed(command)) {
        return Err(format!(
            "`{command}` needs a `not run` marker, or its program in PROGRAMS"
        ));
    }
    for setup in block.values("setup") {
        run(directory, setup, 0)?;
    }
    let codes: Vec<i32> = match block.values("exit").next() {
        Some(codes) => codes
            .split(' ')
            .map(|code| code.parse().expect(&block.at))
            .collect(),
        None => vec![0; commands.len()],
    };
    if codes.len() != commands.len() {
        return Err("the `exit` marker needs one code per command".to_owned());
    }
    let mut last = String::new();
    for (command, code) in commands.iter().zip(codes) {
        last = run(directory, command, code)?;
    }
    Ok(last)
}

/// Checks that `output` contains `shown`. Numbers are ignored, because they change with the guests' bytes.
fn check_output(shown: &str, output: &str) -> Result<(), String> {
    let masked = |text| NUMBER.replace_all(text, "0").into_owned();
    match masked(output).contains(&masked(shown)) {
        true => Ok(()),
        false => Err(format!("the command printed something else:\n{output}")),
    }
}

/// Runs a page's blocks in order in one temporary directory, up to the first problem.
fn run_page(page: &Page) -> Result<(), String> {
    let directory = ScratchDir::new();
    for name in LINKED {
        symlink(root().join(name), directory.path().join(name)).unwrap();
    }
    let mut output = String::new();
    for block in &page.blocks {
        let locate = |problem| format!("{}: {problem}", block.at);
        if is_run_here(block) {
            output = run_block(directory.path(), block).map_err(locate)?;
        } else if block.markers.iter().any(|marker| marker == "output") {
            check_output(&block.text, &output).map_err(locate)?;
        }
    }
    Ok(())
}

/// Has chaosrun parse a command line without executing it.
///
/// chaosrun reads `CHAOSRUN_LOG` after it has parsed its arguments and before it runs the command, so an
/// invalid filter stops it exactly in between.
fn parse(command: &str) -> Result<(), String> {
    let words = shlex::split(command).ok_or("unbalanced quotes")?;
    let is_operator = |word: &&String| word.starts_with(['|', '&', '<', '>']);
    let output = program::command()
        .args(words[1..].iter().take_while(|word| !is_operator(word)))
        .env("CHAOSRUN_LOG", "not=a=filter")
        .current_dir(root())
        .output()
        .expect("chaosrun starts");
    let text = output_text(&output);
    let is_help = output.status.success() && text.contains("Usage:");
    match is_help || text.contains("chaosrun::cli::log_filter") {
        true => Ok(()),
        false => Err(text),
    }
}

/// Declares a test for each page that has commands to run.
macro_rules! pages {
    ($($(#[$tier:meta])? $name:ident: $path:literal,)*) => {
        const TESTED_PAGES: &[&str] = &[$($path),*];
        $(
            #[test]
            $(#[$tier])?
            fn $name() {
                let page = REPOSITORY.page($path).expect("the page exists");
                assert_no_problems(run_page(page).err().as_slice());
            }
        )*
    };
}

pages! {
    the_readme_works: "README.md",
    #[ignore = "merge: boots an image of the host's programs"]
    the_crash_test_page_works: "docs/CRASH-TEST.md",
    #[ignore = "runs Raft and replays it four times"]
    the_debugging_page_works: "docs/DEBUGGING.md",
    #[ignore = "runs Raft twice"]
    the_determinism_page_works: "docs/DETERMINISM.md",
    #[ignore = "runs searches"]
    the_distributed_page_works: "docs/DISTRIBUTED.md",
    #[ignore = "runs searches"]
    the_exploring_page_works: "docs/EXPLORING.md",
    #[ignore = "merge: takes seconds"]
    the_histories_page_works: "docs/HISTORIES.md",
    the_sdk_page_works: "docs/SDK.md",
}

#[test]
fn every_page_with_commands_has_a_test() {
    let pages = REPOSITORY.pages.iter();
    let pages = pages.filter(|page| page.blocks.iter().any(is_run_here));
    assert_eq!(Vec::from_iter(pages.map(|page| &page.path)), TESTED_PAGES);
}

#[test]
fn command_lines_that_are_not_run_are_accepted_by_the_parser() {
    let mut problems = Vec::new();
    for block in REPOSITORY.pages.iter().flat_map(|page| &page.blocks) {
        // Transcripts show commands after a prompt.
        let prompt = if block.values("not run").next().is_some() {
            ""
        } else {
            "$ "
        };
        let commands = commands(block);
        let commands = commands.iter().filter_map(|line| line.strip_prefix(prompt));
        for command in commands.filter(|command| command.starts_with("chaosrun ")) {
            let problem = parse(command).err();
            problems.extend(problem.map(|problem| format!("{}: `{command}`: {problem}", block.at)));
        }
    }
    assert_no_problems(&problems);
}

#[test]
fn markers_are_well_formed_and_no_shell_block_escapes_the_tests() {
    let mut problems = Vec::new();
    for block in REPOSITORY.pages.iter().flat_map(|page| &page.blocks) {
        for marker in &block.markers {
            let is_valid = match (block.language.as_str(), marker.split_once(": ")) {
                ("sh", Some(("run by", path))) => REPOSITORY.paths.contains(path),
                ("sh", Some((name, _))) => ["not run", "setup", "exit"].contains(&name),
                (language, _) => language == "text" && marker == "output",
            };
            if !is_valid {
                problems.push(format!("{}: invalid marker `{marker}`", block.at));
            }
        }
        let is_chaosrun = |command: &String| command.starts_with("chaosrun ");
        let is_shell = ["bash", "shell", "zsh"].contains(&block.language.as_str());
        if is_shell || (block.language.is_empty() && commands(block).iter().any(is_chaosrun)) {
            problems.push(format!(
                "{}: put commands in a block of language `sh`",
                block.at
            ));
        }
    }
    assert_no_problems(&problems);
}

#[test]
fn parsing_rejects_bad_arguments_and_executes_nothing() {
    let directory = ScratchDir::new();
    let project = directory.path().join("project");
    assert_eq!(
        parse(&format!("chaosrun new '{}' # comment", project.display())),
        Ok(())
    );
    assert!(!project.exists());
    for command in [
        "chaosrun new",
        "chaosrun list --no-such-option",
        "chaosrun a.kdl --seed x",
    ] {
        assert!(parse(command).is_err(), "{command}");
    }
}

#[test]
fn a_wrong_exit_code_output_or_program_fails_the_page() {
    let works = |marker: &str, commands: &str, rest: &str| {
        let source = format!("<!-- {marker} -->\n```sh\n{commands}\n```\n{rest}");
        run_page(&Page::parse("a.md", &source)).is_ok()
    };
    let commands = "chaosrun no-such-command\nchaosrun --version";
    assert!(!works("", commands, ""));
    assert!(works("exit: 2 0", commands, ""));
    assert!(!works("exit: 2", commands, ""));
    assert!(works("not run: it fails", commands, ""));
    assert!(!works("setup: false", "chaosrun --version", ""));
    assert!(!works("", "true", ""));
    let shows = |text: &str| format!("<!-- output -->\n```text\n{text}\n```");
    assert!(works("exit: 2 0", commands, &shows("chaosrun 7.8.9")));
    assert!(!works("exit: 2 0", commands, &shows("another 7.8.9")));
}
