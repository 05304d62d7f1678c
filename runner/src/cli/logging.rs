//! Diagnostic logging to stderr, enabled by `-v` or `CHAOSRUN_LOG`.
//!
//! Without either, no subscriber is installed and each `tracing` event costs one atomic load. Log lines
//! can quote guests, so they are escaped like every other message.

use std::io;

use chaosrun_language::scenario::wording::clipped;
use miette::Diagnostic;
use thiserror::Error;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::time::uptime;
use tracing_subscriber::layer::SubscriberExt;

use super::progress::say;

const VARIABLE: &str = "CHAOSRUN_LOG";
/// The prefix of the module paths in all of chaosrun's crates.
const OWN_TARGETS: &str = "chaosrun";

/// The global logging option.
#[derive(Debug, clap::Args)]
pub(super) struct LogArgs {
    /// Log to stderr: -v for info, -vv for debug, -vvv for trace.
    #[arg(short, long, global = true, action = clap::ArgAction::Count)]
    #[arg(display_order = 901, hide_short_help = true)]
    verbose: u8,
}

/// `CHAOSRUN_LOG` cannot be parsed.
#[derive(Debug, Error, Diagnostic)]
#[error("invalid directive `{directive}` in {VARIABLE}")]
#[diagnostic(
    code(chaosrun::cli::log_filter),
    help(
        "write a level (off, error, warn, info, debug, trace), or a module of chaosrun with a level, \
         as in `info,chaosrun_vmm=trace`"
    )
)]
pub(super) struct LogFilterError {
    directive: String,
}

impl LogArgs {
    /// Installs the process-wide subscriber if logging is enabled.
    pub(super) fn install(&self) -> Result<(), LogFilterError> {
        let variable = std::env::var_os(VARIABLE).unwrap_or_default();
        if let Some(filter) = filter(self.verbose, &variable.to_string_lossy())? {
            // A program that calls `cli::main` keeps its own subscriber.
            let _ = tracing::subscriber::set_global_default(subscriber(filter, say));
            let version = super::VERSION.as_str();
            tracing::info!(version, "chaosrun started");
        }
        Ok(())
    }
}

/// Combines the number of `-v` flags with the directives of `CHAOSRUN_LOG`, which take precedence.
/// Returns `None` if nothing would be logged.
fn filter(verbose: u8, directives: &str) -> Result<Option<Targets>, LogFilterError> {
    let level = match verbose {
        0 => LevelFilter::OFF,
        1 => LevelFilter::INFO,
        2 => LevelFilter::DEBUG,
        _ => LevelFilter::TRACE,
    };
    let mut targets = Targets::new().with_target(OWN_TARGETS, level);
    let directives = directives.split(',').map(str::trim);
    for directive in directives.filter(|directive| !directive.is_empty()) {
        let (target, level) = parse_directive(directive).ok_or_else(|| LogFilterError {
            directive: clipped(directive, 60),
        })?;
        targets = targets.with_target(target, level);
    }
    let is_enabled = targets.iter().any(|(_, level)| level != LevelFilter::OFF);
    Ok(is_enabled.then_some(targets))
}

/// Parses `LEVEL`, `TARGET` or `TARGET=LEVEL`. The parser of [`Targets`] would take a misspelled
/// level for a target, and silently log nothing.
fn parse_directive(directive: &str) -> Option<(&str, LevelFilter)> {
    let (target, level) = match directive.split_once('=') {
        Some(parts) => parts,
        None if directive.starts_with(OWN_TARGETS) => (directive, "trace"),
        None => (OWN_TARGETS, directive),
    };
    let is_path = |c: char| c.is_ascii_alphanumeric() || "_:".contains(c);
    let is_valid =
        target.starts_with(OWN_TARGETS) && target.chars().all(is_path) && !level.is_empty();
    Some((target, level.parse().ok().filter(|_| is_valid)?))
}

/// A subscriber that passes each formatted event to `print`.
fn subscriber(filter: Targets, print: fn(&str)) -> impl tracing::Subscriber + Send + Sync {
    let lines = tracing_subscriber::fmt::layer()
        .with_timer(uptime())
        .with_writer(move || EventBuffer {
            bytes: Vec::new(),
            print,
        });
    tracing_subscriber::registry().with(lines).with(filter)
}

/// Collects one event and prints it when dropped, so that it is escaped as a whole.
struct EventBuffer {
    bytes: Vec<u8>,
    print: fn(&str),
}

impl io::Write for EventBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for EventBuffer {
    fn drop(&mut self) {
        (self.print)(String::from_utf8_lossy(&self.bytes).trim_end());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use tracing::Level;

    use super::*;

    fn enables(verbose: u8, directives: &str, target: &str, level: Level) -> bool {
        let filter = filter(verbose, directives).unwrap();
        filter.is_some_and(|filter| filter.would_enable(target, &level))
    }

    #[test]
    fn nothing_is_installed_when_logging_is_off() {
        for (verbose, directives) in [(0, ""), (0, " , "), (0, "off"), (2, "off")] {
            assert!(filter(verbose, directives).unwrap().is_none());
        }
    }

    #[test]
    fn each_flag_adds_a_level_and_the_variable_takes_precedence() {
        let vmm = "chaosrun_vmm::world";
        assert!(enables(1, "", vmm, Level::INFO) && !enables(1, "", vmm, Level::DEBUG));
        assert!(enables(2, "", vmm, Level::DEBUG) && enables(9, "", vmm, Level::TRACE));
        assert!(!enables(3, "", "hyper", Level::ERROR));
        assert!(enables(0, "chaosrun_vmm", vmm, Level::TRACE));
        assert!(!enables(3, "chaosrun_vmm=warn", vmm, Level::INFO));
        assert!(enables(0, "INFO, chaosrun_vmm=debug", vmm, Level::DEBUG));
        assert!(!enables(
            0,
            "info,chaosrun_vmm=debug",
            "chaosrun::run",
            Level::DEBUG
        ));
    }

    #[test]
    fn an_invalid_directive_is_named() {
        for directive in [
            "debgu",
            "chaosrun=loud",
            "chaosrun=",
            "=info",
            "vmm=info",
            "chaosrun x",
        ] {
            let error = filter(0, &format!("info,{directive}")).unwrap_err();
            assert_eq!(error.directive, directive);
        }
    }

    #[test]
    fn each_event_is_printed_in_one_piece() {
        static PRINTED: Mutex<Vec<String>> = Mutex::new(Vec::new());
        let print = |text: &str| PRINTED.lock().unwrap().push(text.to_owned());
        let subscriber = subscriber(filter(1, "").unwrap().unwrap(), print);
        tracing::subscriber::with_default(subscriber, || {
            tracing::info!(node = "n1", "booted");
            tracing::debug!("too detailed");
        });
        let printed = PRINTED.lock().unwrap();
        assert_eq!(printed.len(), 1, "{printed:?}");
        assert!(printed[0].ends_with("booted node=\"n1\""), "{printed:?}");
    }
}
