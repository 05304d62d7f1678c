//! A learning switch: maps each MAC address to the port where it was last seen (IEEE 802.1D, 7.8).
//!
//! One table serves the whole network. Entries do not age: a restarted node keeps its address, and
//! a node that takes over an address is learned from its first frame.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::validate::{Validity, require};

/// The capacity of the address table. Once it is full, frames to new addresses are flooded.
const TABLE_MAX: usize = 4096;
/// Bytes of an Ethernet header: destination, source, type.
pub const HEADER: usize = 14;
/// Bytes of an 802.1Q tag, which a frame may have besides its header.
pub const TAG: usize = 4;

/// An Ethernet address.
pub type MacAddress = [u8; 6];

/// A switch's forwarding decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SwitchForward {
    /// To this port.
    Port(usize),
    /// To all ports but the sender's.
    Flood,
}

/// A switch's address table.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwitchState {
    table: BTreeMap<MacAddress, usize>,
}

impl SwitchState {
    /// Learns the source address of `frame`, received at `port`, and returns where to forward it.
    /// The frame must have a complete header.
    pub fn forward(&mut self, port: usize, frame: &[u8]) -> SwitchForward {
        let (destination, source) = (address(frame, 0), address(frame, 6));
        let known = self.table.contains_key(&source);
        if !is_group(&source) && (known || self.table.len() < TABLE_MAX) {
            self.table.insert(source, port);
        }
        match self.table.get(&destination) {
            Some(&port) if !is_group(&destination) => SwitchForward::Port(port),
            _ => SwitchForward::Flood,
        }
    }

    pub(super) fn validate(&self, ports: usize) -> Validity {
        require(
            self.table.values().all(|port| *port < ports),
            "a switch has learned an unknown port",
        )
    }
}

/// Whether `address` is a broadcast or multicast address.
fn is_group(address: &MacAddress) -> bool {
    address[0] & 1 != 0
}

fn address(frame: &[u8], at: usize) -> MacAddress {
    let mut address = MacAddress::default();
    address.copy_from_slice(&frame[at..at + 6]);
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: MacAddress = [2, 0, 0, 0, 0, 1];
    const B: MacAddress = [2, 0, 0, 0, 0, 2];
    const ALL: MacAddress = [0xff; 6];

    fn frame(to: MacAddress, from: MacAddress) -> Vec<u8> {
        [&to[..], &from[..], &[8, 0]].concat()
    }

    #[test]
    fn unknown_addresses_are_flooded_until_they_are_learned() {
        let mut switch = SwitchState::default();
        assert_eq!(switch.forward(0, &frame(B, A)), SwitchForward::Flood);
        assert_eq!(switch.forward(1, &frame(A, B)), SwitchForward::Port(0));
        assert_eq!(switch.forward(0, &frame(B, A)), SwitchForward::Port(1));
    }

    #[test]
    fn broadcast_and_multicast_always_go_to_all() {
        let mut switch = SwitchState::default();
        let group = [1, 0, 0x5e, 0, 0, 1];
        // A group address is invalid as a source and is not learned.
        switch.forward(1, &frame(A, ALL));
        switch.forward(1, &frame(A, group));
        assert_eq!(switch.forward(0, &frame(ALL, A)), SwitchForward::Flood);
        assert_eq!(switch.forward(0, &frame(group, A)), SwitchForward::Flood);
    }

    #[test]
    fn an_address_that_moves_is_followed() {
        let mut switch = SwitchState::default();
        switch.forward(0, &frame(ALL, A));
        switch.forward(2, &frame(ALL, A));
        assert_eq!(switch.forward(1, &frame(A, B)), SwitchForward::Port(2));
    }

    #[test]
    fn a_flood_of_addresses_does_not_grow_the_table_without_bound() {
        let mut switch = SwitchState::default();
        switch.forward(0, &frame(ALL, A));
        for number in 0..10_000u32 {
            let [a, b, c, d] = number.to_be_bytes();
            switch.forward(1, &frame(ALL, [6, 0, a, b, c, d]));
        }
        assert_eq!(switch.table.len(), TABLE_MAX);
        assert_eq!(switch.forward(1, &frame(A, B)), SwitchForward::Port(0));
        switch.forward(3, &frame(ALL, A));
        assert_eq!(switch.forward(1, &frame(A, B)), SwitchForward::Port(3));
    }
}
