//! Readiness notification as in `sd_notify(3)`: a program sends `READY=1` to the datagram socket
//! that its environment names.

use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// The variable that names the socket.
pub const VARIABLE: &str = "NOTIFY_SOCKET";

/// The line by which a program reports that it is ready.
const READY: &[u8] = b"READY=1";

/// A service's notification socket. It is in the abstract namespace, so every user can write to it.
#[derive(Debug)]
pub struct NotifySocket {
    name: String,
    socket: UnixDatagram,
}

impl NotifySocket {
    /// Binds the socket for the service of this name.
    ///
    /// # Errors
    /// The socket cannot be created, or its name is in use.
    pub fn open(workload: &str) -> io::Result<Self> {
        let name = format!("chaosrun/{workload}");
        let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name)?)?;
        socket.set_nonblocking(true)?;
        Ok(Self { name, socket })
    }

    /// The value of [`VARIABLE`]. The `@` stands for the leading zero byte of an abstract name.
    pub fn address(&self) -> String {
        format!("@{}", self.name)
    }

    /// The descriptor to poll for notifications.
    pub fn fd(&self) -> RawFd {
        self.socket.as_raw_fd()
    }

    /// Reads one datagram, and returns whether it contains `READY=1`. Other notifications are
    /// ignored.
    pub fn read(&self) -> bool {
        // Longer datagrams are truncated. Passed descriptors are closed, which is what their
        // senders wait for.
        let mut buffer = [0; 4096];
        let length = self.socket.recv(&mut buffer).unwrap_or(0);
        buffer[..length]
            .split(|byte| *byte == b'\n')
            .any(|line| line == READY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ready_programs_are_ready() {
        let name = format!("test-{}", std::process::id());
        let notify = NotifySocket::open(&name).unwrap();
        assert!(NotifySocket::open(&name).is_err());
        let program = UnixDatagram::unbound().unwrap();
        let address = SocketAddr::from_abstract_name(&notify.address()[1..]).unwrap();
        let send = |text: &[u8]| {
            program.send_to_addr(text, &address).unwrap();
            notify.read()
        };
        assert!(!send(b"STATUS=READY=1 comes later\nREADY=0"));
        assert!(send(b"STATUS=serving\nREADY=1\n"));
        assert!(send(b"READY=1"));
        assert!(!send(b"STOPPING=1"));
        assert!(!notify.read(), "no datagram is pending");
    }
}
