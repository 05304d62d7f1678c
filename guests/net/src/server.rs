//! The echo server that uses the kernel's TCP stack.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

use crate::message::SIZE;

/// A connection that is idle for this long is closed, because its client is presumably gone.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Connections beyond this number are closed immediately.
const MAX_CONNECTIONS: u32 = 256;

static CONNECTIONS: AtomicU32 = AtomicU32::new(0);

/// Listens on `port` at all addresses.
pub fn listen(port: u16) -> Result<TcpListener, String> {
    TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).map_err(|e| format!("can't listen: {e}"))
}

/// Calls `ready` and then serves forever.
pub fn serve(listener: TcpListener, ready: impl FnOnce()) -> Result<(), String> {
    ready();
    loop {
        // An error here concerns a connection that is already closed.
        let Ok((connection, _)) = listener.accept() else {
            continue;
        };
        if CONNECTIONS.fetch_add(1, Ordering::Relaxed) >= MAX_CONNECTIONS {
            CONNECTIONS.fetch_sub(1, Ordering::Relaxed);
            continue;
        }
        thread::spawn(move || {
            // Ignore errors: the client notices the closed connection.
            let _ = echo(connection);
            CONNECTIONS.fetch_sub(1, Ordering::Relaxed);
        });
    }
}

fn echo(mut connection: TcpStream) -> std::io::Result<()> {
    connection.set_nodelay(true)?;
    connection.set_read_timeout(Some(IDLE_TIMEOUT))?;
    connection.set_write_timeout(Some(IDLE_TIMEOUT))?;
    let mut message = [0; SIZE];
    loop {
        connection.read_exact(&mut message)?;
        connection.write_all(&message)?;
    }
}
