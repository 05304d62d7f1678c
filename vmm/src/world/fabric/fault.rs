//! Link faults, and their combined effect on a link.

use serde::{Deserialize, Serialize};

use super::link::DropCause;
use super::shape::Chance;
use crate::tape::{Stream, StreamState, Tape};
use crate::time::VirtTime;

/// The minimum length of a flap phase in nanoseconds. It bounds the work of catching up after a
/// long idle period.
pub const FLAP_MIN_NS: u64 = 100_000;

/// The maximum flap phases drawn per frame. After a longer idle period, the last phase is extended
/// to the frame's time.
const FLAP_PHASES_MAX: u32 = 1 << 16;

/// The kind of a link fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkFaultKind {
    /// All frames are dropped. Partitions are built from this fault.
    Down,
    /// Added latency.
    Latency {
        /// The fixed addition in nanoseconds.
        by_ns: u64,
        /// The maximum random addition per frame, in nanoseconds.
        jitter_ns: u64,
        /// Whether the jitter may reorder frames; see [`super::LinkShape::overtake`].
        overtake: bool,
    },
    /// A random delay per frame.
    Jitter {
        /// The maximum delay in nanoseconds.
        by_ns: u64,
        /// Whether the jitter may reorder frames; see [`super::LinkShape::overtake`].
        overtake: bool,
    },
    /// A bandwidth limit.
    Bandwidth {
        /// Bits per second.
        bps: u64,
    },
    /// Frames are lost.
    Loss {
        /// The probability per frame.
        chance: Chance,
    },
    /// Frames arrive with one bit flipped.
    Corrupt {
        /// The probability per frame.
        chance: Chance,
    },
    /// Frames are held back so that later ones overtake them.
    Reorder {
        /// The probability per frame.
        chance: Chance,
        /// The maximum hold time in nanoseconds.
        window_ns: u64,
    },
    /// Frames arrive twice.
    Duplicate {
        /// The probability per frame.
        chance: Chance,
    },
    /// The affected links alternate between down and up together, starting with down.
    Flap {
        /// The minimum and maximum length of a down phase, in nanoseconds.
        down: (u64, u64),
        /// The minimum and maximum length of an up phase, in nanoseconds.
        up: (u64, u64),
    },
}

/// A fault on the links from any node in `from` to any node in `to`. It affects frames sent while
/// it is armed, not those already in flight.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkFault {
    /// The index of the network.
    pub network: usize,
    /// Indices of the nodes that send.
    pub from: Vec<usize>,
    /// Indices of the nodes that receive.
    pub to: Vec<usize>,
    /// The kind of fault.
    pub kind: LinkFaultKind,
}

/// The saved state of a flap fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlapState {
    /// Whether the links are down.
    pub down: bool,
    /// The end of the current phase.
    pub until: VirtTime,
    /// The position of the stream of phase lengths.
    pub stream: StreamState,
}

/// An active flap fault. Phase lengths are drawn lazily.
#[derive(Debug)]
struct LinkFlap {
    is_down: bool,
    until: VirtTime,
    down: (u64, u64),
    up: (u64, u64),
    stream: Stream,
}

impl LinkFlap {
    fn new(now: VirtTime, down: (u64, u64), up: (u64, u64), stream: Stream) -> Self {
        let mut flap = Self {
            is_down: true,
            until: now,
            down,
            up,
            stream,
        };
        flap.until = flap.phase_end();
        flap
    }

    /// Draws the end of the current phase, which starts at `self.until`.
    fn phase_end(&mut self) -> VirtTime {
        let (min, max) = if self.is_down { self.down } else { self.up };
        self.until
            .after(self.stream.range(min, max).max(FLAP_MIN_NS))
    }

    /// Whether the links are down at `now`. Calls must be in time order.
    fn is_down(&mut self, now: VirtTime) -> bool {
        for _ in 0..FLAP_PHASES_MAX {
            if now < self.until {
                return self.is_down;
            }
            self.is_down = !self.is_down;
            self.until = self.phase_end();
        }
        self.until = self.until.max(now.after(1));
        self.is_down
    }
}

/// An armed link fault.
#[derive(Debug)]
pub(super) struct ArmedLinkFault {
    fault: LinkFault,
    flap: Option<LinkFlap>,
}

/// The saved state of an armed link fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArmedLinkFaultState {
    /// The fault.
    pub fault: LinkFault,
    /// The current phase, for a flap fault.
    pub flap: Option<FlapState>,
}

impl ArmedLinkFault {
    /// Arms `fault` at `now`; a flap draws its phases from `stream`.
    pub fn new(fault: LinkFault, now: VirtTime, stream: impl FnOnce() -> Stream) -> Self {
        let flap = match fault.kind {
            LinkFaultKind::Flap { down, up } => Some(LinkFlap::new(now, down, up, stream())),
            _ => None,
        };
        Self { fault, flap }
    }

    /// A copy of the state.
    pub fn state(&self) -> ArmedLinkFaultState {
        ArmedLinkFaultState {
            fault: self.fault.clone(),
            flap: self.flap.as_ref().map(|flap| FlapState {
                down: flap.is_down,
                until: flap.until,
                stream: flap.stream.state().clone(),
            }),
        }
    }

    /// Restores a saved fault. Later flap phases are drawn from `tape`.
    pub fn resume(state: &ArmedLinkFaultState, tape: &Tape) -> Self {
        let flap = match (&state.fault.kind, &state.flap) {
            (LinkFaultKind::Flap { down, up }, Some(flap)) => Some(LinkFlap {
                is_down: flap.down,
                until: flap.until,
                down: *down,
                up: *up,
                stream: tape.resume(&flap.stream),
            }),
            _ => None,
        };
        Self {
            fault: state.fault.clone(),
            flap,
        }
    }

    /// Adds this fault's effect at `now` on the link from node `from` to node `to`.
    pub fn add_to(
        &mut self,
        conditions: &mut LinkConditions,
        now: VirtTime,
        from: usize,
        to: usize,
    ) {
        if !self.fault.from.contains(&from) || !self.fault.to.contains(&to) {
            return;
        }
        match self.fault.kind {
            LinkFaultKind::Down => conditions.down = Some(DropCause::Down),
            LinkFaultKind::Latency {
                by_ns,
                jitter_ns,
                overtake,
            } => {
                conditions.latency_ns = conditions.latency_ns.saturating_add(by_ns);
                conditions.add_jitter(jitter_ns, overtake);
            }
            LinkFaultKind::Jitter { by_ns, overtake } => conditions.add_jitter(by_ns, overtake),
            LinkFaultKind::Bandwidth { bps } => {
                conditions.bandwidth_bps = conditions.bandwidth_bps.min(bps);
            }
            LinkFaultKind::Loss { chance } => conditions.losses.push(chance),
            LinkFaultKind::Corrupt { chance } => conditions.corruptions.push(chance),
            LinkFaultKind::Duplicate { chance } => conditions.duplications.push(chance),
            LinkFaultKind::Reorder { chance, window_ns } => {
                conditions.reorders.push((chance, window_ns));
            }
            LinkFaultKind::Flap { .. } => {
                let is_down = self.flap.as_mut().is_some_and(|flap| flap.is_down(now));
                if is_down && conditions.down.is_none() {
                    conditions.down = Some(DropCause::Flap);
                }
            }
        }
    }
}

/// A random delay per frame.
#[derive(Debug, Clone, Copy)]
pub(super) struct LinkJitter {
    /// The maximum delay in nanoseconds.
    pub by_ns: u64,
    /// Whether the delay may reorder frames.
    pub overtake: bool,
}

/// The combined effect of all armed faults on one link at one time. Latencies add up, the lowest
/// bandwidth applies, and each probability is drawn independently.
#[derive(Debug)]
pub(super) struct LinkConditions {
    pub down: Option<DropCause>,
    pub latency_ns: u64,
    pub jitters: Vec<LinkJitter>,
    pub bandwidth_bps: u64,
    pub losses: Vec<Chance>,
    pub corruptions: Vec<Chance>,
    pub duplications: Vec<Chance>,
    pub reorders: Vec<(Chance, u64)>,
}

impl Default for LinkConditions {
    fn default() -> Self {
        Self {
            down: None,
            latency_ns: 0,
            jitters: Vec::new(),
            bandwidth_bps: u64::MAX,
            losses: Vec::new(),
            corruptions: Vec::new(),
            duplications: Vec::new(),
            reorders: Vec::new(),
        }
    }
}

impl LinkConditions {
    fn add_jitter(&mut self, by_ns: u64, overtake: bool) {
        if by_ns > 0 {
            self.jitters.push(LinkJitter { by_ns, overtake });
        }
    }
}
