//! `chaosrun-guest maelstrom`: runs nodes that speak Maelstrom's protocol, and clients for them.
//!
//! A node is any program that reads and writes messages as lines of JSON. Each runs on its own machine
//! behind a relay, which carries its messages over the scenario's network.
//!
//! The protocol: <https://github.com/jepsen-io/maelstrom/blob/main/doc/protocol.md>

#![allow(clippy::disallowed_methods, reason = "a guest's clock is virtual")]

use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

mod clients;
mod relay;
mod services;
mod transport;
mod workloads;

use relay::{Relay, RelayAction};
use transport::{Endpoint, NODE_PORT, ReceivedMessage};
pub use workloads::run as run_clients;

/// The interval between greetings to a machine that has not answered.
const GREETING_INTERVAL: Duration = Duration::from_millis(50);

/// Runs this machine's node, one of the comma-separated `nodes`, and returns its exit code.
pub fn run(nodes: &str, command: &[&str]) -> i32 {
    match node(nodes, command) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("chaosrun-guest: {}: {error}", command.join(" "));
            127
        }
    }
}

/// An event for the relay's main loop.
enum RelayInput {
    Network(ReceivedMessage),
    Line(Vec<u8>),
    Closed,
}

fn node(nodes: &str, command: &[&str]) -> io::Result<i32> {
    let (program, args) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let name = fs::read_to_string("/proc/sys/kernel/hostname")?;
    let (sender, inputs) = mpsc::channel();
    let mut endpoint = Endpoint::bind(NODE_PORT, sender.clone(), RelayInput::Network)?;
    let mut child = Command::new(program)
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut stdin = child.stdin.take().ok_or(io::ErrorKind::Other)?;
    let stdout = child.stdout.take().ok_or(io::ErrorKind::Other)?;
    // The pipes have their own threads, so that a busy node never blocks the relay.
    let (to_node, lines) = mpsc::channel::<String>();
    thread::spawn(move || {
        let mut lines = lines.iter();
        lines.try_for_each(|line| stdin.write_all((line + "\n").as_bytes()))
    });
    thread::spawn(move || {
        let lines = BufReader::new(stdout).split(b'\n').map_while(Result::ok);
        let mut inputs = lines.map(RelayInput::Line).chain([RelayInput::Closed]);
        inputs.try_for_each(|input| sender.send(input).ok())
    });
    let nodes = nodes.split(',').map(str::to_owned).collect();
    let mut relay = Relay::new(name.trim(), nodes, transport::hosts()?);
    let mut greeted = Instant::now();
    loop {
        if relay.is_waiting() && greeted.elapsed() >= GREETING_INTERVAL {
            greeted = Instant::now();
            relay.greet();
        }
        for action in relay.take_actions() {
            match action {
                // A node that has closed its input receives nothing more.
                RelayAction::Deliver(line) => drop(to_node.send(line)),
                RelayAction::Send(address, text) => endpoint.send(address, text),
                RelayAction::Initialized => chaosrun_sdk::lifecycle::setup_complete(&()),
                RelayAction::Warn(text) => eprintln!("chaosrun-guest: {text}"),
            }
        }
        let input = match relay.is_waiting() {
            true => inputs.recv_timeout(GREETING_INTERVAL),
            false => inputs.recv().map_err(RecvTimeoutError::from),
        };
        match input {
            Ok(RelayInput::Network(received)) => relay.on_network(received),
            Ok(RelayInput::Line(line)) => relay.on_output(&String::from_utf8_lossy(&line)),
            Ok(RelayInput::Closed) | Err(RecvTimeoutError::Disconnected) => break,
            Err(RecvTimeoutError::Timeout) => {}
        }
    }
    Ok(child.wait()?.code().unwrap_or(1))
}
