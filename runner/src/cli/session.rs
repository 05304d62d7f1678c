//! Runs one machine to its end, in steps of virtual time between which the world outside is looked
//! at: the console, the user's Ctrl-C, and the time limit.

use std::sync::atomic::{AtomicBool, Ordering};

use chaosrun_vmm::engine::EngineError;
use chaosrun_vmm::machine::{Machine, MachineStop, StateHash};
use chaosrun_vmm::time::VirtTime;

use super::progress::say;
use crate::property::no_panic::KERNEL_PANIC;
use crate::recording::MachineEventLog;
use crate::run::host_memory::shortage;

/// The length of a step in nanoseconds of virtual time. It decides at which moment a run that waits
/// for a pattern ends, so it is a constant.
const STEP_NS: u64 = 10_000_000;

/// When a run is over, and how often its state is hashed.
#[derive(Debug, Clone, Default)]
pub(super) struct MachineLimits {
    /// The text that ends the run when the console shows it.
    pub until: Option<String>,
    /// The end in nanoseconds of virtual time.
    pub end: Option<u64>,
    /// The distance of state hashes in nanoseconds of virtual time.
    pub hash_every: Option<u64>,
}

/// Why a run is over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum MachineEnd {
    /// The console showed the text that was waited for.
    Found,
    /// The time is up.
    TimeUp,
    /// The user pressed Ctrl-C, memory ran out, or the listener does not want more.
    Interrupted,
    /// The machine stopped by itself.
    Stopped(MachineStop),
}

/// How a run went.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MachineSummary {
    /// Why it is over.
    pub end: MachineEnd,
    /// Whether the guest's kernel panicked.
    pub panicked: bool,
}

/// What a run tells while it is under way.
pub(super) trait MachineListener {
    /// The console printed something.
    fn console(&mut self, bytes: &[u8]);
    /// A state hash was taken. False ends the run.
    fn hash(&mut self, hash: StateHash) -> bool;
}

/// Runs a new machine until it is over. If states are hashed, the last state is, too.
pub(super) fn run(
    machine: &mut Machine,
    limits: &MachineLimits,
    interrupt: &AtomicBool,
    listener: &mut dyn MachineListener,
) -> Result<MachineSummary, EngineError> {
    let mut log = MachineEventLog::new(false);
    let summary = resume(machine, &mut log, limits, interrupt, listener)?;
    hash_last(machine, &log, limits, listener)?;
    Ok(summary)
}

/// Runs `machine` on until it is over. The listener is told again what came of it so far, as if it had been
/// there. [`hash_last`] belongs behind it.
pub(super) fn resume(
    machine: &mut Machine,
    log: &mut MachineEventLog,
    limits: &MachineLimits,
    interrupt: &AtomicBool,
    listener: &mut dyn MachineListener,
) -> Result<MachineSummary, EngineError> {
    let mut until = limits
        .until
        .as_deref()
        .map(|text| StreamMatcher::new(text.as_bytes()));
    let mut panic = StreamMatcher::new(KERNEL_PANIC.as_bytes());
    let mut scan = |chunk: &[u8], listener: &mut dyn MachineListener| {
        if !chunk.is_empty() {
            listener.console(chunk);
        }
        panic.feed(chunk);
        until.as_mut().is_some_and(|matcher| {
            matcher.feed(chunk);
            matcher.found
        })
    };
    let mut found = scan(b"", listener);
    for (_, chunk) in log.said() {
        found = scan(chunk, listener);
    }
    if let Some(hash) = &log.hash {
        listener.hash(hash.clone());
    }
    // Where it was looked at before, it is looked at again, for others look for something else.
    let mut repeat_poll = log.on_beat;
    let end = loop {
        let now = machine.now();
        let next_hash = limits
            .hash_every
            .map_or(VirtTime(u64::MAX), |every| log.hashed.after(every));
        let limit = VirtTime(limits.end.unwrap_or(u64::MAX));
        // Steps end at multiples of their length, wherever the last one ended.
        let step = VirtTime((now.0 / STEP_NS).saturating_add(1).saturating_mul(STEP_NS));
        let next_poll = if repeat_poll {
            now
        } else {
            step.min(next_hash)
        };
        repeat_poll = false;
        let stop = machine.run_until(next_poll.min(limit))?;
        log.on_beat = stop != MachineStop::Reached || machine.now() >= next_poll;
        let output = machine.take_console();
        if !output.is_empty() {
            log.push_console(machine.now(), &output);
            found = scan(&output, listener);
        }
        if machine.now() >= next_hash {
            log.hashed = next_hash;
            let hash = machine.state_hash()?;
            log.hash = Some(hash.clone());
            if !listener.hash(hash) {
                break MachineEnd::Interrupted;
            }
        }
        if found {
            break MachineEnd::Found;
        } else if stop != MachineStop::Reached {
            break MachineEnd::Stopped(stop);
        } else if machine.now() >= limit {
            break MachineEnd::TimeUp;
        } else if interrupt.load(Ordering::Relaxed) {
            break MachineEnd::Interrupted;
        } else if let Some(why) = shortage() {
            say(&format!("chaosrun: {why}"));
            break MachineEnd::Interrupted;
        }
    };
    Ok(MachineSummary {
        end,
        panicked: panic.found,
    })
}

/// Hashes the last state, if states are hashed and that was not yet.
pub(super) fn hash_last(
    machine: &mut Machine,
    log: &MachineEventLog,
    limits: &MachineLimits,
    listener: &mut dyn MachineListener,
) -> Result<(), EngineError> {
    if limits.hash_every.is_some() && machine.now() != log.hashed {
        listener.hash(machine.state_hash()?);
    }
    Ok(())
}

/// Whether a run with these limits comes to where a machine was kept at `now`, and is not over before.
pub(super) fn reaches(log: &MachineEventLog, now: VirtTime, limits: &MachineLimits) -> bool {
    let text = limits.until.as_deref().unwrap_or_default().as_bytes();
    let mut matcher = StreamMatcher::new(text);
    let mut before = log.said().iter().take_while(|(by, _)| *by < now);
    let found = !text.is_empty()
        && before.any(|(_, chunk)| {
            matcher.feed(chunk);
            matcher.found
        });
    !found && limits.end.is_none_or(|end| now.0 <= end)
}

/// Looks for a text in a stream that arrives in pieces.
struct StreamMatcher {
    text: Vec<u8>,
    /// The end of what came so far, too short to hold the text.
    tail: Vec<u8>,
    found: bool,
}

impl StreamMatcher {
    fn new(text: &[u8]) -> Self {
        Self {
            text: text.to_owned(),
            tail: Vec::new(),
            found: text.is_empty(),
        }
    }

    fn feed(&mut self, chunk: &[u8]) {
        if self.found || chunk.is_empty() {
            return;
        }
        self.tail.extend(chunk);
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

    fn finds(text: &str, chunks: &[&str]) -> bool {
        let mut matcher = StreamMatcher::new(text.as_bytes());
        for chunk in chunks {
            matcher.feed(chunk.as_bytes());
        }
        matcher.found
    }

    #[test]
    fn text_is_found_across_chunks() {
        assert!(finds("ready", &["not re", "ad", "y yet"]));
        assert!(finds("aab", &["a", "a", "a", "b"]));
        assert!(finds("x", &["", "x"]));
    }

    #[test]
    fn absent_text_is_not_found() {
        assert!(!finds("ready", &["read", " y", "read"]));
        assert!(!finds("ready", &[]));
    }

    #[test]
    fn the_matcher_buffers_less_than_the_text() {
        let mut matcher = StreamMatcher::new(b"ready");
        matcher.feed(&[b'r'; 10_000]);
        assert_eq!(matcher.tail.len(), 4);
    }
}
