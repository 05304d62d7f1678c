//! The run loop for a single machine without a scenario. It advances in steps of virtual time, and
//! between steps checks the console, the cancellation flag and the time limit.

use std::fmt;
use std::sync::atomic::Ordering;

use chaosrun_checkers::property::no_panic::KERNEL_PANIC;
use chaosrun_simulator::host_memory::monitor::shortage;
use chaosrun_vmm::engine::EngineError;
use chaosrun_vmm::machine::{Machine, MachineStop, StateHash};
use chaosrun_vmm::time::VirtTime;

use crate::campaign::Campaign;
use crate::recording::MachineEventLog;

/// The length of a step in virtual nanoseconds. It determines when a run that waits for console
/// text ends, so it is not configurable.
const STEP_NS: u64 = 10_000_000;

/// When a run ends, and how often its state is hashed. Start from the default and assign fields.
#[derive(Debug, Clone, Default)]
pub struct MachineLimits {
    /// End the run when the console prints this text.
    pub until: Option<String>,
    /// End the run at this virtual time, in nanoseconds.
    pub end: Option<u64>,
    /// The interval between state hashes, in virtual nanoseconds.
    pub hash_every: Option<u64>,
}

/// Why a run ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MachineEnd {
    /// The console printed the expected text.
    Found,
    /// The virtual time limit was reached.
    TimeUp,
    /// The run was cancelled, memory ran out, or the listener asked to stop.
    Interrupted,
    /// The machine stopped by itself.
    Stopped(MachineStop),
}

impl fmt::Display for MachineEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Found => "the text was found",
            Self::TimeUp => "time limit reached",
            Self::Interrupted => "interrupted",
            Self::Stopped(MachineStop::PowerOff) => "powered off",
            Self::Stopped(MachineStop::Reset) => "reset",
            Self::Stopped(MachineStop::TripleFault { .. }) => "triple fault",
            Self::Stopped(MachineStop::HaltedForever { .. }) => "halted forever",
            Self::Stopped(MachineStop::Unimplemented(_)) => "unimplemented instruction",
            Self::Stopped(MachineStop::Reached) => "stopped",
        })
    }
}

/// The result of running a machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MachineSummary {
    /// Why the run ended.
    pub end: MachineEnd,
    /// Whether the guest's kernel panicked.
    pub panicked: bool,
}

/// Receives a machine's console output and state hashes while it runs.
pub trait MachineListener {
    /// Called with new console output.
    fn console(&mut self, bytes: &[u8]);
    /// Called with each state hash. Returning false ends the run.
    fn hash(&mut self, hash: StateHash) -> bool;
}

/// Runs a new machine to its end. If hashing is enabled, the final state is hashed too.
pub(super) fn run(
    campaign: &Campaign,
    machine: &mut Machine,
    limits: &MachineLimits,
    listener: &mut dyn MachineListener,
) -> Result<MachineSummary, EngineError> {
    let mut log = MachineEventLog::new(false);
    let summary = resume(campaign, machine, &mut log, limits, listener)?;
    hash_last(machine, &log, limits, listener)?;
    Ok(summary)
}

/// Continues a machine to its end. The listener first receives the console output and the last hash
/// from `log`, as if it had observed the run from power-on. Call [`hash_last`] afterwards.
pub(super) fn resume(
    campaign: &Campaign,
    machine: &mut Machine,
    log: &mut MachineEventLog,
    limits: &MachineLimits,
    listener: &mut dyn MachineListener,
) -> Result<MachineSummary, EngineError> {
    let cancelled = campaign.start_running();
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
    // If the machine was saved at a polling point, poll there again, because this run may have
    // different limits.
    let mut repeat_poll = log.at_poll_interval;
    let end = loop {
        let now = machine.now();
        let next_hash = limits
            .hash_every
            .map_or(VirtTime(u64::MAX), |every| log.hashed.after(every));
        let limit = VirtTime(limits.end.unwrap_or(u64::MAX));
        // Steps end at multiples of the step length, wherever the previous step ended.
        let step = VirtTime((now.0 / STEP_NS).saturating_add(1).saturating_mul(STEP_NS));
        let next_poll = if repeat_poll {
            now
        } else {
            step.min(next_hash)
        };
        repeat_poll = false;
        let stop = machine.run_until(next_poll.min(limit))?;
        log.at_poll_interval = stop != MachineStop::Reached || machine.now() >= next_poll;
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
        } else if cancelled.load(Ordering::Relaxed) {
            break MachineEnd::Interrupted;
        } else if let Some(why) = shortage() {
            campaign.note(&why);
            break MachineEnd::Interrupted;
        }
    };
    Ok(MachineSummary {
        end,
        panicked: panic.found,
    })
}

/// Hashes the final state, if hashing is enabled and that state has no hash yet.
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

/// Whether a run with these limits would reach `now`, the time of a snapshot with this `log`,
/// without ending earlier.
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

/// Searches for a byte string in a stream that arrives in chunks.
struct StreamMatcher {
    text: Vec<u8>,
    /// The end of the stream so far, always shorter than `text`.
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
        self.found = memchr::memmem::find(&self.tail, self.text.as_ref()).is_some();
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
