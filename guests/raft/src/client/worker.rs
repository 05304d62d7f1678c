//! A client worker, which runs operations sequentially and retries each until it completes or times
//! out.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Duration;

use chaosrun_sdk::{history, publish, random};
use serde_json::{Value, json};

use super::ClientState;
use super::connection::ClientConnection;
use super::values::{bytes_of, number_of};
use crate::clock::Clock;
use crate::protocol::{Op, Outcome, Reply, Request};
use crate::sdk::{always, sometimes};
use crate::settings::{ServerAddress, Settings};

/// The name of the history.
const HISTORY: &str = "kv";
/// How long an operation is retried, in nanoseconds.
const GIVE_UP_AFTER: u64 = 1_500_000_000;
/// The number of keys.
const KEYS: u64 = 3;
/// The distance between the ranges of process IDs, and of values, that different workers use.
const WORKER_STRIDE: u64 = 1_000_000;

/// The state of one worker thread.
#[derive(Debug)]
pub struct ClientWorker {
    servers: Vec<ServerAddress>,
    pause: u64,
    /// The index of the server that gets the next request.
    target: usize,
    link: Option<ClientConnection>,
    clock: Clock,
    shared: Arc<ClientState>,
    /// The process ID under which operations are recorded in the history.
    process: u64,
    session: u64,
    sequence: u64,
    /// The next value to write.
    next: u64,
    /// The last value seen for each key, which a compare-and-set uses as its expected value.
    seen: [Option<u64>; KEYS as usize],
}

/// How an operation completed.
enum Completion {
    /// The operation took effect with this outcome.
    Done(Outcome),
    /// The operation did not take effect and never will.
    NotDone,
    /// The operation may or may not take effect.
    Unknown,
}

impl ClientWorker {
    /// Creates worker `number`. `incarnation` distinguishes this start of the client from earlier
    /// ones.
    pub fn new(
        settings: &Settings,
        number: u64,
        incarnation: u64,
        shared: Arc<ClientState>,
    ) -> ClientWorker {
        ClientWorker {
            servers: settings.servers.clone(),
            pause: settings.pause,
            target: number as usize % settings.servers.len(),
            link: None,
            clock: Clock::new(),
            shared,
            process: number * WORKER_STRIDE,
            session: random::u64(),
            sequence: 0,
            next: (incarnation << 32) + number * WORKER_STRIDE + 1,
            seen: [None; KEYS as usize],
        }
    }

    /// Runs operations forever.
    pub fn work(mut self) {
        loop {
            self.operate();
            thread::sleep(Duration::from_millis(1 + random::below(self.pause)));
        }
    }

    /// Runs one operation. One in four starts at a random server, as behind a load balancer,
    /// because a client that only talks to the newest leader never exposes a deposed one.
    fn operate(&mut self) {
        if random::below(4) == 0 {
            self.target = random::below(self.servers.len() as u64) as usize;
            self.link = None;
        }
        let number = random::below(KEYS) as usize;
        let key = format!("k{number}");
        let value = self.next;
        match (random::below(100), self.seen[number]) {
            (0..45, _) => self.read(number, &key),
            (45..65, Some(expected)) => {
                self.next += 1;
                self.cas(number, &key, expected, value);
            }
            _ => {
                self.next += 1;
                self.write(number, &key, value);
            }
        }
    }

    fn read(&mut self, number: usize, key: &str) {
        history::invoke(HISTORY, self.process, "read", Some(key), &Value::Null);
        match self.perform(Op::Get {
            key: key.to_owned(),
        }) {
            Completion::Done(Outcome::Value(bytes)) => {
                let value = bytes.as_deref().map(number_of);
                always!(value != Some(None), "a value is read as it was written", {
                    "key": key, "bytes": bytes.as_ref().map_or(0, Vec::len)
                });
                self.seen[number] = value.flatten();
                let value = value.map(|value| json!(value.unwrap_or(u64::MAX >> 12)));
                history::ok(HISTORY, self.process, "read", Some(key), &value);
                self.answered();
            }
            // A read without a reply has no effect, so it can be recorded as failed.
            _ => history::fail(HISTORY, self.process, "read", Some(key), &Value::Null),
        }
    }

    fn write(&mut self, number: usize, key: &str, value: u64) {
        history::invoke(HISTORY, self.process, "write", Some(key), &value);
        let op = Op::Put {
            key: key.to_owned(),
            value: bytes_of(value),
        };
        let end = self.perform(op);
        if matches!(end, Completion::Done(Outcome::Written)) {
            self.seen[number] = Some(value);
        }
        self.record(end, "write", key, &json!(value));
    }

    fn cas(&mut self, number: usize, key: &str, expected: u64, value: u64) {
        let both = json!([expected, value]);
        history::invoke(HISTORY, self.process, "cas", Some(key), &both);
        let expect = Some(bytes_of(expected));
        let op = Op::Cas {
            key: key.to_owned(),
            expect,
            value: bytes_of(value),
        };
        let end = self.perform(op);
        if let Completion::Done(outcome) = &end {
            let swapped = *outcome == Outcome::Written;
            sometimes!(swapped, "a compare-and-set finds what it expects", { "key": key });
            sometimes!(!swapped, "a compare-and-set finds something else", { "key": key });
            self.seen[number] = swapped.then_some(value);
        }
        self.record(end, "cas", key, &both);
    }

    fn record(&mut self, end: Completion, f: &str, key: &str, value: &Value) {
        match end {
            Completion::Done(Outcome::Written) => {
                history::ok(HISTORY, self.process, f, Some(key), value);
                self.answered();
            }
            Completion::Done(_) => {
                history::fail(HISTORY, self.process, f, Some(key), value);
                self.answered();
            }
            Completion::NotDone => history::fail(HISTORY, self.process, f, Some(key), value),
            Completion::Unknown => {
                history::info(HISTORY, self.process, f, Some(key), value);
                // The operation stays open forever, so the worker continues as a new process.
                self.process += 1;
                self.session = random::u64();
                self.sequence = 0;
            }
        }
    }

    fn answered(&self) {
        self.shared.ready("a server answers");
        publish("operations", self.shared.answered.fetch_add(1, Relaxed) + 1);
    }

    /// Tries the servers in turn until one completes the operation or the time limit expires.
    fn perform(&mut self, op: Op) -> Completion {
        self.sequence += 1;
        let request = Request {
            session: self.session,
            sequence: self.sequence,
            op,
        };
        let give_up_at = self.clock.steady() + GIVE_UP_AFTER;
        let mut may_have_happened = false;
        let mut tries = 0;
        while self.clock.steady() < give_up_at {
            tries += 1;
            match self.call(&request) {
                CallResult::Replied(Reply::Done(outcome)) => {
                    sometimes!(tries > 1, "an operation succeeds when it is tried again", {
                        "tries": tries
                    });
                    return Completion::Done(outcome);
                }
                CallResult::Replied(Reply::NotLeader(Some(leader))) => self.redirect_to(leader),
                CallResult::Replied(Reply::Refused) if !may_have_happened => {
                    return Completion::NotDone;
                }
                CallResult::Replied(Reply::Unknown) | CallResult::NoReply => {
                    may_have_happened = true;
                    self.try_next_server();
                }
                CallResult::Replied(_) | CallResult::NotConnected => self.try_next_server(),
            }
        }
        if may_have_happened {
            Completion::Unknown
        } else {
            Completion::NotDone
        }
    }

    fn redirect_to(&mut self, leader: u64) {
        let found = self.servers.iter().position(|server| server.id == leader);
        match found {
            Some(target) if target != self.target => {
                self.target = target;
                self.link = None;
            }
            _ => self.try_next_server(),
        }
    }

    /// Switches to the next server, after a short delay in which a leader may be elected.
    fn try_next_server(&mut self) {
        thread::sleep(Duration::from_millis(20));
        self.target = (self.target + 1) % self.servers.len();
        self.link = None;
    }

    fn call(&mut self, request: &Request) -> CallResult {
        if self.link.is_none() {
            self.link = ClientConnection::connect(self.servers[self.target].address).ok();
        }
        let Some(link) = &mut self.link else {
            return CallResult::NotConnected;
        };
        match link.call(request) {
            Ok(reply) => CallResult::Replied(reply),
            Err(_) => {
                self.link = None;
                CallResult::NoReply
            }
        }
    }
}

/// The result of sending a request to one server.
enum CallResult {
    /// The server replied.
    Replied(Reply),
    /// The request was sent, but no reply arrived.
    NoReply,
    /// The connection failed, so the request was not sent.
    NotConnected,
}
