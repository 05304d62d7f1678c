//! Runs one machine to its end, in steps of virtual time between which the world outside is looked
//! at: the console, the user's Ctrl-C, and the time limit.

use std::sync::atomic::{AtomicBool, Ordering};

use chaosrun_vmm::engine::EngineError;
use chaosrun_vmm::machine::{Machine, StateHash, Stop};
use chaosrun_vmm::time::VirtTime;

use super::progress::say;
use crate::property::no_panic::KERNEL_PANIC;
use crate::recording::Course;
use crate::run::room::shortage;

/// The length of a step in nanoseconds of virtual time. It decides at which moment a run that waits
/// for a pattern ends, so it is a constant.
const STEP: u64 = 10_000_000;

/// When a run is over, and how often its state is hashed.
#[derive(Debug, Clone, Default)]
pub(super) struct Limits {
    /// The text that ends the run when the console shows it.
    pub until: Option<String>,
    /// The end in nanoseconds of virtual time.
    pub end: Option<u64>,
    /// The distance of state hashes in nanoseconds of virtual time.
    pub hash_every: Option<u64>,
}

/// Why a run is over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum End {
    /// The console showed the text that was waited for.
    Found,
    /// The time is up.
    TimeUp,
    /// The user pressed Ctrl-C, memory ran out, or the listener does not want more.
    Interrupted,
    /// The machine stopped by itself.
    Stopped(Stop),
}

/// How a run went.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Summary {
    /// Why it is over.
    pub end: End,
    /// Whether the guest's kernel panicked.
    pub panicked: bool,
}

/// What a run tells while it is under way.
pub(super) trait Listener {
    /// The console printed something.
    fn console(&mut self, bytes: &[u8]);
    /// A state hash was taken. False ends the run.
    fn hash(&mut self, hash: StateHash) -> bool;
}

/// Runs a new machine until it is over. If states are hashed, the last state is, too.
pub(super) fn run(
    machine: &mut Machine,
    limits: &Limits,
    interrupt: &AtomicBool,
    listener: &mut dyn Listener,
) -> Result<Summary, EngineError> {
    let mut course = Course::new(false);
    let summary = go_on(machine, &mut course, limits, interrupt, listener)?;
    hash_last(machine, &course, limits, listener)?;
    Ok(summary)
}

/// Runs `machine` on until it is over. The listener is told again what came of it so far, as if it had been
/// there. [`hash_last`] belongs behind it.
pub(super) fn go_on(
    machine: &mut Machine,
    course: &mut Course,
    limits: &Limits,
    interrupt: &AtomicBool,
    listener: &mut dyn Listener,
) -> Result<Summary, EngineError> {
    let mut until = limits
        .until
        .as_deref()
        .map(|text| Finder::new(text.as_bytes()));
    let mut panic = Finder::new(KERNEL_PANIC.as_bytes());
    let mut look = |piece: &[u8], listener: &mut dyn Listener| {
        if !piece.is_empty() {
            listener.console(piece);
        }
        panic.look(piece);
        until.as_mut().is_some_and(|finder| {
            finder.look(piece);
            finder.found
        })
    };
    let mut found = look(b"", listener);
    for (_, piece) in course.said() {
        found = look(piece, listener);
    }
    if let Some(hash) = &course.hash {
        listener.hash(hash.clone());
    }
    // Where it was looked at before, it is looked at again, for others look for something else.
    let mut look_again = course.on_beat;
    let end = loop {
        let now = machine.now();
        let next_hash = limits
            .hash_every
            .map_or(VirtTime(u64::MAX), |every| course.hashed.after(every));
        let limit = VirtTime(limits.end.unwrap_or(u64::MAX));
        // Steps end at multiples of their length, wherever the last one ended.
        let step = VirtTime((now.0 / STEP).saturating_add(1).saturating_mul(STEP));
        let beat = if look_again { now } else { step.min(next_hash) };
        look_again = false;
        let stop = machine.run_until(beat.min(limit))?;
        course.on_beat = stop != Stop::Reached || machine.now() >= beat;
        let output = machine.take_console();
        if !output.is_empty() {
            course.says(machine.now(), &output);
            found = look(&output, listener);
        }
        if machine.now() >= next_hash {
            course.hashed = next_hash;
            let hash = machine.state_hash()?;
            course.hash = Some(hash.clone());
            if !listener.hash(hash) {
                break End::Interrupted;
            }
        }
        if found {
            break End::Found;
        } else if stop != Stop::Reached {
            break End::Stopped(stop);
        } else if machine.now() >= limit {
            break End::TimeUp;
        } else if interrupt.load(Ordering::Relaxed) {
            break End::Interrupted;
        } else if let Some(why) = shortage() {
            say(&format!("chaosrun: {why}"));
            break End::Interrupted;
        }
    };
    Ok(Summary {
        end,
        panicked: panic.found,
    })
}

/// Hashes the last state, if states are hashed and that was not yet.
pub(super) fn hash_last(
    machine: &mut Machine,
    course: &Course,
    limits: &Limits,
    listener: &mut dyn Listener,
) -> Result<(), EngineError> {
    if limits.hash_every.is_some() && machine.now() != course.hashed {
        listener.hash(machine.state_hash()?);
    }
    Ok(())
}

/// Whether a run with these limits comes to where a machine was kept at `now`, and is not over before.
pub(super) fn passes(course: &Course, now: VirtTime, limits: &Limits) -> bool {
    let text = limits.until.as_deref().unwrap_or_default().as_bytes();
    let mut finder = Finder::new(text);
    let mut before = course.said().iter().take_while(|(by, _)| *by < now);
    let found = !text.is_empty()
        && before.any(|(_, piece)| {
            finder.look(piece);
            finder.found
        });
    !found && limits.end.is_none_or(|end| now.0 <= end)
}

/// Looks for a text in a stream that arrives in pieces.
struct Finder {
    text: Vec<u8>,
    /// The end of what came so far, too short to hold the text.
    tail: Vec<u8>,
    found: bool,
}

impl Finder {
    fn new(text: &[u8]) -> Self {
        Self {
            text: text.to_owned(),
            tail: Vec::new(),
            found: text.is_empty(),
        }
    }

    fn look(&mut self, piece: &[u8]) {
        if self.found || piece.is_empty() {
            return;
        }
        self.tail.extend(piece);
        self.found = self
            .tail
            .windows(self.text.len())
            .any(|window| window == self.text);
        let keep = self.tail.len().min(self.text.len() - 1);
        self.tail.drain(..self.tail.len() - keep);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finds(text: &str, pieces: &[&str]) -> bool {
        let mut finder = Finder::new(text.as_bytes());
        for piece in pieces {
            finder.look(piece.as_bytes());
        }
        finder.found
    }

    #[test]
    fn a_text_is_found_across_pieces() {
        assert!(finds("ready", &["not re", "ad", "y yet"]));
        assert!(finds("aab", &["a", "a", "a", "b"]));
        assert!(finds("x", &["", "x"]));
    }

    #[test]
    fn a_text_that_is_not_there_is_not_found() {
        assert!(!finds("ready", &["read", " y", "read"]));
        assert!(!finds("ready", &[]));
    }

    #[test]
    fn the_finder_keeps_less_than_the_text() {
        let mut finder = Finder::new(b"ready");
        finder.look(&[b'r'; 10_000]);
        assert_eq!(finder.tail.len(), 4);
    }
}
