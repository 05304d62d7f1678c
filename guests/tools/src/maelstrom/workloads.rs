//! Maelstrom's workloads: the requests that clients send, and the checks on the replies.
//!
//! <https://github.com/jepsen-io/maelstrom/blob/main/doc/workloads.md>

use std::collections::BTreeSet;
use std::convert::identity;
use std::sync::mpsc;
use std::{io, thread};

use chaosrun_protocol::setup::REGISTERS_EVENT;
use chaosrun_protocol::{Assertion, Kind, Message, OpKind, Operation, Site};
use chaosrun_sdk::__private::send;
use chaosrun_sdk::lifecycle::setup_complete;
use chaosrun_sdk::random;
use chaosrun_sdk::serde_json::{Value as Json, json};

use super::clients::{MaelstromClient, RequestError};
use super::services::{self, KEY_DOES_NOT_EXIST};
use super::transport::{Endpoint, SERVICE_PORT};

/// The number of concurrent clients of `lin-kv`.
const CLIENTS: u16 = 4;
/// The number of keys that the `lin-kv` clients use.
const KEYS: u64 = 3;
/// How many updates are sent between two reads of all nodes.
const BATCH: usize = 5;
/// The most missing values that the report of a read lists.
const MAX_MISSING: usize = 10;

/// The kind and the message of an assertion. Scenarios refer to the messages, so they cannot change.
type AssertionSpec = (Kind, &'static str);

const ECHO: AssertionSpec = (Kind::Always, "an echo is what was sent");
const NEW: AssertionSpec = (Kind::Always, "an id is a new one");
const SENT: AssertionSpec = (Kind::Always, "nodes have only what was sent");
const SHARED: AssertionSpec = (Kind::Reachable, "all nodes have all that was taken");

/// Runs the services and the clients of a workload forever. Returns an exit code if they cannot
/// start.
pub fn run(workload: &str, nodes: &str) -> i32 {
    let (asserted, clients, body): (&[AssertionSpec], u16, fn(&mut MaelstromClient)) =
        match workload {
            "echo" => (&[ECHO], 1, echo),
            "unique-ids" => (&[NEW], 1, unique_ids),
            "broadcast" => (&[SENT, SHARED], 1, |client| {
                set(client, ["broadcast", "message", "messages"]);
            }),
            "g-set" => (&[SENT, SHARED], 1, |client| {
                set(client, ["add", "element", "value"]);
            }),
            "g-counter" => (&[SHARED], 1, |client| counter(client, &[1, 2, 3, 4])),
            "pn-counter" => (&[SHARED], 1, |client| {
                counter(client, &[-4, -3, -1, 1, 2, 5])
            }),
            "lin-kv" => (&[], CLIENTS, registers),
            _ => {
                eprintln!(
                    "chaosrun-guest: unknown workload `{workload}`; expected echo, unique-ids, broadcast, \
                 g-set, g-counter, pn-counter or lin-kv"
                );
                return 2;
            }
        };
    // Without the catalog, nodes that never reply would have no assertion to fail.
    let sites = asserted.iter().copied().map(site).collect();
    send(Message::Catalog { sites });
    if let Err(error) = start(workload, nodes, clients, body) {
        eprintln!("chaosrun-guest: {error}");
    }
    1
}

fn start(
    workload: &str,
    nodes: &str,
    clients: u16,
    body: fn(&mut MaelstromClient),
) -> io::Result<()> {
    let (sender, inbox) = mpsc::channel();
    let endpoint = Endpoint::bind(SERVICE_PORT, sender, identity)?;
    let clients = (1..=clients).map(|number| MaelstromClient::new(number, workload, nodes));
    let mut clients = clients.collect::<io::Result<Vec<_>>>()?;
    thread::scope(|scope| {
        scope.spawn(move || services::serve(endpoint, &inbox, workload));
        // Faults begin when every machine is ready, so they never hit the set-up.
        clients[0].await_nodes();
        setup_complete(&());
        for client in &mut clients {
            scope.spawn(move || body(client));
        }
    });
    Ok(())
}

fn site((kind, message): AssertionSpec) -> Site {
    Site {
        kind,
        message: message.into(),
        file: "maelstrom".into(),
        module: String::new(),
        line: 0,
        column: 0,
    }
}

fn assert(asserted: AssertionSpec, condition: bool, details: &Json) {
    send(Message::Assert(Assertion {
        site: site(asserted),
        condition,
        details: details.to_string(),
    }));
}

fn echo(client: &mut MaelstromClient) {
    loop {
        let echo = json!(format!("echo {}", random::below(1 << 20)));
        if let Ok(reply) = client.request_any(json!({ "type": "echo", "echo": echo })) {
            assert(ECHO, reply["echo"] == echo, &reply);
        }
    }
}

fn unique_ids(client: &mut MaelstromClient) {
    let mut known = BTreeSet::new();
    loop {
        if let Ok(reply) = client.request_any(json!({ "type": "generate" })) {
            assert(NEW, known.insert(reply["id"].to_string()), &reply);
        }
    }
}

/// Reports how far each node has caught up with the acknowledged updates.
///
/// Only the host knows when faults and the run end, so it decides whether updates are lost; see
/// `property::replication` in chaosrun-judge for the events.
struct ReplicationTracker {
    /// For each node, the length of the prefix of acknowledged updates that its last read
    /// contained.
    present: Vec<usize>,
    /// The number of updates that all nodes must have for [`SHARED`] to be reached again.
    target: usize,
}

impl ReplicationTracker {
    fn start(client: &mut MaelstromClient) -> Self {
        client.adapts_timeout = true;
        let nodes: Vec<&str> = client.nodes.iter().map(|(name, _)| name.as_str()).collect();
        event("chaosrun.replicas", &json!({ "nodes": nodes }));
        Self {
            present: vec![0; nodes.len()],
            target: 1,
        }
    }

    /// Reports a read that had the first `present` of `acknowledged` updates.
    fn read(
        &mut self,
        client: &MaelstromClient,
        node: usize,
        present: usize,
        acknowledged: usize,
        seen: &Json,
    ) {
        let details = json!({
            "node": client.nodes[node].0, "acknowledged": acknowledged, "present": present, "seen": seen
        });
        event("chaosrun.replica-read", &details);
        self.present[node] = present;
        if self.all_have(self.target) {
            assert(SHARED, true, &json!({ "taken": self.target }));
            self.target = acknowledged.max(self.target + 1);
        }
    }

    fn all_have(&self, updates: usize) -> bool {
        self.present.iter().all(|present| *present >= updates)
    }
}

fn event(name: &str, details: &Json) {
    send(Message::Event {
        name: name.into(),
        details: details.to_string(),
    });
}

/// Adds values to a replicated set. The names are those of the request, of its value, and of the list in
/// the reply to `read`.
fn set(client: &mut MaelstromClient, [add, element, elements]: [&str; 3]) {
    let mut replication = ReplicationTracker::start(client);
    let (mut sent, mut acknowledged) = (0_u64, Vec::new());
    loop {
        for _ in 0..BATCH {
            sent += 1;
            if client
                .request_any(json!({ "type": add, element: sent }))
                .is_ok()
            {
                acknowledged.push(sent);
            }
        }
        for node in 0..client.nodes.len() {
            let Ok(reply) = client.request(node, json!({ "type": "read" })) else {
                continue;
            };
            // Some languages write an empty list as null.
            let list = reply[elements].as_array().map_or(&[][..], Vec::as_slice);
            let was_sent = |value: &&Json| {
                value
                    .as_u64()
                    .is_some_and(|value| (1..=sent).contains(&value))
            };
            let unexpected = list.iter().find(|value| !was_sent(value));
            let details = json!({ "node": client.nodes[node].0, "unexpected": unexpected });
            assert(SENT, unexpected.is_none(), &details);
            let values: BTreeSet<u64> = list.iter().filter_map(Json::as_u64).collect();
            let present = acknowledged
                .iter()
                .take_while(|value| values.contains(value))
                .count();
            let missing = acknowledged[present..]
                .iter()
                .filter(|value| !values.contains(value));
            let seen = json!({ "missing": missing.take(MAX_MISSING).collect::<Vec<_>>() });
            replication.read(client, node, present, acknowledged.len(), &seen);
        }
    }
}

/// Adds to a replicated counter. Later updates would hide a lost one in the sum, so each batch waits until
/// all nodes have caught up.
fn counter(client: &mut MaelstromClient, deltas: &[i64]) {
    let mut replication = ReplicationTracker::start(client);
    // Each indefinite update may or may not be part of the sum.
    let (mut sums, mut acknowledged) = (BTreeSet::from([0_i64]), 0_usize);
    loop {
        let before = acknowledged;
        for _ in 0..BATCH {
            let delta = random::choice(deltas).copied().unwrap_or(1);
            let added: BTreeSet<i64> = sums.iter().map(|sum| sum + delta).collect();
            match client.request_any(json!({ "type": "add", "delta": delta })) {
                Ok(_) => (sums, acknowledged) = (added, acknowledged + 1),
                Err(RequestError::Indefinite) => sums.extend(added),
                Err(RequestError::Definite(_)) => {}
            }
        }
        loop {
            for node in 0..client.nodes.len() {
                let Ok(reply) = client.request(node, json!({ "type": "read" })) else {
                    continue;
                };
                let value = reply["value"].as_i64();
                let present = match value.is_some_and(|value| sums.contains(&value)) {
                    true => acknowledged,
                    false => before.min(acknowledged.saturating_sub(1)),
                };
                let seen =
                    json!({ "value": value, "lowest": sums.first(), "highest": sums.last() });
                replication.read(client, node, present, acknowledged, &seen);
            }
            if replication.all_have(acknowledged) {
                break;
            }
        }
    }
}

/// Reads, writes and compares registers, and records the history `lin-kv`.
fn registers(client: &mut MaelstromClient) {
    event(REGISTERS_EVENT, &json!({ "history": "lin-kv" }));
    let mut process = u64::from(client.number);
    loop {
        let key = random::below(KEYS);
        let (from, to) = (random::below(5), random::below(5));
        let (f, value, mut body) = match random::below(3) {
            0 => ("read", Json::Null, json!({})),
            1 => ("write", json!(to), json!({ "value": to })),
            _ => ("cas", json!([from, to]), json!({ "from": from, "to": to })),
        };
        body["type"] = f.into();
        body["key"] = key.into();
        let record = |op: OpKind, value: &Json| {
            send(Message::History(Operation {
                history: "lin-kv".into(),
                process,
                op,
                f: f.into(),
                key: Some(key.to_string()),
                value: value.to_string(),
            }));
        };
        record(OpKind::Invoke, &value);
        match client.request_any(body) {
            Ok(reply) if f == "read" => record(OpKind::Ok, &reply["value"]),
            Ok(_) => record(OpKind::Ok, &value),
            Err(RequestError::Definite(KEY_DOES_NOT_EXIST)) if f == "read" => {
                record(OpKind::Ok, &Json::Null)
            }
            Err(RequestError::Definite(_)) => record(OpKind::Fail, &value),
            Err(RequestError::Indefinite) => {
                record(OpKind::Info, &value);
                // The operation stays open forever, so the client continues as a new process.
                process += u64::from(CLIENTS);
            }
        }
    }
}
