//! A node: a machine that can be switched off and on, its disks, and its clock.

use std::collections::BTreeSet;
use std::sync::Arc;

use chaosrun_chance::Chance;
use serde::{Deserialize, Serialize};

use super::backend::{Incarnation, MachineFactory, NodeBackend};
use super::clock::NodeClock;
use super::thread_pool::WorkerId;
use crate::disk::{DiskCounters, VirtualDisk};
use crate::engine::EngineError;
use crate::machine::{HashComponent, MachineError, MachineInput};
use crate::tape::{Stream, Tape};
use crate::time::VirtTime;

/// The most inputs that wait for a node that stands still, and the most bytes in them: about what
/// the queue of a virtual network card holds.
const QUEUED_INPUTS_MAX: usize = 1000;
const QUEUED_BYTES_MAX: usize = 1 << 20;

/// What a node is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PowerState {
    /// It is on.
    Running,
    /// It is on and stands still.
    Paused,
    /// It is off, or its machine ended by itself.
    Down,
}

/// What a node did and what was done to it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCounters {
    /// The node's name.
    pub name: String,
    /// How often it was switched on or reset.
    pub starts: u64,
    /// How often it was killed or lost power.
    pub kills: u64,
    /// How often it was paused.
    pub pauses: u64,
    /// How often its machine ended by itself.
    pub stops: u64,
    /// Instructions retired in all its lives.
    pub retired: u64,
    /// Outputs, such as frames and SDK messages, that were lost because there were too many.
    pub outputs_lost: u64,
    /// Bytes of the console that were lost because there were too many.
    pub console_lost: u64,
    /// Inputs that were lost because too many waited for it while it stood still.
    pub inputs_lost: u64,
    /// Its disks.
    pub disks: Vec<DiskCounters>,
}

/// What a node is at a moment, besides its machine, its disks and its decisions.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct WorldNodeState {
    pub clock: NodeClock,
    pub status: PowerState,
    /// How often it was switched on.
    pub life: u64,
    /// What the clock showed then.
    pub born: VirtTime,
    /// How far faults have moved the date, in nanoseconds.
    pub moved_ns: i64,
    pub throttle: (u64, u64),
    pub timer_delay_ns: u64,
    pub held: Vec<MachineInput>,
    pub held_bytes: usize,
    /// What the engines of machines that are no more could not promise.
    pub caveats: BTreeSet<String>,
    /// What those were [spared](NodeBackend::spared).
    pub spared: u64,
    pub counters: NodeCounters,
}

/// A node.
pub(super) struct WorldNode {
    pub name: String,
    pub state: WorldNodeState,
    pub(super) factory: Box<dyn MachineFactory>,
    pub(super) backend: Option<Box<dyn NodeBackend>>,
    /// The disks while there is no machine that has them.
    pub(super) disks: Vec<VirtualDisk>,
    pub(super) power: Stream,
    /// Instructions that it ran in its last window.
    pub weight: u64,
    /// Which thread had it last.
    pub worker: WorkerId,
    /// The host's processors that execute it; none for any.
    pub pin: Arc<[u32]>,
}

impl WorldNode {
    /// A node that is down.
    pub fn new(
        name: &str,
        drift_ppb: i64,
        factory: Box<dyn MachineFactory>,
        disks: Vec<VirtualDisk>,
        pin: Arc<[u32]>,
        tape: &Tape,
    ) -> Self {
        Self {
            name: name.to_owned(),
            state: WorldNodeState {
                clock: NodeClock::new(drift_ppb),
                status: PowerState::Down,
                life: 0,
                born: VirtTime(0),
                moved_ns: 0,
                throttle: (1, 1),
                timer_delay_ns: 0,
                held: Vec::new(),
                held_bytes: 0,
                caveats: BTreeSet::new(),
                spared: 0,
                counters: NodeCounters {
                    name: name.to_owned(),
                    ..NodeCounters::default()
                },
            },
            factory,
            backend: None,
            disks,
            power: tape.stream(&format!("{name}/power-loss")),
            weight: 0,
            worker: 0,
            pin,
        }
    }

    pub fn status(&self) -> PowerState {
        self.state.status
    }

    /// The machine, if it is on, also if it stands still.
    pub fn backend(&self) -> Option<&dyn NodeBackend> {
        self.backend.as_deref()
    }

    /// The machine's own moment at `world`.
    pub fn machine_time(&self, world: VirtTime) -> VirtTime {
        VirtTime(
            self.state
                .clock
                .local_at(world)
                .0
                .saturating_sub(self.state.born.0),
        )
    }

    /// The first moment of the world at which the machine's own is `moment`.
    pub fn world_time(&self, time: VirtTime) -> VirtTime {
        self.state.clock.world_at(self.state.born.after(time.0))
    }

    /// The earliest moment of the world at which the machine can do something by itself, or `None` if
    /// it does not run. It is in the past if the machine was not asked to run up to now.
    pub fn earliest(&self) -> Option<VirtTime> {
        let body = self
            .backend()
            .filter(|_| self.state.status == PowerState::Running)?;
        Some(self.world_time(body.next_event().unwrap_or_else(|| body.now())))
    }

    /// Switches it on at `now`, or resets it.
    pub fn start(&mut self, now: VirtTime) -> Result<(), MachineError> {
        self.power_off();
        self.state.born = self.state.clock.local_at(now);
        let incarnation = Incarnation {
            number: self.state.life,
            born: self.state.born,
            moved_ns: self.state.moved_ns,
        };
        let mut body = self.factory.create(incarnation, self.disks.clone())?;
        self.disks.clear();
        self.state.life += 1;
        self.state.counters.starts += 1;
        // What is as at power-on is left alone, because a change means that the boot has to be executed.
        if self.state.timer_delay_ns != 0 {
            body.delay_timers(self.state.timer_delay_ns);
        }
        self.backend = Some(body);
        self.state.status = PowerState::Running;
        if self.state.throttle != (1, 1) {
            self.apply_throttle();
        }
        Ok(())
    }

    /// The power fails: what is not durable is lost or, in part, torn.
    pub fn power_loss(&mut self, torn: Chance) {
        self.state.counters.kills += u64::from(self.state.status != PowerState::Down);
        self.power_off();
        for disk in &mut self.disks {
            disk.power_loss(torn, &mut self.power);
        }
    }

    /// The machine ended by itself.
    pub fn stopped(&mut self) {
        self.state.counters.stops += 1;
        self.power_off();
    }

    /// Switches the machine off and keeps its disks as they are.
    fn power_off(&mut self) {
        self.state.status = PowerState::Down;
        self.state.held.clear();
        self.state.held_bytes = 0;
        self.weight = 0;
        if let Some(body) = self.backend.take() {
            let (outputs, console) = body.dropped_output();
            self.state.counters.outputs_lost += outputs;
            self.state.counters.console_lost += console;
            self.state.counters.retired += body.retired();
            self.state.spared += body.boot_instructions();
            self.state.caveats.extend(body.caveats());
            self.disks = body.into_disks();
        }
    }

    /// Stands still from now on. The machine has to have run up to now.
    pub fn pause(&mut self) {
        if self.state.status == PowerState::Running {
            self.state.status = PowerState::Paused;
            self.state.counters.pauses += 1;
        }
    }

    /// Goes on at `now`, with what has come in the meantime.
    pub fn resume(&mut self, now: VirtTime) {
        if self.state.status != PowerState::Paused {
            return;
        }
        self.state.status = PowerState::Running;
        let time = self.machine_time(now);
        self.state.held_bytes = 0;
        if let Some(body) = &mut self.backend {
            body.skip_to(time);
            for input in self.state.held.drain(..) {
                body.input(input);
            }
        }
    }

    /// Computes at a part of its speed from now on.
    pub fn throttle(&mut self, num: u64, den: u64) {
        self.state.throttle = if num == 0 || den == 0 {
            // No speed at all is a pause, which this is not.
            (1, u64::MAX)
        } else {
            (num, den)
        };
        self.apply_throttle();
    }

    fn apply_throttle(&mut self) {
        let (num, den) = self.state.throttle;
        let rate = u128::from(self.factory.rate()) * u128::from(num) / u128::from(den);
        let rate = u64::try_from(rate).unwrap_or(u64::MAX).max(1);
        if let Some(body) = &mut self.backend {
            body.set_rate(rate);
        }
    }

    /// Timers come late from now on.
    pub fn delay_timers(&mut self, by_ns: u64) {
        self.state.timer_delay_ns = by_ns;
        if let Some(body) = &mut self.backend {
            body.delay_timers(by_ns);
        }
    }

    /// From now on faults have moved the date so many nanoseconds from what it would be without them, also
    /// while the node is down.
    pub fn set_realtime_offset(&mut self, moved_ns: i64) {
        self.state.moved_ns = moved_ns;
        if let Some(body) = &mut self.backend {
            body.set_realtime_offset(moved_ns);
        }
    }

    /// Gives the machine `input`, now or when it goes on. Returns whether it takes it.
    pub fn input(&mut self, input: MachineInput) -> bool {
        match (self.state.status, &mut self.backend) {
            (PowerState::Running, Some(body)) => {
                body.input(input);
                true
            }
            (PowerState::Paused, Some(_)) => {
                let bytes = input_size(&input);
                // Commands come from the runner, one or two for a fault, so that they are few; and a fault
                // whose end got lost would go on.
                let fits = matches!(input, MachineInput::Control(_))
                    || self.state.held.len() < QUEUED_INPUTS_MAX
                        && self.state.held_bytes + bytes <= QUEUED_BYTES_MAX;
                if fits {
                    self.state.held_bytes += bytes;
                    self.state.held.push(input);
                } else {
                    self.state.counters.inputs_lost += 1;
                }
                fits
            }
            _ => false,
        }
    }

    /// One of the disks, in the machine or not.
    pub fn disk_mut(&mut self, index: usize) -> Option<&mut VirtualDisk> {
        match &mut self.backend {
            Some(body) => body.disk_mut(index),
            None => self.disks.get_mut(index),
        }
    }

    /// Takes the machine out to run it.
    pub fn take_backend(&mut self) -> Option<Box<dyn NodeBackend>> {
        self.backend.take()
    }

    /// Puts the machine back.
    pub fn return_backend(&mut self, body: Box<dyn NodeBackend>) {
        // One of the two would be lost, with its disks.
        assert!(
            self.backend.is_none(),
            "node {} has two machines",
            self.name
        );
        self.backend = Some(body);
    }

    /// What the engines of all its machines can't promise.
    pub fn caveats(&self) -> BTreeSet<String> {
        let now = self.backend().map_or(Vec::new(), |body| body.caveats());
        self.state.caveats.iter().cloned().chain(now).collect()
    }

    /// What happened so far.
    pub fn counters(&mut self) -> NodeCounters {
        let mut counters = self.state.counters.clone();
        if let Some(body) = self.backend() {
            let (outputs, console) = body.dropped_output();
            counters.outputs_lost += outputs;
            counters.console_lost += console;
        }
        counters.retired = self.retired();
        let disks = (0..).map_while(|index| Some(*self.disk_mut(index)?.counters()));
        counters.disks = disks.collect();
        counters
    }

    /// Instructions retired in all lives.
    pub fn retired(&self) -> u64 {
        self.state.counters.retired + self.backend().map_or(0, |body| body.retired())
    }

    /// Those of them that follow from its image.
    pub fn boot_instructions(&self) -> u64 {
        self.state.spared + self.backend().map_or(0, |body| body.boot_instructions())
    }

    /// The digests of everything that decides what the node does next. The machine has to have run up
    /// to now, unless it stands still.
    pub fn components(
        &mut self,
        digest: fn(&[u8]) -> u128,
    ) -> Result<Vec<HashComponent>, EngineError> {
        // All fields are named here, so that a new one can't be forgotten, and each counter is hashed by
        // itself.
        let WorldNodeState {
            clock,
            status,
            life: incarnation,
            born,
            moved_ns,
            throttle,
            timer_delay_ns,
            held,
            // Follows from what is held.
            held_bytes: _,
            // Say something of the host.
            caveats: _,
            spared: _,
            counters:
                NodeCounters {
                    kills,
                    pauses,
                    stops,
                    inputs_lost,
                    // The name stands in front of every part; `life` counts the starts.
                    name: _,
                    starts: _,
                    // Sums over all machines, which decide nothing; the present one hashes its own part of
                    // them.
                    retired: _,
                    outputs_lost: _,
                    console_lost: _,
                    // Each disk has a part of its own.
                    disks: _,
                },
        } = &self.state;
        let own = (
            clock,
            status,
            incarnation,
            born,
            moved_ns,
            throttle,
            timer_delay_ns,
            held,
            self.power.state(),
            (kills, pauses, stops, inputs_lost),
        );
        let bytes = postcard::to_allocvec(&own).expect("this state has a postcard form");
        let mut parts = vec![HashComponent {
            name: "life".to_owned(),
            digest: digest(&bytes),
        }];
        match &mut self.backend {
            Some(body) => parts.extend(body.components()?),
            None => {
                parts.extend(
                    self.disks
                        .iter_mut()
                        .enumerate()
                        .map(|(index, disk)| HashComponent {
                            name: format!("disk{index}"),
                            digest: disk.digest(),
                        }),
                )
            }
        }
        for part in &mut parts {
            part.name.insert_str(0, &format!("{}/", self.name));
        }
        Ok(parts)
    }
}

/// About how much memory an input takes.
fn input_size(input: &MachineInput) -> usize {
    match input {
        MachineInput::Frame { bytes, .. } | MachineInput::Control(bytes) => bytes.len(),
        MachineInput::Irq { .. } | MachineInput::Nmi { .. } | MachineInput::TimerNow { .. } => 0,
    }
}
