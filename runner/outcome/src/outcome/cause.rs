//! The causes of failures. A checker states one as a value, and its symptom is rendered from that.
//!
//! Findings stores keep symptoms, so the words that [`FailureCause::symptom`] returns must never change.
//! Those of [`FailureCause::reason`] may.

use serde::{Deserialize, Serialize};

use super::signature::short_template;
use super::text::clip;
use super::time::human_duration;
use super::{FileLocation, FindingKind};

const MAX_LINE_BYTES: usize = 400;
const MAX_CLASS_BYTES: usize = 300;
const SIGILL: i32 = 4;
const SIGABRT: i32 = 6;

/// Why a property has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailureCause {
    /// The property can fail in only one way.
    Sole(FindingKind),
    /// The data is wrong in the named way.
    Anomaly(String),
    /// The named step never happened.
    Stall(String),
    /// A Rust program has panicked at this location.
    Panic(String),
    /// A kernel or a sanitizer has reported a crash in these words.
    Crash(CrashKind, String),
    /// This node has stopped with a triple fault.
    TripleFault(String),
    /// A program has ended, or has not come back.
    Program {
        /// The program's name.
        name: String,
        /// What has become of it.
        fate: ProgramFate,
        /// The line that it printed about that.
        last_words: Option<String>,
    },
    /// A console has this line, which it must not have.
    ConsoleLine(String),
    /// A command or an adapter has failed. The text is the template of its error and its last line.
    Command(String),
    /// A test case has failed.
    Test {
        /// The first line of its message.
        message: String,
        /// Where it failed.
        location: Option<FileLocation>,
    },
}

/// What the report of a crash is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CrashKind {
    /// The kernel has printed the report of a bug.
    KernelBug,
    /// The machine has seen the kernel panic.
    KernelPanic,
    /// The kernel has trapped a program.
    ProgramTrap,
    /// A sanitizer has found an error.
    Sanitizer,
    /// The kernel has killed a process for lack of memory.
    OutOfMemory,
}

/// What has become of a program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProgramFate {
    /// It has ended in a way that an `exit` property does not allow.
    Ended(ProgramEnd),
    /// It has died from this signal.
    Killed(i32),
    /// It has dumped core with this signal.
    DumpedCore(i32),
    /// It keeps failing.
    Looping {
        /// How often it has failed.
        exits: u64,
        /// The longest time that it ran.
        longest_ns: u64,
    },
    /// It was never started again, perhaps because of this error of init.
    NotStarted(Option<String>),
    /// It runs, but has not become ready.
    NotReady,
    /// It was ready, but fails its probe.
    Unhealthy,
    /// It has ended, and stayed down.
    Down(ProgramEnd),
    /// It listened until a fault stopped it, and has not since.
    NotListening,
}

/// How a program has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProgramEnd {
    /// With this exit code.
    Code(i32),
    /// With this signal.
    Signal(i32),
}

impl ProgramEnd {
    fn symptom(self) -> String {
        match self {
            Self::Code(code) => format!("exit code {code}"),
            Self::Signal(signal) => format!("signal {signal}"),
        }
    }
}

impl ProgramFate {
    fn symptom(&self) -> String {
        match self {
            Self::Ended(end) => format!("ended with {}", end.symptom()),
            Self::Killed(signal) => format!("was killed by signal {signal}"),
            Self::DumpedCore(signal) => format!("dumped core with signal {signal}"),
            Self::Looping { .. } => "keeps exiting".to_owned(),
            Self::NotStarted(None) => "has not started again".to_owned(),
            Self::NotStarted(Some(error)) => format!("has not started again: {error}"),
            Self::NotReady => "is running but not ready".to_owned(),
            Self::NotListening => "does not listen again".to_owned(),
            Self::Unhealthy => "was ready, but now fails its health check".to_owned(),
            Self::Down(end) => format!("is down with {}", end.symptom()),
        }
    }
}

impl CrashKind {
    const fn symptom(self) -> &'static str {
        match self {
            Self::KernelBug => "the kernel crashed",
            Self::KernelPanic => "the kernel panicked",
            Self::ProgramTrap => "a program crashed",
            Self::Sanitizer => "a sanitizer reported an error",
            Self::OutOfMemory => "the kernel killed a process for lack of memory",
        }
    }
}

const fn sole_symptom(kind: FindingKind) -> &'static str {
    match kind {
        FindingKind::Invariant | FindingKind::Panic => "violated",
        FindingKind::Liveness | FindingKind::Hang => "not satisfied in time",
        FindingKind::Unreached => "never satisfied",
        FindingKind::Nondeterminism => "runs differ",
    }
}

/// Whether a stored symptom is that of a [`FailureCause::Sole`].
pub(crate) fn is_sole(symptom: &str) -> bool {
    use FindingKind::{Invariant, Liveness, Nondeterminism, Unreached};
    [Invariant, Liveness, Unreached, Nondeterminism]
        .map(sole_symptom)
        .contains(&symptom)
}

/// The class of the exception that a test's message starts with, unless that is an assertion.
pub fn exception_class(message: &str) -> Option<String> {
    let word = message.split([':', ' ', '\n', '(']).next()?;
    let is_exception = ["Error", "Exception", "Timeout"]
        .iter()
        .any(|end| word.ends_with(end));
    (is_exception && !word.contains("Assertion")).then(|| clip(word, MAX_CLASS_BYTES))
}

impl FailureCause {
    /// The fate of a program whose last words are not known yet.
    pub fn program(name: &str, fate: ProgramFate) -> Self {
        Self::Program {
            name: name.to_owned(),
            fate,
            last_words: None,
        }
    }

    /// Words that are equal whenever the same bug shows in the same way. They are never empty.
    pub fn symptom(&self) -> String {
        let symptom = match self {
            Self::Sole(kind) => sole_symptom(*kind).to_owned(),
            Self::Anomaly(name) | Self::Stall(name) | Self::Command(name) => name.clone(),
            Self::Panic(location) => format!("panic at {}", clip(location, MAX_LINE_BYTES)),
            Self::Crash(kind, line) => short_template(&format!("{} {line}", kind.symptom())),
            Self::TripleFault(node) => {
                short_template(&format!("{node} stopped with a triple fault"))
            }
            // Exit codes and signals are kept, although they are numbers.
            Self::Program {
                name,
                fate,
                last_words,
            } => {
                let what = clip(&format!("{name} {}", fate.symptom()), MAX_LINE_BYTES);
                last_words.iter().fold(what, |what, words| {
                    format!("{what}: {}", short_template(words))
                })
            }
            Self::ConsoleLine(line) => short_template(line),
            // The values in a message vary between runs, and one test can have many assertions.
            Self::Test { message, location } => exception_class(message).unwrap_or_else(|| {
                let place = location
                    .iter()
                    .map(|it| format!(" at {}:{}", it.file, it.line));
                (short_template(message) + &String::from_iter(place))
                    .trim()
                    .to_owned()
            }),
        };
        match symptom.is_empty() {
            true => "only numbers".to_owned(),
            false => symptom,
        }
    }

    /// Describes the failure on a node.
    pub fn reason(&self, node: &str) -> String {
        match self {
            Self::Program {
                name,
                fate: ProgramFate::Looping { exits, longest_ns },
                ..
            } => format!(
                "{name} on {node} keeps exiting: it failed {exits} times, each after at most {}",
                human_duration(*longest_ns)
            ),
            Self::Program { name, fate, .. } => format!("{name} on {node} {}", fate.symptom()),
            Self::Crash(CrashKind::KernelPanic, detail) => {
                format!("the kernel of {node} panicked: {detail}")
            }
            Self::Crash(kind, line) => format!("{} on {node}: {line}", kind.symptom()),
            Self::TripleFault(node) => format!("{node} stopped with a triple fault"),
            _ => format!("{} on {node}", self.symptom()),
        }
    }

    /// Whether this is only another sign of the crash that `earlier` has just shown on the same node.
    pub fn echoes(&self, earlier: &Self) -> bool {
        use CrashKind::{KernelBug, KernelPanic, OutOfMemory, ProgramTrap, Sanitizer};
        use ProgramFate::{DumpedCore, Killed};
        match (earlier, self) {
            (Self::Crash(KernelBug | KernelPanic, _), _) => true,
            // The standard library panics again if it cannot unwind.
            (Self::Panic(_), Self::Panic(location)) => location.contains("core/src/panicking.rs"),
            (
                Self::Panic(_),
                Self::Program {
                    fate: Killed(signal),
                    ..
                },
            ) => [SIGABRT, SIGILL].contains(signal),
            (Self::Panic(_), Self::Crash(ProgramTrap, line)) => line.contains("invalid opcode"),
            (
                Self::Crash(ProgramTrap | Sanitizer | OutOfMemory, _),
                Self::Program {
                    fate: Killed(_) | DumpedCore(_),
                    ..
                },
            ) => true,
            _ => false,
        }
    }
}
