//! Progress display for downloads and builds: a bar on a terminal, one plain line elsewhere.

use std::io::{IsTerminal, Write};
use std::time::Duration;

use crate::heartbeat::Heartbeat;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use chaosrun_outcome::outcome::text::{inert, short_line};

/// How to display progress. It always goes to stderr, so that stdout stays machine-readable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ArtifactProgress {
    /// Bars that are redrawn in place.
    Bars,
    /// One line at the start of each step.
    Lines,
    /// Nothing, for tests and for callers that have their own display.
    Silent,
}

impl ArtifactProgress {
    /// Bars if stderr is a terminal, else lines.
    pub fn detect() -> Self {
        if std::io::stderr().is_terminal() {
            Self::Bars
        } else {
            Self::Lines
        }
    }

    /// Starts a step whose length is known, in bytes.
    pub(super) fn bytes(self, what: &str, total: u64) -> ProgressStep {
        let style = "{msg} [{bar:30}] {bytes}/{total_bytes} {bytes_per_sec}";
        self.start(what, Some(total), style)
    }

    /// Starts a step whose length is not known.
    pub(super) fn spinner(self, what: &str) -> ProgressStep {
        self.start(what, None, "{spinner} {msg} {elapsed}")
    }

    /// Prints a notice for the user.
    pub(super) fn note(self, text: &str) {
        if self != Self::Silent {
            eprintln!("chaosrun: {}", inert(text));
        }
    }

    fn start(self, what: &str, total: Option<u64>, style: &str) -> ProgressStep {
        if self == Self::Lines {
            eprintln!("chaosrun: {}", inert(what));
        }
        let target = match self {
            Self::Bars => ProgressDrawTarget::stderr(),
            Self::Lines | Self::Silent => ProgressDrawTarget::hidden(),
        };
        let bar = ProgressBar::with_draw_target(total, target);
        if let Ok(style) = ProgressStyle::with_template(style) {
            bar.set_style(style);
        }
        bar.set_message(short_line(what));
        bar.enable_steady_tick(Duration::from_millis(200));
        let print = |line: &str| _ = writeln!(std::io::stderr(), "{}", inert(line));
        let _heartbeat =
            (self == Self::Lines).then(|| Heartbeat::start(format!("still {what}"), print));
        ProgressStep { bar, _heartbeat }
    }
}

/// A step in progress. Its bar disappears when it is dropped.
#[derive(Debug)]
pub(super) struct ProgressStep {
    bar: ProgressBar,
    _heartbeat: Option<Heartbeat>,
}

impl ProgressStep {
    /// Sets the number of completed bytes.
    pub(super) fn set_position(&self, bytes: u64) {
        self.bar.set_position(bytes);
    }
}

impl Drop for ProgressStep {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
