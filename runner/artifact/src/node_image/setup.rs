//! What machine model 2 adds to a node: container settings, shared volumes, start order and upgrades.

use std::sync::Arc;

use chaosrun_language::plan::ModelRule;
use chaosrun_language::plan::model::{DiskSpec, GuestSpec, NodeSpec, Plan, ReadinessProbe};
use chaosrun_language::scenario::vocab::RESOURCE_LIMITS;
use chaosrun_protocol::node::{self as guest, NodeConfig};
use chaosrun_protocol::setup::{ContainerSetup, NodeSetup, SETUP_PATH, STOP_FAULTS};

use super::accounts::{image_groups, image_user};
use super::start::LaunchSpec;
use super::{GUEST_TOOL_PATH, ImageBuilder, NodeContents, NodeKernel, binds, config};
use crate::container::ContainerSettings;
use crate::disk_image::DiskFile;
use crate::error::ArtifactError;
use crate::guest::init;
use crate::initrd::Initrd;

/// The disk for a container's writes to its root. A tmpfs would lack direct I/O and `user.` attributes.
pub(super) fn scratch_disk() -> DiskSpec {
    DiskSpec {
        writeback: false,
        ..DiskSpec::ext4("chaosrun-scratch", 4 << 30, "/")
    }
}

/// The serial number of the root disk for the original guests (0) or an upgrade.
pub(super) fn root_disk(version: usize) -> String {
    match version {
        0 => super::ROOT_DISK.to_owned(),
        _ => format!("{}-{version}", super::ROOT_DISK),
    }
}

impl NodeContents {
    pub(super) fn needs_scratch_disk(&self, node: &NodeSpec) -> bool {
        self.programs
            .values()
            .any(|start| start.container.is_some())
            && self.root.is_some()
            && !node.disks.iter().any(DiskSpec::is_root_overlay)
    }
}

/// The root disks of a node's versions, with their serial numbers.
pub(super) fn root_disks(
    versions: &[NodeContents],
) -> impl Iterator<Item = (String, &Arc<DiskFile>)> {
    let sidecars = versions
        .first()
        .into_iter()
        .flat_map(|contents| contents.sidecar_roots.iter().enumerate());
    let own = versions.iter().enumerate();
    own.filter_map(|(version, contents)| Some((root_disk(version), contents.root.as_ref()?)))
        .chain(sidecars.map(|(index, disk)| (binds::sidecar_disk(index), disk)))
}

pub(super) fn serves_volumes(plan: &Plan, node: &NodeSpec) -> bool {
    plan.volume_node()
        .is_some_and(|server| server.name == node.name)
}

/// The node as it is after each of its upgrades.
pub(super) fn upgraded(node: &NodeSpec) -> impl Iterator<Item = NodeSpec> {
    node.upgrades.iter().map(|process| {
        let workloads = [process]
            .into_iter()
            .chain(node.workloads.iter().skip(1))
            .cloned()
            .collect();
        NodeSpec {
            workloads,
            upgrades: Vec::new(),
            ..node.clone()
        }
    })
}

/// The complete configuration of a node that boots `versions[version]`.
pub(super) fn node_config(
    plan: &Plan,
    node: &NodeSpec,
    versions: &[NodeContents],
    version: usize,
) -> NodeConfig {
    let contents = &versions[version];
    let mut config = config::node_config(plan, node, &contents.programs, contents.root.is_some());
    config.root = config.root.map(|_| root_disk(version));
    let original = plan.nodes.iter().find(|other| other.name == node.name);
    let original = original.unwrap_or(node);
    let mut setup = NodeSetup::default();
    for (process, name) in node.workloads.iter().zip(&original.workloads) {
        let Some(guest) = plan.guests.get(&process.guest) else {
            continue;
        };
        let name = &name.guest;
        let is_sidecar = binds::sidecars(plan, node).any(|it| it.guest == process.guest);
        add_readiness(&mut setup, name, guest, is_sidecar);
        let start = contents.programs.get(&process.guest);
        if let Some(mut container) = start.and_then(|it| it.container.clone()) {
            // A guest with only test commands has no entry point.
            if start
                .is_some_and(|it| it.command.len() + it.default_args.len() + process.args.len() > 0)
            {
                container.process.clone_from(name);
            }
            let is_own = |it: &&mut guest::Workload| {
                matches!(it.name.strip_prefix(name), Some("" | "-tests"))
            };
            for workload in config.workloads.iter_mut().filter(is_own) {
                let hostname = process
                    .env
                    .get("HOSTNAME")
                    .or(node.hostname.as_ref())
                    .unwrap_or(&node.name);
                workload.env.insert("HOSTNAME".to_owned(), hostname.clone());
                inherit_settings(&mut container.post_start, workload);
            }
            match container.root {
                Some(_) => setup
                    .sidecars
                    .push((binds::sidecar_disk(setup.sidecars.len()), container)),
                None => setup.container = Some(container),
            }
        }
    }
    setup.awaits_start = plan.awaits_start(original);
    setup.discovers_services = plan.discovers_services(original);
    setup.hostname.clone_from(&node.hostname);
    setup.tmpfs.clone_from(&node.tmpfs);
    let options = node.disks.iter().filter(|disk| !disk.options.is_empty());
    setup.disk_options = options
        .map(|disk| (disk.name.clone(), disk.options.clone()))
        .collect();
    if contents.needs_scratch_disk(node) {
        setup.scratch = config::mount(&scratch_disk());
    }
    add_sysctls(&mut setup, plan, node);
    add_volumes(&mut setup, plan, node);
    binds::add_binds(&mut setup, plan, node);
    for (version, other) in (1..).zip(upgraded(node)) {
        setup.upgrades.insert(
            other.workloads[0].guest.clone(),
            node_config(plan, &other, versions, version),
        );
    }
    if setup != NodeSetup::default() {
        let content = serde_json::to_string(&setup).unwrap_or_default();
        config.files.push(guest::File {
            path: SETUP_PATH.to_owned(),
            mode: 0o644,
            content,
        });
    }
    config
}

fn add_sysctls(setup: &mut NodeSetup, plan: &Plan, node: &NodeSpec) {
    if plan.has(ModelRule::OpenPolicies) && plan.has_service_checks() && !node.runs_suite {
        // Every node has init's executable. A pipe handler runs whatever the core size limit.
        let handler = "|/proc/1/exe core-dump %s %e".to_owned();
        setup
            .sysctls
            .insert("kernel.core_pattern".to_owned(), handler);
    }
    setup.sysctls.extend(node.sysctls.clone());
}

fn add_readiness(
    setup: &mut NodeSetup,
    name: &str,
    guest: &chaosrun_language::plan::model::GuestSpec,
    is_sidecar: bool,
) {
    match guest.ready {
        Some(ReadinessProbe::Started) => setup.ready_when_started.push(name.to_owned()),
        Some(ReadinessProbe::Completed) => setup.ready_when_completed.push(name.to_owned()),
        _ => setup
            .probe_timeouts
            .extend(guest.ready_timeout_ns.map(|ns| (name.to_owned(), ns))),
    }
    // Init itself keeps a sidecar that has completed from running again.
    let is_started_sidecar = guest.ready == Some(ReadinessProbe::Started) && is_sidecar;
    if (guest.container.may_exit || is_started_sidecar) && guest.may_complete() {
        setup.ready_when_completed.push(name.to_owned());
    }
}

/// Gives hooks the environment, user and directory of their service, unless they have their own.
fn inherit_settings(hooks: &mut [guest::Workload], service: &guest::Workload) {
    for hook in hooks {
        hook.env = service
            .env
            .clone()
            .into_iter()
            .chain(hook.env.clone())
            .collect();
        hook.user = hook.user.or(service.user);
        hook.directory = hook.directory.take().or(service.directory.clone());
    }
}

fn add_volumes(setup: &mut NodeSetup, plan: &Plan, node: &NodeSpec) {
    setup.volumes = node
        .volumes
        .iter()
        .map(|it| (it.mount.clone(), (it.source.clone(), it.read_only)))
        .collect();
    if serves_volumes(plan, node) {
        let clients = plan
            .nodes
            .iter()
            .filter(|client| !client.volumes.is_empty());
        setup.volume_clients = clients
            .filter_map(|client| client.nics.last()?.address.parse().ok())
            .collect();
    }
}

impl LaunchSpec {
    /// Resolves the users and groups of an image guest as Docker does, and makes it run as a container.
    pub(super) fn contain(
        &mut self,
        name: &str,
        guest: &GuestSpec,
        settings: &ContainerSettings,
        root: &Initrd,
    ) -> Result<(), ArtifactError> {
        let missing = |kind: &str, which: &str| ArtifactError::Container {
            image: format!("the image of the guest `{name}`"),
            why: format!("the {kind} `{which}` does not exist in the image"),
        };
        let resolve = |user: &String| image_user(root, user).ok_or_else(|| missing("user", user));
        let user = guest.user.as_ref().unwrap_or(&settings.user);
        let (ids, home) = resolve(user)?;
        self.user = Some(ids).filter(|ids| *ids != (0, 0));
        self.env.entry("HOME".to_owned()).or_insert(home);
        let mut setup = ContainerSetup::default();
        setup.groups.push(ids.1);
        if !user.contains(':') {
            setup.groups.extend(image_groups(root, ids.0));
        }
        for group in &guest.container.groups {
            let ((_, id), _) =
                image_user(root, &format!("0:{group}")).ok_or_else(|| missing("group", group))?;
            setup.groups.push(id);
        }
        setup.groups.sort_unstable();
        setup.groups.dedup();
        for (resource, name) in (0..).zip(RESOURCE_LIMITS) {
            // As an unsigned number, -1 is `RLIM_INFINITY`.
            let limit = guest.container.limits.get(*name);
            setup.limits.extend(
                limit.map(|it| (resource, (it.soft.cast_unsigned(), it.hard.cast_unsigned()))),
            );
        }
        setup.init = guest.container.init;
        setup.stop_signal = guest.container.stop_signal.or(settings.stop_signal);
        for (number, hook) in (1..).zip(&guest.container.post_start) {
            setup.post_start.push(guest::Workload {
                name: format!("post-start {number}"),
                program: hook.command.first().cloned().unwrap_or_default(),
                args: hook.command.iter().skip(1).cloned().collect(),
                env: hook.env.clone(),
                directory: hook.cwd.clone(),
                user: hook
                    .user
                    .as_ref()
                    .map(resolve)
                    .transpose()?
                    .map(|(ids, _)| ids),
                restart: guest::Restart::Never,
                ready: None,
                needs: Vec::new(),
                covered: false,
            });
        }
        self.container = Some(setup);
        Ok(())
    }
}

impl ImageBuilder<'_> {
    /// Whether the machine model runs images as containers and supports Antithesis's library.
    pub(super) fn has_containers(&self) -> bool {
        self.plan.has(ModelRule::Containers)
    }

    /// The kernel modules for the SDK's output files, containers, upgrades, shared volumes and checksums.
    pub(super) fn more_modules(
        &self,
        node: &NodeSpec,
        kernel: &NodeKernel,
        versions: &[NodeContents],
    ) -> Result<Vec<&'static str>, ArtifactError> {
        let mut programs = versions
            .iter()
            .flat_map(|contents| contents.programs.values());
        let wanted: [(bool, &[&str]); 6] = [
            (
                self.has_containers() && kernel.has_modules(&["fuse"])?,
                &["fuse"],
            ),
            (
                programs.any(|it| it.container.is_some()) && kernel.has_modules(&["erofs"])?,
                &["erofs"],
            ),
            (
                root_disks(&versions[1..]).next().is_some(),
                &["virtio_blk", "squashfs", "overlay"],
            ),
            (!node.volumes.is_empty(), &["nfsv4"]),
            (serves_volumes(self.plan, node), &["nfsd"]),
            // Without it, ext4's checksums take a tenth of a server that syncs often.
            (
                self.plan.has(ModelRule::HardwareChecksums)
                    && !node.disks.is_empty()
                    && kernel.has_modules(&["crc32c_intel"])?,
                &["crc32c_intel"],
            ),
        ];
        Ok(wanted
            .iter()
            .filter(|(is_wanted, _)| *is_wanted)
            .flat_map(|(_, names)| *names)
            .copied()
            .collect())
    }

    /// Adds what Antithesis's SDKs expect, in place of a stub that the guest may have.
    pub(super) fn add_antithesis_files(&self, root: &mut Initrd) -> Result<(), ArtifactError> {
        let library = init::for_model(self.store, &init::VOIDSTAR, self.plan.model)?;
        root.file(root.resolve("/usr/lib/libvoidstar.so"), 0o755, library)?;
        Ok(root.symlink(STOP_FAULTS, format!("/{GUEST_TOOL_PATH}"))?)
    }
}
