//! The queues of every virtio device, and the disk and network behind them.

use chaosrun_vmm::disk::{DiskFault, DiskFaultKind};
use chaosrun_vmm::machine::MachineInput;
use chaosrun_vmm::ram::map::{HIGH_MEMORY, VIRTIO_MMIO, VIRTIO_MMIO_STRIDE};
use chaosrun_vmm::world::{Chance, ConnectionFault, ConnectionFaultKind, LinkFault, LinkFaultKind};

use super::cluster::{self, ClusterStep, guest_steps};
use super::guest::{DATA, GuestAction};
use crate::FuzzTarget;

/// An input is a script of writes to rings and virtio registers, and of host input and faults.
pub const TARGET: FuzzTarget = FuzzTarget {
    name: "virtqueue",
    run: |input| {
        cluster::run(input, |action| match *action {
            GuestAction::Memory(address, ..) => u64::from(address) >> 16 == VIRTIO_MMIO >> 16,
            GuestAction::Copy(address, _) => (DATA..HIGH_MEMORY as u32).contains(&address),
            _ => false,
        });
    },
    seeds: || {
        scripts()
            .iter()
            .map(|script| super::encode(script))
            .collect()
    },
    max_len: 2048,
    test_runs: 2000,
};

/// The devices' slots.
const CONSOLE: u32 = 0;
const ENTROPY: u32 = 1;
const BLOCK: u32 = 2;
const NET: u32 = 3;

/// Offsets in a queue's page, which starts with the descriptor table.
const AVAILABLE: u32 = 0x100;
const USED: u32 = 0x200;
const BUFFERS: u32 = 0x400;

/// Descriptor flags.
const NEXT: u16 = 1;
const WRITE: u16 = 2;
const INDIRECT: u16 = 4;

fn register(slot: u32, offset: u32, value: u32) -> GuestAction {
    let address = VIRTIO_MMIO as u32 + slot * VIRTIO_MMIO_STRIDE as u32 + offset;
    GuestAction::Memory(address, 2, Some(value.into()))
}

fn page(slot: u32, queue: u32) -> u32 {
    DATA + (1 + 2 * slot + queue) * 0x1000
}

/// Negotiates `features` and activates the device (virtio 1.2, 4.2.3).
fn activate(slot: u32, features: u32, queues: u32) -> Vec<GuestAction> {
    let mut writes = vec![(0x20, features), (0x24, 1), (0x20, 1)];
    for queue in 0..queues {
        let page = page(slot, queue);
        writes.extend([(0x30, queue), (0x38, 8), (0x80, page)]);
        writes.extend([(0x90, page + AVAILABLE), (0xa0, page + USED), (0x44, 1)]);
    }
    writes.push((0x70, 15));
    writes
        .into_iter()
        .map(|(offset, value)| register(slot, offset, value))
        .collect()
}

/// Makes the chain at descriptor 0 available for the `count`th time.
fn offer(slot: u32, queue: u32, count: u8) -> Vec<GuestAction> {
    let ring = GuestAction::Copy(page(slot, queue) + AVAILABLE, vec![0, 0, count, 0, 0, 0]);
    vec![ring, register(slot, 0x50, queue)]
}

/// Submits a chain whose buffers start with `data`. A descriptor is (offset, length, flags).
fn submit(slot: u32, queue: u32, chain: &[(u32, u32, u16)], data: &[u8]) -> Vec<GuestAction> {
    let page = page(slot, queue);
    let mut table = Vec::new();
    for (next, &(offset, length, flags)) in (1u16..).zip(chain) {
        table.extend(u64::from(page + offset).to_le_bytes());
        table.extend(length.to_le_bytes());
        table.extend([flags, next].map(u16::to_le_bytes).as_flattened());
    }
    let writes = vec![
        GuestAction::Copy(page, table),
        GuestAction::Copy(page + BUFFERS, data.to_vec()),
    ];
    [writes, offer(slot, queue, 1)].concat()
}

fn console() -> Vec<GuestAction> {
    let receive = submit(CONSOLE, 0, &[(BUFFERS, 4, WRITE)], &[]);
    let transmit = submit(CONSOLE, 1, &[(16, 16, INDIRECT), (BUFFERS, 2, 0)], b"hi");
    [activate(CONSOLE, 1 << 28, 2), receive, transmit].concat()
}

fn entropy() -> Vec<GuestAction> {
    [
        activate(ENTROPY, 0, 1),
        submit(ENTROPY, 0, &[(BUFFERS, 20, WRITE)], &[]),
    ]
    .concat()
}

/// A request of type `kind` for sector 7. Its data starts with a valid range to discard.
fn block(kind: u64, length: u32, direction: u16) -> Vec<GuestAction> {
    let chain = [
        (BUFFERS, 16, NEXT),
        (BUFFERS + 16, length, NEXT | direction),
        (BUFFERS - 1, 1, WRITE),
    ];
    let data = [kind, 7, 7, 10].map(u64::to_le_bytes);
    [
        activate(BLOCK, 0x6a00, 1),
        submit(BLOCK, 0, &chain, data.as_flattened()),
    ]
    .concat()
}

/// A TCP segment with data, for the second node.
fn frame() -> Vec<u8> {
    let ethernet = [2, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 0, 8, 0];
    let ip = [
        0x45, 0, 0, 42, 0, 0, 0, 0, 64, 6, 0, 0, 10, 0, 0, 1, 10, 0, 0, 2,
    ];
    let tcp = [
        4, 0, 0, 80, 0, 0, 0, 1, 0, 0, 0, 1, 0x50, 0x18, 1, 0, 0, 0, 0, 0,
    ];
    [&ethernet[..], &ip, &tcp, b"hi"].concat()
}

fn net() -> Vec<GuestAction> {
    let needs_checksum = vec![1, 0, 0, 0, 0, 0, 34, 0, 16, 0, 0, 0];
    let packet = [needs_checksum, frame()].concat();
    let receive = submit(NET, 0, &[(BUFFERS, 100, WRITE)], &[]);
    let transmit = submit(NET, 1, &[(BUFFERS, packet.len() as u32, 0)], &packet);
    [activate(NET, 0x8021, 2), receive, transmit].concat()
}

/// A program that activates all devices, and leaves a disk write in flight.
pub(super) fn setup() -> Vec<GuestAction> {
    [console(), entropy(), net(), block(1, 1024, 0)].concat()
}

/// A program that repeats the requests of [`setup`].
pub(super) fn probes() -> Vec<GuestAction> {
    [(CONSOLE, 1), (ENTROPY, 0), (NET, 1), (BLOCK, 0)]
        .map(|(slot, queue)| offer(slot, queue, 2))
        .concat()
}

pub(super) fn inputs() -> [MachineInput; 2] {
    [
        MachineInput::Control(b"command".to_vec()),
        MachineInput::Frame {
            nic: 0,
            bytes: frame(),
        },
    ]
}

/// Faults that still let requests and frames through.
pub(super) fn faults() -> Vec<ClusterStep> {
    let link = |from, kind| {
        ClusterStep::ArmLink(LinkFault {
            network: 0,
            from: vec![from],
            to: vec![0, 1],
            kind,
        })
    };
    vec![
        ClusterStep::ArmDisk(DiskFault::always(DiskFaultKind::BitFlip { bits: 1 })),
        ClusterStep::ArmDisk(DiskFault::always(DiskFaultKind::Misdirected)),
        link(
            0,
            LinkFaultKind::Corrupt {
                chance: Chance::ALWAYS,
            },
        ),
        link(
            1,
            LinkFaultKind::Flap {
                down: (1, 2),
                up: (1, 2),
            },
        ),
        ClusterStep::ArmConnection(ConnectionFault {
            from: vec![0],
            to: None,
            port: None,
            kind: ConnectionFaultKind::Reset,
        }),
    ]
}

fn scripts() -> Vec<Vec<ClusterStep>> {
    let mut ending = vec![ClusterStep::Run(20), ClusterStep::Skip(17)];
    ending.extend(inputs().map(ClusterStep::Input));
    ending.extend(guest_steps(probes()));
    ending.push(ClusterStep::Run(20));
    let requests = [
        (0, 512, WRITE),
        (1, 1024, 0),
        (4, 0, 0),
        (8, 20, WRITE),
        (13, 16, 0),
    ];
    let blocks = requests.map(|(kind, length, direction)| block(kind, length, direction));
    let programs = [console(), entropy(), net()].into_iter().chain(blocks);
    let mut scripts: Vec<_> = programs
        .map(|program| [guest_steps(program), ending.clone()].concat())
        .collect();
    ending.extend([ClusterStep::Reload, ClusterStep::PowerLoss]);
    scripts.push([faults(), guest_steps(setup()), ending].concat());
    scripts
}

#[cfg(test)]
mod tests {
    use chaosrun_vmm::machine::Machine;

    use super::*;

    #[test]
    fn seeds_complete_a_request_on_every_queue() {
        let mut script = [faults(), guest_steps(setup())].concat();
        script.extend([ClusterStep::Run(20), ClusterStep::Skip(17)]);
        script.extend(inputs().map(ClusterStep::Input));
        let mut world = cluster::after(&script);
        for (slot, queue) in [
            (CONSOLE, 0),
            (CONSOLE, 1),
            (ENTROPY, 0),
            (BLOCK, 0),
            (NET, 0),
            (NET, 1),
        ] {
            let mut used = [0];
            let read = |machine: &Machine| {
                let cpu = &machine.cpu_states().unwrap()[0];
                machine.read_linear(cpu, (page(slot, queue) + USED + 2).into(), &mut used)
            };
            world.inspect(0, read).unwrap();
            assert_eq!(used, [1], "queue {queue} of slot {slot}");
        }
        let counters = world.counters();
        assert_eq!(counters.nodes[0].disks[0].bytes_written, 1024);
        assert_eq!(counters.networks[0].links[0].counters.corrupted, 1);
    }
}
