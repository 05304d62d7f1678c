//! The node's TCP listeners. They tell the host when a service without a health check is back.

use std::collections::BTreeSet;
use std::fs;

use chaosrun_protocol::Message;
use chaosrun_protocol::setup::PORTS_EVENT;
use chaosrun_sdk::serde_json::json;

use crate::{report, sys};

const INTERVAL_NS: u64 = 500_000_000;
/// From here on, the kernel picks ports, and picks others after a restart.
const FIRST_EPHEMERAL: u16 = 32_768;

/// The ports on which a socket listens, on any address.
pub fn listeners() -> BTreeSet<u16> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"]
        .iter()
        .flat_map(fs::read_to_string);
    tables
        .flat_map(|table| Vec::from_iter(listeners_in(&table)))
        .collect()
}

/// The listeners in a table in the format of `/proc/net/tcp`.
pub fn listeners_in(table: &str) -> impl Iterator<Item = u16> {
    const LISTENS: &str = "0A";
    /// The address and port of init's own DNS server.
    const DNS: &str = "0B00007F:0035";
    table.lines().filter_map(|line| {
        let mut fields = line.split_whitespace().skip(1);
        let (local, state) = (fields.next()?, fields.nth(1)?);
        u16::from_str_radix(local.rsplit(':').next()?, 16)
            .ok()
            .filter(|_| state == LISTENS && local != DNS)
    })
}

/// Reports the listeners whenever they have changed.
#[derive(Debug, Default)]
pub struct PortWatch {
    reported: BTreeSet<u16>,
    pub due_ns: u64,
}

impl PortWatch {
    pub fn poll(&mut self, now_ns: u64) {
        if now_ns < self.due_ns {
            return;
        }
        self.due_ns = now_ns + INTERVAL_NS;
        let mut ports = listeners();
        ports.retain(|port| *port < FIRST_EPHEMERAL);
        if ports != self.reported {
            let (name, details) = (
                PORTS_EVENT.to_owned(),
                json!({ "ports": ports }).to_string(),
            );
            report::send_for(sys::pid(), Message::Event { name, details });
            self.reported = ports;
        }
    }
}
