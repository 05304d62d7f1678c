//! Generates `docs/COMMANDS.md` from the help. `just docs` rewrites the page.

use std::collections::BTreeMap;

use super::tests::subcommands;
use super::*;

const INTRODUCTION: &str = "\
# Commands

<!-- Generated from the help by `just docs`. -->

`chaosrun FILE` is short for `chaosrun run FILE`. Every command takes `-v`, which logs to standard error.
";
const TABLE_HEAD: &str = "| argument | meaning |\n|---|---|\n";

fn name(arg: &Arg) -> String {
    let short = arg.get_short().map(|short| format!("-{short}, "));
    format!("`{}{arg}`", short.unwrap_or_default())
}

fn row(arg: &Arg) -> String {
    let mut help = arg
        .get_long_help()
        .or(arg.get_help())
        .map(ToString::to_string)
        .unwrap_or_default();
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values();
        if !values.is_empty() {
            help += &format!(
                " [values: {}]",
                Vec::from_iter(values.iter().map(|it| it.get_name())).join(", ")
            );
        }
        if let [default] = arg.get_default_values() {
            help += &format!(" [default: `{}`]", default.display());
        }
    }
    let [name, help] = [name(arg), help].map(|cell| {
        Vec::from_iter(cell.split_whitespace())
            .join(" ")
            .replace('|', "\\|")
    });
    format!("| {name} | {help} |\n")
}

fn arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command
        .get_arguments()
        .filter(|arg| !matches!(arg.get_long(), Some("help" | "verbose")))
}

fn page() -> String {
    let mut root = command().disable_help_subcommand(true);
    root.build();
    let mut commands = subcommands(&root, "");
    commands.retain(|(_, command)| !command.has_subcommands());
    let mut shared = BTreeMap::<String, usize>::new();
    for arg in commands
        .iter()
        .flat_map(|(_, command)| arguments(command))
        .filter(|arg| !arg.is_positional())
    {
        *shared.entry(row(arg)).or_default() += 1;
    }
    shared.retain(|_, uses| *uses >= 4);
    let mut page = INTRODUCTION.to_owned();
    for (heading, names) in GROUPS {
        page += &format!("\n## {heading}\n");
        let named = |name| {
            commands
                .iter()
                .filter(move |(path, _)| path.split(' ').next() == Some(name))
        };
        for (path, command) in names.iter().copied().flat_map(named) {
            let about = command
                .get_long_about()
                .or(command.get_about())
                .unwrap()
                .to_string();
            page += &format!("\n### `{path}`\n\n{}.\n", about.trim_end_matches('.'));
            let (common, own): (Vec<_>, Vec<_>) =
                arguments(command).partition(|arg| shared.contains_key(&row(arg)));
            if !own.is_empty() {
                page += &format!(
                    "\n{TABLE_HEAD}{}",
                    String::from_iter(own.into_iter().map(row))
                );
            }
            if !common.is_empty() {
                let names = Vec::from_iter(common.into_iter().filter_map(Arg::get_long));
                page += &format!(
                    "\n[Shared options](#shared-options): `--{}`.\n",
                    names.join("`, `--")
                );
            }
        }
    }
    page + "\n## Shared options\n\n" + TABLE_HEAD + &String::from_iter(shared.into_keys())
}

#[test]
fn the_command_reference_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/COMMANDS.md");
    if std::env::var_os("CHAOSRUN_WRITE_DOCS").is_some() {
        std::fs::write(path, page()).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).unwrap() == page(),
        "run `just docs`"
    );
}
