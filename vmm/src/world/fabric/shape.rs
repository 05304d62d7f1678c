//! The link shape (latency, bandwidth, queue and error rates without faults) and its limits.

use serde::{Deserialize, Serialize};

pub use chaosrun_chance::Chance;

/// The minimum link latency in nanoseconds; smaller values are raised to it. It is the lower bound
/// on the lookahead, so that a zero-latency cluster does not need a window per instruction.
pub const LATENCY_MIN_NS: u64 = 10_000;

/// The minimum bandwidth in bits per second; zero is raised to it. To block all traffic, take the
/// link down.
pub const BANDWIDTH_MIN_BPS: u64 = 1;
/// The maximum bandwidth in bits per second; more is clamped. Above it, a small frame would take
/// less than one nanosecond, the unit of time.
pub const BANDWIDTH_MAX_BPS: u64 = 1_000_000_000_000;

/// The maximum bytes in flight per link and direction. Further frames count as queue overflow,
/// which bounds memory when a guest floods a link with hours of latency.
pub const IN_FLIGHT_MAX_BYTES: u64 = 64 << 20;

/// The fault-free behavior of one direction of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkShape {
    /// The propagation delay in nanoseconds; raised to at least [`LATENCY_MIN_NS`].
    pub latency_ns: u64,
    /// The maximum random extra delay per frame, in nanoseconds. Without `overtake`, order is
    /// preserved: a frame that would overtake its predecessor arrives together with it. Dense
    /// traffic therefore sees delays near the maximum.
    pub jitter_ns: u64,
    /// Whether each frame's jitter is independent, so that frames can overtake each other.
    pub overtake: bool,
    /// The bandwidth in bits per second. Only the guest's bytes count, without preamble, check
    /// sequence or gap.
    pub bandwidth_bps: u64,
    /// The size of the transmit queue in bytes. A frame that does not fit is dropped.
    pub queue_bytes: u64,
    /// The probability that a frame is lost.
    pub loss: Chance,
    /// The probability that a frame arrives twice.
    pub duplicate: Chance,
    /// The probability that a frame arrives with one bit flipped.
    pub corrupt: Chance,
    /// The probability that a frame is held back so that later ones overtake it.
    pub reorder: Chance,
    /// The maximum hold time in nanoseconds.
    pub reorder_window_ns: u64,
}

impl Default for LinkShape {
    /// The scenario language's defaults: 1 ms, 10 Gbit/s, a 1 MiB queue and no errors.
    fn default() -> Self {
        Self {
            latency_ns: 1_000_000,
            jitter_ns: 0,
            overtake: false,
            bandwidth_bps: 10_000_000_000,
            queue_bytes: 1 << 20,
            loss: Chance::NEVER,
            duplicate: Chance::NEVER,
            corrupt: Chance::NEVER,
            reorder: Chance::NEVER,
            reorder_window_ns: 5_000_000,
        }
    }
}

impl LinkShape {
    /// The effective latency in nanoseconds.
    pub fn latency(&self) -> u64 {
        self.latency_ns.max(LATENCY_MIN_NS)
    }
}
