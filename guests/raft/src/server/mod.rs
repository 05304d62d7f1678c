//! The Raft server: a single-threaded event loop that connects the protocol to the network, the
//! disk and timers.
//!
//! Each iteration processes all received input, persists the resulting records, and only then sends
//! messages and replies.

mod connection;
mod network;
mod reporter;

use std::io;
use std::time::Duration;

use chaosrun_sdk::{lifecycle, random};
use serde_json::json;

use self::network::{Incoming, ServerNetwork};
use self::reporter::SdkReporter;
use crate::bugs::Bug;
use crate::clock::Clock;
use crate::protocol::{Node, NodeInput, NodeOutput, RaftConfig, RestoreError};
use crate::sdk::{always, sometimes};
use crate::settings::{Settings, SettingsError};
use crate::storage::{Device, FileDevice, RecoveryReport, Storage, StorageError};

/// The flush interval under [`Bug::AckBeforeFsync`], in nanoseconds.
const FLUSH_EVERY: u64 = 1_000_000_000;

/// The reason why a server stopped.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The configuration is invalid.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// This host is not one of the servers.
    #[error("`{0}` is not one of the servers")]
    NotAServer(String),
    /// The disk cannot be opened.
    #[error("cannot open the disk {path}: {source}")]
    Disk {
        /// The path of the disk.
        path: String,
        /// The underlying error.
        source: io::Error,
    },
    /// The disk is damaged or keeps failing.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The recovered state is inconsistent.
    #[error("storage damaged: {0}")]
    Rejected(#[from] RestoreError),
    /// Listening or polling failed.
    #[error("network error: {0}")]
    Network(#[from] io::Error),
}

/// Runs the server until a fatal error occurs.
///
/// # Errors
/// The fatal error. This function never returns `Ok`.
pub fn run(settings: &Settings) -> Result<std::convert::Infallible, ServerError> {
    let me = settings
        .me()
        .ok_or_else(|| ServerError::NotAServer(settings.name.clone()))?;
    let disk = |source| ServerError::Disk {
        path: settings.disk.display().to_string(),
        source,
    };
    let device = FileDevice::open(&settings.disk).map_err(disk)?;
    let (storage, recovered) = Storage::open(device, settings.bugs)?;
    report_recovery(&storage, recovered);
    let clock = Clock::new();
    let nodes = settings.servers.iter().map(|server| server.id).collect();
    let mut config = RaftConfig::new(me.id, nodes, settings.bugs);
    config.pre_vote = settings.pre_vote;
    let node = Node::new(config, storage.durable(), random::u64(), clock.timestamp())?;
    let network = ServerNetwork::new(me, &settings.servers)?;
    let reporter = SdkReporter::new(&me.name, storage.durable().term);
    println!(
        "raft {} on {}, bug: {}",
        me.name,
        me.address,
        settings.bugs.name()
    );
    lifecycle::setup_complete(&json!({ "server": me.name, "bug": settings.bugs.name() }));
    RaftServer {
        node,
        storage,
        network,
        clock,
        reporter,
        flush_at: 0,
    }
    .serve(settings)
}

fn report_recovery<D: Device>(storage: &Storage<D>, recovered: RecoveryReport) {
    let durable = storage.durable();
    always!(durable.last_index() >= durable.snapshot.index, "what is recovered hangs together", {
        "last": durable.last_index(), "snapshot": durable.snapshot.index
    });
    sometimes!(!recovered.blank, "a server restarts with what is on its disk", {
        "term": durable.term, "last": durable.last_index(), "repaired": recovered.repaired
    });
    let details = json!({
        "blank": recovered.blank, "blocks": recovered.blocks, "repaired": recovered.repaired,
        "dropped": recovered.dropped, "term": durable.term, "last": durable.last_index(),
    });
    println!("raft: recovered {details}");
    lifecycle::send_event("recovered", &details);
}

struct RaftServer {
    node: Node,
    storage: Storage<FileDevice>,
    network: ServerNetwork,
    clock: Clock,
    reporter: SdkReporter,
    /// The time of the next flush under [`Bug::AckBeforeFsync`].
    flush_at: u64,
}

impl RaftServer {
    fn serve(mut self, settings: &Settings) -> Result<std::convert::Infallible, ServerError> {
        let mut incoming = Vec::new();
        loop {
            let now = self.clock.steady();
            let mut wake_at = self.node.deadline().min(self.network.deadline());
            if settings.bugs.has(Bug::AckBeforeFsync) {
                wake_at = wake_at.min(self.flush_at);
            }
            let wait = Duration::from_nanos(wake_at.saturating_sub(now));
            self.network.wait(wait, &mut incoming)?;
            let mut output = NodeOutput::default();
            for Incoming { from, message } in incoming.drain(..) {
                let input = match from {
                    network::Sender::Server(from) => NodeInput::Message {
                        from,
                        message: match message {
                            network::Payload::Message(message) => message,
                            network::Payload::Request(_) => continue,
                        },
                    },
                    network::Sender::Client(token) => match message {
                        network::Payload::Request(request) => NodeInput::Request { token, request },
                        network::Payload::Message(_) => continue,
                    },
                };
                output.join(self.node.step(self.clock.timestamp(), input));
            }
            if self.clock.steady() >= self.node.deadline() {
                output.join(self.node.step(self.clock.timestamp(), NodeInput::Tick));
            }
            self.apply_output(output)?;
            let now = self.clock.steady();
            self.network.maintain(now);
            if settings.bugs.has(Bug::AckBeforeFsync) && now >= self.flush_at {
                self.storage.flush_leftovers()?;
                self.flush_at = now + FLUSH_EVERY;
            }
        }
    }

    /// Persists the records, and then sends the messages and replies that depend on them.
    fn apply_output(&mut self, output: NodeOutput) -> Result<(), ServerError> {
        let troubles = self.storage.troubles();
        let generation = self.storage.generation();
        self.storage.persist(&output.records)?;
        self.reporter
            .report_disk_faults(troubles, self.storage.troubles());
        if self.storage.generation() != generation {
            lifecycle::send_event(
                "generation",
                &json!({ "number": self.storage.generation() }),
            );
        }
        self.reporter.report(output.notes, self.clock.steady());
        for (to, message) in output.messages {
            self.network.send(to, message);
        }
        for (token, reply) in output.replies {
            self.network.reply(token, reply);
        }
        Ok(())
    }
}
