//! The transport of Maelstrom messages between machines.
//!
//! A small message is one UDP datagram, which the scenario's network can lose, delay or reorder. A
//! large one has its own TCP connection, because its fragments would overflow buffers even on a
//! perfect network.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::Duration;

use chaosrun_sdk::serde_json::{self, Value as Json};
use socket2::SockRef;

/// The port of every node's relay.
pub const NODE_PORT: u16 = 7000;
/// The port of the services, on the clients' machine. Client `cN` listens `N` ports above it.
pub const SERVICE_PORT: u16 = 7001;
/// The longest message that is sent as a datagram, in bytes.
const MAX_DATAGRAM_BYTES: usize = 16 << 10;
/// How long a connection may stall before its message counts as lost.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The addresses of the cluster's machines, by name.
pub type Hosts = BTreeMap<String, IpAddr>;

/// Reads the cluster's machines from `/etc/hosts`; a static program has no resolver.
pub fn hosts() -> io::Result<Hosts> {
    let mut hosts = Hosts::new();
    for line in fs::read_to_string("/etc/hosts")?.lines() {
        let mut words = line.split_whitespace();
        if let Some(Ok(address)) = words.next().map(str::parse::<Ipv4Addr>) {
            for name in words {
                hosts.entry(name.to_owned()).or_insert(address.into());
            }
        }
    }
    Ok(hosts)
}

/// A message from the network.
#[derive(Debug)]
pub struct ReceivedMessage {
    /// The message as it was sent. Parsing it and printing it again could round its numbers.
    pub text: String,
    /// The parsed message.
    pub message: Json,
    /// The endpoint that sent it.
    pub from: SocketAddr,
}

impl ReceivedMessage {
    /// Parses a message. Returns `None` for anything else, such as a message that was cut off.
    pub fn parse(bytes: &[u8], from: SocketAddr) -> Option<Self> {
        let text = String::from_utf8(bytes.to_vec()).ok()?;
        let message = serde_json::from_str(&text).ok().filter(Json::is_object)?;
        Some(Self {
            text,
            message,
            from,
        })
    }
}

/// A port that sends and receives messages of any size.
pub struct Endpoint {
    socket: UdpSocket,
    port: u16,
    /// A queue of large messages for each destination, so that an unreachable one does not delay
    /// the others.
    queues: BTreeMap<SocketAddr, Sender<String>>,
}

impl Endpoint {
    /// Listens on `port`, and sends incoming messages to `inbox`.
    pub fn bind<T: Send + 'static>(
        port: u16,
        inbox: Sender<T>,
        wrap: fn(ReceivedMessage) -> T,
    ) -> io::Result<Self> {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))?;
        // A large buffer for bursts. The kernel caps it at its limit.
        SockRef::from(&socket).set_recv_buffer_size(4 << 20)?;
        let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))?;
        let deliver = move |received: Option<ReceivedMessage>| {
            if let Some(received) = received {
                // The receiver goes away only when the process ends.
                let _ = inbox.send(wrap(received));
            }
        };
        let (datagrams, deliver_datagram) = (socket.try_clone()?, deliver.clone());
        thread::spawn(move || {
            let mut buffer = vec![0; usize::from(u16::MAX)];
            while let Ok((length, from)) = datagrams.recv_from(&mut buffer) {
                deliver_datagram(ReceivedMessage::parse(&buffer[..length], from));
            }
        });
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let deliver = deliver.clone();
                thread::spawn(move || deliver(receive_large(stream)));
            }
        });
        Ok(Self {
            socket,
            port,
            queues: BTreeMap::new(),
        })
    }

    /// Sends a message without waiting. One that cannot be sent is lost, as on any network.
    pub fn send(&mut self, to: SocketAddr, text: String) {
        if text.len() <= MAX_DATAGRAM_BYTES {
            let _ = self.socket.send_to(text.as_bytes(), to);
            return;
        }
        let port = self.port;
        let queue = self.queues.entry(to).or_insert_with(|| {
            let (queue, messages) = mpsc::channel::<String>();
            thread::spawn(move || {
                for text in &messages {
                    if send_large(to, port, &text).is_err() {
                        // The destination is unreachable, so drop the queued messages too.
                        messages.try_iter().for_each(drop);
                    }
                }
            });
            queue
        });
        let _ = queue.send(text);
    }
}

/// Writes the sender's port, to which replies go, and then the message.
fn send_large(to: SocketAddr, port: u16, text: &str) -> io::Result<()> {
    let mut stream = TcpStream::connect_timeout(&to, STALL_TIMEOUT)?;
    stream.set_write_timeout(Some(STALL_TIMEOUT))?;
    stream.set_nodelay(true)?;
    stream.write_all(&port.to_be_bytes())?;
    stream.write_all(text.as_bytes())
}

fn receive_large(mut stream: TcpStream) -> Option<ReceivedMessage> {
    stream.set_read_timeout(Some(STALL_TIMEOUT)).ok()?;
    let sender = stream.peer_addr().ok()?.ip();
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).ok()?;
    let (port, message) = bytes.split_first_chunk()?;
    ReceivedMessage::parse(message, SocketAddr::new(sender, u16::from_be_bytes(*port)))
}
