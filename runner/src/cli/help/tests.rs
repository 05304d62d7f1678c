//! Tests that the help tables cover the whole command line, and that nothing else is accepted.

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
fn every_option_is_in_exactly_one_section() {
    for (path, inner) in subcommands(&Cli::command(), "") {
        let mut defined: Vec<&str> = inner.get_arguments().filter_map(Arg::get_long).collect();
        let sections = layout::sections_of(&path).iter();
        let mut placed: Vec<&str> = sections.flat_map(|s| s.1.split_whitespace()).collect();
        defined.sort_unstable();
        placed.sort_unstable();
        assert_eq!(placed, defined, "`chaosrun {path}` in help/layout.rs");
    }
}

#[test]
fn no_command_or_option_is_hidden_or_has_an_alias() {
    let mut root = command();
    root.build();
    let mut commands = subcommands(&root, "");
    commands.push((String::new(), root));
    for (path, command) in commands {
        assert!(!command.is_hide_set(), "{path}");
        assert_eq!(command.get_all_aliases().next(), None, "{path}");
        for arg in command.get_arguments() {
            assert!(
                !arg.is_hide_set() && !arg.is_hide_long_help_set(),
                "{path} {arg}"
            );
            assert_eq!(arg.get_all_aliases(), None, "{path} {arg}");
            assert_eq!(arg.get_all_short_aliases(), None, "{path} {arg}");
        }
    }
}

#[test]
fn help_lists_the_options_of_the_sections_in_order() {
    for (path, _) in subcommands(&Cli::command(), "") {
        let sections = layout::sections_of(&path).iter();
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
