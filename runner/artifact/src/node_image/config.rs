//! A node's kernel command line, and the configuration that its init receives.

use std::collections::BTreeMap;

use chaosrun_protocol::node as guest;
use chaosrun_vmm::devices::hpet;

use super::start::LaunchSpec;
use chaosrun_language::plan::ModelRule;
use chaosrun_language::plan::kernel::KernelName;
use chaosrun_language::plan::model::{
    DiskSpec, EngineSetting, FileContent, GuestSource, GuestSpec, NodeSpec, Plan, ProcessSpec,
    ReadinessProbe, RestartPolicy,
};
use chaosrun_language::plan::placeholder::{self, PlaceholderExpander};

/// Makes virtio_net reclaim sent buffers on the next transmit instead of taking an interrupt for
/// each frame. The device completes every transmit immediately, so the driver never has to wait for
/// one.
const NO_TX_INTERRUPTS: &str = "virtio_net.napi_tx=0";

/// Turns off features of Debian's kernel that only cost time here: mitigations for speculative
/// execution, which the emulated CPU does not have, zeroing of allocations, and pressure stall
/// accounting on every context switch. `tiny` is built without them.
const DEBIAN_PARAMETERS: [&str; 3] = ["mitigations=off", "init_on_alloc=0", "psi=0"];

/// Debian 13's kernel would spend over half a second of each boot on these tests.
const NO_CRYPTO_SELF_TESTS: &str = "cryptomgr.notests=1";

/// How released machine models report each core dump to the `no-crash` property.
const REPORT_CORE_DUMPS: &str =
    "sysctl.kernel.core_pattern=\"|/usr/bin/chaosrun-guest core-dump %s %e\"";

/// The kernel command line: the serial console, a reset on panic (which stops the machine), no
/// transmit interrupts, and the log level. The scenario's parameters come last, so they take
/// precedence.
pub(super) fn cmdline(plan: &Plan, node: &NodeSpec) -> String {
    let mut words = vec![
        "console=ttyS0".to_owned(),
        "panic=-1".to_owned(),
        NO_TX_INTERRUPTS.to_owned(),
        format!("loglevel={}", node.console.loglevel),
    ];
    if node.engine == EngineSetting::Kvm
        && node.kernel.name != KernelName::TinyKvm
        && plan.has(ModelRule::KvmPlatform)
    {
        words.push(hpet::LINUX_PARAMETER.to_owned());
    }
    if node.kernel.name == KernelName::Debian {
        words.extend(DEBIAN_PARAMETERS.map(str::to_owned));
        if plan.has(ModelRule::NoCryptoSelfTests) {
            words.push(NO_CRYPTO_SELF_TESTS.to_owned());
        }
        if plan.has_service_checks()
            && !node.runs_suite
            && plan.has(ModelRule::SeparateGuestTool)
            && !plan.has(ModelRule::OpenPolicies)
        {
            words.push(REPORT_CORE_DUMPS.to_owned());
        }
    }
    words.extend(node.cmdline.iter().cloned());
    words.join(" ")
}

/// The configuration for a node's init. `programs` has each guest's command, and `on_disk` says
/// whether the node has a root disk.
pub(super) fn node_config(
    plan: &Plan,
    node: &NodeSpec,
    programs: &BTreeMap<String, LaunchSpec>,
    on_disk: bool,
) -> guest::NodeConfig {
    let nics = node.nics.iter().filter_map(|nic| {
        let network = plan.networks.iter().find(|n| n.name == nic.network);
        Some(guest::Nic {
            mac: nic.mac.clone(),
            address: nic.address.parse().ok()?,
            prefix_len: nic.prefix_len,
            mtu: network.map(|n| n.mtu_bytes),
        })
    });
    let words = Placeholders::of(plan, node);
    let workloads = node.workloads.iter().flat_map(|workload| {
        let found = programs
            .get(&workload.guest)
            .zip(plan.guests.get(&workload.guest));
        let pair = found.map(|(start, guest)| processes(workload, guest, start, &words));
        pair.into_iter().flatten().flatten()
    });
    guest::NodeConfig {
        hostname: node.name.clone(),
        hosts: super::hosts::hosts(
            plan,
            node,
            programs.values().any(|start| start.container.is_some()),
        ),
        nics: nics.collect(),
        root: on_disk.then(|| super::ROOT_DISK.to_owned()),
        mounts: node.disks.iter().filter_map(mount).collect(),
        files: files(plan, node, &words),
        workloads: workloads.collect(),
    }
}

/// A guest's two possible processes: its program, and `chaosrun-guest compose`, which lists its
/// test commands. Both have the same user, environment and working directory.
fn processes(
    workload: &ProcessSpec,
    guest: &GuestSpec,
    start: &LaunchSpec,
    words: &Placeholders<'_>,
) -> [Option<guest::Workload>; 2] {
    let name = &words.process_name(&workload.guest).to_owned();
    let fill = |text: &String| words.fill(text, Some(&workload.guest));
    let mut command: Vec<String> = match start.from_scenario {
        true => start.command.iter().map(fill).collect(),
        false => start.command.clone(),
    };
    match workload.args.is_empty() {
        true => command.extend(start.default_args.iter().cloned()),
        false => command.extend(workload.args.iter().map(fill)),
    }
    let own = workload
        .env
        .iter()
        .map(|(key, text)| (key.clone(), fill(text)));
    let process = |name: String, mut command: Vec<String>| guest::Workload {
        name,
        program: command.remove(0),
        args: command,
        env: start.env.clone().into_iter().chain(own.clone()).collect(),
        directory: guest.cwd.clone().or_else(|| start.directory.clone()),
        user: start.user,
        restart: restart(guest.restart),
        ready: None,
        needs: guest.needs.clone(),
        covered: guest.covered,
    };
    let has_program = !command.is_empty();
    let program = has_program.then(|| guest::Workload {
        ready: guest.ready.as_ref().and_then(|ready| {
            let filled = |command: &[String]| command.iter().map(fill).collect();
            Some(match ready {
                ReadinessProbe::Started | ReadinessProbe::Completed => return None,
                ReadinessProbe::Port(port) => guest::Ready::Port(*port),
                ReadinessProbe::Command(command) => guest::Ready::Command(filled(command)),
                ReadinessProbe::Notify => guest::Ready::Notify,
                ReadinessProbe::PortThenCommand(port, command) => {
                    guest::Ready::PortThenCommand(*port, filled(command))
                }
            })
        }),
        ..process(name.clone(), command)
    });
    let tests = guest.tests.as_ref().map(|directory| {
        let mut words = vec![format!("/{}", super::GUEST_TOOL_PATH), "compose".to_owned()];
        words.push(fill(directory));
        let name = match has_program {
            true => format!("{name}-tests"),
            false => name.clone(),
        };
        words.push(name.clone());
        if !has_program {
            // Without a program, nothing else would report that the node is ready.
            words.push("ready".to_owned());
        }
        process(name, words)
    });
    [program, tests]
}

/// Expands placeholders for one node.
struct Placeholders<'a> {
    cast: PlaceholderExpander<'a>,
    node: usize,
    plan: &'a Plan,
}

impl<'a> Placeholders<'a> {
    fn of(plan: &'a Plan, node: &NodeSpec) -> Self {
        let same = |other: &NodeSpec| other.name == node.name;
        Self {
            cast: PlaceholderExpander::new(if node.runs_suite {
                &plan.nodes
            } else {
                plan.selectable_nodes()
            }),
            plan,
            node: plan.nodes.iter().position(same).unwrap_or(0),
        }
    }

    /// The name of a guest's process. An upgrade keeps that of the guest that it replaces.
    fn process_name(&self, guest: &'a str) -> &'a str {
        let node = &self.plan.nodes[self.node];
        let is_upgrade = node.upgrades.iter().any(|process| process.guest == guest);
        match node.workloads.first() {
            Some(first) if is_upgrade => &first.guest,
            _ => guest,
        }
    }

    fn fill(&self, text: &str, guest: Option<&'a str>) -> String {
        if guest
            .and_then(|name| self.plan.guests.get(name))
            .is_some_and(|guest| guest.literal)
        {
            return text.to_owned();
        }
        let guest = guest.map(|guest| self.process_name(guest));
        // The scenario compiler has already rejected unknown placeholders.
        let filled = self.cast.expand(text, self.node, guest);
        filled.unwrap_or_else(|_| text.to_owned())
    }
}

/// The files with placeholders, which differ between nodes: those of the guests, then those of the
/// node.
fn files(plan: &Plan, node: &NodeSpec, words: &Placeholders<'_>) -> Vec<guest::File> {
    let of_guests = node.workloads.iter().flat_map(|workload| {
        let name = workload.guest.as_str();
        let files = plan.guests.get(name).map(|guest| &guest.files);
        files
            .into_iter()
            .flatten()
            .map(move |file| (Some(name), file))
    });
    let of_node = node.files.iter().map(|file| (None, file));
    let own = of_guests
        .chain(of_node)
        .filter_map(|(name, file)| match &file.content {
            FileContent::Text(text) if placeholder::has_placeholder(text) => Some(guest::File {
                path: file.path.clone(),
                mode: file.mode,
                content: words.fill(text, name),
            }),
            _ => None,
        });
    own.chain(
        node.workloads
            .iter()
            .filter_map(|process| workload_file(plan, process)),
    )
    .collect()
}

/// A workload's configuration. It is not in the initrd, so that changing it does not need a new boot.
fn workload_file(plan: &Plan, process: &ProcessSpec) -> Option<guest::File> {
    let GuestSource::Workload { spec } = &plan.guests.get(&process.guest)?.program else {
        return None;
    };
    Some(guest::File {
        path: format!("{}.json", super::program_path(&process.guest)),
        mode: 0o644,
        content: serde_json::to_string(spec).ok()?,
    })
}

pub(super) fn mount(disk: &DiskSpec) -> Option<guest::Mount> {
    Some(guest::Mount {
        disk: disk.name.clone(),
        path: disk.mount.clone()?,
        filesystem: disk.filesystem().name().to_owned(),
        make: disk.filesystem().package().is_some(),
        read_only: disk.read_only,
    })
}

fn restart(policy: RestartPolicy) -> guest::Restart {
    match policy {
        RestartPolicy::OnFailure => guest::Restart::OnFailure,
        RestartPolicy::Always => guest::Restart::Always,
        RestartPolicy::Never => guest::Restart::Never,
    }
}
