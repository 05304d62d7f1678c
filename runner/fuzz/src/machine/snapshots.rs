//! The saved state of machines, clusters and cached boots, which is edited, restored and run.
//!
//! Most byte mutations of a postcard header shift the later fields and fail to parse. An input is therefore
//! the index of a valid file and a list of edits to its header, most of which change one number.

use std::error::Error;
use std::sync::{Arc, LazyLock};

use chaosrun_protocol::port::Op;
use chaosrun_vmm::envelope::EnvelopeFormat;
use chaosrun_vmm::machine::{
    BootSnapshot, ImageId, Interleaving, Machine, MachineConfig, ReplayedBoot, VmSnapshot,
};
use chaosrun_vmm::model::MachineModel;
use chaosrun_vmm::ram::RAM_MIN;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::time::VirtTime;
use chaosrun_vmm::world::{Chance, LATENCY_MIN_NS, World, WorldCommand, WorldSnapshot};

use super::cluster::{self, ClusterStep, guest_steps};
use super::guest::{BOOT_NS, DATA, GuestAction, GuestAssembler, sdk_call};
use super::{device_registers, syscall_tracer, virtqueue};
use crate::FuzzTarget;

/// The snapshot of a machine whose devices are all in use.
pub const MACHINE: FuzzTarget = FuzzTarget {
    name: "machine_snapshot",
    run: |input| drop(run_machine(input)),
    seeds: || seeds(MACHINE_FILES.len()),
    max_len: 1 + EDITS_MAX * EDIT_BYTES,
    test_runs: 1000,
};

/// The snapshot of a cluster, with frames, faults, traps and nodes in every power state.
pub const WORLD: FuzzTarget = FuzzTarget {
    name: "world_snapshot",
    run: |input| drop(run_world(input)),
    seeds: || seeds(WORLD_FILES.len()),
    ..MACHINE
};

/// A cached boot, beneath its checksum and compression.
pub const BOOT: FuzzTarget = FuzzTarget {
    name: "boot_snapshot",
    run: |input| drop(run_boot(input)),
    seeds: || seeds(1),
    ..MACHINE
};

/// An edit has a 16-bit position, a kind and a 64-bit operand. An operand of zero changes nothing.
const EDIT_BYTES: usize = 11;
const EDITS_MAX: usize = 4;

fn seeds(files: usize) -> Vec<Vec<u8>> {
    let mut rng = fastrand::Rng::with_seed(0);
    let seed = |index| {
        let mut seed = vec![0; 1 + EDITS_MAX * EDIT_BYTES];
        seed[0] = (index % files) as u8;
        seed[1..]
            .chunks_mut(EDIT_BYTES)
            .for_each(|edit| rng.fill(&mut edit[..2]));
        seed
    };
    (0..100).map(seed).collect()
}

fn select<'a, T>(files: &'a [T], input: &[u8]) -> &'a T {
    &files[usize::from(*input.first().unwrap_or(&0)) % files.len()]
}

/// Applies the input's edits to a file that starts with a length-prefixed header.
fn edited(file: &[u8], input: &[u8]) -> Vec<u8> {
    let (length, rest) = file.split_first_chunk().expect("the file has a header");
    let (header, pages) = rest.split_at(u64::from_le_bytes(*length) as usize);
    let (mut header, mut pages) = (header.to_vec(), pages.to_vec());
    let edits = input
        .get(1..)
        .unwrap_or_default()
        .as_chunks::<EDIT_BYTES>()
        .0;
    for &[low, high, kind, ref operand @ ..] in edits.iter().take(EDITS_MAX) {
        let at = usize::from(u16::from_le_bytes([low, high])) % header.len();
        let (byte, mask) = (operand[0], u64::from_le_bytes(*operand));
        match kind % 16 {
            _ if mask == 0 => {}
            11 | 12 => header[at] ^= byte,
            13 => drop(header.splice(at..=at, operand[..=usize::from(kind >> 5)].to_vec())),
            14 => drop(header.drain(at..header.len().min(at + usize::from(byte % 64)))),
            // The page count, or the first page's index.
            15 => pages[at % 4] ^= byte,
            kind => {
                if let Ok((old, rest)) = postcard::take_from_bytes::<u64>(&header[at..]) {
                    let new = match kind {
                        0..4 => old ^ mask,
                        4..7 => u64::from(byte >> 4),
                        _ => u64::MAX >> (byte % 64),
                    };
                    header.splice(at..header.len() - rest.len(), super::encode(&[new]));
                }
            }
        }
    }
    [&(header.len() as u64).to_le_bytes(), &header[..], &pages].concat()
}

/// The program before a snapshot.
fn setup() -> Vec<GuestAction> {
    let random = sdk_call(DATA, Op::Random, b"a").into();
    [
        random,
        virtqueue::setup(),
        device_registers::setups().concat(),
    ]
    .concat()
}

/// The program after a snapshot.
fn probes() -> Vec<GuestAction> {
    let cpu = vec![GuestAction::AddFloats, GuestAction::SdkCall(DATA.into())];
    [device_registers::probes(), cpu, virtqueue::probes()].concat()
}

fn machine_config(interleaving: Interleaving) -> MachineConfig<'static> {
    let mut config = MachineConfig {
        memory: RAM_MIN,
        vcpus: 2,
        interleaving,
        tape: Tape::new(1).with_model(MachineModel::NEWEST),
        control: true,
        entropy: true,
        disks: vec![cluster::disk()],
        nics: vec![[2; 6]],
        identity: Some([].into()),
        external_input: true,
        ..MachineConfig::new(&cluster::KERNEL)
    };
    config.engine_options.compile_after = 1;
    config.image = Some(ImageId::of(&config));
    config
}

static MACHINE_FILES: LazyLock<[(MachineConfig<'static>, Vec<u8>); 2]> = LazyLock::new(|| {
    [
        Interleaving::Races { max: 100 },
        Interleaving::Pct { depth: 3, max: 500 },
    ]
    .map(|interleaving| {
        let config = machine_config(interleaving);
        let file = machine_file(&config).expect("the guest runs");
        (config, file)
    })
});

fn machine_file(config: &MachineConfig<'_>) -> Result<Vec<u8>, Box<dyn Error>> {
    let mut machine = Machine::new(config)?;
    machine.run_until(VirtTime(BOOT_NS))?;
    let mut program = GuestAssembler::default();
    setup().iter().for_each(|action| program.add(action));
    let end = machine.now().after(program.instructions + 20);
    probes().iter().for_each(|action| program.add(action));
    program.start_on(&mut machine);
    machine.run_until(end)?;
    let disk = machine.disk_mut(0).ok_or("no disk")?;
    disk.write(0, &[1; 512], false)?;
    disk.interrupt(512, vec![0; 512]);
    let mut file = Vec::new();
    machine.save()?.write(&mut file)?;
    Ok(file)
}

/// Uses all parts of a restored machine, and returns its console output.
fn exercise(mut machine: Machine) -> Result<Vec<u8>, Box<dyn Error>> {
    for _ in 0..2 {
        machine.skip_to(machine.now().after(200_000));
        machine.run_until(machine.now().after(500))?;
        virtqueue::inputs()
            .into_iter()
            .for_each(|input| machine.input(input));
    }
    let console = machine.take_console();
    for mut disk in machine.into_disks() {
        disk.power_loss(Chance::ALWAYS, &mut Tape::new(1).stream("power"));
    }
    Ok(console)
}

fn run_machine(input: &[u8]) -> Result<Vec<u8>, Box<dyn Error>> {
    let (config, file) = select(&*MACHINE_FILES, input);
    let snapshot = VmSnapshot::read(&mut &edited(file, input)[..], config)?;
    exercise(Machine::resume(config, &snapshot)?)
}

static WORLD_FILES: LazyLock<[Vec<u8>; 3]> = LazyLock::new(|| {
    let busy = [virtqueue::faults(), guest_steps(setup())].concat();
    let input = WorldCommand::Control {
        node: 1,
        bytes: vec![1],
    };
    let states = [
        (busy.clone(), vec![]),
        (
            syscall_tracer::until_trap(),
            vec![WorldCommand::Pause { node: 1 }, input],
        ),
        (
            busy,
            vec![
                WorldCommand::Kill { node: 0 },
                WorldCommand::Start { node: 1 },
            ],
        ),
    ];
    states.map(|(script, commands)| {
        let mut world = cluster::booted();
        cluster::execute(&mut world, script, &probes());
        for command in commands {
            world.command(command).expect("the command is valid");
        }
        cluster::snapshot_file(&mut world)
    })
});

fn run_world(input: &[u8]) -> Result<World, Box<dyn Error>> {
    let (config, file) = (cluster::config(), select(&*WORLD_FILES, input));
    let snapshot = WorldSnapshot::read(&mut &edited(file, input)[..], &config)?;
    let mut world = World::fork(config, &snapshot)?;
    world.frames_in_flight();
    cluster::advance(&mut world, 500)?;
    for step in [
        ClusterStep::Release(1, None),
        ClusterStep::Drift(1),
        ClusterStep::Run(200),
        ClusterStep::PowerLoss,
    ] {
        cluster::apply(&mut world, 0, step)?;
    }
    world.command(WorldCommand::Start { node: 0 })?;
    world.command(WorldCommand::Resume { node: 1 })?;
    cluster::advance(&mut world, 2 * LATENCY_MIN_NS)?;
    world.counters();
    world.executed();
    Ok(world)
}

const BOOT_FORMAT: EnvelopeFormat = EnvelopeFormat {
    magic: *b"CRBOOT\r\n",
    version: 1,
};

fn run_boot(input: &[u8]) -> Result<Vec<u8>, Box<dyn Error>> {
    static BOOT_FILE: LazyLock<(MachineConfig<'static>, ImageId, Vec<u8>)> = LazyLock::new(|| {
        let config = machine_config(Interleaving::default());
        let image = ImageId::of(&config);
        let snapshot = BootSnapshot::record(&config).ok().flatten();
        let file = snapshot.expect("the kernel boots").to_bytes(image);
        let content = BOOT_FORMAT.decode(&file).expect("the format is current");
        (
            config,
            image,
            zstd::decode_all(content).expect("decompress the boot"),
        )
    });
    let (config, image, content) = &*BOOT_FILE;
    let file = BOOT_FORMAT.encode(&zstd::bulk::compress(&edited(content, input), -5)?);
    let snapshot = BootSnapshot::from_bytes(&file, config, *image)?;
    let mut replay = ReplayedBoot::new(config, Arc::new(snapshot));
    replay.advance(VirtTime(40));
    replay.components();
    exercise(replay.into_machine(config)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unedited_files_are_restored_and_run() {
        for seed in &seeds(3)[..3] {
            assert_eq!(run_machine(seed).unwrap(), b"up\n!");
            assert_eq!(run_boot(seed).unwrap(), b"up\n");
            assert_eq!(run_world(seed).unwrap().counters().nodes[0].starts, 2);
        }
    }
}
