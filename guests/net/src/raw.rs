//! The echo client and server on smoltcp, a user-space TCP stack, over a raw socket of `eth0`. The
//! stack has its own IP address, which the kernel does not know and therefore does not answer for.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsRawFd;

use chaosrun_sdk::{assert_always_or_unreachable, lifecycle, random};
use serde_json::json;
use smoltcp::iface::{Config, Interface, SocketHandle, SocketSet};
use smoltcp::phy::{self, Medium, RawSocket};
use smoltcp::socket::tcp;
use smoltcp::time::{Duration, Instant};
use smoltcp::wire::{EthernetAddress, HardwareAddress, IpCidr};

use crate::message::{self, SIZE};
use crate::{client, ready};

const INTERFACE: &str = "eth0";
const BUFFER: usize = 4096;
/// The maximum number of concurrent clients.
const SOCKETS: usize = 4;
/// How long the client waits for a connection or a reply.
const TIMEOUT: Duration = Duration::from_secs(1);
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// The longest sleep between polls, which bounds how late a timeout is noticed.
const MAX_POLL_WAIT: Duration = Duration::from_millis(50);

/// A smoltcp interface with its device and sockets.
struct TcpStack {
    device: RawSocket,
    interface: Interface,
    sockets: SocketSet<'static>,
    start: std::time::Instant,
}

impl TcpStack {
    fn new(address: &str) -> Result<Self, String> {
        let address: IpCidr = address.parse().map_err(|()| {
            format!("invalid address {address:?}; expected the form 10.1.0.200/16")
        })?;
        let mut device = RawSocket::new(INTERFACE, Medium::Ethernet)
            .map_err(|error| format!("can't open a raw socket of {INTERFACE}: {error}"))?;
        let mut config = Config::new(HardwareAddress::Ethernet(hardware_address()?));
        config.random_seed = random::u64();
        let mut interface = Interface::new(config, &mut device, Instant::ZERO);
        interface.update_ip_addrs(|addresses| {
            // The list is empty, so this cannot fail.
            let _ = addresses.push(address);
        });
        Ok(Self {
            device,
            interface,
            sockets: SocketSet::new(Vec::new()),
            start: clock(),
        })
    }

    fn add_socket(&mut self) -> SocketHandle {
        let buffer = || tcp::SocketBuffer::new(vec![0; BUFFER]);
        let mut socket = tcp::Socket::new(buffer(), buffer());
        socket.set_nagle_enabled(false);
        self.sockets.add(socket)
    }

    fn socket(&mut self, handle: SocketHandle) -> &mut tcp::Socket<'static> {
        self.sockets.get_mut(handle)
    }

    fn now(&self) -> Instant {
        let elapsed = clock().duration_since(self.start);
        Instant::from_micros(i64::try_from(elapsed.as_micros()).unwrap_or(i64::MAX))
    }

    /// Processes pending packets, sleeps for at most `longest` until there may be more, and
    /// processes those.
    fn poll(&mut self, longest: Duration) {
        let now = self.now();
        self.interface
            .poll(now, &mut self.device, &mut self.sockets);
        let delay = self.interface.poll_delay(now, &self.sockets);
        let delay = delay.map_or(longest, |delay| delay.min(longest));
        // If the wait fails, poll again immediately.
        let _ = phy::wait(self.device.as_raw_fd(), Some(delay));
        let now = self.now();
        self.interface
            .poll(now, &mut self.device, &mut self.sockets);
    }

    /// Polls until `done` returns true. Returns false on timeout.
    fn poll_until(&mut self, mut done: impl FnMut(&mut Self) -> bool) -> bool {
        let end = self.now() + TIMEOUT;
        while self.now() < end {
            if done(self) {
                return true;
            }
            self.poll(MAX_POLL_WAIT);
        }
        false
    }
}

/// Reads the monotonic clock, which is virtual and therefore deterministic inside a guest.
#[expect(clippy::disallowed_methods)]
fn clock() -> std::time::Instant {
    std::time::Instant::now()
}

fn hardware_address() -> Result<EthernetAddress, String> {
    let path = format!("/sys/class/net/{INTERFACE}/address");
    let text = fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
    text.trim()
        .parse()
        .map_err(|()| format!("{path}: {text:?}"))
}

/// Runs the echo server forever.
pub fn serve(address: &str, port: u16) -> Result<(), String> {
    let mut stack = TcpStack::new(address)?;
    let handles: Vec<_> = (0..SOCKETS).map(|_| stack.add_socket()).collect();
    ready();
    loop {
        for &handle in &handles {
            let socket = stack.socket(handle);
            if !socket.is_open() {
                socket.set_timeout(Some(Duration::from_secs(30)));
                socket
                    .listen(port)
                    .map_err(|error| format!("can't listen: {error}"))?;
            }
            if socket.can_recv() && socket.can_send() {
                echo(socket);
            }
            if socket.state() == tcp::State::CloseWait {
                socket.close();
            }
        }
        stack.poll(MAX_POLL_WAIT);
    }
}

/// Echoes as many received bytes as fit into the send buffer.
fn echo(socket: &mut tcp::Socket<'_>) {
    let room = socket.send_capacity() - socket.send_queue();
    let mut bytes = vec![0; room];
    // Neither can fail on a socket that can receive and send.
    let length = socket.recv_slice(&mut bytes).unwrap_or_default();
    let sent = socket.send_slice(&bytes[..length]).unwrap_or_default();
    assert_always_or_unreachable!(
        sent == length,
        "what fits into a buffer is taken",
        &json!({ "room": room, "length": length, "sent": sent })
    );
}

/// Sends requests to `target` until `count` replies have arrived, or forever if it is `None`.
pub fn ping(address: &str, target: &str, count: Option<u64>) -> Result<(), String> {
    let target = client::resolve(target)?;
    let IpAddr::V4(host) = target.ip() else {
        return Err(format!("{target} is not an IPv4 address"));
    };
    let mut stack = TcpStack::new(address)?;
    let handle = stack.add_socket();
    ready();
    let mut number = 0;
    loop {
        if connect(&mut stack, handle, host, target.port())? {
            lifecycle::send_event("connected", &json!({ "to": target.to_string() }));
            if exchange(&mut stack, handle, &mut number, count) {
                return Ok(());
            }
            lifecycle::send_event("disconnected", &json!({ "from": target.to_string() }));
        }
        stack.socket(handle).abort();
        let end = stack.now() + RECONNECT_DELAY;
        while stack.now() < end {
            stack.poll(RECONNECT_DELAY);
        }
    }
}

/// Connects, and returns whether that succeeded before the timeout.
fn connect(
    stack: &mut TcpStack,
    handle: SocketHandle,
    host: Ipv4Addr,
    port: u16,
) -> Result<bool, String> {
    // Pick a random ephemeral port (49152 to 65535), because a recently used one would be refused.
    let local = 49_152 + (random::below(16_384) as u16);
    let context = stack.interface.context();
    let socket = stack.sockets.get_mut::<tcp::Socket<'_>>(handle);
    socket
        .connect(context, (host, port), local)
        .map_err(|error| format!("can't connect: {error}"))?;
    Ok(stack.poll_until(|stack| stack.socket(handle).may_send()))
}

/// Exchanges messages over one connection. Returns false if the connection fails first.
fn exchange(
    stack: &mut TcpStack,
    handle: SocketHandle,
    number: &mut u64,
    count: Option<u64>,
) -> bool {
    loop {
        *number += 1;
        let question = message::request(*number);
        if stack.socket(handle).send_slice(&question) != Ok(SIZE) {
            return false;
        }
        let arrived = |stack: &mut TcpStack| stack.socket(handle).recv_queue() >= SIZE;
        let mut answer = [0; SIZE];
        if !stack.poll_until(arrived) || stack.socket(handle).recv_slice(&mut answer) != Ok(SIZE) {
            return false;
        }
        let answers = message::check_reply(*number, &answer);
        message::print_progress(answers);
        if count.is_some_and(|count| answers >= count) {
            return true;
        }
    }
}
