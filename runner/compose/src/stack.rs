//! Declares guests, networks and nodes, with the dependencies that connect them.

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_model::ModelRule;

use crate::context::ComposeContext;
use crate::placement::{ServicePlacement, condition, dependencies, network_owner};
use crate::roles::ServiceRoles;
use crate::scalars::{self, MAX_NAME, NameAllocator};
use crate::storage::ProjectStorage;
use crate::suite::TestSuite;
use crate::yaml::Yaml;
use crate::{ComposeSpan, Declaration, guest, names};

/// A node's memory also holds its kernel, which a container's limit does not count.
const MIN_MEMORY_MIB: u64 = 256;
const DEFAULT_MEMORY_MIB: u64 = 2048;

struct ComposeStack<'a> {
    services: &'a Yaml,
    networks: &'a Yaml,
    placement: &'a ServicePlacement<'a>,
    roles: &'a ServiceRoles,
    network_names: BTreeMap<&'a str, String>,
    /// The networks that have a node, with their first use.
    used_networks: BTreeMap<&'a str, ComposeSpan>,
}

/// Translates a checked project.
pub(crate) fn declare(
    cx: &mut ComposeContext,
    project: &Yaml,
    suite: &TestSuite,
) -> Vec<Declaration> {
    let services = &project["services"];
    let networks: BTreeSet<_> = project["networks"].keys().chain(["default"]).collect();
    let placement = &ServicePlacement::new(cx, services, suite);
    let mut stack = ComposeStack {
        services,
        networks: &project["networks"],
        placement,
        roles: &suite.roles,
        network_names: NameAllocator::new(&[], MAX_NAME).assign_all(networks.into_iter()),
        used_networks: BTreeMap::new(),
    };
    let storage = ProjectStorage::new(cx, project, placement);
    let mut out = Vec::new();
    let mut nodes = Vec::new();
    for (name, service) in services.entries() {
        let mut guest = stack.guest(cx, name).with(storage.files(cx, name));
        suite.outside.add_trust(&mut guest);
        out.push(guest);
        if placement.owner(name) == name {
            let mut more = storage.mounts(cx, name);
            more.extend(suite.outside.dependencies(placement, name));
            nodes.extend(
                stack
                    .nodes(cx, name)
                    .into_iter()
                    .map(|node| node.with(more.clone())),
            );
        }
        if suite.unstarted.contains(name) {
            nodes.push(Declaration::texts(
                "leave-out",
                service.key_span,
                placement.nodes(name),
            ));
        }
    }
    let used = stack.used_networks.keys();
    let used = Vec::from_iter(used.map(|it| stack.network_names[it].as_str()));
    for host in &suite.outside.hosts {
        nodes.extend(host.declare_gateway(cx, services, placement, &used));
    }
    for (name, first_use) in stack.used_networks {
        let span = project["networks"]
            .entry(name)
            .map_or(first_use, |network| network.key_span);
        let network = Declaration::text("network", span, &stack.network_names[name]);
        let mut subnet = subnet(cx, &project["networks"][name]);
        if subnet.is_none() && cx.has(ModelRule::ImpliedSubnets) {
            subnet = implied_subnet(project, name);
        }
        out.push(network.with(subnet));
    }
    [out, nodes, suite.declarations.clone()].concat()
}

impl<'a> ComposeStack<'a> {
    fn is_awaited(&self, name: &str, state: &str) -> bool {
        let mut others = self.services.entries();
        state == "completed" && self.roles.jobs.contains(name)
            || others.any(|(_, other)| condition(&other["depends_on"][name]) == state)
    }

    fn guest_use(&self, name: &str) -> Declaration {
        Declaration::texts(
            "guest",
            self.services[name].key_span,
            self.placement.guest(name),
        )
    }

    fn guest(&self, cx: &mut ComposeContext, name: &str) -> Declaration {
        let service = &self.services[name];
        let placement = self.placement;
        let span = service.key_span;
        let mut probe = guest::probe(cx, service);
        if self.is_awaited(name, "completed") && !self.is_awaited(name, "healthy") {
            probe = vec![Declaration::text("state", span, "completed")];
        }
        // The programs of a node start in order, unless they wait for more than that.
        let needs = service["depends_on"].entries().filter(|(other, entry)| {
            *other != name
                && placement.owner(other) == placement.owner(name)
                && condition(entry) != "started"
        });
        let needs = Vec::from_iter(needs.filter_map(|(other, _)| placement.guest(other)));
        self.guest_use(name)
            .with(guest::settings(cx, name, self.services))
            .with((!needs.is_empty()).then(|| Declaration::texts("needs", span, needs)))
            .with([Declaration::bare("ready", span).with(probe)])
    }

    /// The nodes of a service that is not a sidecar, without their mounts.
    fn nodes(&mut self, cx: &mut ComposeContext, name: &'a str) -> Vec<Declaration> {
        let services = self.services;
        let placement = self.placement;
        let service = &services[name];
        let members = placement.members(name);
        let span = service.key_span;
        let replicas = placement.nodes(name);
        let role = if self.is_awaited(name, "completed") {
            "job"
        } else {
            "service"
        };
        let mut first = Vec::from_iter(members.iter().map(|member| self.guest_use(member)));
        let client = self.roles.clients.contains(name).then_some("client");
        let roles = Declaration::texts("role", span, std::iter::once(role).chain(client));
        first.extend([self.memory(&members), roles]);
        first.extend(self.roles.declare_spared(&members));
        first.extend(
            (replicas.len() > 1).then(|| Declaration::texts("tag", span, placement.guest(name))),
        );
        first.extend(service["hostname"].declare("hostname"));
        let mut rest = self.attachments(cx, name);
        for member in members {
            rest.extend(self.dependencies(cx, member));
            rest.extend(names::own_hosts(cx, &services[member], placement));
            rest.extend(sysctls(cx, &services[member]["sysctls"]));
        }
        let nodes = (1..).zip(replicas).map(|(number, node)| {
            let aliases = names::aliases(cx, services, name, (number, node));
            Declaration::text("node", span, node)
                .with(first.clone())
                .with(aliases)
                .with(rest.clone())
        });
        nodes.collect()
    }

    fn attachments(&mut self, cx: &mut ComposeContext, own_name: &str) -> Vec<Declaration> {
        let service = &self.services[own_name];
        let networks = &service["networks"];
        let mode = &service["network_mode"];
        let mut wanted: Vec<_> = networks
            .entries()
            .map(|(name, entry)| (name, entry.key_span))
            .collect();
        if wanted.is_empty() && mode.text() != Some("none") {
            wanted.push(("default", service.key_span));
        }
        let mut out = Vec::new();
        for (name, span) in wanted {
            let Some(valid) = self.network_names.get(name) else {
                cx.undefined(span, "network", name, self.network_names.keys().copied());
                continue;
            };
            self.used_networks.entry(name).or_insert(span);
            let address = networks[name]["ipv4_address"].declare("address");
            let aliases = if cx.has(ModelRule::ContainerNames) {
                networks[name]["aliases"].declare("alias")
            } else {
                None
            };
            out.push(
                Declaration::text("network", span, valid)
                    .with(address)
                    .with(aliases)
                    .with(names::qualified(
                        cx,
                        &self.networks[name],
                        name,
                        (own_name, service),
                    )),
            );
        }
        out
    }

    /// What the service's node waits for on its behalf.
    fn dependencies(&self, cx: &mut ComposeContext, name: &'a str) -> Vec<Declaration> {
        let placement = self.placement;
        let mut out = Vec::new();
        let service = &self.services[name];
        let owner = placement.owner(name);
        if service["networks"].keys().next().is_some()
            && service["network_mode"].non_empty().is_some()
        {
            let message = "a service can't have both `network_mode` and `networks`";
            cx.error(
                service["network_mode"].key_span,
                message,
                "conflicts with `networks`",
                "remove one of them",
            );
        }
        for (other, entry) in dependencies(service) {
            let span = entry.key_span;
            if placement.guest(other).is_none() {
                cx.undefined(span, "service", other, self.services.keys());
            } else if other != name && placement.owner(other) == owner {
                // The guest's `needs`, or the order of the node's guests, says so.
            } else if network_owner(service).is_some() && placement.waits_for(other, owner) {
                let help = "the service starts with the one whose network it shares, which this one waits \
                     for";
                cx.warn(span, "this dependency is ignored", "has no effect", help);
            } else {
                out.extend(
                    placement
                        .nodes(other)
                        .iter()
                        .map(|node| self.dependency(cx, node, other, entry)),
                );
            }
        }
        out
    }

    fn dependency(
        &self,
        cx: &ComposeContext,
        node: &str,
        service: &str,
        entry: &Yaml,
    ) -> Declaration {
        let span = entry.key_span;
        let members = self.placement.members(self.placement.owner(service));
        // A node is ready once its jobs have completed, and its other programs never do.
        let is_job = |member: &&str| self.is_awaited(member, "completed");
        let state = match condition(entry) {
            "completed" if !members.iter().all(is_job) => "healthy",
            // The node has started with its first program, which may be another one.
            "started"
                if members.len() > 1 && (members[0] != service || members.iter().any(is_job)) =>
            {
                "healthy"
            }
            state => state,
        };
        // Docker checks health at intervals, and so usually misses a server that an entry point runs
        // briefly during its set-up, as PostgreSQL's does. chaosrun sees that one at once.
        // It also takes a while to start a container, which gives the dependency a head start.
        let delay = match state {
            "healthy" => Some("5s"),
            "started" if cx.has(ModelRule::StartDelay) => Some("500ms"),
            _ => None,
        };
        let delay = delay.map(|delay| Declaration::text("delay", span, delay));
        let state = Declaration::text("condition", span, state);
        Declaration::text("depends-on", span, node)
            .with([state])
            .with(delay)
    }

    /// The memory for the services of one node. Set-up jobs end before the others start.
    fn memory(&self, members: &[&str]) -> Declaration {
        let limit = |name: &&str| {
            let service = &self.services[name];
            let limits = [
                &service["deploy"]["resources"]["limits"]["memory"],
                &service["mem_limit"],
            ];
            limits.into_iter().find_map(|limit| {
                let bytes = limit
                    .text()
                    .and_then(scalars::size_bytes)
                    .filter(|bytes| *bytes > 0)?;
                Some((bytes.div_ceil(1 << 20), limit.span))
            })
        };
        let (own, span) =
            limit(&members[0]).unwrap_or((DEFAULT_MEMORY_MIB, self.services[members[0]].key_span));
        let mut together = own.max(MIN_MEMORY_MIB);
        let mut alone = 0;
        for sidecar in &members[1..] {
            let mib = limit(sidecar).map_or(MIN_MEMORY_MIB, |(mib, _)| mib);
            match network_owner(&self.services[sidecar]) {
                Some(_) => together = together.saturating_add(mib),
                None => alone = alone.max(mib),
            }
        }
        let text = match together.max(alone) {
            DEFAULT_MEMORY_MIB if limit(&members[0]).is_none() => "2GiB".to_owned(),
            mib => format!("{mib}MiB"),
        };
        Declaration::text("memory", span, text)
    }
}

fn sysctls(cx: &ComposeContext, node: &Yaml) -> Option<Declaration> {
    let entries = node
        .entries()
        .filter_map(|(name, value)| Some(Declaration::text(name, value.key_span, value.text()?)));
    let all = Declaration::bare("sysctl", node.span).with(entries);
    Some(all).filter(|all| cx.has(ModelRule::ContainerLimits) && !all.children.is_empty())
}

/// The subnet of a network that was created outside the project, as far as its static addresses tell.
fn implied_subnet(project: &Yaml, network: &str) -> Option<Declaration> {
    project["networks"][network]
        .entry("external")
        .filter(|it| it.flag() != Some(false))?;
    let mut addresses = project["services"]
        .entries()
        .map(|(_, it)| &it["networks"][network]["ipv4_address"]);
    addresses.find_map(|address| {
        let [first, second, ..] = address.text()?.parse::<std::net::Ipv4Addr>().ok()?.octets();
        Some(Declaration::text(
            "subnet",
            address.span,
            format!("{first}.{second}.0.0/16"),
        ))
    })
}

fn subnet(cx: &mut ComposeContext, network: &Yaml) -> Option<Declaration> {
    let mut first = None;
    for subnet in network["ipam"]["config"]
        .items()
        .iter()
        .map(|pool| &pool["subnet"])
    {
        match subnet.non_empty() {
            None => {}
            Some(text) if first.is_none() && !text.contains(':') => {
                first = subnet.declare("subnet")
            }
            Some(_) => {
                let help = "a network only has its first IPv4 subnet";
                cx.warn(
                    subnet.span,
                    "this `subnet` is ignored",
                    "has no effect",
                    help,
                );
            }
        }
    }
    first
}
