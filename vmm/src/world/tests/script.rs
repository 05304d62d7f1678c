//! A scripted [`NodeBackend`] for world tests.
//!
//! Like a real machine, it takes time for each action, so it can overshoot the requested time and
//! emit outputs beyond it.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use super::super::backend::{BackendSnapshot, Incarnation, MachineFactory, NodeBackend};
use crate::disk::VirtualDisk;
use crate::engine::EngineError;
use crate::machine::{
    HashComponent, MachineError, MachineEvent, MachineInput, MachineOutput, MachineOutputKind,
    MachineStop,
};
use crate::tape::Tape;
use crate::time::VirtTime;

/// The duration of one action in nanoseconds.
pub const STEP: u64 = 7;
/// The instructions counted per action, enough for the dispatcher to use worker threads.
const STEP_RETIRED: u64 = 30_000;

/// A barrier for two machines on different threads.
#[derive(Debug, Clone, Default)]
pub struct Rendezvous(Arc<(Mutex<u32>, Condvar)>);

impl Rendezvous {
    /// Waits up to a minute for the other machine, and returns whether it arrived.
    fn attend(&self) -> bool {
        let (here, came) = &*self.0;
        let mut here = here.lock().unwrap();
        *here += 1;
        came.notify_all();
        let timeout = Duration::from_secs(60);
        let (here, _) = came
            .wait_timeout_while(here, timeout, |here| *here < 2)
            .unwrap();
        *here >= 2
    }
}

impl PartialEq for Rendezvous {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Rendezvous {}

/// An action of a scripted machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ScriptAction {
    /// Sends a frame.
    Send(usize, Vec<u8>),
    /// Fills a sector of the first disk with a byte.
    Write(u64, u8),
    /// Flushes its first disk.
    Flush,
    /// Reads a sector and reports its contents.
    Read(u64),
    /// Sends an SDK message.
    Report(String),
    /// Reports the current thread's CPU affinity.
    #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
    Processors,
    /// Waits for another machine on another thread, and reports whether it arrived.
    Meet(Rendezvous),
    /// Stops the machine.
    Stop(MachineStop),
    /// Fails with an engine error.
    Fail,
    /// Panics.
    Panic,
    /// With `(nodes, period)`: sends a random frame to a random node, and repeats after a random
    /// delay below `period`.
    Chatter(usize, u64),
}

/// The actions of a node, repeated in each incarnation.
#[derive(Clone)]
pub struct NodeScript {
    pub name: String,
    pub index: usize,
    pub acts: Vec<(u64, ScriptAction)>,
    /// Whether to answer every frame whose first payload byte is odd.
    pub answers: bool,
    pub seed: u64,
    /// The host CPUs to run on.
    pub pin: Vec<u32>,
    /// Whether restoring a snapshot fails.
    pub refuses: bool,
    /// A log of the calls to all its machines.
    pub calls: Arc<Mutex<Vec<String>>>,
}

impl NodeScript {
    pub fn new(index: usize, acts: Vec<(u64, ScriptAction)>) -> Self {
        Self {
            name: format!("n{index}"),
            index,
            acts,
            answers: false,
            seed: 0,
            pin: Vec::new(),
            refuses: false,
            calls: Arc::default(),
        }
    }
}

impl MachineFactory for NodeScript {
    fn create(
        &self,
        incarnation: Incarnation,
        disks: Vec<VirtualDisk>,
    ) -> Result<Box<dyn NodeBackend>, MachineError> {
        let Incarnation {
            number: incarnation,
            started_at: local,
            moved_ns,
        } = incarnation;
        let acts = self.acts.iter().enumerate();
        let queue = acts.map(|(number, (time, act))| ((*time, number as u64), act.clone()));
        let mut machine = ScriptedBackend {
            script: self.clone(),
            now: 0,
            queue: queue.collect(),
            number: self.acts.len() as u64,
            state: self.seed ^ (self.index as u64) << 32 ^ incarnation << 48,
            steps: 0,
            outputs: Vec::new(),
            disks,
        };
        machine.call(format!("life {incarnation} at {}", local.0));
        if moved_ns != 0 {
            machine.call(format!("date moved by {moved_ns}"));
        }
        Ok(Box::new(machine))
    }

    /// Scripts do not use the tape.
    fn set_tape(&self, _: &Arc<Tape>) {}

    fn resume(
        &self,
        _: Incarnation,
        saved: &BackendSnapshot,
    ) -> Result<Box<dyn NodeBackend>, MachineError> {
        let mut machine = scripted(saved).clone();
        machine.script = self.clone();
        Ok(Box::new(machine))
    }

    fn rate(&self) -> u64 {
        1000
    }
}

fn scripted(saved: &BackendSnapshot) -> &ScriptedBackend {
    saved
        .downcast_ref()
        .expect("the snapshot was taken of a scripted backend")
}

#[derive(Clone)]
struct ScriptedBackend {
    script: NodeScript,
    now: u64,
    queue: BTreeMap<(u64, u64), ScriptAction>,
    number: u64,
    state: u64,
    steps: u64,
    outputs: Vec<MachineOutput>,
    disks: Vec<VirtualDisk>,
}

impl ScriptedBackend {
    fn call(&mut self, call: String) {
        self.script.calls.lock().unwrap().push(call);
    }

    fn emit(&mut self, kind: MachineOutputKind) {
        let time = VirtTime(self.now + self.state % STEP);
        // Keep outputs in time order.
        let last = self.outputs.last().map_or(time, |output| output.time);
        let time = time.max(last);
        self.outputs.push(MachineOutput { time, kind });
    }

    fn report(&mut self, text: String) {
        self.emit(MachineOutputKind::Event(MachineEvent::Sdk(
            text.into_bytes(),
        )));
    }

    fn plan(&mut self, time: u64, act: ScriptAction) {
        self.queue.insert((time, self.number), act);
        self.number += 1;
    }

    fn draw(&mut self, below: u64) -> u64 {
        // Some work, so that threads overlap.
        for _ in 0..200 {
            self.state = self
                .state
                .rotate_left(23)
                .wrapping_mul(0x9e37_79b9_7f4a_7c15)
                + 1;
        }
        (self.state >> 8) % below
    }

    fn act(&mut self, act: ScriptAction) -> Result<Option<MachineStop>, EngineError> {
        self.steps += 1;
        match act {
            ScriptAction::Send(nic, bytes) => self.emit(MachineOutputKind::Frame { nic, bytes }),
            ScriptAction::Write(sector, byte) => {
                let result = self.disks[0].write(sector * 512, &[byte; 512], false);
                self.report(format!("write {result:?}"));
            }
            ScriptAction::Flush => self.disks[0].flush().expect("flushes do not fail"),
            ScriptAction::Read(sector) => {
                let mut bytes = [0; 512];
                let result = self.disks[0].read(sector * 512, &mut bytes);
                let kept = bytes.iter().filter(|byte| **byte != 0).count();
                self.report(format!(
                    "read {result:?} {} {kept}",
                    bytes[511].max(bytes[0])
                ));
            }
            ScriptAction::Report(text) => self.report(text),
            #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
            ScriptAction::Processors => self.report(format!("{:?}", crate::affinity::allowed())),
            ScriptAction::Meet(meeting) => {
                let came = meeting.attend();
                self.report(if came { "both are here" } else { "alone" }.to_owned());
            }
            ScriptAction::Stop(stop) => return Ok(Some(stop)),
            ScriptAction::Fail => {
                return Err(EngineError::Host {
                    engine: "scripted",
                    vcpu: 0,
                    description: "as the script says".to_owned(),
                });
            }
            ScriptAction::Panic => panic!("scripted"),
            ScriptAction::Chatter(nodes, period) => {
                let to = self.draw(nodes as u64 + 1) as usize;
                let destination = if to == nodes { [0xff; 6] } else { mac(to) };
                let content = self.draw(1 << 40).to_le_bytes();
                let length = self.draw(600) as usize;
                let mut bytes = frame(destination, mac(self.script.index), &content);
                bytes.resize(bytes.len() + length, 7);
                self.emit(MachineOutputKind::Frame { nic: 0, bytes });
                let next = self.now + self.draw(period);
                self.plan(next, ScriptAction::Chatter(nodes, period));
            }
        }
        Ok(None)
    }
}

pub fn mac(node: usize) -> [u8; 6] {
    [2, 0, 0, 0, 0, node as u8]
}

pub fn frame(to: [u8; 6], from: [u8; 6], content: &[u8]) -> Vec<u8> {
    [&to[..], &from[..], &[0x88, 0xb5], content].concat()
}

impl NodeBackend for ScriptedBackend {
    fn now(&self) -> VirtTime {
        VirtTime(self.now)
    }

    fn run_until(
        &mut self,
        until: VirtTime,
        _: &mut Option<Box<crate::trace::SyscallTracer>>,
    ) -> Result<MachineStop, EngineError> {
        while let Some(entry) = self.queue.first_entry() {
            let begin = entry.key().0.max(self.now);
            if begin >= until.0 {
                break;
            }
            let act = entry.remove();
            self.now = begin;
            if let Some(stop) = self.act(act)? {
                return Ok(stop);
            }
            self.now = begin + STEP;
        }
        self.now = self.now.max(until.0);
        Ok(MachineStop::Reached)
    }

    fn next_event(&self) -> Option<VirtTime> {
        match self.queue.keys().next() {
            Some((time, _)) if *time <= self.now => None,
            next => Some(VirtTime(next.map_or(u64::MAX, |(time, _)| *time))),
        }
    }

    fn take_outputs(&mut self) -> Vec<MachineOutput> {
        std::mem::take(&mut self.outputs)
    }

    fn input(&mut self, input: MachineInput) {
        let kind;
        let what: &[u8] = match &input {
            MachineInput::Frame { bytes, .. } | MachineInput::Control(bytes) => bytes,
            other => {
                kind = format!("{other:?}");
                kind.as_bytes()
            }
        };
        for word in what.iter().map(|byte| u64::from(*byte)).chain([self.now]) {
            self.state = (self.state ^ word).wrapping_mul(0x0100_0000_01b3);
        }
        let text = match &input {
            MachineInput::Frame { bytes, .. } => {
                let content = bytes.get(14);
                if self.script.answers && content.is_some_and(|byte| byte & 1 != 0) {
                    let to = bytes[6..12].try_into().unwrap();
                    let answer = frame(to, mac(self.script.index), &[0, 1, 2]);
                    self.plan(self.now, ScriptAction::Send(0, answer));
                }
                format!("frame {content:?}")
            }
            MachineInput::Control(bytes) => format!("control {}", String::from_utf8_lossy(bytes)),
            other => format!("{other:?}"),
        };
        let text = format!("{text} at {}", self.now);
        self.plan(self.now, ScriptAction::Report(text));
    }

    fn skip_to(&mut self, time: VirtTime) {
        self.now = self.now.max(time.0);
    }

    fn set_rate(&mut self, instructions_per_us: u64) {
        self.call(format!("rate {instructions_per_us}"));
    }

    fn delay_timers(&mut self, by_ns: u64) {
        self.call(format!("delay {by_ns}"));
    }

    fn set_realtime_offset(&mut self, moved_ns: i64) {
        self.call(format!("date moved by {moved_ns}"));
    }

    fn disk_mut(&mut self, index: usize) -> Option<&mut VirtualDisk> {
        self.disks.get_mut(index)
    }

    fn into_disks(self: Box<Self>) -> Vec<VirtualDisk> {
        self.disks
    }

    fn save(&mut self) -> Result<BackendSnapshot, EngineError> {
        Ok(Arc::new(self.clone()))
    }

    fn restore(&mut self, saved: &BackendSnapshot) -> Result<(), EngineError> {
        if self.script.refuses {
            return Err(EngineError::Host {
                engine: "scripted",
                vcpu: 0,
                description: "the script refuses restores".to_owned(),
            });
        }
        self.clone_from(scripted(saved));
        Ok(())
    }

    fn components(&mut self) -> Result<Vec<HashComponent>, EngineError> {
        let disks: Vec<u128> = self.disks.iter_mut().map(VirtualDisk::digest).collect();
        let state = (self.now, self.number, self.state, self.steps, disks);
        Ok(vec![HashComponent {
            name: "script".to_owned(),
            digest: super::super::digest_of(&state),
        }])
    }

    fn retired(&self) -> u64 {
        self.steps * STEP_RETIRED
    }

    fn caveats(&self) -> Vec<String> {
        vec!["it is scripted".to_owned()]
    }

    fn dropped_output(&self) -> (u64, u64) {
        (0, 0)
    }
}

/// The blueprint of a node with this script, on network 0, with a disk.
pub fn blueprint(script: NodeScript) -> super::super::NodeBlueprint {
    let mut disk = VirtualDisk::blank("data", 1 << 20).unwrap();
    disk.attach(&Tape::new(1), &format!("{}/disk0/faults", script.name));
    super::super::NodeBlueprint {
        name: script.name.clone(),
        nics: vec![0],
        drift_ppb: 0,
        pin: Arc::from(script.pin.as_slice()),
        disks: vec![disk],
        factory: Box::new(script),
    }
}
