//! The layout of `--help` and of the man pages: groups of commands, and each command's options in
//! sections.
//!
//! Parsing uses the definition without this layout, which therefore cannot change what is accepted.

mod layout;
#[cfg(test)]
mod reference_tests;
#[cfg(test)]
mod tests;

use std::fmt::Write;

use clap::{Arg, Args, Command, CommandFactory};

use self::layout::{GROUPS, REWORDED, SHORT_GROUPS, SHORT_OPTIONS};
use super::common::SandboxArgs;
use super::files::BuildArgs;
use super::{Cli, exit};

const USAGE: &str = "chaosrun <COMMAND>, or chaosrun <FILE>... for `run`";

const EXAMPLES: &str = "\
Examples:
  chaosrun scenario.kdl --seeds 1..20
  chaosrun compose.yaml --load 'api: python load.py' --check 'tests: pytest'
  chaosrun crash-test --setup './app init' --run './app save' --check './app fsck'";

const MORE_COMMANDS: &str =
    "See `chaosrun <COMMAND> -h` for options, and `chaosrun --help` for all commands.";

const ENVIRONMENT: &str = "\
Environment:
  CHAOSRUN_LOG  Log filter, such as `debug` or `info,chaosrun_vmm=trace`";

/// The command-line definition with the help layout applied.
pub(super) fn command() -> Command {
    // Most commands take these options, also before their name.
    let shared = SandboxArgs::augment_args(BuildArgs::augment_args(Command::new("")));
    let root = Cli::command()
        .args(shared.get_arguments())
        .mut_subcommands(|command| arrange(command, ""));
    let header = root.get_styles().get_header();
    let short = format!(
        "{}\n{EXAMPLES}\n\n{MORE_COMMANDS}",
        list_commands(&root, SHORT_GROUPS)
    );
    let options = root.clone().help_template("{options}").render_long_help();
    let long = format!(
        "{}\n{header}Options:{header:#}\n{}\n{EXAMPLES}\n\n{ENVIRONMENT}\n\n{}",
        list_commands(&root, GROUPS),
        options.ansi(),
        exit::HELP
    );
    root.help_template("{about-with-newline}\n{usage-heading} {usage}{after-help}")
        .override_usage(USAGE)
        .after_help(short.trim_start().to_owned())
        .after_long_help(long.trim_start().to_owned())
}

/// Like [`command`], for man pages, which list the commands and options themselves.
pub(super) fn manual() -> Command {
    command().after_long_help(format!("{EXAMPLES}\n\n{ENVIRONMENT}\n\n{}", exit::HELP))
}

/// Clap has only one heading for subcommands, so the groups are rendered here.
fn list_commands(root: &Command, groups: &[(&str, &[&str])]) -> String {
    let header = root.get_styles().get_header();
    let literal = root.get_styles().get_literal();
    let width = groups
        .iter()
        .flat_map(|group| group.1)
        .map(|name| name.len())
        .max()
        .unwrap_or(0);
    let mut text = String::new();
    for (heading, names) in groups {
        let _ = writeln!(text, "\n{header}{heading}:{header:#}");
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string);
            let (name, about) = (command.get_name(), about.unwrap_or_default());
            let _ = writeln!(text, "  {literal}{name:<width$}{literal:#}  {about}");
        }
    }
    text
}

/// Applies the layout to a subcommand of `parent` and to its own subcommands.
fn arrange(command: Command, parent: &str) -> Command {
    let path = format!("{parent} {}", command.get_name());
    let path = path.trim_start();
    let mut command = command.mut_subcommands(|inner| arrange(inner, path));
    let listed = layout::sections_of(path)
        .iter()
        .flat_map(|(heading, names)| names.split_whitespace().map(move |name| (*heading, name)));
    let short = SHORT_OPTIONS.iter().find(|entry| entry.0 == path);
    // `mut_arg` moves an option to the end, which also determines the order of the headings.
    for (order, (heading, name)) in listed.enumerate() {
        let heading = Some(heading).filter(|heading| *heading != layout::MAIN);
        let is_short = short.map_or(heading.is_none(), |(_, names)| {
            names.split(' ').any(|it| it == name)
        });
        command = with_option(command, name, |arg| {
            arg.help_heading(heading)
                .display_order(order)
                .hide_short_help(!is_short)
        });
    }
    for (_, id, value_name, help) in REWORDED.iter().filter(|entry| entry.0 == path) {
        command = command.mut_args(|arg| match arg.get_id() == id {
            true => arg.value_name(value_name).help(help).long_help(None),
            false => arg,
        });
    }
    command
}

/// Changes the option with the long name `name`, if the command has it.
fn with_option(command: Command, name: &str, change: impl FnOnce(Arg) -> Arg) -> Command {
    let found = command
        .get_arguments()
        .find(|arg| arg.get_long() == Some(name));
    match found.map(|arg| arg.get_id().clone()) {
        Some(id) => command.mut_arg(id, change),
        None => command,
    }
}
