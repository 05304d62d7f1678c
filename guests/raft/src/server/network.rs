//! The server's connections: an outbound one to each peer, for its own requests and their replies,
//! and accepted ones, on which it replies to peers and clients.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token};

use super::connection::{Readiness, ServerConnection};
use crate::protocol::{Message, NodeId, Reply, Request};
use crate::settings::ServerAddress;
use crate::wire::WireMessage;

const LISTENER: Token = Token(0);
/// The first poll token of accepted connections. Outbound connections use the peer's ID as their
/// token.
const FIRST_ACCEPTED: usize = 1 << 20;
/// The maximum number of accepted connections. The oldest is closed to admit a new one.
const MAX_ACCEPTED: usize = 128;
/// The maximum number of client requests awaiting a reply. The oldest is dropped to admit a new
/// one.
const MAX_WAITING: usize = 8192;
/// The delay before reconnecting after a failure, in nanoseconds.
const RECONNECT_DELAY: u64 = 100_000_000;
/// The connect timeout, in nanoseconds.
const CONNECT_TIMEOUT: u64 = 300_000_000;

/// A received message or request.
#[derive(Debug)]
pub struct Incoming {
    /// The sender.
    pub from: Sender,
    /// The content.
    pub message: Payload,
}

/// The sender of a received message or request.
#[derive(Clone, Copy, Debug)]
pub enum Sender {
    /// Another server.
    Server(NodeId),
    /// A client, with the token that routes the reply.
    Client(u64),
}

/// The content of a received frame.
#[derive(Debug)]
pub enum Payload {
    /// A Raft message from another server.
    Message(Message),
    /// A request from a client.
    Request(Request),
}

/// This server's outbound connection to a peer.
#[derive(Debug)]
struct Outbound {
    server: ServerAddress,
    state: OutboundState,
}

#[derive(Debug)]
enum OutboundState {
    /// Disconnected, with the next attempt at `until`.
    Wait { until: u64 },
    /// Connecting, with a timeout at `until`.
    Connecting {
        connection: ServerConnection,
        until: u64,
    },
    /// Connected.
    Connected(ServerConnection),
}

#[derive(Debug)]
struct Accepted {
    connection: ServerConnection,
    /// The peer's ID, if it has identified itself as a server.
    server: Option<NodeId>,
}

/// The listener and all connections of a server.
#[derive(Debug)]
pub struct ServerNetwork {
    me: NodeId,
    poll: Poll,
    events: Events,
    listener: TcpListener,
    outbound: BTreeMap<NodeId, Outbound>,
    accepted: BTreeMap<usize, Accepted>,
    next_accepted: usize,
    /// The connection and the client's request ID of each unanswered request, by token.
    waiting: BTreeMap<u64, (usize, u64)>,
    next_request: u64,
}

impl ServerNetwork {
    /// Listens on the port of `me`. Connections to the other servers are opened later.
    ///
    /// # Errors
    /// If the port cannot be bound.
    pub fn new(me: &ServerAddress, servers: &[ServerAddress]) -> io::Result<ServerNetwork> {
        let poll = Poll::new()?;
        // Bind to all addresses, because the network interface may not be up yet.
        let mut address = me.address;
        if !address.ip().is_loopback() {
            address.set_ip(std::net::Ipv4Addr::UNSPECIFIED.into());
        }
        let mut listener = TcpListener::bind(address)?;
        poll.registry()
            .register(&mut listener, LISTENER, Interest::READABLE)?;
        let others = servers.iter().filter(|server| server.id != me.id);
        let outbound = others.map(|server| {
            (
                server.id,
                Outbound {
                    server: server.clone(),
                    state: OutboundState::Wait { until: 0 },
                },
            )
        });
        Ok(ServerNetwork {
            me: me.id,
            poll,
            events: Events::with_capacity(256),
            listener,
            outbound: outbound.collect(),
            accepted: BTreeMap::new(),
            next_accepted: FIRST_ACCEPTED,
            waiting: BTreeMap::new(),
            next_request: 0,
        })
    }

    /// The monotonic time of the next reconnect or connect timeout.
    pub fn deadline(&self) -> u64 {
        let due = |outbound: &Outbound| match outbound.state {
            OutboundState::Wait { until } | OutboundState::Connecting { until, .. } => until,
            OutboundState::Connected(_) => u64::MAX,
        };
        self.outbound.values().map(due).min().unwrap_or(u64::MAX)
    }

    /// Polls for at most `wait`, and appends what was received to `incoming`.
    ///
    /// # Errors
    /// If polling fails.
    pub fn wait(&mut self, wait: Duration, incoming: &mut Vec<Incoming>) -> io::Result<()> {
        match self.poll.poll(&mut self.events, Some(wait)) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(()),
            other => other?,
        }
        let ready: Vec<(Token, Readiness)> = self
            .events
            .iter()
            .map(|event| (event.token(), Readiness::of(event)))
            .collect();
        for (token, ready) in ready {
            match token {
                LISTENER => self.accept(),
                Token(number) if number >= FIRST_ACCEPTED => {
                    self.on_accepted(number, ready, incoming);
                }
                Token(id) => self.on_outbound(id as NodeId, ready, incoming),
            }
        }
        Ok(())
    }

    fn accept(&mut self) {
        while let Ok((mut stream, _)) = self.listener.accept() {
            let number = self.next_accepted;
            let both = Interest::READABLE | Interest::WRITABLE;
            if self
                .poll
                .registry()
                .register(&mut stream, Token(number), both)
                .is_err()
            {
                continue;
            }
            self.next_accepted += 1;
            let connection = ServerConnection::new(stream);
            self.accepted.insert(
                number,
                Accepted {
                    connection,
                    server: None,
                },
            );
            if self.accepted.len() > MAX_ACCEPTED {
                self.accepted.pop_first();
            }
        }
    }

    fn on_accepted(&mut self, number: usize, ready: Readiness, incoming: &mut Vec<Incoming>) {
        let Some(accepted) = self.accepted.get_mut(&number) else {
            return;
        };
        let mut frames = Vec::new();
        let received = accepted.connection.receive(ready, &mut frames);
        let healthy = accepted.connection.flush().is_ok() && received.is_ok();
        for wire in frames {
            self.on_frame(number, wire, incoming);
        }
        if !healthy {
            self.accepted.remove(&number);
        }
    }

    fn on_frame(&mut self, number: usize, wire: WireMessage, incoming: &mut Vec<Incoming>) {
        let server = self
            .accepted
            .get(&number)
            .and_then(|accepted| accepted.server);
        match (wire, server) {
            (WireMessage::Hello(id), None) if self.outbound.contains_key(&id) => {
                // Any older connection from that server is dead, even if it was never closed.
                self.accepted
                    .retain(|_, accepted| accepted.server != Some(id));
                if let Some(accepted) = self.accepted.get_mut(&number) {
                    accepted.server = Some(id);
                }
            }
            (WireMessage::Message(message), Some(id)) => {
                incoming.push(Incoming {
                    from: Sender::Server(id),
                    message: Payload::Message(message),
                });
            }
            (WireMessage::Request(request_id, request), None) => {
                let token = self.next_request;
                self.next_request += 1;
                self.waiting.insert(token, (number, request_id));
                if self.waiting.len() > MAX_WAITING {
                    self.waiting.pop_first();
                }
                incoming.push(Incoming {
                    from: Sender::Client(token),
                    message: Payload::Request(request),
                });
            }
            // Any other frame violates the protocol, so drop the connection.
            _ => {
                self.accepted.remove(&number);
            }
        }
    }

    fn on_outbound(&mut self, id: NodeId, ready: Readiness, incoming: &mut Vec<Incoming>) {
        let Some(outbound) = self.outbound.get_mut(&id) else {
            return;
        };
        let state = std::mem::replace(&mut outbound.state, OutboundState::Wait { until: 0 });
        outbound.state = match state {
            OutboundState::Connecting {
                mut connection,
                until,
            } => match connection.established() {
                Ok(false) => OutboundState::Connecting { connection, until },
                Ok(true) => {
                    connection.send(&WireMessage::Hello(self.me));
                    OutboundState::Connected(connection)
                }
                // The current time is not available here. `maintain` sets the retry time.
                Err(_) => OutboundState::Wait { until: u64::MAX },
            },
            other => other,
        };
        let OutboundState::Connected(connection) = &mut outbound.state else {
            return;
        };
        let mut frames = Vec::new();
        let received = connection.receive(ready, &mut frames);
        let mut healthy = connection.flush().is_ok() && received.is_ok();
        for wire in frames {
            // Only replies are valid on an outbound connection.
            match wire {
                WireMessage::Message(message) if message.body.is_answer() => {
                    incoming.push(Incoming {
                        from: Sender::Server(id),
                        message: Payload::Message(message),
                    })
                }
                _ => healthy = false,
            }
        }
        if !healthy {
            outbound.state = OutboundState::Wait { until: u64::MAX };
        }
    }

    /// Queues a message for a server, or drops it if there is no connection. A reply uses the
    /// connection that carried the request, so that one packet holds both the reply and the TCP
    /// acknowledgement.
    pub fn send(&mut self, to: NodeId, message: Message) {
        let answered = |accepted: &&mut Accepted| accepted.server == Some(to);
        if message.body.is_answer()
            && let Some(accepted) = self.accepted.values_mut().find(answered)
        {
            accepted.connection.send(&WireMessage::Message(message));
        } else if let Some(Outbound {
            state: OutboundState::Connected(connection),
            ..
        }) = self.outbound.get_mut(&to)
        {
            connection.send(&WireMessage::Message(message));
        }
    }

    /// Queues a reply for a client, if it is still connected.
    pub fn reply(&mut self, token: u64, reply: Reply) {
        let Some((number, request_id)) = self.waiting.remove(&token) else {
            return;
        };
        if let Some(accepted) = self.accepted.get_mut(&number) {
            accepted
                .connection
                .send(&WireMessage::Reply(request_id, reply));
        }
    }

    /// Flushes all connections, and reconnects to the peers that are due at the time `now`.
    pub fn maintain(&mut self, now: u64) {
        self.accepted
            .retain(|_, accepted| accepted.connection.flush().is_ok());
        for (id, outbound) in &mut self.outbound {
            let state = std::mem::replace(&mut outbound.state, OutboundState::Wait { until: 0 });
            outbound.state = match state {
                OutboundState::Wait { until: u64::MAX } => OutboundState::Wait {
                    until: now + RECONNECT_DELAY,
                },
                OutboundState::Wait { until } if now >= until => {
                    dial(&self.poll, *id, &outbound.server, now)
                }
                OutboundState::Connecting { until, .. } if now >= until => OutboundState::Wait {
                    until: now + RECONNECT_DELAY,
                },
                OutboundState::Connected(mut connection) => match connection.flush() {
                    Ok(()) => OutboundState::Connected(connection),
                    Err(_) => OutboundState::Wait {
                        until: now + RECONNECT_DELAY,
                    },
                },
                other => other,
            };
        }
    }
}

fn dial(poll: &Poll, id: NodeId, server: &ServerAddress, now: u64) -> OutboundState {
    let connecting = TcpStream::connect(server.address).and_then(|stream| {
        let mut connection = ServerConnection::new(stream);
        let both = Interest::READABLE | Interest::WRITABLE;
        poll.registry()
            .register(connection.stream(), Token(id as usize), both)?;
        Ok(OutboundState::Connecting {
            connection,
            until: now + CONNECT_TIMEOUT,
        })
    });
    connecting.unwrap_or(OutboundState::Wait {
        until: now + RECONNECT_DELAY,
    })
}
