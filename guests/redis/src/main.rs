//! A client that tests an unmodified Redis server under faults. It reads and writes keys and
//! records the operations as the history `redis`. Each value is written only once, so that a read
//! identifies the write that it saw.
//!
//! ```text
//! chaosrun-redis ADDRESS:PORT
//! ```

mod resp;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::Duration;

use chaosrun_sdk::{
    assert_always, assert_reachable, assert_sometimes, history, lifecycle, publish, random,
};
use serde_json::json;

use resp::{CallError, RespConnection, RespReply};

/// The history's name.
const HISTORY: &str = "redis";

/// The number of keys.
const KEYS: u64 = 5;

/// The delay between operations.
const PAUSE: Duration = Duration::from_millis(20);

/// The delay before the next connection attempt.
const RETRY: Duration = Duration::from_millis(200);

/// The outcome of a command.
#[derive(Debug, PartialEq, Eq)]
enum Completion {
    /// The server executed the command and replied.
    Done(RespReply),
    /// The server did not execute the command and never will.
    NotDone,
    /// The command may or may not have been executed.
    Unknown,
}

struct RedisClient {
    server: SocketAddr,
    connection: Option<RespConnection>,
    /// The process ID under which operations are recorded in the history.
    process: u64,
    /// The last value that was written.
    value: u64,
    /// The last acknowledged value of each key.
    acknowledged: [Option<u64>; KEYS as usize],
    /// The unacknowledged writes of each key. They can still take effect, even after later writes,
    /// because the kernel keeps sending on a connection that the client has abandoned.
    uncertain: [BTreeSet<u64>; KEYS as usize],
    lost_connections: u64,
    answers: u64,
}

fn main() -> ExitCode {
    let argument = std::env::args().nth(1).unwrap_or_default();
    let Ok(server) = argument.parse() else {
        eprintln!("usage: chaosrun-redis ADDRESS:PORT, not {argument:?}");
        return ExitCode::from(2);
    };
    let mut client = RedisClient::new(server);
    while !client.responds_to_ping() {
        sleep(RETRY);
    }
    println!("client ready");
    lifecycle::setup_complete(&json!({ "server": argument }));
    loop {
        client.step();
        sleep(PAUSE);
    }
}

impl RedisClient {
    fn new(server: SocketAddr) -> Self {
        Self {
            server,
            connection: None,
            process: 0,
            value: 0,
            acknowledged: [None; KEYS as usize],
            uncertain: std::array::from_fn(|_| BTreeSet::new()),
            lost_connections: 0,
            answers: 0,
        }
    }

    /// Whether the server replies to `PING`.
    fn responds_to_ping(&mut self) -> bool {
        matches!(self.call(&["PING"]), Completion::Done(RespReply::Status(text)) if text == "PONG")
    }

    /// Reads or writes a random key.
    fn step(&mut self) {
        let key = random::below(KEYS);
        if random::below(2) == 0 {
            self.write(key);
        } else {
            self.read(key);
        }
    }

    fn write(&mut self, number: u64) {
        self.value += 1;
        let (key, value) = (format!("k{number}"), self.value);
        history::invoke(HISTORY, self.process, "write", Some(&key), &value);
        match self.call(&["SET", &key, &value.to_string()]) {
            Completion::Done(RespReply::Status(_)) => {
                history::ok(HISTORY, self.process, "write", Some(&key), &value);
                self.acknowledged[number as usize] = Some(value);
                self.answered();
            }
            Completion::Done(_) | Completion::NotDone => {
                history::fail(HISTORY, self.process, "write", Some(&key), &value);
            }
            Completion::Unknown => {
                history::info(HISTORY, self.process, "write", Some(&key), &value);
                self.uncertain[number as usize].insert(value);
                // The write can still take effect at any time, so continue as a new process.
                self.process += 1;
            }
        }
    }

    fn read(&mut self, number: u64) {
        let key = format!("k{number}");
        history::invoke(HISTORY, self.process, "read", Some(&key), &());
        let value = match self.call(&["GET", &key]) {
            Completion::Done(RespReply::Text(text)) => text.parse().ok(),
            Completion::Done(RespReply::Nil) => None,
            // A read without a reply has no effect, so it can be recorded as failed.
            _ => return history::fail(HISTORY, self.process, "read", Some(&key), &()),
        };
        history::ok(HISTORY, self.process, "read", Some(&key), &value);
        let expected = self.acknowledged[number as usize];
        let uncertain = &self.uncertain[number as usize];
        assert_always!(
            value == expected || value.is_some_and(|value| uncertain.contains(&value)),
            "what was acknowledged is there",
            &json!({ "key": key, "value": value, "acknowledged": expected })
        );
        assert_sometimes!(
            expected.is_some() && self.lost_connections > 0,
            "a value outlives a lost connection"
        );
        self.answered();
    }

    fn answered(&mut self) {
        self.answers += 1;
        publish("answers", self.answers);
    }

    /// Sends a command and waits for the reply, connecting first if necessary.
    fn call(&mut self, command: &[&str]) -> Completion {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            None => match RespConnection::open(self.server) {
                Ok(connection) => self.connection.insert(connection),
                Err(_) => {
                    assert_reachable!("the server cannot be reached");
                    sleep(RETRY);
                    return Completion::NotDone;
                }
            },
        };
        match connection.call(command) {
            // While Redis loads its data file, it rejects every command with LOADING.
            Ok(RespReply::Error(_)) => Completion::NotDone,
            Ok(reply) => Completion::Done(reply),
            Err(failure) => {
                assert_reachable!("a connection is lost");
                self.connection = None;
                self.lost_connections += 1;
                match failure {
                    CallError::NotSent => Completion::NotDone,
                    CallError::NoReply => Completion::Unknown,
                }
            }
        }
    }
}
