//! The page walkers of the CPU, the debugger and the SDK port, on the same page tables.

use std::cell::RefCell;

use chaosrun_protocol::port::{Header, Op, PORT};
use chaosrun_vmm::CpuState;
use chaosrun_vmm::machine::{Machine, MachineConfig, MachineStop, VmSnapshot};
use chaosrun_vmm::ram::RAM_MIN;
use chaosrun_vmm::ram::map::HIGH_MEMORY;
use serde::{Deserialize, Serialize};

use crate::FuzzTarget;

/// An input is a sequence of page table entries, paging modes and accesses.
pub const TARGET: FuzzTarget = FuzzTarget {
    name: "page_walker",
    run: |input| drop(run(input)),
    seeds,
    max_len: 256,
    test_runs: 5000,
};

/// `mov al, [rdi]`, `mov [rdi], al` and `out dx, eax`, in 32-bit and 64-bit mode.
const CODE: [u8; 8] = [0x8a, 0x07, 0x88, 0x07, 0xef, 0, 0, 0];
const EFER_LONG_MODE: u64 = 0x500;
const CR4_PAE: u64 = 0x20;

#[derive(Clone, Copy, Serialize, Deserialize)]
enum PagingStep {
    /// Writes an entry at a physical address.
    Entry(u16, #[serde(with = "postcard::fixint::le")] u64),
    Mode {
        cr3: u64,
        cr4: u16,
        efer: u16,
        user: bool,
        write_protect: bool,
    },
    /// Executes the instruction of [`CODE`] with this index, on a linear address.
    Access(u8, #[serde(with = "postcard::fixint::le")] u64),
    DebuggerWrite(u64),
    DebuggerSearch,
}

/// Executes one access. Returns the byte that it loaded, which the debugger must see too.
fn access(machine: &mut Machine, mut cpu: CpuState, index: u8, address: u64) -> Option<u8> {
    cpu.rip += 2 * u64::from(index % 3);
    (cpu.gpr[2], cpu.gpr[7]) = (PORT.into(), address);
    machine.set_cpu_state(0, &cpu).expect("set the vCPU");
    let stop = machine
        .run_until(machine.now().after(1))
        .expect("run the vCPU");
    let loaded = machine.cpu_states().expect("read the vCPU")[0].gpr[0] as u8;
    let (mut code, mut data) = ([0; 2], [0; 16]);
    machine.read_linear(&cpu, cpu.rip, &mut code);
    let is_ram = machine.read_linear(&cpu, address, &mut data) > 0;
    // There are no handlers, so any exception stops the machine.
    let completed = stop == MachineStop::Reached;
    if completed && is_ram && code == CODE[..2] && cpu.cr4 & CR4_PAE != 0 {
        assert_eq!(loaded, data[0], "the walkers disagree on {address:#x}");
    }
    (completed && index == 0).then_some(loaded)
}

fn run(input: &[u8]) -> Vec<u8> {
    thread_local! {
        static MACHINE: RefCell<(VmSnapshot, Machine)> = {
            let block = Header::new(Op::Node, 0x1000).to_bytes();
            let kernel = super::guest::executable(&[&CODE[..], &block].concat());
            let mut config = MachineConfig::new(&kernel);
            (config.memory, config.engine_options.compile_after) = (RAM_MIN, 0);
            config.identity = Some([7; 0x1000].into());
            let mut machine = Machine::new(&config).expect("the configuration is valid");
            RefCell::new((machine.save().expect("take a snapshot"), machine))
        };
    }
    MACHINE.with_borrow_mut(|(start, machine)| {
        machine.restore(start).expect("restore the machine");
        let mut cpu = machine.cpu_states().expect("read the vCPU").remove(0);
        let unpaged = CpuState {
            cr0: 0,
            ..cpu.clone()
        };
        let mut loaded = Vec::new();
        for step in super::decode(input) {
            match step {
                PagingStep::Entry(address, entry) => {
                    machine.write_linear(&unpaged, address.into(), &entry.to_le_bytes());
                }
                PagingStep::Mode {
                    cr3,
                    cr4,
                    efer,
                    user,
                    write_protect,
                } => {
                    cpu.cr0 = cpu.cr0 & !(1 << 16) | u64::from(write_protect) << 16;
                    (cpu.cr3, cpu.cr4, cpu.msrs.efer) = (cr3, cr4.into(), efer.into());
                    let ring = 3 * u16::from(user);
                    let code = if efer & 0x400 != 0 { 0xa09b } else { 0xc09b };
                    cpu.segments[1].selector = 0x10 | ring;
                    cpu.segments[1].access = code | ring << 5;
                    cpu.segments[2].access = 0xc093 | ring << 5;
                }
                PagingStep::Access(index, address) => {
                    loaded.extend(access(machine, cpu.clone(), index, address))
                }
                PagingStep::DebuggerWrite(address) => {
                    _ = machine.write_linear(&cpu, address, &[1; 16])
                }
                PagingStep::DebuggerSearch => {
                    machine.address_spaces(&cpu);
                    machine.find_linear(&cpu, &CODE);
                    // Once is slow enough.
                    break;
                }
            }
        }
        loaded
    })
}

/// For each paging mode, maps the code with a large page, and again at 4 MiB with a small one.
fn seeds() -> Vec<Vec<u8>> {
    const ALIAS: u64 = 4 << 20;
    let modes = [
        (CR4_PAE, EFER_LONG_MODE, 0x1000, 0x3007, 0x3010),
        (CR4_PAE, 0, 0x2000, 0x3001, 0x3010),
        (0x10, 0, 0x3000, 0, 0x3004),
    ];
    let seed = |(cr4, efer, cr3, pointer, directory_slot): (u64, u64, u64, u64, u16)| {
        super::encode(&[
            PagingStep::Entry(0x1000, 0x2007),
            PagingStep::Entry(0x1ff8, 0x2007),
            PagingStep::Entry(0x2000, pointer),
            PagingStep::Entry(0x3000, 0x87),
            PagingStep::Entry(directory_slot, 0x4007),
            PagingStep::Entry(0x4000, HIGH_MEMORY | 7),
            PagingStep::Entry(0x4008, 0x5007),
            PagingStep::Mode {
                cr3,
                cr4: cr4 as u16,
                efer: efer as u16,
                user: true,
                write_protect: true,
            },
            PagingStep::Access(1, ALIAS + 0x800),
            PagingStep::Access(2, ALIAS + 8),
            PagingStep::Access(0, ALIAS),
            PagingStep::DebuggerWrite(ALIAS + 0xff8),
            PagingStep::DebuggerSearch,
        ])
    };
    modes.map(seed).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_load_through_their_tables() {
        for seed in seeds() {
            assert_eq!(run(&seed), CODE[..1]);
        }
    }
}
