//! The `chaosrun` command line: argument parsing and printing on top of the library, with one file
//! per subcommand.
//!
//! To add a subcommand, write a struct that derives [`clap::Args`] and has
//! `fn run(self) -> Result<Exit, Failure>`. Add a variant to `CliCommand`, an arm to its `run`, and
//! entries to the tables in `help/layout.rs`.

use std::ffi::{OsStr, OsString};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::ExitCode;
use std::sync::LazyLock;
use std::sync::atomic::Ordering;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

mod artifact;
mod boot;
mod campaign;
mod causes;
mod check;
mod check_fix;
mod color;
mod common;
mod completions;
mod costs;
mod coverage;
mod crash_test;
mod dashboard;
mod debug;
mod diagnostics;
mod dlog;
mod doctor;
mod engines;
mod exit;
mod explain;
mod explore;
mod files;
mod findings;
mod fmt;
mod guest;
mod help;
mod history;
mod import;
mod interrupt;
mod list;
mod lock;
mod logging;
mod man;
mod merge;
mod minimize;
mod new;
mod node_files;
mod outputs;
mod pack;
mod plan;
mod profile;
mod progress;
mod recorded;
mod remote;
mod replay;
mod reproduce;
mod resume;
mod run;
mod schema;
mod sdk;
mod searching;
mod seeds;
mod shell;
mod site_progress;
mod snapshot;
mod stdio;
mod successor;
mod suite;
mod trace;
mod triage;
mod units;
mod verify;
mod whatif;
mod worker;

pub(crate) use exit::{Exit, Failure, OrExit};

use chaosrun_language::scenario::source::is_loadable;
use chaosrun_simulator::crash_report;
use stdio::print;

use crate::campaign::files::is_directory;
use crate::export;

/// The version. Release packages set `CHAOSRUN_COMMIT` at build time to append their commit.
static VERSION: LazyLock<String> = LazyLock::new(|| match option_env!("CHAOSRUN_COMMIT") {
    Some(commit) => format!("{} ({commit})", env!("CARGO_PKG_VERSION")),
    None => env!("CARGO_PKG_VERSION").to_owned(),
});

/// Deterministic simulation testing for clusters of Linux machines.
#[derive(Debug, Parser)]
#[command(name = "chaosrun", version = VERSION.as_str())]
struct Cli {
    #[command(subcommand)]
    command: CliCommand,
    #[command(flatten)]
    logging: logging::LogArgs,
}

/// The subcommands. Each takes its help text from its argument struct.
#[derive(Debug, Subcommand)]
enum CliCommand {
    New(new::NewArgs),
    Import(import::ImportArgs),
    Run(run::RunArgs),
    Explore(explore::ExploreArgs),
    CrashTest(crash_test::CrashTestArgs),
    Resume(resume::ResumeArgs),
    Worker(worker::WorkerArgs),
    Merge(merge::MergeArgs),
    Findings(findings::FindingsArgs),
    Dashboard(dashboard::DashboardArgs),
    Minimize(minimize::MinimizeArgs),
    Check(check::CheckArgs),
    CheckFix(check_fix::CheckFixArgs),
    Plan(plan::PlanArgs),
    Fmt(fmt::FmtArgs),
    Lock(lock::LockArgs),
    Explain(explain::ExplainArgs),
    List(list::ListArgs),
    Schema(schema::SchemaArgs),
    Sdk(sdk::SdkArgs),
    Completions(completions::CompletionsArgs),
    Man(man::ManArgs),
    Boot(boot::BootArgs),
    #[command(name = "check-determinism")]
    Verify(verify::VerifyArgs),
    Reproduce(reproduce::ReproduceArgs),
    #[command(name = "events")]
    Replay(replay::ReplayArgs),
    Debug(debug::DebugArgs),
    Shell(shell::ShellArgs),
    Profile(profile::ProfileArgs),
    Files(node_files::NodeFilesArgs),
    Coverage(coverage::CoverageArgs),
    Triage(triage::TriageArgs),
    Causes(causes::CausesArgs),
    Whatif(whatif::WhatIfArgs),
    Info(reproduce::InfoArgs),
    Pack(pack::PackArgs),
    Snapshot(snapshot::SnapshotArgs),
    Artifact(artifact::ArtifactArgs),
    Dlog(dlog::DlogArgs),
    #[command(name = "kvm-trace")]
    Trace(trace::TraceArgs),
    History(history::HistoryArgs),
    Doctor(doctor::DoctorArgs),
}

impl CliCommand {
    fn run(self) -> Result<Exit, Failure> {
        match self {
            Self::New(args) => args.run(),
            Self::Import(args) => args.run(),
            Self::Run(args) => args.run(),
            Self::Explore(args) => args.run(),
            Self::CrashTest(args) => args.run(),
            Self::Resume(args) => args.run(),
            Self::Worker(args) => args.run(),
            Self::Merge(args) => args.run(),
            Self::Findings(args) => args.run(),
            Self::Dashboard(args) => args.run(),
            Self::Minimize(args) => args.run(),
            Self::Check(args) => args.run(),
            Self::CheckFix(args) => args.run(),
            Self::Plan(args) => args.run(),
            Self::Fmt(args) => args.run(),
            Self::Lock(args) => args.run(),
            Self::Explain(args) => args.run(),
            Self::List(args) => args.run(),
            Self::Schema(args) => args.run(),
            Self::Sdk(args) => args.run(),
            Self::Completions(args) => args.run(),
            Self::Man(args) => args.run(),
            Self::Boot(args) => args.run(),
            Self::Verify(args) => args.run(),
            Self::Reproduce(args) => args.run(),
            Self::Replay(args) => args.run(),
            Self::Debug(args) => args.run(),
            Self::Shell(args) => args.run(),
            Self::Profile(args) => args.run(),
            Self::Files(args) => args.run(),
            Self::Coverage(args) => args.run(),
            Self::Triage(args) => args.run(),
            Self::Causes(args) => args.run(),
            Self::Whatif(args) => args.run(),
            Self::Info(args) => args.run(),
            Self::Pack(args) => args.run(),
            Self::Snapshot(args) => args.run(),
            Self::Artifact(args) => args.run(),
            Self::Dlog(args) => args.run(),
            Self::Trace(args) => args.run(),
            Self::History(args) => args.run(),
            Self::Doctor(args) => args.run(),
        }
    }
}

/// Parses `args`, which start with the program name, runs the subcommand and returns the exit code.
/// Errors go to stderr; stdout carries only the subcommand's result.
///
/// The calling process is not confined. The `chaosrun` binary uses [`sandboxed_main`].
pub fn main(args: Vec<OsString>) -> ExitCode {
    run_command_line(args, false)
}

/// Like [`main`], but confines the process for good before it executes guest code, unless `--no-sandbox` is
/// given. The program is started again as a helper, and must then pass its arguments here unchanged.
pub fn sandboxed_main(args: Vec<OsString>) -> ExitCode {
    if let [_, first, scratch, files @ ..] = &args[..]
        && first == export::EXPORTER_ARGUMENT
    {
        export::serve(Path::new(scratch), files);
        return ExitCode::SUCCESS;
    }
    let args = match args
        .get(1)
        .is_some_and(|first| first == successor::SUCCESSOR_ARGUMENT)
    {
        true => successor::wait_for_arguments(args),
        false => Some(args),
    };
    let code = args.map_or(ExitCode::SUCCESS, |args| run_command_line(args, true));
    chaosrun_sandbox::exporter::stop();
    code
}

fn run_command_line(args: Vec<OsString>, may_confine: bool) -> ExitCode {
    crash_report::install(&args, progress::say, exit_at_once);
    chaosrun_vmm::ram::ignore_sigxfsz();
    let cli = match parse(with_implied_run(args)) {
        Ok(cli) => cli,
        Err(error) => {
            // Clap also returns `--help` and `--version` as errors, which print to stdout.
            let shown = stdio::print_usage(&error);
            return match (error.use_stderr(), shown) {
                (false, Ok(())) => Exit::Passed.into(),
                _ => Exit::Usage.into(),
            };
        }
    };
    common::MAY_CONFINE.store(may_confine, Ordering::Relaxed);
    guarded(|| {
        cli.logging.install().or_exit(Exit::Usage)?;
        cli.command.run()
    })
    .into()
}

/// Runs a subcommand, prints its error and returns the exit status. A panic gives
/// [`Exit::Internal`], also one that was caught in a subcommand that then passed. The panic hook
/// has already reported it.
pub(crate) fn guarded(run: impl FnOnce() -> Result<Exit, Failure>) -> Exit {
    match catch_unwind(AssertUnwindSafe(run)) {
        Ok(Ok(Exit::Passed)) if crash_report::has_panicked() => Exit::Internal,
        Ok(Ok(exit)) => exit,
        Ok(Err(failure)) => {
            if !failure.is_reported() {
                stdio::print_error(&failure.report);
            }
            failure.exit
        }
        Err(_) => Exit::Internal,
    }
}

/// The default arguments of a subcommand that takes one positional argument.
fn default_args<A: clap::Args>() -> A {
    let given = A::augment_args(clap::Command::new("")).get_matches_from(["", "-"]);
    A::from_arg_matches(&given).expect("only one positional argument is required")
}

/// Kills child processes and exits, for a panic that cannot unwind.
fn exit_at_once() -> ! {
    chaosrun_artifact::end_programs();
    std::process::exit(Exit::Internal as i32)
}

/// Parses the command line, including the subcommands' rules that clap cannot express.
fn parse(args: Vec<OsString>) -> Result<Cli, clap::Error> {
    let mut command = Cli::command();
    let args = with_options_behind_command(&command, args);
    // Only help needs the layout, so it is not built for a valid command line.
    let matches = command.try_get_matches_from_mut(&args).map_err(|error| {
        help::command()
            .try_get_matches_from(&args)
            .err()
            .unwrap_or(error)
    })?;
    if let Some((name, given)) = matches.subcommand()
        && let Some(subcommand) = command.find_subcommand_mut(name)
    {
        match name {
            "boot" => boot::check_options(subcommand, given)?,
            "check-determinism" => verify::check_options(subcommand, given)?,
            _ => {}
        }
    }
    Cli::from_arg_matches(&matches)
}

/// Moves the options that precede a subcommand behind it, so that it decides whether it takes them.
fn with_options_behind_command(root: &clap::Command, mut args: Vec<OsString>) -> Vec<OsString> {
    let words = args.get_mut(1..).unwrap_or_default();
    let is_option = |word: &&OsString| word.as_encoded_bytes().starts_with(b"-");
    let options = words.iter().take_while(is_option).count();
    let (mut command, mut end) = (root, options);
    while let Some(inner) = words
        .get(end)
        .and_then(|word| command.find_subcommand(word))
    {
        (command, end) = (inner, end + 1);
    }
    words[..end].rotate_left(options);
    args
}

/// The width of stdout in columns, if it is a terminal.
fn terminal_width() -> Option<usize> {
    let (width, _) = terminal_size::terminal_size_of(std::io::stdout())?;
    Some(width.0.into())
}

/// Makes `chaosrun FILE...` mean `chaosrun run FILE...`. Inserts `run` if the first argument after any
/// options is a scenario file, or a directory that is not named like a subcommand.
fn with_implied_run(mut args: Vec<OsString>) -> Vec<OsString> {
    let first = first_operand(args.get(1..).unwrap_or_default());
    let is_scenario = first.is_some_and(|first| {
        is_loadable(Path::new(first)) || (is_directory(Path::new(first)) && !is_subcommand(first))
    });
    if is_scenario {
        args.insert(1, "run".into());
    }
    args
}

/// The first word that is neither an option nor the value of one of `run`'s.
fn first_operand(words: &[OsString]) -> Option<&OsString> {
    let mut words = words.iter();
    loop {
        let word = words.next()?;
        match word.to_string_lossy().strip_prefix('-') {
            Some(option) if takes_next_word(option) => _ = words.next(),
            Some(_) => {}
            None => return Some(word),
        }
    }
}

/// Whether the next word is the value of this option of `run`, which is given without its first dash.
fn takes_next_word(option: &str) -> bool {
    let run = <run::RunArgs as clap::Args>::augment_args(clap::Command::new("run"));
    let mut with_value = run
        .get_arguments()
        .filter(|arg| arg.get_action().takes_values() && !arg.is_require_equals_set());
    with_value.any(|arg| match option.strip_prefix('-') {
        Some(long) => arg.get_long() == Some(long),
        None => arg
            .get_short()
            .is_some_and(|short| option.trim_start_matches('v').chars().eq([short])),
    })
}

fn is_subcommand(word: &OsStr) -> bool {
    word == "help" || Cli::command().find_subcommand(word).is_some()
}

#[cfg(test)]
mod panic_tests;

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<OsString> {
        text.split(' ').map(OsString::from).collect()
    }

    #[test]
    fn the_definition_of_the_command_line_is_consistent() {
        use clap::CommandFactory;
        Cli::command().debug_assert();
    }

    #[test]
    fn a_scenario_file_as_first_argument_implies_run() {
        assert_eq!(
            with_implied_run(words("chaosrun a.kdl b.kdl")),
            words("chaosrun run a.kdl b.kdl")
        );
        assert_eq!(
            with_implied_run(words("chaosrun dir/a.toml")),
            words("chaosrun run dir/a.toml")
        );
        assert_eq!(
            with_implied_run(words("chaosrun -vv --no-build a.kdl")),
            words("chaosrun run -vv --no-build a.kdl")
        );
    }

    #[test]
    fn a_directory_as_first_argument_implies_run_unless_named_like_a_subcommand() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().display().to_string();
        assert_eq!(
            with_implied_run(words(&format!("chaosrun {path} --seed 1"))),
            words(&format!("chaosrun run {path} --seed 1"))
        );
        assert!(is_subcommand(OsStr::new("run")) && is_subcommand(OsStr::new("help")));
        assert!(!is_subcommand(OsStr::new("./run")));
    }

    #[test]
    fn options_may_precede_a_scenario() {
        for options in [
            "-j 1",
            "-j1",
            "-vj 1",
            "--jobs=1",
            "--out run --record",
            "--dashboard",
            "--check-determinism none",
        ] {
            let parsed = parse(with_implied_run(words(&format!(
                "chaosrun {options} a.kdl"
            ))));
            assert!(
                matches!(parsed.unwrap().command, CliCommand::Run(_)),
                "{options}"
            );
        }
    }

    #[test]
    fn options_may_precede_a_command_that_takes_them() {
        let parsed = |line| parse(words(line)).map(|cli| format!("{cli:?}"));
        assert_eq!(
            parsed("chaosrun --no-build -v --no-sandbox snapshot take a.kdl --at 1s -o a").unwrap(),
            parsed("chaosrun snapshot take a.kdl --at 1s -o a --no-build -v --no-sandbox").unwrap()
        );
        assert!(parsed("chaosrun --no-sandbox check a.kdl").is_err());
        let help = parsed("chaosrun --no-build --help").unwrap_err();
        assert!(help.to_string().contains("--no-sandbox"), "{help}");
    }

    #[test]
    fn other_first_arguments_are_left_alone() {
        assert_eq!(
            with_implied_run(words("chaosrun boot a.kdl")),
            words("chaosrun boot a.kdl")
        );
        assert_eq!(with_implied_run(words("chaosrun")), words("chaosrun"));
    }
}
