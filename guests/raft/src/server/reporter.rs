//! The server's reports to chaosrun: published values for checkers, and events that scenarios can
//! trigger on.

use chaosrun_sdk::{lifecycle, publish};
use serde_json::json;

use crate::protocol::{NodeEvent, Term};
use crate::sdk;
use crate::storage::DiskFaultCounts;

/// The interval at which a leader reports that it still leads, in nanoseconds.
const LEADING_EVERY: u64 = 1_000_000_000;

/// Translates the events of this server into SDK calls.
#[derive(Debug)]
pub struct SdkReporter {
    name: String,
    leading_at: u64,
}

impl SdkReporter {
    /// Creates the reporter of the server `name`, and publishes its initial term.
    pub fn new(name: &str, term: Term) -> SdkReporter {
        publish("term", term);
        SdkReporter {
            name: name.to_owned(),
            leading_at: 0,
        }
    }

    /// Reports the events of the protocol. `now` is the monotonic time.
    pub fn report(&mut self, notes: Vec<NodeEvent>, now: u64) {
        let mut commit = None;
        for note in notes {
            match note {
                NodeEvent::Term(term) => publish("term", term),
                NodeEvent::Elected(term) => {
                    publish("leader", &self.name[..]);
                    println!("raft: {} leads in term {term}", self.name);
                    lifecycle::send_event("elected", &json!({ "leader": self.name, "term": term }));
                }
                NodeEvent::Leading(term) => self.leading(term, now),
                NodeEvent::Deposed(term) => {
                    lifecycle::send_event("deposed", &json!({ "leader": self.name, "term": term }));
                }
                NodeEvent::Committed(index) => commit = Some(index),
                NodeEvent::Applied { .. } => {}
                NodeEvent::Truncated(index) => {
                    lifecycle::send_event("truncated", &json!({ "from": index }));
                }
                NodeEvent::SnapshotTaken(index) => {
                    lifecycle::send_event("snapshot-taken", &json!({ "index": index }));
                }
                NodeEvent::SnapshotInstalled(index) => {
                    lifecycle::send_event("snapshot-installed", &json!({ "index": index }));
                }
            }
        }
        if let Some(commit) = commit {
            publish("commit_index", commit);
        }
    }

    /// Periodically reports that there is a leader, so that `eventually` can pass in a period
    /// without elections.
    fn leading(&mut self, term: Term, now: u64) {
        if now >= self.leading_at {
            self.leading_at = now + LEADING_EVERY;
            sdk::report_sometimes_again(
                "leader elected",
                &json!({ "term": term, "leader": self.name }),
            );
        }
    }

    /// Sends an event if the counts of disk faults changed.
    pub fn report_disk_faults(&mut self, before: DiskFaultCounts, after: DiskFaultCounts) {
        if before != after {
            let details = json!({ "errors": after.errors, "rewrites": after.rewrites });
            lifecycle::send_event("disk-trouble", &details);
        }
    }
}
