//! The echo client that uses the kernel's TCP stack.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::thread;
use std::time::Duration;

use chaosrun_sdk::lifecycle;
use serde_json::json;

use crate::message::{self, SIZE};
use crate::ready;

/// The connect, read and write timeout. When it expires, the client reconnects.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The delay before the next connection attempt.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);

/// Sends requests to `target` until `count` replies have arrived, or forever if it is `None`.
pub fn ping(target: &str, count: Option<u64>) -> Result<(), String> {
    let target = resolve(target)?;
    ready();
    run_client(target, Duration::from_millis(5), |answers| {
        message::print_progress(answers);
        count.is_none_or(|count| answers < count)
    });
    Ok(())
}

/// Resolves `HOST:PORT`.
pub fn resolve(target: &str) -> Result<SocketAddr, String> {
    let addresses = target.to_socket_addrs();
    let mut addresses = addresses.map_err(|error| format!("can't find {target}: {error}"))?;
    addresses.next().ok_or(format!("{target} has no address"))
}

/// Sends requests to `target`, `pause` apart, and reconnects as needed until `should_continue`
/// returns false. The callback receives the number of replies across all threads.
pub fn run_client(
    target: SocketAddr,
    pause: Duration,
    mut should_continue: impl FnMut(u64) -> bool,
) {
    let mut number = 0;
    loop {
        if let Ok(connection) = TcpStream::connect_timeout(&target, TIMEOUT) {
            lifecycle::send_event("connected", &json!({ "to": target.to_string() }));
            match exchange(connection, pause, &mut number, &mut should_continue) {
                Ok(()) => return,
                Err(error) => lifecycle::send_event(
                    "disconnected",
                    &json!({ "from": target.to_string(), "why": error.kind().to_string() }),
                ),
            }
        }
        thread::sleep(RECONNECT_DELAY);
    }
}

/// Exchanges messages over one connection. Returns an error if the connection fails first.
fn exchange(
    mut connection: TcpStream,
    pause: Duration,
    number: &mut u64,
    should_continue: &mut impl FnMut(u64) -> bool,
) -> io::Result<()> {
    connection.set_nodelay(true)?;
    connection.set_read_timeout(Some(TIMEOUT))?;
    connection.set_write_timeout(Some(TIMEOUT))?;
    loop {
        *number += 1;
        connection.write_all(&message::request(*number))?;
        let mut answer = [0; SIZE];
        connection.read_exact(&mut answer)?;
        if !should_continue(message::check_reply(*number, &answer)) {
            return Ok(());
        }
        thread::sleep(pause);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server;
    use std::net::{Ipv4Addr, TcpListener};

    #[test]
    fn requests_are_echoed() {
        let listener = server::listen(0).unwrap();
        let target = (Ipv4Addr::LOCALHOST, listener.local_addr().unwrap().port());
        thread::spawn(move || server::serve(listener, || ()));
        let mut answers = 0;
        run_client(target.into(), Duration::ZERO, |_| {
            answers += 1;
            answers < 20
        });
        assert_eq!(answers, 20);
    }

    #[test]
    fn client_reconnects_after_a_broken_connection() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let target = listener.local_addr().unwrap();
        let server = thread::spawn(move || {
            for _ in 0..3 {
                let (mut connection, _) = listener.accept().unwrap();
                let mut message = [0; SIZE];
                connection.read_exact(&mut message).unwrap();
                connection.write_all(&message).unwrap();
            }
        });
        let mut answers = 0;
        run_client(target, Duration::ZERO, |_| {
            answers += 1;
            answers < 3
        });
        server.join().unwrap();
        assert_eq!(answers, 3);
    }
}
