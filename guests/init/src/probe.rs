//! Whether a program is ready to be tested that does not say so itself.

use std::fs;
use std::io;
use std::process::{Command, Stdio};

use chaosrun_protocol::node::Ready;

use crate::sys::{self, End};

/// How long after a look at the ports comes the next.
const PORT_NS: u64 = 10_000_000;
/// How long after the start of a command comes the next.
const COMMAND_NS: u64 = 100_000_000;

/// Looks again and again.
#[derive(Debug)]
pub struct Probe {
    how: Ready,
    next_ns: u64,
    /// The command that runs.
    asks: Option<libc::pid_t>,
    /// The command and its error, from the first time that it could not be started until that is reported.
    first_error: Option<(String, io::Error)>,
    has_failed: bool,
}

impl Probe {
    /// It looks at once. None where there is nothing to look at, since the program tells it.
    pub fn new(how: Ready) -> Option<Self> {
        (how != Ready::Notify).then_some(Self {
            how,
            next_ns: 0,
            asks: None,
            first_error: None,
            has_failed: false,
        })
    }

    /// When it looks next; none while its command runs.
    pub fn due(&self) -> Option<u64> {
        self.asks.is_none().then_some(self.next_ns)
    }

    /// Looks. True if the program is ready. `command` gives a command the program's user and environment.
    pub fn look(&mut self, now_ns: u64, command: impl FnOnce(&str) -> Command) -> bool {
        let (port, words) = match &self.how {
            Ready::Port(port) => (Some(*port), None),
            Ready::Command(words) => (None, Some(words)),
            Ready::PortThenCommand(port, words) => (Some(*port), Some(words)),
            Ready::Notify => return false,
        };
        if port.is_some_and(|port| !listens(port)) {
            self.next_ns = now_ns.saturating_add(PORT_NS);
            return false;
        }
        let Some((program, args)) = words.and_then(|words| words.split_first()) else {
            return true;
        };
        self.next_ns = now_ns.saturating_add(COMMAND_NS);
        let mut command = command(program);
        command
            .args(args)
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        // What can't be started now may be there later.
        match command.spawn() {
            Ok(child) => self.asks = Some(child.id() as libc::pid_t),
            Err(_) if self.has_failed => {}
            Err(error) => {
                (self.has_failed, self.first_error) = (true, Some((program.clone(), error)))
            }
        }
        false
    }

    /// The command and why it could not be started. Only the first failure is returned, and only once.
    pub fn take_first_error(&mut self) -> Option<(String, io::Error)> {
        self.first_error.take()
    }

    /// A child of init ended. True if it was the command, and the program is ready.
    pub fn ended(&mut self, child: libc::pid_t, end: End) -> bool {
        let own = self.asks == Some(child);
        if own {
            self.asks = None;
        }
        own && end == End::Code(0)
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        if let Some(pid) = self.asks {
            let _ = sys::signal(pid, libc::SIGKILL);
        }
    }
}

/// Whether something listens at a TCP port, at any address.
fn listens(port: u16) -> bool {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"];
    let mut texts = tables.iter().flat_map(fs::read_to_string);
    texts.any(|table| is_in(&table, port))
}

/// Whether the kernel's table has a listener at the port.
fn is_in(table: &str, port: u16) -> bool {
    const LISTENS: &str = "0A";
    let end = format!(":{port:04X}");
    table.lines().any(|line| {
        let mut fields = line.split_whitespace().skip(1);
        let (local, state) = (fields.next(), fields.nth(1));
        state == Some(LISTENS) && local.is_some_and(|local| local.ends_with(&end))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_waits_for_its_port() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let how = Ready::PortThenCommand(port, vec!["true".to_owned()]);
        let mut probe = Probe::new(how).unwrap();
        assert!(!probe.look(0, |program| Command::new(program)));
        let child = probe.asks.expect("the command runs");
        assert!(!probe.ended(child, End::Code(1)) && probe.asks.is_none());
        // Another test may get the port of this one, but none this.
        let how = Ready::PortThenCommand(0, vec!["true".to_owned()]);
        let mut probe = Probe::new(how).unwrap();
        assert!(!probe.look(0, |_| unreachable!("nothing listens")));
        assert_eq!(probe.due(), Some(PORT_NS));
    }

    #[test]
    fn listeners_are_found_by_their_port() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue\n   \
                     0: 0100007F:1538 00000000:0000 0A 00000000:00000000\n   \
                     1: 0100007F:0050 0100007F:1538 01 00000000:00000000\n";
        assert!(is_in(table, 5432));
        assert!(!is_in(table, 80));
        assert!(!is_in(table, 0));
    }
}
