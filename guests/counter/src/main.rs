//! A counter server that should never lose an acknowledged count, and a client that checks this.
//! The server has a bug. The first argument selects the role: `serve`, `backup`, or `client`
//! followed by the server's name.

use std::fs::OpenOptions;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream, ToSocketAddrs};
use std::thread::sleep;
use std::time::Duration;

use chaosrun_sdk::serde_json::json;
use chaosrun_sdk::{assert_always, assert_sometimes, lifecycle, publish};

const PORT: u16 = 7000;
/// The scenario mounts the node's disk at `/data`.
const LOG: &str = "/data/log";

fn main() -> io::Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["serve"] => serve(),
        ["backup"] => std::fs::copy(LOG, "/data/log.bak").map(drop),
        ["client", server] => client(server),
        _ => Err(io::Error::other(
            "usage: serve | backup | client SERVER (the host name of the server)",
        )),
    }
}

/// Replies to each connection with the number of connections so far.
fn serve() -> io::Result<()> {
    let mut log = OpenOptions::new().create(true).append(true).open(LOG)?;
    let listener = TcpListener::bind(("0.0.0.0", PORT))?;
    lifecycle::setup_complete(&json!({ "counted": log.metadata()?.len() }));
    loop {
        let (mut connection, _) = listener.accept()?;
        // Append one byte per connection, so that the length of the log is the count.
        log.write_all(b"+")?;
        let count = log.metadata()?.len();
        // Ignore the error: the client may have disconnected.
        let _ = write!(connection, "{count}");
    }
}

/// Increments the counter in a loop, and checks each reply against the previous one.
fn client(server: &str) -> io::Result<()> {
    lifecycle::setup_complete(&json!({}));
    let mut acknowledged = 0;
    loop {
        sleep(Duration::from_millis(20));
        // Requests are expected to fail while the server is down.
        let Ok(count) = ask(server) else { continue };
        assert_always!(
            count > acknowledged,
            "the counter keeps what it has acknowledged",
            &json!({ "acknowledged": acknowledged, "now": count })
        );
        assert_sometimes!(count >= 100, "the counter comes to a hundred");
        publish("count", count);
        acknowledged = count;
    }
}

fn ask(server: &str) -> io::Result<u64> {
    let timeout = Duration::from_millis(500);
    let address = (server, PORT).to_socket_addrs()?.next();
    let address = address.ok_or(io::ErrorKind::NotFound)?;
    let mut connection = TcpStream::connect_timeout(&address, timeout)?;
    connection.set_read_timeout(Some(timeout))?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer)?;
    answer.parse().map_err(io::Error::other)
}
