//! The registers of all devices, through ports, MMIO and MSRs, while time passes.

use chaosrun_vmm::devices::{ioapic, lapic};
use chaosrun_vmm::machine::MachineInput;
use chaosrun_vmm::ram::map::{LOW_RAM_MAX, VIRTIO_MMIO};

use super::cluster::{self, ClusterStep, guest_steps};
use super::guest::GuestAction::{self, Memory, Msr, Port, SetInterruptFlag, SetTaskPriority};
use crate::FuzzTarget;

/// An input is a script of register accesses and host commands.
pub const TARGET: FuzzTarget = FuzzTarget {
    name: "device_registers",
    run: |input| {
        cluster::run(input, |action| match action {
            Memory(address, ..) => u64::from(*address) >= LOW_RAM_MAX,
            Port(..) | Msr(..) | SetInterruptFlag(_) | SetTaskPriority(_) => true,
            _ => false,
        });
    },
    seeds: || scripts().map(|script| super::encode(&script)).collect(),
    max_len: 1024,
    test_runs: 2000,
};

fn out(writes: &[(u16, u32)]) -> Vec<GuestAction> {
    writes
        .iter()
        .map(|&(port, value)| Port(port, 0, Some(value)))
        .collect()
}

fn mmio(base: u64, writes: &[(u32, u64)]) -> Vec<GuestAction> {
    let write = |&(offset, value): &(u32, u64)| Memory(base as u32 + offset, 2, Some(value));
    writes.iter().map(write).collect()
}

/// Programs that each put one device to work, and that can be combined.
pub(super) fn setups() -> [Vec<GuestAction>; 7] {
    let pic = out(&[
        (0x20, 0x11),
        (0x21, 0x20),
        (0x21, 4),
        (0x21, 1),
        (0xa0, 0x11),
        (0xa1, 0x28),
        (0xa1, 2),
        (0xa1, 1),
    ]);
    let pit = out(&[(0x43, 0x34), (0x40, 9), (0x40, 0), (0x43, 0x96), (0x42, 9)]);
    let rtc = out(&[(0x70, 11), (0x71, 0xf2), (0x70, 9), (0x71, 0x30)]);
    let serial = out(&[(0x3f9, 3), (0x3fc, 0x18), (0x3f8, 0x21), (0x3fc, 8)]);
    let routing = mmio(ioapic::BASE, &[(0, 0x14), (0x10, 0x8030), (0x40, 0x30)]);
    let timer = mmio(
        lapic::DEFAULT_BASE,
        &[(0x320, 0x2_0040), (0x3e0, 0xb), (0x380, 50)],
    );
    let second_vcpu = mmio(
        lapic::DEFAULT_BASE,
        &[(0x310, 1 << 24), (0x300, 0x4500), (0x300, 0x650)],
    );
    [pic, pit, rtc, serial, routing, timer, second_vcpu]
}

/// A program that uses the state of every device without resetting it.
pub(super) fn probes() -> Vec<GuestAction> {
    let ports = [
        0x20, 0xa0, 0x40, 0x41, 0x42, 0x61, 0x64, 0x71, 0x3f8, 0x3fa, 0x4d0, 0x600, 0xcf9,
    ];
    let addresses = [
        ioapic::BASE + 0x10,
        lapic::DEFAULT_BASE + 0x390,
        VIRTIO_MMIO + 0x2100,
    ];
    [
        ports.map(|port| Port(port, 0, None)).into(),
        addresses
            .map(|address| Memory(address as u32, 2, None))
            .into(),
        out(&[
            (0x20, 0x20),
            (0x43, 0xce),
            (0x61, 1),
            (0x70, 11),
            (0x71, 0x72),
            (0x3f8, 0x21),
        ]),
        mmio(lapic::DEFAULT_BASE, &[(0xb0, 0)]),
        vec![Msr(0x839, None), SetTaskPriority(1), SetInterruptFlag(true)],
    ]
    .concat()
}

fn scripts() -> impl Iterator<Item = Vec<ClusterStep>> {
    // x2APIC mode, a TSC deadline, a write to the TSC and a self-IPI.
    let msrs = [
        (0x1b, 0xfee0_0d00),
        (0x832, 0x4_0040),
        (0x6e0, 9000),
        (0x10, 5),
        (0x83f, 0x50),
    ];
    let x2apic = msrs.map(|(index, value)| Msr(index, Some(value))).into();
    let programs = setups().into_iter().chain([setups().concat(), x2apic]);
    let events = [
        ClusterStep::Input(MachineInput::Irq { line: 9 }),
        ClusterStep::Drift(1000),
        ClusterStep::MoveDate(-1 << 40),
        ClusterStep::Input(MachineInput::Nmi { vcpu: 0 }),
        ClusterStep::Run(100),
        ClusterStep::DelayTimers(100),
        ClusterStep::Run(100),
        ClusterStep::Reload,
        ClusterStep::Input(MachineInput::TimerNow { vcpu: 0 }),
    ];
    programs.zip(events).map(|(setup, event)| {
        [
            guest_steps(setup),
            vec![event, ClusterStep::Skip(31)],
            guest_steps(probes()),
        ]
        .concat()
    })
}

#[cfg(test)]
mod tests {
    use chaosrun_vmm::machine::MachineEvent;
    use chaosrun_vmm::world::WorldEventKind;

    use super::*;

    #[test]
    fn seeds_run_until_their_last_port_write() {
        let printed = WorldEventKind::Machine(MachineEvent::Console(b"!".to_vec()));
        for script in scripts() {
            let events = cluster::after(&script).take_events();
            assert!(
                events.iter().any(|event| event.kind == printed),
                "{script:x?}"
            );
        }
    }
}
