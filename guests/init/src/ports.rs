//! The node's TCP listeners. They tell the host when a service without a health check is back.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader};

use chaosrun_protocol::Message;
use chaosrun_protocol::setup::PORTS_EVENT;
use chaosrun_sdk::serde_json::json;

use crate::{report, sys};

const INTERVAL_NS: u64 = 500_000_000;
/// From here on, the kernel picks ports, and picks others after a restart.
const FIRST_EPHEMERAL: u16 = 32_768;

/// The ports on which a socket listens, on any address.
pub fn listeners() -> impl Iterator<Item = u16> {
    /// The kernel formats as many rows as a read asks for, and a busy server has hundreds.
    const ROW_BYTES: usize = 150;
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].into_iter();
    tables
        .flat_map(File::open)
        .flat_map(|table| listeners_in(BufReader::with_capacity(ROW_BYTES, table)))
}

/// The listeners in a table in the format of `/proc/net/tcp`. They come before all connections.
pub fn listeners_in(table: impl BufRead) -> impl Iterator<Item = u16> {
    const LISTENS: &str = "0A";
    /// The address and port of init's own DNS server.
    const DNS: &str = "0B00007F:0035";
    let rows = table.lines().map_while(Result::ok).skip(1);
    let addresses = rows.map_while(|row| {
        let mut fields = row.split_whitespace().skip(1);
        let (local, state) = (fields.next()?, fields.nth(1)?);
        (state == LISTENS).then(|| local.to_owned())
    });
    addresses
        .filter(|local| local != DNS)
        .filter_map(|local| u16::from_str_radix(local.rsplit(':').next()?, 16).ok())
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
        let ports = BTreeSet::from_iter(listeners().filter(|port| *port < FIRST_EPHEMERAL));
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
