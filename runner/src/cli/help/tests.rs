//! Tests that the help tables cover the whole command line, and that hidden options still parse.

use std::collections::BTreeSet;

use super::*;

/// Every subcommand of `command` at any depth, with its path.
pub(super) fn subcommands(command: &Command, parent: &str) -> Vec<(String, Command)> {
    let mut all = Vec::new();
    for inner in command.get_subcommands() {
        let path = format!("{parent} {}", inner.get_name()).trim().to_owned();
        all.extend(subcommands(inner, &path));
        all.push((path, inner.clone()));
    }
    all
}

/// The output of `chaosrun PATH FLAG`.
fn help_of(path: &str, flag: &str) -> String {
    let words = format!("chaosrun {path} {flag}");
    let help = command().try_get_matches_from(words.split_whitespace());
    help.expect_err("help is returned as an error").to_string()
}

/// The long names of the options that `chaosrun PATH FLAG` lists, in order.
fn listed(path: &str, flag: &str) -> Vec<String> {
    let option = regex::Regex::new(r"(?m)^ {2}(?:-\w, | {4})--([\w-]+)").unwrap();
    let help = help_of(path, flag);
    let found = option.captures_iter(&help);
    found.map(|found| found[1].to_owned()).collect()
}

#[test]
fn the_arranged_definition_is_consistent() {
    command().debug_assert();
}

#[test]
fn every_command_is_in_exactly_one_group_and_fits_one_line() {
    let root = Cli::command();
    let mut defined: Vec<&str> = root.get_subcommands().map(Command::get_name).collect();
    let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|group| group.1).copied().collect();
    defined.sort_unstable();
    grouped.sort_unstable();
    assert_eq!(grouped, defined);
    let help = help_of("", "--help");
    for inner in root.get_subcommands() {
        let about = inner.get_about().expect("a command has a summary");
        let line = format!("\n  {:<17}  {about}\n", inner.get_name());
        assert!(help.contains(&line), "{line} is missing in {help}");
    }
    assert!(help.contains("chaosrun <FILE>..."), "{help}");
}

#[test]
fn the_examples_parse() {
    let lines = EXAMPLES
        .lines()
        .filter(|line| line.starts_with("  chaosrun "));
    for line in lines {
        let words = shlex::split(line)
            .unwrap()
            .into_iter()
            .map(Into::into)
            .collect();
        let parsed = super::super::parse(super::super::with_implied_run(words));
        assert!(parsed.is_ok(), "{line}");
    }
}

#[test]
fn every_option_is_either_in_a_section_or_hidden() {
    for (path, inner) in subcommands(&Cli::command(), "") {
        let visible = inner.get_arguments().filter(|arg| !arg.is_hide_set());
        let mut defined: Vec<&str> = visible.filter_map(Arg::get_long).collect();
        defined.push("no-build");
        let OptionLayout { sections, hidden } = layout::options_of(&path);
        let names = sections.iter().map(|(_, names)| *names).chain([hidden]);
        let mut placed: Vec<&str> = names.flat_map(str::split_whitespace).collect();
        placed.retain(|name| *name != "no-sandbox");
        defined.sort_unstable();
        placed.sort_unstable();
        assert_eq!(placed, defined, "`chaosrun {path}` in help/layout.rs");
    }
}

#[test]
fn help_lists_the_options_of_the_sections_in_order() {
    for (path, _) in subcommands(&Cli::command(), "") {
        let sections = layout::options_of(&path).sections.iter();
        let expected: Vec<&str> = sections.flat_map(|s| s.1.split_whitespace()).collect();
        let mut shown = listed(&path, "--help");
        shown.retain(|name| !["verbose", "help"].contains(&name.as_str()));
        assert_eq!(shown, expected, "chaosrun {path}");
    }
}

#[test]
fn reworded_arguments_exist() {
    for (path, _, _, help) in REWORDED {
        let shown = help_of(path, "--help")
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");
        assert!(shown.contains(help), "{shown}");
    }
}

#[test]
fn options_without_effect_are_accepted_but_not_listed() {
    for (path, arguments) in [
        ("new", "demo --no-build"),
        ("dlog dump", "log --no-build"),
        ("explore", "a.kdl --allow-nondeterminism"),
        (
            "resume",
            "out --fail-fast --partition=hash:1/1 --filterset=all()",
        ),
        (
            "minimize",
            "out --dashboard --record --check-determinism=all --filterset=all()",
        ),
    ] {
        let line = format!("chaosrun {path} {arguments}");
        let parsed = super::super::parse(line.split(' ').map(Into::into).collect());
        assert!(parsed.is_ok(), "{line}");
        let shown: BTreeSet<String> = listed(path, "--help").into_iter().collect();
        for option in arguments
            .split(' ')
            .filter_map(|word| word.strip_prefix("--"))
        {
            let name = option.split('=').next().unwrap();
            assert!(!shown.contains(name), "`chaosrun {path}` lists --{name}");
        }
    }
}

#[test]
fn short_help_fits_one_screen() {
    let help = help_of("", "-h");
    assert!(help.lines().count() <= 26, "{help}");
    assert!(
        SHORT_GROUPS
            .iter()
            .flat_map(|group| group.1)
            .all(|name| help.contains(&format!("\n  {name} ")))
    );
    for (path, _) in subcommands(&Cli::command(), "") {
        assert!(listed(&path, "-h").len() <= 12, "chaosrun {path}");
    }
    for (path, names) in SHORT_OPTIONS {
        let shown = listed(path, "-h");
        assert!(
            names
                .split(' ')
                .all(|name| shown.iter().any(|it| it == name)),
            "chaosrun {path}"
        );
    }
}
