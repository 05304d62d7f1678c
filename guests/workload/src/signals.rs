//! The host's signals to a running workload. Init starts a process for each, which sends its arguments as a
//! datagram: `start`, `fault`, `healed`, `surge`, `ebb`, `quiet`, or an action with its server's node and
//! its choice.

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
    let message = serde_json::to_vec(&(pid, words))?;
    // With some readiness conditions, the scenario can start before the instance listens.
    while socket.send_to(&message, &path).is_err() {
        std::thread::sleep(Duration::from_millis(100));
    }
    let mut reply = [1];
    if words.len() > 1 {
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
        let (sender, words): (u32, Vec<String>) = serde_json::from_slice(&buffer[..length])?;
        Ok(match &words[..] {
            [name, node, choice] => HostSignal::Action(ActionRequest {
                name: name.clone(),
                node: node.clone(),
                choice: choice.parse().map_err(io::Error::other)?,
                has_succeeded: false,
                sender,
            }),
            [phase] if phase == "start" => HostSignal::Start,
            [phase] if phase == "fault" => HostSignal::Burst(BurstCause::Fault),
            [phase] if phase == "healed" => HostSignal::Burst(BurstCause::Healed),
            [phase] if phase == "surge" || phase == "ebb" => HostSignal::Surge(phase == "surge"),
            _ => HostSignal::Quiet,
        })
    }
}
