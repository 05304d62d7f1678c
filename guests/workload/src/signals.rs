//! The host's signals to a running workload. Each is a datagram with one word to a line: `start`, `fault`,
//! `healed`, `surge`, `ebb`, `quiet`, or an action with its server's node, its choice and the sender's PID.
//! Init sends those of bursts and surges itself, and starts a process for each of the others.

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::PathBuf;
use std::time::Duration;

use crate::bursts::BurstCause;

pub enum HostSignal {
    Start,
    Burst(BurstCause),
    /// Starts or ends writes at full speed.
    Surge(bool),
    Quiet,
    Action(ActionRequest),
}

/// Its sender waits for the result, and learns it when this is dropped.
pub struct ActionRequest {
    pub name: String,
    pub node: String,
    pub choice: u64,
    pub has_succeeded: bool,
    sender: u32,
}

impl Drop for ActionRequest {
    fn drop(&mut self) {
        let reply = [u8::from(self.has_succeeded)];
        _ = reply_address(self.sender)
            .and_then(|address| UnixDatagram::unbound()?.send_to_addr(&reply, &address));
    }
}

fn socket_path() -> io::Result<PathBuf> {
    Ok(std::env::current_exe()?.with_added_extension("socket"))
}

fn reply_address(pid: u32) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("chaosrun-workload-{pid}"))
}

/// Sends a signal. Returns false for an action that did not succeed.
pub fn send(words: &[String]) -> io::Result<bool> {
    let (pid, path) = (std::process::id(), socket_path()?);
    let socket = UnixDatagram::bind_addr(&reply_address(pid)?)?;
    let is_action = words.len() > 1;
    let mut message = words.join("\n");
    message.extend(is_action.then(|| format!("\n{pid}")));
    // With some readiness conditions, the scenario can start before the instance listens.
    while socket.send_to(message.as_bytes(), &path).is_err() {
        std::thread::sleep(Duration::from_millis(100));
    }
    let mut reply = [1];
    if is_action {
        socket.recv(&mut reply)?;
    }
    Ok(reply == [1])
}

pub struct SignalSocket(tokio::net::UnixDatagram);

impl SignalSocket {
    pub fn bind() -> io::Result<Self> {
        tokio::net::UnixDatagram::bind(socket_path()?).map(Self)
    }

    pub async fn receive(&self) -> io::Result<HostSignal> {
        let mut buffer = [0; 1024];
        let length = self.0.recv(&mut buffer).await?;
        let text = String::from_utf8_lossy(&buffer[..length]);
        Ok(match Vec::from_iter(text.lines())[..] {
            [name, node, choice, sender] => HostSignal::Action(ActionRequest {
                name: name.to_owned(),
                node: node.to_owned(),
                choice: choice.parse().map_err(io::Error::other)?,
                has_succeeded: false,
                sender: sender.parse().map_err(io::Error::other)?,
            }),
            ["start"] => HostSignal::Start,
            ["fault"] => HostSignal::Burst(BurstCause::Fault),
            ["healed"] => HostSignal::Burst(BurstCause::Healed),
            ["surge"] => HostSignal::Surge(true),
            ["ebb"] => HostSignal::Surge(false),
            _ => HostSignal::Quiet,
        })
    }
}
