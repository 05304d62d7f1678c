//! A client of Maelstrom nodes, which has one request outstanding at a time.

use std::collections::BTreeSet;
use std::convert::identity;
use std::io;
use std::net::SocketAddr;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use chaosrun_sdk::random;
use chaosrun_sdk::serde_json::{Value as Json, json};

use super::GREETING_INTERVAL;
use super::transport::{self, Endpoint, NODE_PORT, ReceivedMessage, SERVICE_PORT};

/// How long a client waits for a reply.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The shortest timeout of a client that adapts it.
const MIN_TIMEOUT: Duration = Duration::from_millis(100);
/// The error codes that the protocol calls definite. All others, custom codes included, are indefinite.
const DEFINITE: [u64; 9] = [1, 10, 11, 12, 14, 20, 21, 22, 30];

/// Why a request did not succeed.
#[derive(Debug, PartialEq, Eq)]
pub enum RequestError {
    /// The request did not and will not take effect. Contains the error code.
    Definite(u64),
    /// The request may have taken effect, or may do so later.
    Indefinite,
}

/// One client process of a Maelstrom workload.
pub struct MaelstromClient {
    /// The `N` in the client's name `cN`, starting at 1.
    pub number: u16,
    /// The nodes, with the addresses of their relays.
    pub nodes: Vec<(String, SocketAddr)>,
    /// Whether to give up after a few times the slowest reply so far, so that a lost message does not
    /// leave the nodes unobserved for a whole timeout.
    pub adapts_timeout: bool,
    slowest_reply: Option<Duration>,
    workload: String,
    endpoint: Endpoint,
    inbox: Receiver<ReceivedMessage>,
    last_id: u64,
}

impl MaelstromClient {
    /// Opens a client of the comma-separated `nodes`.
    pub fn new(number: u16, workload: &str, nodes: &str) -> io::Result<Self> {
        let hosts = transport::hosts()?;
        let resolve = |name: &str| match hosts.get(name) {
            Some(address) => Ok((name.to_owned(), SocketAddr::new(*address, NODE_PORT))),
            None => Err(io::Error::other(format!("there is no node named `{name}`"))),
        };
        let (sender, inbox) = mpsc::channel();
        Ok(Self {
            number,
            nodes: nodes.split(',').map(resolve).collect::<io::Result<_>>()?,
            adapts_timeout: false,
            slowest_reply: None,
            workload: workload.to_owned(),
            endpoint: Endpoint::bind(SERVICE_PORT + number, sender, identity)?,
            inbox,
            last_id: 0,
        })
    }

    /// Waits until every node has finished its set-up.
    pub fn await_nodes(&mut self) {
        let probe = json!({ "workload": self.workload }).to_string();
        let mut waiting: BTreeSet<_> = self.nodes.iter().cloned().collect();
        while !waiting.is_empty() {
            for (_, address) in &waiting {
                self.endpoint.send(*address, probe.clone());
            }
            while !waiting.is_empty()
                && let Ok(reply) = self.inbox.recv_timeout(GREETING_INTERVAL)
            {
                waiting.retain(|(name, address)| {
                    *address != reply.from && reply.message["ready"] != **name
                });
            }
        }
    }

    /// Sends a request to a random node, and returns the body of the reply.
    pub fn request_any(&mut self, body: Json) -> Result<Json, RequestError> {
        self.request(random::below(self.nodes.len() as u64) as usize, body)
    }

    /// Sends a request to the node with this index, and returns the body of the reply.
    pub fn request(&mut self, node: usize, mut body: Json) -> Result<Json, RequestError> {
        std::thread::sleep(Duration::from_millis(1 + random::below(20)));
        self.last_id += 1;
        body["msg_id"] = self.last_id.into();
        let (name, address) = &self.nodes[node];
        let src = format!("c{}", self.number);
        let request = json!({ "src": src, "dest": name, "body": body, "workload": self.workload });
        self.endpoint.send(*address, request.to_string());
        let timeout = match self.slowest_reply.filter(|_| self.adapts_timeout) {
            Some(slowest) => (slowest * 4).clamp(MIN_TIMEOUT, TIMEOUT),
            None => TIMEOUT,
        };
        let sent = Instant::now();
        loop {
            let reply = self
                .inbox
                .recv_timeout(timeout.saturating_sub(sent.elapsed()));
            let reply = reply.map_err(|_| RequestError::Indefinite)?.message["body"].take();
            if reply["in_reply_to"] == self.last_id {
                self.slowest_reply = self.slowest_reply.max(Some(sent.elapsed()));
                return outcome(body["type"].as_str().unwrap_or_default(), reply);
            }
            if reply["in_reply_to"].is_u64() {
                // The reply to an earlier request: the client gave up too soon.
                self.slowest_reply = self.slowest_reply.max(Some(timeout));
            }
        }
    }
}

/// Interprets the reply to a request of this type.
fn outcome(request: &str, reply: Json) -> Result<Json, RequestError> {
    if reply["type"] == "error" {
        let code = reply["code"]
            .as_u64()
            .filter(|code| DEFINITE.contains(code));
        return Err(code.map_or(RequestError::Indefinite, RequestError::Definite));
    }
    if reply["type"] != format!("{request}_ok") {
        eprintln!("chaosrun-guest: expected `{request}_ok` or `error`, found {reply}");
        return Err(RequestError::Indefinite);
    }
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_protocols_definite_codes_are_definite() {
        let error = |code: Json| outcome("write", json!({ "type": "error", "code": code }));
        for code in [1, 10, 11, 12, 14, 20, 21, 22, 30] {
            assert_eq!(error(json!(code)), Err(RequestError::Definite(code)));
        }
        for code in [
            json!(0),
            json!(13),
            json!(15),
            json!(999),
            json!(1000),
            json!("11"),
            Json::Null,
        ] {
            assert_eq!(error(code), Err(RequestError::Indefinite));
        }
    }

    #[test]
    fn a_reply_of_another_type_is_no_acknowledgement() {
        assert!(outcome("write", json!({ "type": "write_ok" })).is_ok());
        let other = outcome("write", json!({ "type": "read_ok" }));
        assert_eq!(other, Err(RequestError::Indefinite));
    }
}
