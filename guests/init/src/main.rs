//! The first process of chaosrun's guests.
//!
//! It mounts what programs expect, opens the SDK's ports, loads kernel modules, asks the machine who it is,
//! finds its devices, names disks, brings up the network, serves the names of nodes, sets the clock, starts
//! the workloads, restarts them by their policy, carries out the host's commands, and reports all of it. It
//! never ends: a first process that ends is a kernel panic. What fails at the start is told (on the console
//! and to the host), and the rest goes on.
//!
//! Scripts call the same program by the name `chaosrun-guest`.

mod clock;
mod compose;
mod control;
mod debugger;
mod devices;
mod disks;
mod family;
mod files;
mod full;
mod gather;
mod identity;
mod kcov;
mod keeper;
mod launch;
mod lines;
mod maelstrom;
mod memory;
mod modules;
mod mounts;
mod names;
mod network;
mod notify;
mod output;
mod probe;
mod report;
mod root;
mod runtime;
mod superblock;
mod supervisor;
mod sys;
mod systemd;
mod tell;
mod workload;

use std::path::Path;

fn main() {
    let mut words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    if words.next().is_some_and(|name| name.ends_with(tell::NAME)) {
        std::process::exit(tell::run(&words.collect::<Vec<_>>()));
    }
    if sys::pid() != 1 {
        // chaosrun's debugger starts it by its own file, which is there whatever a node has.
        match (words.next().as_deref(), words.next()) {
            (Some("threads"), _) => return debugger::list(),
            (Some("file"), Some(path)) => return debugger::hold_file(&path),
            (Some("files"), Some(pattern)) => {
                let patterns: Vec<String> = std::iter::once(pattern).chain(words).collect();
                return gather::hold(&patterns);
            }
            _ => {}
        }
        eprintln!("chaosrun-init is the first process of a guest; it does nothing elsewhere");
        std::process::exit(2);
    }
    mounts::mount_all();
    report::open();
    modules::load_all();
    report::stage("modules");
    // What comes before is the same for all nodes that boot the same.
    let mut config = identity::ask();
    identity::reseed();
    if !config.hostname.is_empty() {
        report::attempt("name the host", sys::set_hostname(&config.hostname));
    }
    devices::find();
    disks::name_all();
    let kept = root::take_kept(&mut config.mounts);
    let rooted = config.root.as_ref().is_none_or(|disk| {
        let what = format_args!("go to the root file system on the disk {disk}");
        report::attempt(what, root::enter(disk, kept.as_ref())).is_some()
    });
    report::stage("disks");
    network::bring_up(&config);
    report::stage("network");
    let control = control::Control::open();
    let all = config.mounts.iter().chain(&kept).cloned();
    let disks = full::Disks::new(all.collect());
    let expected = !config.workloads.is_empty();
    let workloads = if rooted && disks::mount_all(&config.mounts, disks::owner(&config.workloads)) {
        config.workloads
    } else {
        // A program that finds its data gone would make it anew, and nobody would know why.
        report::trouble("no program is started without its disk".to_owned());
        Vec::new()
    };
    runtime::make_all();
    files::write_all(
        &config.files,
        kept.as_ref().map(|_| Path::new(root::WRITTEN)),
    );
    let names = report::attempt("serve names", names::Names::open(config.hosts));
    report::stage("mounted");
    // As late as can be, so that what comes before is the same whatever the date is.
    let mut clock = clock::WallClock::default();
    clock.set();
    supervisor::Supervisor::new(workloads, expected, control, clock)
        .with_disks(disks)
        .with_names(names.flatten())
        .run();
}
