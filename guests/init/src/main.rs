//! chaosrun-init, PID 1 of chaosrun's guests.
//!
//! Init mounts the virtual file systems, opens the SDK's I/O ports, loads kernel modules, and
//! requests the node's configuration from the machine. It then sets up devices, disks, the network,
//! DNS and the clock. Finally it supervises the node's services, executes the host's commands, and
//! reports to the host. It never exits, because that would panic the kernel. A failed set-up step
//! is reported on the console and to the host, and the boot continues.

mod clock;
mod collect;
mod container;
mod control;
mod core_dump;
mod debugger;
mod devices;
mod disk_full;
mod disks;
mod dns;
mod file_damage;
mod files;
mod health;
mod identity;
mod journal;
mod json_lines;
mod kcov;
mod launch;
mod machine;
mod memory;
mod modules;
mod mounts;
mod network;
mod notify;
mod output;
mod ports;
mod probe;
mod process_tree;
mod report;
mod root;
mod service;
mod setup;
mod sidecars;
mod subreaper;
mod superblock;
mod supervisor;
mod sys;
mod tmpfiles;
mod volumes;
mod write_back;

use std::path::Path;

use chaosrun_protocol::setup::NodeSetup;

fn main() {
    if sys::pid() != 1 {
        let words = std::env::args_os().skip(1);
        let mut words = words.map(|word| word.to_string_lossy().into_owned());
        // The debugger and the kernel run these helpers through init's executable, which every node has.
        match (words.next().as_deref(), words.next()) {
            (Some("threads"), _) => return debugger::list_threads(),
            (Some("core-dump"), Some(signal)) => {
                return core_dump::report(&signal, &Vec::from_iter(words));
            }
            (Some("file"), Some(path)) => return debugger::expose_file(&path),
            (Some("files"), Some(pattern)) => {
                let patterns: Vec<String> = std::iter::once(pattern).chain(words).collect();
                return collect::expose_files(&patterns);
            }
            _ => {}
        }
        eprintln!("chaosrun-init must run as PID 1 of a chaosrun guest");
        std::process::exit(2);
    }
    boot()
}

/// A program that finds files missing would fail, or recreate them and hide the cause.
fn reason_not_to_start(has_all_files: bool, is_mounted: bool) -> Option<&'static str> {
    if !has_all_files {
        Some(
            "the node's files do not fit in memory; raise its `memory`, or give its guest `root \"disk\"`",
        )
    } else if !is_mounted {
        Some("a disk could not be mounted")
    } else {
        None
    }
}

/// Applies the settings that programs expect of a container or of a machine, and then the node's own.
fn prepare_system(setup: &NodeSetup, node: &str) {
    match setup.container {
        Some(_) => container::prepare_node(setup.hostname.as_deref().unwrap_or(node)),
        None => machine::prepare(node),
    }
    container::set_parameters(&setup.sysctls);
}

fn boot() -> ! {
    mounts::mount_all();
    report::open();
    modules::load_all();
    let output_files = json_lines::OutputFiles::mount();
    report::stage("modules");
    // Everything before this point is identical for nodes with the same image, and is in the boot
    // snapshot.
    let mut config = identity::fetch_config();
    identity::reseed();
    if !config.hostname.is_empty() {
        report::attempt("set the host name", sys::set_hostname(&config.hostname));
    }
    devices::probe_all();
    disks::link_all();
    let mut control = control::ControlChannel::open();
    let mut setup = setup::take(&mut config);
    let upgrade = setup::choose_upgrade(&mut setup, &mut control).map(|(name, other)| {
        config = other;
        setup = setup::take(&mut config);
        name
    });
    let has_all_files = root::is_initrd_complete();
    let overlay = root::take_overlay_disk(&mut config.mounts);
    let layers = root::RootLayers {
        disk: config.root.as_deref(),
        upgrade: upgrade.as_deref(),
        persistent: overlay.as_ref(),
        scratch: setup.scratch.as_ref(),
        sidecars: &setup.sidecars,
    };
    let has_root = report::attempt("mount the root file system", layers.enter()).is_some();
    report::stage("disks");
    network::bring_up(&config, setup.discovers_services);
    report::stage("network");
    let all = config.mounts.iter().chain(&overlay).cloned();
    let disks = disk_full::DiskFiller::new(all.collect());
    let expected = !config.workloads.is_empty();
    let is_mounted = has_root && disks::mount_all(&config, &setup);
    let writable = is_mounted.then(|| disks::writable_paths(&config.mounts, overlay.is_some()));
    let workloads = match reason_not_to_start(has_all_files, is_mounted) {
        None => config.workloads,
        Some(reason) => {
            report::error(format!("no program is started, because {reason}"));
            Vec::new()
        }
    };
    if !setup.volume_clients.is_empty() {
        report::attempt(
            "serve the shared volumes",
            volumes::serve(&setup.volume_clients),
        );
    }
    // NFS identifies a client by its host name when it connects, and only the node's name is unique.
    if let Some(hostname) = &setup.hostname {
        report::attempt("set the host name", sys::set_hostname(hostname));
    }
    prepare_system(&setup, &config.hostname);
    tmpfiles::create_all();
    files::write_all(
        &config.files,
        overlay.as_ref().map(|_| Path::new(root::WRITTEN)),
        upgrade.as_deref().unwrap_or_default(),
    );
    let names = report::attempt("start the DNS server", dns::DnsServer::open(config.hosts));
    sidecars::roots(&setup).for_each(sidecars::copy_names);
    json_lines::report_catalog(&workloads, upgrade.as_deref().unwrap_or_default());
    report::stage("mounted");
    // Set the clock as late as possible, so that the earlier steps do not depend on the date.
    let mut clock = clock::RealtimeClock::default();
    clock.set();
    supervisor::Supervisor::new(workloads, expected, control, clock, setup)
        .with_output_files(output_files)
        .with_disks(disks, writable)
        .with_network(config.nics, names.flatten())
        .run();
}
