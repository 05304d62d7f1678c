//! Readiness probes, which poll a TCP port or a command for services that do not report readiness
//! themselves.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use chaosrun_protocol::Message;
use chaosrun_protocol::node::Ready;
use chaosrun_protocol::setup::PROBE_EVENT;
use chaosrun_sdk::serde_json::json;

use crate::ports::listeners;
use crate::report;
use crate::sys::{self, ExitReason};

/// The interval between checks of the port.
const PORT_INTERVAL_NS: u64 = 10_000_000;
/// The interval between starts of the probe command.
const COMMAND_INTERVAL_NS: u64 = 100_000_000;
/// The longest pause after a command, unless that has itself taken longer.
const MAX_PAUSE_NS: u64 = 1_000_000_000;
/// A command's failure is reported once it has failed for this long, and then at doubling intervals.
const REPORT_AFTER_NS: u64 = 2_000_000_000;
/// So many bytes from the end of its output go into the report.
const OUTPUT_BYTES: u64 = 600;

/// Starts a command with the service's user and environment, and with its output in the file.
pub type ProbeSpawner<'a> = &'a dyn Fn(&str, &[String], Option<&File>) -> io::Result<libc::pid_t>;

/// Polls one service until it is ready.
#[derive(Debug)]
pub struct ReadinessPoller {
    condition: Ready,
    next_ns: u64,
    /// The PID of the running probe command.
    child: Option<libc::pid_t>,
    /// The command and its first spawn error, until that has been reported.
    first_error: Option<(String, io::Error)>,
    has_failed: bool,
    timeout_ns: Option<u64>,
    started_ns: u64,
    /// The output of the latest command.
    output: Option<File>,
    /// When the command began to fail, and when that is reported next.
    failing: Option<(u64, u64)>,
}

impl ReadinessPoller {
    /// Creates a probe that is due immediately. Returns `None` for `Ready::Notify`, which needs no
    /// polling.
    pub fn new(condition: Ready, timeout_ns: Option<u64>) -> Option<Self> {
        (condition != Ready::Notify).then_some(Self {
            condition,
            next_ns: 0,
            child: None,
            first_error: None,
            has_failed: false,
            timeout_ns,
            started_ns: 0,
            output: None,
            failing: None,
        })
    }

    /// When the next poll is due, or the running command times out.
    pub fn due(&self) -> Option<u64> {
        match self.child {
            Some(_) => Some(self.started_ns.saturating_add(self.timeout_ns?)),
            None => Some(self.next_ns),
        }
    }

    /// Polls once, and returns whether the service is ready.
    pub fn poll(&mut self, now_ns: u64, spawn: ProbeSpawner<'_>) -> bool {
        if self.is_running() {
            self.report_failure("it timed out");
        }
        self.kill_command();
        let (port, words) = match &self.condition {
            Ready::Port(port) => (Some(*port), None),
            Ready::Command(words) => (None, Some(words)),
            Ready::PortThenCommand(port, words) => (Some(*port), Some(words)),
            Ready::Notify => return false,
        };
        if port.is_some_and(|port| !listeners().any(|own| own == port)) {
            self.next_ns = now_ns.saturating_add(PORT_INTERVAL_NS);
            return false;
        }
        let Some((program, args)) = words.and_then(|words| words.split_first()) else {
            return true;
        };
        self.next_ns = now_ns.saturating_add(COMMAND_INTERVAL_NS);
        self.started_ns = now_ns;
        // Keep retrying: the service may create the command's executable later.
        self.output = sys::memory_file().ok();
        match spawn(program, args, self.output.as_ref()) {
            Ok(child) => self.child = Some(child),
            Err(_) if self.has_failed => {}
            Err(error) => {
                (self.has_failed, self.first_error) = (true, Some((program.clone(), error)))
            }
        }
        false
    }

    /// Whether the probe's command is running.
    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// The command and why it could not be started. Only the first failure is returned, and only once.
    pub fn take_first_error(&mut self) -> Option<(String, io::Error)> {
        self.first_error.take()
    }

    /// Handles the exit of a child of init. Returns true if it was the probe command and it
    /// succeeded.
    pub fn on_child_exit(&mut self, child: libc::pid_t, end: ExitReason) -> bool {
        let own = self.child == Some(child);
        if own {
            self.child = None;
            // A slow command must leave most of the time to the service.
            let took_ns = sys::now_ns() - self.started_ns;
            let pause_ns = (3 * took_ns).min(MAX_PAUSE_NS.max(took_ns));
            self.next_ns = self.next_ns.max(self.started_ns + took_ns + pause_ns);
            match end {
                ExitReason::Code(0) => self.failing = None,
                ExitReason::Code(code) => {
                    self.report_failure(&format!("it ended with exit code {code}"))
                }
                ExitReason::Signal(signal) => {
                    self.report_failure(&format!("it ended with signal {signal}"))
                }
            }
        }
        own && end == ExitReason::Code(0)
    }

    /// Sends an event instead of printing, because the console is evidence against the service.
    fn report_failure(&mut self, how: &str) {
        let now_ns = sys::now_ns();
        let (since_ns, due_ns) = self
            .failing
            .get_or_insert((self.started_ns, self.started_ns + REPORT_AFTER_NS));
        if now_ns < *due_ns {
            return;
        }
        *due_ns = 2 * now_ns - *since_ns;
        let mut tail = vec![0; OUTPUT_BYTES as usize];
        let read = self.output.as_ref().and_then(|file| {
            let start = file.metadata().ok()?.len().saturating_sub(OUTPUT_BYTES);
            file.read_at(&mut tail, start).ok()
        });
        let failure = format!(
            "{how}\n{}",
            String::from_utf8_lossy(&tail[..read.unwrap_or(0)])
        );
        let details = json!({ "failure": failure.trim_end() }).to_string();
        report::send_for(
            sys::pid(),
            Message::Event {
                name: PROBE_EVENT.to_owned(),
                details,
            },
        );
    }

    fn kill_command(&mut self) {
        if let Some(pid) = self.child.take() {
            let _ = sys::signal(-pid, libc::SIGKILL);
        }
    }
}

impl Drop for ReadinessPoller {
    fn drop(&mut self) {
        self.kill_command();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has_listener(table: &str, port: u16) -> bool {
        crate::ports::listeners_in(table.as_bytes()).any(|own| own == port)
    }

    #[test]
    fn a_command_waits_for_its_port() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let condition = Ready::PortThenCommand(port, vec!["true".to_owned()]);
        let mut probe = ReadinessPoller::new(condition, None).unwrap();
        assert!(!probe.poll(0, &|_, _, _| Ok(i32::MAX)));
        let child = probe.child.expect("the command runs");
        assert!(!probe.on_child_exit(child, ExitReason::Code(1)) && probe.child.is_none());
        // Use port 0, which never has a listener. Another test could take any other port.
        let condition = Ready::PortThenCommand(0, vec!["true".to_owned()]);
        let mut probe = ReadinessPoller::new(condition, None).unwrap();
        assert!(!probe.poll(0, &|_, _, _| unreachable!("nothing listens")));
        assert_eq!(probe.due(), Some(PORT_INTERVAL_NS));
    }

    #[test]
    fn listeners_are_found_by_their_port() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue\n   \
                     0: 0100007F:1538 00000000:0000 0A 00000000:00000000\n   \
                     1: 0100007F:0050 0100007F:1538 01 00000000:00000000\n";
        assert!(has_listener(table, 5432));
        assert!(!has_listener(table, 80));
        assert!(!has_listener(table, 0));
    }
}
