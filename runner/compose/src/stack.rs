//! Declares guests, networks and nodes, with the names and dependencies that connect them.

use std::collections::{BTreeMap, BTreeSet};

use crate::context::ComposeContext;
use crate::scalars::{self, MAX_NAME, NameAllocator};
use crate::storage::ProjectStorage;
use crate::yaml::Yaml;
use crate::{ComposeSpan, Declaration, guest};

/// Node selectors, and the nodes that chaosrun adds.
const RESERVED: &[&str] = &[
    "all",
    "any",
    "minority",
    "majority",
    "workload",
    "shared-volumes",
];
/// A node's memory also holds its kernel, which a container's limit does not count.
const MIN_MEMORY_MIB: u64 = 256;

struct ComposeStack<'a> {
    project: &'a Yaml,
    node_names: BTreeMap<&'a str, String>,
    network_names: BTreeMap<&'a str, String>,
    /// The networks that have a node, with their first use.
    used_networks: BTreeMap<&'a str, ComposeSpan>,
}

/// Translates a checked project.
pub(crate) fn declare(cx: &mut ComposeContext, project: &Yaml) -> Vec<Declaration> {
    let services = &project["services"];
    let networks: BTreeSet<_> = project["networks"].keys().chain(["default"]).collect();
    let mut stack = ComposeStack {
        project,
        node_names: NameAllocator::new(RESERVED, MAX_NAME).assign_all(services.keys()),
        network_names: NameAllocator::new(&[], MAX_NAME).assign_all(networks.into_iter()),
        used_networks: BTreeMap::new(),
    };
    let storage = ProjectStorage::new(cx, project);
    let (mut out, mut nodes) = (Vec::new(), Vec::new());
    for (name, service) in services.entries() {
        let span = service.key_span;
        let is_awaited = |state| {
            services
                .entries()
                .any(|(_, other)| condition(&other["depends_on"][name]) == state)
        };
        let is_job = is_awaited("completed");
        let mut probe = guest::probe(cx, service);
        if is_job && !is_awaited("healthy") {
            probe = vec![Declaration::text("state", span, "completed")];
        }
        let (files, mounts) = storage.declare(cx, name);
        let guest = Declaration::text("guest", span, &stack.node_names[name]);
        let role = Declaration::text("role", span, if is_job { "job" } else { "service" });
        let node = Declaration::text("node", span, &stack.node_names[name])
            .with([guest.clone(), memory(service), role])
            .with(service["hostname"].declare("hostname"))
            .with(stack.aliases(name, service))
            .with(stack.attachments(cx, service))
            .with(stack.dependencies(cx, service));
        nodes.push(node.with(mounts));
        let ready = Declaration::bare("ready", span).with(probe);
        out.push(
            guest
                .with(guest::settings(cx, name, services))
                .with([ready])
                .with(files),
        );
    }
    for (name, first_use) in stack.used_networks {
        let span = project["networks"]
            .entry(name)
            .map_or(first_use, |network| network.key_span);
        let network = Declaration::text("network", span, &stack.network_names[name]);
        out.push(network.with(subnet(cx, &project["networks"][name])));
    }
    out.extend(nodes);
    out
}

impl<'a> ComposeStack<'a> {
    /// Declares the other names under which Docker's DNS knows a service.
    fn aliases(&self, name: &str, service: &Yaml) -> Option<Declaration> {
        let mut names = BTreeSet::from([name]);
        names.extend(service["container_name"].non_empty());
        names.extend(service["hostname"].non_empty());
        names.extend(
            service["networks"]
                .entries()
                .flat_map(|(_, network)| network["aliases"].texts()),
        );
        let links = self.project["services"]
            .entries()
            .flat_map(|(_, other)| other["links"].texts());
        names.extend(links.filter_map(|link| link.strip_prefix(name)?.strip_prefix(':')));
        names.remove(self.node_names[name].as_str());
        (!names.is_empty()).then(|| Declaration::texts("alias", service.key_span, names))
    }

    fn attachments(&mut self, cx: &mut ComposeContext, service: &'a Yaml) -> Vec<Declaration> {
        let (networks, mode) = (&service["networks"], &service["network_mode"]);
        let mut wanted: Vec<_> = networks
            .entries()
            .map(|(name, entry)| (name, entry.key_span))
            .collect();
        if !wanted.is_empty() && mode.non_empty().is_some() {
            let message = "a service can't have both `network_mode` and `networks`";
            cx.error(
                mode.key_span,
                message,
                "conflicts with `networks`",
                "remove one of them",
            );
        } else if wanted.is_empty() && mode.text() != Some("none") {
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
            out.push(Declaration::text("network", span, valid).with(address));
        }
        out
    }

    fn dependencies(&self, cx: &mut ComposeContext, service: &Yaml) -> Vec<Declaration> {
        let links = service["links"].items().iter();
        let links = links.filter_map(|link| Some((link.text()?.split(':').next()?, link)));
        let mut out = Vec::new();
        for (name, entry) in BTreeMap::from_iter(links.chain(service["depends_on"].entries())) {
            let span = entry.key_span;
            let Some(node) = self.node_names.get(name) else {
                cx.undefined(span, "service", name, self.node_names.keys().copied());
                continue;
            };
            // Docker checks health at intervals, and so usually misses a server that an entry point runs
            // briefly during its set-up, as PostgreSQL's does. chaosrun sees that one at once.
            let delay =
                (condition(entry) == "healthy").then(|| Declaration::text("delay", span, "5s"));
            let condition = Declaration::text("condition", span, condition(entry));
            out.push(
                Declaration::text("depends-on", span, node)
                    .with([condition])
                    .with(delay),
            );
        }
        out
    }
}

fn condition(dependency: &Yaml) -> &'static str {
    match dependency["condition"].text() {
        Some("service_healthy") => "healthy",
        Some("service_completed_successfully") => "completed",
        _ => "started",
    }
}

fn memory(service: &Yaml) -> Declaration {
    for limit in [
        &service["deploy"]["resources"]["limits"]["memory"],
        &service["mem_limit"],
    ] {
        if let Some(bytes @ 1..) = limit.text().and_then(scalars::size_bytes) {
            let mib = bytes.div_ceil(1 << 20).max(MIN_MEMORY_MIB);
            return Declaration::text("memory", limit.span, format!("{mib}MiB"));
        }
    }
    Declaration::text("memory", service.key_span, "2GiB")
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
