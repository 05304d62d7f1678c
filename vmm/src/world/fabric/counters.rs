//! Frame counters of links and switches.

use serde::{Deserialize, Serialize};

use crate::validate::{Validity, require_counters};

/// The frame counters of one direction of a link.
///
/// Each frame counts as `sent`, and is then either dropped for one cause or delivered once or
/// twice. The remainder is in flight.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkCounters {
    /// Frames that the switch put on the link.
    pub sent: u64,
    /// Their total size in bytes.
    pub sent_bytes: u64,
    /// Frames given to the receiver, duplicates included.
    pub delivered: u64,
    /// Their total size in bytes.
    pub delivered_bytes: u64,
    /// Dropped because the link was down: by the plan, a partition or a fault.
    pub dropped_down: u64,
    /// Dropped because the link was in a down phase of a flap.
    pub dropped_flap: u64,
    /// Dropped by random loss or by a tape override.
    pub dropped_loss: u64,
    /// Dropped because the queue was full.
    pub dropped_queue: u64,
    /// Dropped because the receiver was not running when the frame arrived.
    pub dropped_receiver: u64,
    /// Frames with a flipped bit.
    pub corrupted: u64,
    /// Frames that were duplicated.
    pub duplicated: u64,
    /// Frames that took longer than the latency plus their transmission time, because of jitter, a
    /// fault or queuing.
    pub delayed: u64,
    /// Frames that were held back for later ones to overtake.
    pub reordered: u64,
}

impl LinkCounters {
    /// Frames dropped by any cause.
    pub fn dropped(&self) -> u64 {
        self.dropped_down
            + self.dropped_flap
            + self.dropped_loss
            + self.dropped_queue
            + self.dropped_receiver
    }

    pub(super) fn validate(&self) -> Validity {
        require_counters(&[
            self.sent,
            self.sent_bytes,
            self.delivered,
            self.delivered_bytes,
            self.dropped_down,
            self.dropped_flap,
            self.dropped_loss,
            self.dropped_queue,
            self.dropped_receiver,
            self.corrupted,
            self.duplicated,
            self.delayed,
            self.reordered,
        ])
    }
}

/// The frame counters of a network's switch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwitchCounters {
    /// Frames that nodes sent.
    pub frames: u64,
    /// Their total size in bytes.
    pub bytes: u64,
    /// Frames flooded to all of the sender's links, because the destination is a group or unknown
    /// address.
    pub flooded: u64,
    /// Dropped because they are shorter than an Ethernet header.
    pub dropped_short: u64,
    /// Dropped because they are longer than the network's MTU allows.
    pub dropped_long: u64,
    /// Dropped because the topology has no link to the destination, or the destination is the
    /// sender.
    pub dropped_unreachable: u64,
}

impl SwitchCounters {
    pub(super) fn validate(&self) -> Validity {
        require_counters(&[
            self.frames,
            self.bytes,
            self.flooded,
            self.dropped_short,
            self.dropped_long,
            self.dropped_unreachable,
        ])
    }
}
