//! One direction of a link: queuing, bandwidth, loss, jitter, reordering, duplication and
//! corruption.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::config::LinkFaultLayer;
use super::counters::LinkCounters;
use super::fault::{LinkConditions, LinkJitter};
use super::shape::{BANDWIDTH_MAX_BPS, BANDWIDTH_MIN_BPS, Chance, IN_FLIGHT_MAX_BYTES, LinkShape};
use super::streams::{LinkDecision, LinkStreams};
use crate::invariant::invariant;
use crate::tape::{StreamState, Tape};
use crate::time::VirtTime;
use crate::validate::{Validity, require};

/// The transmission time of one byte at 1 bit/s, in nanoseconds.
const NANOS_PER_BYTE: u128 = 8_000_000_000;

/// Why a frame was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DropCause {
    /// The link was down.
    Down,
    /// The link was down because it flaps.
    Flap,
    /// Random loss or a tape override.
    Loss,
    /// The queue was full.
    Queue,
}

impl DropCause {
    /// A short description for packet captures.
    pub fn description(self) -> &'static str {
        match self {
            Self::Down => "link down",
            Self::Flap => "link flapping",
            Self::Loss => "lost",
            Self::Queue => "queue full",
        }
    }
}

/// How a link will deliver a frame that it has not dropped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FrameDelivery {
    /// The frame's zero-based sequence number on this link.
    pub number: u64,
    /// The arrival time.
    pub arrival: VirtTime,
    /// Whether it arrives twice.
    pub doubled: bool,
    /// The flipped bits, each as `8 * byte + bit`, where bit 0 is the least significant.
    pub flipped: Vec<u64>,
    /// The reordering delay in nanoseconds.
    pub held_ns: u64,
}

/// The saved state of one direction of a link.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkState {
    /// When the transmit queue becomes empty.
    busy_until: VirtTime,
    /// The previous frame's departure time plus its order-preserving jitter. Such jitter never lets
    /// a frame overtake it.
    last: VirtTime,
    /// Bytes in flight.
    #[serde(rename = "travelling")]
    in_flight_bytes: u64,
    /// The frame counters.
    counters: LinkCounters,
    /// The positions of the link's streams.
    streams: Vec<StreamState>,
}

impl LinkState {
    pub(super) fn validate(&self, in_flight_bytes: u64) -> Validity {
        require(
            self.in_flight_bytes == in_flight_bytes,
            "a link miscounts its frames in flight",
        )?;
        self.counters.validate()
    }
}

/// One direction of a link.
#[derive(Debug)]
pub struct FabricLink {
    shape: LinkShape,
    down: bool,
    state: LinkState,
    streams: LinkStreams,
}

impl FabricLink {
    /// Creates an idle link. `down` disables it permanently; `prefix` starts its stream names.
    pub fn new(shape: LinkShape, down: bool, prefix: String, tape: &Arc<Tape>) -> Self {
        Self {
            shape,
            down,
            state: LinkState::default(),
            streams: LinkStreams::new(prefix, tape),
        }
    }

    /// A copy of the state.
    pub fn state(&self) -> LinkState {
        LinkState {
            streams: self.streams.state(),
            ..self.state.clone()
        }
    }

    /// Restores `state`. Later decisions come from `tape`.
    pub fn set_state(&mut self, state: &LinkState, tape: &Arc<Tape>) {
        self.state = state.clone();
        self.streams.set_state(&state.streams, tape);
    }

    /// The minimum latency in nanoseconds, or `None` if the link is permanently down for all
    /// frames.
    pub fn latency(&self, layer: LinkFaultLayer) -> Option<u64> {
        (!self.down || layer == LinkFaultLayer::Ip).then(|| self.shape.latency())
    }

    /// The frame counters.
    pub fn counters(&self) -> LinkCounters {
        self.state.counters
    }

    /// Sends a frame of `len` bytes at `now`, and returns how it is delivered or why it is dropped.
    pub fn carry(
        &mut self,
        now: VirtTime,
        len: u64,
        conditions: &LinkConditions,
    ) -> Result<FrameDelivery, DropCause> {
        let result = self.try_carry(now, len, conditions);
        self.count(len, result)
    }

    /// Sends a neighbor discovery frame, which sees only the link's latency: it skips the queue and
    /// consumes no decisions. The in-flight limit and tape overrides can still drop it.
    pub fn carry_unimpaired(
        &mut self,
        now: VirtTime,
        len: u64,
    ) -> Result<FrameDelivery, DropCause> {
        let number = self.state.counters.sent;
        let result = if self.state.in_flight_bytes + len > IN_FLIGHT_MAX_BYTES {
            Err(DropCause::Queue)
        } else if self.streams.drops(number) {
            Err(DropCause::Loss)
        } else {
            self.state.in_flight_bytes += len;
            Ok(FrameDelivery {
                number,
                arrival: now.after(self.shape.latency()),
                doubled: false,
                flipped: Vec::new(),
                held_ns: 0,
            })
        };
        self.count(len, result)
    }

    /// Updates the counters for a sent frame.
    fn count(
        &mut self,
        len: u64,
        result: Result<FrameDelivery, DropCause>,
    ) -> Result<FrameDelivery, DropCause> {
        let counters = &mut self.state.counters;
        counters.sent += 1;
        counters.sent_bytes += len;
        match &result {
            Ok(delivery) => {
                counters.duplicated += u64::from(delivery.doubled);
                counters.corrupted += u64::from(!delivery.flipped.is_empty());
                counters.reordered += u64::from(delivery.held_ns > 0);
            }
            Err(DropCause::Down) => counters.dropped_down += 1,
            Err(DropCause::Flap) => counters.dropped_flap += 1,
            Err(DropCause::Loss) => counters.dropped_loss += 1,
            Err(DropCause::Queue) => counters.dropped_queue += 1,
        }
        result
    }

    fn try_carry(
        &mut self,
        now: VirtTime,
        len: u64,
        conditions: &LinkConditions,
    ) -> Result<FrameDelivery, DropCause> {
        if self.down {
            return Err(DropCause::Down);
        }
        if let Some(cause) = conditions.down {
            return Err(cause);
        }
        let (sent, own) = self.transmit(now, len, conditions)?;
        if self.happens(
            LinkDecision::Loss,
            self.shape.loss,
            LinkDecision::FaultLoss,
            &conditions.losses,
        ) > 0
        {
            return Err(DropCause::Loss);
        }
        let left = self.jitter(sent, conditions).after(conditions.latency_ns);
        self.state.counters.delayed += u64::from(left > now.after(own));
        let held_ns = self.hold(conditions);
        let doubled = self.happens(
            LinkDecision::Duplicate,
            self.shape.duplicate,
            LinkDecision::FaultDuplicate,
            &conditions.duplications,
        ) > 0;
        let flipped = self.corrupt(len, conditions);
        let number = self.state.counters.sent;
        // Drop only after all other draws, so that the override does not shift the decisions for
        // later frames.
        if self.streams.drops(number) {
            return Err(DropCause::Loss);
        }
        self.state.in_flight_bytes += len * (1 + u64::from(doubled));
        Ok(FrameDelivery {
            number,
            arrival: left.after(self.shape.latency()).after(held_ns),
            doubled,
            flipped,
            held_ns,
        })
    }

    /// Queues a frame for transmission. Returns the time at which its last bit leaves, and its
    /// transmission time in nanoseconds.
    fn transmit(
        &mut self,
        now: VirtTime,
        len: u64,
        conditions: &LinkConditions,
    ) -> Result<(VirtTime, u64), DropCause> {
        let bps = self.shape.bandwidth_bps.min(conditions.bandwidth_bps);
        let bps = u128::from(bps.clamp(BANDWIDTH_MIN_BPS, BANDWIDTH_MAX_BPS));
        let start = self.state.busy_until.max(now);
        let waiting = u128::from(start.0 - now.0) * bps / NANOS_PER_BYTE;
        let fits = waiting + u128::from(len) <= u128::from(self.shape.queue_bytes);
        if (start > now && !fits) || self.state.in_flight_bytes + len > IN_FLIGHT_MAX_BYTES {
            return Err(DropCause::Queue);
        }
        let own = (u128::from(len) * NANOS_PER_BYTE).div_ceil(bps);
        let own = u64::try_from(own).unwrap_or(u64::MAX);
        self.state.busy_until = start.after(own);
        Ok((self.state.busy_until, own))
    }

    /// Applies jitter to a frame whose last bit left at `sent`. Order is preserved unless a jitter
    /// allows overtaking. A frame waits for its predecessor at most as long as the current jitter
    /// allows, so removing a large jitter takes effect immediately.
    fn jitter(&mut self, sent: VirtTime, conditions: &LinkConditions) -> VirtTime {
        let own = LinkJitter {
            by_ns: self.shape.jitter_ns,
            overtake: self.shape.overtake,
        };
        let faults = conditions.jitters.iter();
        let all = faults.map(|jitter| (LinkDecision::FaultJitter, *jitter));
        let (mut in_order, mut most, mut free) = (0u64, 0u64, 0u64);
        for (decision, LinkJitter { by_ns, overtake }) in
            [(LinkDecision::Jitter, own)].into_iter().chain(all)
        {
            let late = self.streams.between(decision, 0, by_ns);
            if overtake {
                free = free.saturating_add(late);
            } else {
                in_order = in_order.saturating_add(late);
                most = most.saturating_add(by_ns);
            }
        }
        let waits_until = self.state.last.min(sent.after(most));
        let time = sent.after(in_order).max(waits_until);
        self.state.last = time;
        time.after(free)
    }

    /// Draws the frame's reordering delay in nanoseconds, which may be zero.
    fn hold(&mut self, conditions: &LinkConditions) -> u64 {
        let own = (self.shape.reorder, self.shape.reorder_window_ns);
        let mut held: u64 = 0;
        if self.streams.happens(LinkDecision::Reorder, own.0) {
            held = self.streams.between(LinkDecision::Hold, 1, own.1);
        }
        for &(chance, window) in &conditions.reorders {
            if self.streams.happens(LinkDecision::FaultReorder, chance) {
                held = held.saturating_add(self.streams.between(LinkDecision::Hold, 1, window));
            }
        }
        held
    }

    /// Draws the bits to flip.
    fn corrupt(&mut self, len: u64, conditions: &LinkConditions) -> Vec<u64> {
        let hits = self.happens(
            LinkDecision::Corrupt,
            self.shape.corrupt,
            LinkDecision::FaultCorrupt,
            &conditions.corruptions,
        );
        (0..hits)
            .map(|_| self.streams.between(LinkDecision::Bit, 0, len * 8 - 1))
            .collect()
    }

    /// Draws the link's own probability and that of each fault, and counts the hits. There is no
    /// short-circuit, so decision numbers do not depend on earlier outcomes.
    fn happens(
        &mut self,
        own: LinkDecision,
        chance: Chance,
        fault: LinkDecision,
        faults: &[Chance],
    ) -> u64 {
        let mut hits = u64::from(self.streams.happens(own, chance));
        for &chance in faults {
            hits += u64::from(self.streams.happens(fault, chance));
        }
        hits
    }

    /// Records the arrival of a frame of `len` bytes. `taken` says whether the receiver accepted
    /// it.
    pub fn arrived(&mut self, len: u64, taken: bool) {
        invariant!(
            self.state.in_flight_bytes >= len,
            "more bytes arrived than were in flight"
        );
        self.state.in_flight_bytes = self.state.in_flight_bytes.saturating_sub(len);
        let counters = &mut self.state.counters;
        if taken {
            counters.delivered += 1;
            counters.delivered_bytes += len;
        } else {
            counters.dropped_receiver += 1;
        }
    }
}
