//! A scripted engine for tests: each vCPU executes a list of simple operations, one per
//! instruction.

use std::sync::{Arc, Mutex};

use chaosrun_x86::{ActivityState, Bus, BusAccess, CpuExit, CpuMemory, CpuState};

use crate::engine::{Engine, EngineError};

/// One instruction of a scripted vCPU.
#[derive(Debug, Clone, Copy)]
pub enum ScriptedOp {
    /// Does nothing.
    Work,
    /// Continues at an operation.
    Jump(usize),
    /// Writes a port.
    Out(u16, u32),
    /// Writes four bytes of MMIO.
    Mmio(u64, u32),
    /// Reads four bytes of MMIO and traces the value.
    MmioRead(u64),
    /// Writes eight bytes of RAM.
    Store(u64, u64),
    /// Adds one to eight bytes of RAM.
    Add(u64),
    /// Reads the TSC and traces the value.
    Tsc,
    /// Sets or clears the interrupt flag.
    Interrupts(bool),
    /// Waits for an interrupt.
    Halt,
    /// Ends in a triple fault.
    Fault,
}

/// The events of the scripted vCPUs, as (vCPU, retired instructions, kind, value).
pub type VcpuTrace = Arc<Mutex<Vec<(u32, u64, &'static str, u64)>>>;

struct ScriptedVcpu {
    program: Vec<ScriptedOp>,
    next: usize,
    retired: u64,
    interrupts: bool,
    activity: ActivityState,
    window: bool,
    /// Whether the next instruction is the interrupt handler, which only sends an EOI and returns.
    handling: bool,
}

pub struct ScriptedEngine {
    vcpus: Vec<ScriptedVcpu>,
    trace: VcpuTrace,
}

const LAPIC_EOI: u64 = 0xfee0_00b0;

impl ScriptedEngine {
    /// vCPU 0 runs the first program at once, the others theirs from the start-up IPI on.
    pub fn new(programs: &[&[ScriptedOp]]) -> (Self, VcpuTrace) {
        let trace = VcpuTrace::default();
        let vcpus = programs
            .iter()
            .enumerate()
            .map(|(index, program)| ScriptedVcpu {
                program: program.to_vec(),
                next: 0,
                retired: 0,
                interrupts: false,
                activity: if index == 0 {
                    ActivityState::Running
                } else {
                    ActivityState::WaitForSipi
                },
                window: false,
                handling: false,
            });
        (
            Self {
                vcpus: vcpus.collect(),
                trace: trace.clone(),
            },
            trace,
        )
    }

    fn write(&self, vcpu: u32, what: &'static str, value: u64) {
        let retired = self.vcpus[vcpu as usize].retired;
        self.trace
            .lock()
            .unwrap()
            .push((vcpu, retired, what, value));
    }

    fn step(&mut self, vcpu: u32, memory: &mut CpuMemory, bus: &mut dyn Bus) -> Option<CpuExit> {
        let cpu = &mut self.vcpus[vcpu as usize];
        let mut at = BusAccess {
            vcpu,
            retired: cpu.retired,
            stop: false,
        };
        let mut noted = None;
        let mut exit = None;
        let op = cpu
            .program
            .get(cpu.next)
            .copied()
            .unwrap_or(ScriptedOp::Fault);
        if cpu.handling {
            (cpu.handling, cpu.interrupts) = (false, true);
            bus.write_mmio(&mut at, LAPIC_EOI, 4, 0);
        } else {
            cpu.next += 1;
            match op {
                ScriptedOp::Work => {}
                ScriptedOp::Jump(next) => cpu.next = next,
                ScriptedOp::Out(port, value) => bus.write_port(&mut at, port, 1, value),
                ScriptedOp::Mmio(gpa, value) => bus.write_mmio(&mut at, gpa, 4, value.into()),
                ScriptedOp::MmioRead(gpa) => noted = Some(("mmio", bus.read_mmio(&mut at, gpa, 4))),
                ScriptedOp::Store(gpa, value) => assert!(memory.write(gpa, &value.to_le_bytes())),
                ScriptedOp::Add(gpa) => {
                    let mut word = [0; 8];
                    assert!(memory.read(gpa, &mut word));
                    let sum = u64::from_le_bytes(word) + 1;
                    assert!(memory.write(gpa, &sum.to_le_bytes()));
                }
                ScriptedOp::Tsc => noted = Some(("tsc", bus.read_tsc(&mut at))),
                ScriptedOp::Interrupts(on) => cpu.interrupts = on,
                ScriptedOp::Halt => {
                    cpu.activity = ActivityState::Halted;
                    exit = Some(CpuExit::Halt);
                }
                ScriptedOp::Fault => return Some(CpuExit::TripleFault),
            }
        }
        if let Some((what, value)) = noted {
            self.write(vcpu, what, value);
        }
        self.vcpus[vcpu as usize].retired += 1;
        exit.or_else(|| at.stop.then_some(CpuExit::Stop))
    }
}

impl Engine for ScriptedEngine {
    fn name(&self) -> &'static str {
        "scripted"
    }

    fn vcpus(&self) -> u32 {
        self.vcpus.len() as u32
    }

    fn run(
        &mut self,
        vcpu: u32,
        memory: &mut CpuMemory,
        bus: &mut dyn Bus,
        budget: u64,
    ) -> Result<CpuExit, EngineError> {
        assert!(budget > 0 && self.activity(vcpu) == ActivityState::Running);
        for _ in 0..budget {
            let cpu = &self.vcpus[vcpu as usize];
            if cpu.window && cpu.interrupts {
                return Ok(CpuExit::InterruptWindow);
            }
            if let Some(exit) = self.step(vcpu, memory, bus) {
                return Ok(exit);
            }
        }
        Ok(CpuExit::Budget)
    }

    fn interruptible(&self, vcpu: u32) -> bool {
        self.vcpus[vcpu as usize].interrupts
    }

    fn nmi_acceptable(&self, vcpu: u32) -> bool {
        !self.vcpus[vcpu as usize].handling
    }

    fn request_interrupt_window(&mut self, vcpu: u32, wanted: bool) {
        self.vcpus[vcpu as usize].window = wanted;
    }

    fn inject_interrupt(
        &mut self,
        vcpu: u32,
        _memory: &mut CpuMemory,
        _bus: &mut dyn Bus,
        vector: u8,
    ) -> Result<Option<CpuExit>, EngineError> {
        assert!(self.interruptible(vcpu));
        self.write(vcpu, "interrupt", vector.into());
        let cpu = &mut self.vcpus[vcpu as usize];
        (cpu.handling, cpu.interrupts, cpu.activity) = (true, false, ActivityState::Running);
        Ok(None)
    }

    fn inject_nmi(
        &mut self,
        vcpu: u32,
        _memory: &mut CpuMemory,
        _bus: &mut dyn Bus,
    ) -> Result<Option<CpuExit>, EngineError> {
        self.write(vcpu, "nmi", 2);
        self.vcpus[vcpu as usize].activity = ActivityState::Running;
        Ok(None)
    }

    fn init(&mut self, vcpu: u32) -> Result<(), EngineError> {
        self.write(vcpu, "init", 0);
        let cpu = &mut self.vcpus[vcpu as usize];
        (cpu.next, cpu.interrupts, cpu.handling) = (0, false, false);
        cpu.activity = ActivityState::WaitForSipi;
        Ok(())
    }

    fn sipi(&mut self, vcpu: u32, vector: u8) -> Result<(), EngineError> {
        if self.activity(vcpu) == ActivityState::WaitForSipi {
            self.write(vcpu, "sipi", vector.into());
            self.vcpus[vcpu as usize].activity = ActivityState::Running;
        }
        Ok(())
    }

    fn retired(&self, vcpu: u32) -> u64 {
        self.vcpus[vcpu as usize].retired
    }

    fn activity(&self, vcpu: u32) -> ActivityState {
        self.vcpus[vcpu as usize].activity
    }

    fn state(&self, vcpu: u32) -> Result<CpuState, EngineError> {
        // `CpuState` deliberately has no `Default`, so deserialize one from zeros.
        let mut state: CpuState = postcard::from_bytes(&[0; 4096]).unwrap();
        let cpu = &self.vcpus[vcpu as usize];
        state.rip = cpu.next as u64;
        state.rflags = u64::from(cpu.interrupts) << 9;
        state.activity = cpu.activity;
        state.retired = cpu.retired;
        Ok(state)
    }

    fn set_state(&mut self, _vcpu: u32, _state: &CpuState) -> Result<(), EngineError> {
        unimplemented!("scripted vCPUs start where their program starts")
    }

    fn hash_into(&self, vcpu: u32, sink: &mut dyn FnMut(&[u8])) -> Result<(), EngineError> {
        let cpu = &self.vcpus[vcpu as usize];
        sink(&(cpu.next as u64).to_le_bytes());
        sink(&cpu.retired.to_le_bytes());
        sink(&[
            cpu.interrupts.into(),
            cpu.activity as u8,
            cpu.handling.into(),
        ]);
        Ok(())
    }

    fn collect_dirty(&mut self, _memory: &mut CpuMemory) -> Result<(), EngineError> {
        Ok(())
    }
}
