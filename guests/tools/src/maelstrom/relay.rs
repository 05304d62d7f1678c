//! The relay, which routes one node's messages and performs Maelstrom's set-up for it.
//!
//! In Maelstrom, every node and service can receive from the start, and no client sends a request
//! before `init` and `topology` are answered. In chaosrun, machines boot at different times and
//! nodes restart, so the relay holds messages back until their receiver is ready.
//!
//! Besides Maelstrom's messages, which have a `body`, machines exchange these:
//!
//! | message | meaning |
//! |---|---|
//! | `{"hello": NODE}` | a relay asks whether the peer is listening |
//! | `{"welcome": NAME}` | the reply of a relay or of the services |
//! | `{"workload": NAME}` | a client asks whether the node is set up; its requests have this field too |
//! | `{"ready": NODE}` | the reply, once the node is set up |

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use chaosrun_sdk::serde_json::{self, Value as Json, json};

use super::services;
use super::transport::{Hosts, NODE_PORT, ReceivedMessage, SERVICE_PORT};

/// The client that sends `init` and `topology`.
const SETUP_CLIENT: &str = "c0";
/// How many bytes are held for a machine that has not answered yet. Further messages are lost.
const MAX_HELD_BYTES: usize = 8 << 20;

/// An effect that the relay's main loop must perform.
#[derive(Debug, PartialEq, Eq)]
pub enum RelayAction {
    /// Write a line to the node.
    Deliver(String),
    /// Send a message over the network.
    Send(SocketAddr, String),
    /// Report that the node has answered `init`.
    Initialized,
    /// Write to the console.
    Warn(String),
}

/// The phase of the node's set-up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SetupPhase {
    AwaitingInit,
    /// Whether a topology follows depends on the workload, which only the clients know.
    AwaitingWorkload,
    AwaitingTopology,
    Done,
}

/// A machine that the relay sends messages to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Peer {
    Node(String),
    Clients,
}

/// Messages that wait for a machine to answer a greeting, with their ports.
#[derive(Debug, Default)]
struct PendingMessages {
    messages: Vec<(u16, String)>,
    bytes: usize,
}

/// The relay of one node.
#[derive(Debug)]
pub struct Relay {
    name: String,
    nodes: Vec<String>,
    hosts: Hosts,
    setup: SetupPhase,
    workload: Option<String>,
    /// The machines that are known to listen.
    listening: BTreeMap<Peer, IpAddr>,
    held: BTreeMap<Peer, PendingMessages>,
    /// Client requests that are held until the set-up is done.
    requests: Vec<String>,
    actions: Vec<RelayAction>,
}

impl Relay {
    /// Starts the set-up of the node `name`, which is one of `nodes`.
    pub fn new(name: &str, nodes: Vec<String>, hosts: Hosts) -> Self {
        let init = json!({ "type": "init", "msg_id": 1, "node_id": name, "node_ids": nodes });
        let mut relay = Self {
            name: name.to_owned(),
            nodes,
            hosts,
            setup: SetupPhase::AwaitingInit,
            workload: None,
            listening: BTreeMap::new(),
            held: BTreeMap::new(),
            requests: Vec::new(),
            actions: Vec::new(),
        };
        relay.deliver(SETUP_CLIENT, &init);
        for node in relay.nodes.clone() {
            relay.greet_machine(&Peer::Node(node));
        }
        relay.greet_machine(&Peer::Clients);
        relay
    }

    /// Takes the pending actions, in order.
    pub fn take_actions(&mut self) -> Vec<RelayAction> {
        std::mem::take(&mut self.actions)
    }

    /// Whether messages wait for a machine, so that [`Relay::greet`] has to be called regularly.
    pub fn is_waiting(&self) -> bool {
        !self.held.is_empty()
    }

    /// Greets the machines that messages wait for.
    pub fn greet(&mut self) {
        for machine in self.held.keys().cloned().collect::<Vec<_>>() {
            self.greet_machine(&machine);
        }
    }

    fn greet_machine(&mut self, machine: &Peer) {
        let (addresses, port): (BTreeSet<&IpAddr>, _) = match machine {
            Peer::Node(name) => (self.hosts.get(name).into_iter().collect(), NODE_PORT),
            // Any machine of the cluster may have the clients.
            Peer::Clients => (self.hosts.values().collect(), SERVICE_PORT),
        };
        let hello = json!({ "hello": self.name }).to_string();
        let send =
            |address: &IpAddr| RelayAction::Send(SocketAddr::new(*address, port), hello.clone());
        self.actions.extend(addresses.into_iter().map(send));
    }

    /// Handles a message from another machine.
    pub fn on_network(&mut self, received: ReceivedMessage) {
        let ReceivedMessage {
            text,
            mut message,
            from,
        } = received;
        if let Some(node) = message["hello"]
            .as_str()
            .filter(|_| message["body"].is_null())
        {
            self.found(Peer::Node(node.to_owned()), from.ip());
            let welcome = json!({ "welcome": self.name }).to_string();
            self.actions.push(RelayAction::Send(from, welcome));
            return;
        }
        if from.port() == NODE_PORT {
            match message["welcome"]
                .as_str()
                .filter(|_| message["body"].is_null())
            {
                Some(node) => self.found(Peer::Node(node.to_owned()), from.ip()),
                None => self.actions.push(RelayAction::Deliver(text)),
            }
            return;
        }
        self.found(Peer::Clients, from.ip());
        let workload = message
            .as_object_mut()
            .and_then(|all| all.remove("workload"));
        if let Some(Json::String(workload)) = workload {
            self.workload = Some(workload);
        }
        match (from.port() == SERVICE_PORT, message["body"].is_null()) {
            (true, false) => self.actions.push(RelayAction::Deliver(text)),
            (false, false) => self.requests.push(message.to_string()),
            (false, true) if self.setup == SetupPhase::Done => {
                let ready = json!({ "ready": self.name }).to_string();
                self.actions.push(RelayAction::Send(from, ready));
            }
            (_, true) => {}
        }
        self.continue_setup();
    }

    /// Handles a line that the node wrote.
    pub fn on_output(&mut self, line: &str) {
        let message: Json = serde_json::from_str(line).unwrap_or_default();
        let (Some(dest), body @ Json::Object(_)) = (message["dest"].as_str(), &message["body"])
        else {
            self.warn(format!("not a message with `dest` and `body`: {line}"));
            return;
        };
        if dest == SETUP_CLIENT {
            self.on_setup_reply(body);
        } else if let Some((machine, port)) = self.route(dest) {
            self.send(machine, port, line.trim().to_owned());
        } else {
            let text = format!("there is no node, client or service named `{dest}`");
            if !body["msg_id"].is_null() && body["in_reply_to"].is_null() {
                let mut error = services::error(services::NODE_NOT_FOUND, &text);
                error["in_reply_to"] = body["msg_id"].clone();
                self.deliver(dest, &error);
            }
            self.warn(text);
        }
    }

    /// The peer and port for a destination name. This does not depend on earlier traffic, because a
    /// node can reply to a client whose request another node forwarded.
    fn route(&self, name: &str) -> Option<(Peer, u16)> {
        let node = || (Peer::Node(name.to_owned()), NODE_PORT);
        let is_host = self.hosts.contains_key(name);
        if is_host && self.nodes.iter().any(|node| node == name) {
            return Some(node());
        }
        if services::NAMES.contains(&name) {
            return Some((Peer::Clients, SERVICE_PORT));
        }
        let client = name
            .strip_prefix('c')
            .and_then(|number| number.parse().ok());
        match client.and_then(|number| SERVICE_PORT.checked_add(number)) {
            Some(port) => Some((Peer::Clients, port)),
            None => is_host.then(node),
        }
    }

    fn send(&mut self, machine: Peer, port: u16, text: String) {
        if let Some(address) = self.listening.get(&machine) {
            self.actions
                .push(RelayAction::Send(SocketAddr::new(*address, port), text));
            return;
        }
        let held = self.held.entry(machine).or_default();
        if held.bytes < MAX_HELD_BYTES {
            held.bytes += text.len();
            held.messages.push((port, text));
        }
    }

    fn found(&mut self, machine: Peer, address: IpAddr) {
        let held = self.held.remove(&machine).unwrap_or_default();
        self.listening.entry(machine.clone()).or_insert(address);
        for (port, text) in held.messages {
            self.send(machine.clone(), port, text);
        }
    }

    fn on_setup_reply(&mut self, body: &Json) {
        match (self.setup, body["type"].as_str()) {
            (SetupPhase::AwaitingInit, Some("init_ok")) => {
                self.setup = SetupPhase::AwaitingWorkload;
                self.actions.push(RelayAction::Initialized);
            }
            (SetupPhase::AwaitingTopology, Some("topology_ok")) => self.setup = SetupPhase::Done,
            (SetupPhase::AwaitingInit, _) => self.warn(format!("expected `init_ok`, found {body}")),
            (SetupPhase::AwaitingTopology, _) => {
                self.warn(format!("expected `topology_ok`, found {body}"));
            }
            (SetupPhase::AwaitingWorkload | SetupPhase::Done, _) => {}
        }
        self.continue_setup();
    }

    fn continue_setup(&mut self) {
        match (self.setup, self.workload.as_deref()) {
            (SetupPhase::AwaitingWorkload, Some("broadcast")) => {
                self.setup = SetupPhase::AwaitingTopology;
                let neighbors = |node| {
                    let others = self.nodes.iter().filter(|other| *other != node);
                    (node, others.collect::<Vec<_>>())
                };
                let topology: BTreeMap<_, _> = self.nodes.iter().map(neighbors).collect();
                let body = json!({ "type": "topology", "msg_id": 2, "topology": topology });
                self.deliver(SETUP_CLIENT, &body);
            }
            (SetupPhase::AwaitingWorkload, Some(_)) => self.setup = SetupPhase::Done,
            _ => {}
        }
        if self.setup == SetupPhase::Done {
            self.actions
                .extend(self.requests.drain(..).map(RelayAction::Deliver));
        }
    }

    fn deliver(&mut self, src: &str, body: &Json) {
        let message = json!({ "src": src, "dest": self.name, "body": body });
        self.actions.push(RelayAction::Deliver(message.to_string()));
    }

    fn warn(&mut self, text: String) {
        self.actions.push(RelayAction::Warn(text));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const N2: &str = "10.0.0.2:7000";
    const SERVICES: &str = "10.0.0.3:7001";
    const C1: &str = "10.0.0.3:7002";

    /// The relay of `n1`, which has sent `init` and its greetings.
    fn relay() -> Relay {
        let names = ["n1", "n2", "clients"].map(str::to_owned);
        let addresses = [1, 2, 3].map(|last| IpAddr::from([10, 0, 0, last]));
        let mut relay = Relay::new(
            "n1",
            names[..2].to_vec(),
            names.into_iter().zip(addresses).collect(),
        );
        assert_eq!(delivered(&mut relay), ["init"]);
        relay
    }

    fn receive(relay: &mut Relay, from: &str, message: &Json) {
        let received =
            ReceivedMessage::parse(message.to_string().as_bytes(), from.parse().unwrap());
        relay.on_network(received.unwrap());
    }

    fn write(relay: &mut Relay, dest: &str, kind: &str) -> String {
        let message = json!({ "src": "n1", "dest": dest, "body": { "type": kind, "msg_id": 5 } });
        relay.on_output(&message.to_string());
        message.to_string()
    }

    /// The types of the messages that the node has received since the last call.
    fn delivered(relay: &mut Relay) -> Vec<Json> {
        let kind = |action| match action {
            RelayAction::Deliver(line) => {
                Some(serde_json::from_str::<Json>(&line).unwrap()["body"]["type"].clone())
            }
            _ => None,
        };
        relay.take_actions().into_iter().filter_map(kind).collect()
    }

    fn sent(to: &str, text: String) -> RelayAction {
        RelayAction::Send(to.parse().unwrap(), text)
    }

    #[test]
    fn messages_wait_until_their_receiver_listens() {
        for (dest, address) in [("lin-kv", SERVICES), ("n2", N2)] {
            let mut relay = relay();
            let message = write(&mut relay, dest, "write");
            assert_eq!(relay.take_actions(), []);
            relay.greet();
            let hello = sent(address, json!({ "hello": "n1" }).to_string());
            assert!(relay.take_actions().contains(&hello));
            receive(&mut relay, address, &json!({ "welcome": dest }));
            assert_eq!(relay.take_actions(), [sent(address, message)]);
            assert!(!relay.is_waiting());
        }
    }

    #[test]
    fn requests_wait_for_init_and_topology() {
        let mut relay = relay();
        let request = json!({ "workload": "broadcast", "src": "c1", "body": { "type": "read" } });
        let probe = json!({ "workload": "broadcast" });
        receive(&mut relay, C1, &request);
        assert_eq!(relay.take_actions(), []);
        write(&mut relay, "c0", "init_ok");
        assert_eq!(delivered(&mut relay), ["topology"]);
        receive(&mut relay, C1, &probe);
        assert_eq!(relay.take_actions(), []);
        write(&mut relay, "c0", "topology_ok");
        assert_eq!(delivered(&mut relay), ["read"]);
        receive(&mut relay, C1, &probe);
        let ready = json!({ "ready": "n1" }).to_string();
        assert_eq!(relay.take_actions(), [sent(C1, ready)]);
    }

    #[test]
    fn an_error_does_not_complete_init() {
        let mut relay = relay();
        write(&mut relay, "c0", "error");
        assert!(matches!(relay.take_actions()[..], [RelayAction::Warn(_)]));
    }

    #[test]
    fn the_reply_to_a_forwarded_request_goes_to_the_client() {
        let mut relay = relay();
        receive(&mut relay, SERVICES, &json!({ "welcome": "services" }));
        receive(
            &mut relay,
            N2,
            &json!({ "src": "c1", "body": { "type": "read" } }),
        );
        assert_eq!(delivered(&mut relay), ["read"]);
        let reply = write(&mut relay, "c1", "read_ok");
        assert_eq!(relay.take_actions(), [sent(C1, reply)]);
    }

    #[test]
    fn a_request_to_an_unknown_name_gets_an_error() {
        let mut relay = relay();
        write(&mut relay, "linkv", "read");
        assert_eq!(delivered(&mut relay), ["error"]);
    }
}
