//! Decides which nodes run each service: several for replicas, and another service's for a sidecar.

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_model::ModelRule;

use crate::context::{ComposeContext, clip};
use crate::scalars::{MAX_NAME, NameAllocator};
use crate::suite::TestSuite;
use crate::yaml::Yaml;

/// Node selectors, and the nodes that chaosrun adds.
const RESERVED: &[&str] = &[
    "all",
    "any",
    "minority",
    "majority",
    "workload",
    "shared-volumes",
];
const MAX_REPLICAS: usize = 64;

pub(crate) struct ServicePlacement<'a> {
    services: &'a Yaml,
    guests: BTreeMap<&'a str, String>,
    /// For each sidecar, the service whose node it runs on.
    owners: BTreeMap<&'a str, &'a str>,
    /// The nodes of each other service.
    nodes: BTreeMap<&'a str, Vec<String>>,
    /// The guest and node of each outside host.
    gateways: BTreeMap<String, String>,
}

/// The state of a dependency that a service waits for, as the scenario language names it.
pub(crate) fn condition(dependency: &Yaml) -> &'static str {
    match dependency["condition"].text() {
        Some("service_healthy") => "healthy",
        Some("service_completed_successfully") => "completed",
        _ => "started",
    }
}

/// The service whose network stack this one shares.
pub(crate) fn network_owner(service: &Yaml) -> Option<&str> {
    service["network_mode"].text()?.strip_prefix("service:")
}

/// The services that this one waits for, each with the entry that says so.
pub(crate) fn dependencies(service: &Yaml) -> BTreeMap<&str, &Yaml> {
    let links = service["links"].items().iter();
    let links = links.filter_map(|link| Some((link.text()?.split(':').next()?, link)));
    links.chain(service["depends_on"].entries()).collect()
}

impl<'a> ServicePlacement<'a> {
    pub fn new(cx: &mut ComposeContext, services: &'a Yaml, suite: &TestSuite) -> Self {
        let mut names = NameAllocator::new(RESERVED, MAX_NAME);
        let guests = names.assign_all(services.keys());
        let mut nodes = BTreeMap::new();
        for (name, service) in services.entries() {
            let own = match replicas(cx, service) {
                count @ 2.. if !suite.unstarted.contains(name) => (1..=count)
                    .map(|number| names.assign(&format!("{}-{number}", guests[name])))
                    .collect(),
                _ => vec![guests[name].clone()],
            };
            nodes.insert(name, own);
        }
        let hosts = suite.outside.hosts.iter();
        let mut placement = Self {
            gateways: (hosts.map(|it| (it.name.clone(), names.assign(&it.name)))).collect(),
            services,
            guests,
            owners: BTreeMap::new(),
            nodes,
        };
        if cx.has(ModelRule::Sidecars) {
            placement.place_sidecars(cx, suite);
        }
        placement
    }

    fn place_sidecars(&mut self, cx: &mut ComposeContext, suite: &TestSuite) {
        let mut direct = BTreeMap::new();
        for (name, service) in self.services.entries() {
            let Some(owner) = network_owner(service) else {
                if let Some(owner) = self.job_owner(name)
                    && !suite.runs_in(name)
                {
                    direct.insert(name, owner);
                }
                continue;
            };
            let span = service["network_mode"].span;
            if self.services.entry(owner).is_none() {
                cx.undefined(span, "service", owner, self.services.keys());
            } else if suite.runs_in(name) || suite.unstarted.contains(owner) {
                let help = "`load` and `check` run on a node of their own; reach the other service by its \
                     name";
                cx.error(
                    span,
                    "a service with tests can't share a network stack",
                    "shared here",
                    help,
                );
            } else if self.nodes[name].len() > 1 || self.nodes[owner].len() > 1 {
                cx.error(
                    span,
                    "replicas can't share a network stack",
                    "shared here",
                    "run one replica of both",
                );
            } else {
                direct.insert(name, owner);
            }
        }
        for name in direct.keys() {
            let mut chain =
                std::iter::successors(Some(name), |name| direct.get(*name)).take(direct.len() + 1);
            match chain.find(|owner| !direct.contains_key(*owner)) {
                Some(owner) if suite.unstarted.contains(*owner) => {}
                Some(owner) => _ = self.owners.insert(name, owner),
                None => {
                    let message = format!("service `{}` depends on itself", clip(name));
                    cx.error(
                        self.services[name].key_span,
                        &message,
                        "part of a cycle",
                        "remove one dependency",
                    );
                }
            }
        }
    }

    /// The only service that waits for a job, if the job prepares a volume for it alone and needs no other
    /// network. They never run at once, so they can share a disk.
    fn job_owner(&self, name: &str) -> Option<&'a str> {
        let job = &self.services[name];
        let mut waiting = self
            .services
            .entries()
            .filter(|(_, it)| dependencies(it).contains_key(name));
        let (owner, service) = waiting.next()?;
        if waiting.next().is_some() {
            return None;
        }
        let sources = |service: &'a Yaml| {
            service["volumes"]
                .items()
                .iter()
                .filter_map(|it| it["source"].non_empty())
        };
        let networks = |service: &'a Yaml| match (
            service["network_mode"].text(),
            service["networks"].keys().next(),
        ) {
            (Some("none"), _) => BTreeSet::new(),
            (_, None) => BTreeSet::from(["default"]),
            _ => service["networks"].keys().collect(),
        };
        let is_written = |source: &str| {
            let mounts = [job, service]
                .into_iter()
                .flat_map(|it| it["volumes"].items());
            mounts.into_iter().any(|it| {
                it["source"].text() == Some(source) && it["read_only"].flag() != Some(true)
            })
        };
        let users = |source: &str| {
            self.services
                .entries()
                .filter(|(_, it)| sources(it).any(|it| it == source))
                .count()
        };
        let fits = condition(&service["depends_on"][name]) == "completed"
            && sources(job).any(|source| {
                sources(service).any(|other| other == source)
                    && is_written(source)
                    && users(source) == 2
            })
            && networks(job).is_subset(&networks(service))
            && job["post_start"].is_null()
            && self.nodes[name].len() + self.nodes[owner].len() == 2;
        fits.then_some(owner)
    }

    /// The name of a service's guest.
    pub fn guest(&self, service: &str) -> Option<&str> {
        self.guests.get(service).map(String::as_str)
    }

    pub fn gateway(&self, host: &str) -> &str {
        &self.gateways[host]
    }

    /// The service whose node runs this one.
    pub fn owner<'s>(&'s self, service: &'s str) -> &'s str {
        self.owners.get(service).copied().unwrap_or(service)
    }

    pub fn nodes(&self, service: &str) -> &[String] {
        self.nodes
            .get(self.owner(service))
            .map_or(&[], Vec::as_slice)
    }

    /// The services on the node of `owner`, in the order in which they start.
    pub fn members(&self, owner: &'a str) -> Vec<&'a str> {
        let sidecars = self
            .owners
            .iter()
            .filter(|(_, own)| **own == owner)
            .map(|(name, _)| *name);
        let all = Vec::from_iter(sidecars);
        let mut members = Vec::from_iter(std::iter::once(owner).chain(all.iter().copied()));
        members[1..].sort_by_cached_key(|name| {
            all.iter()
                .filter(|other| self.waits_for(name, other))
                .count()
        });
        members
    }

    /// Whether the node of `service` waits for that of `other`, directly or not.
    pub fn waits_for(&self, service: &'a str, other: &str) -> bool {
        let mut pending = vec![service];
        let mut seen = BTreeSet::new();
        while let Some(name) = pending.pop() {
            pending.extend(
                dependencies(&self.services[name])
                    .into_keys()
                    .filter(|name| seen.insert(*name)),
            );
            pending.extend(self.owners.get(name).filter(|owner| seen.insert(**owner)));
        }
        seen.contains(other)
    }
}

fn replicas(cx: &mut ComposeContext, service: &Yaml) -> usize {
    if !cx.has(ModelRule::ServiceReplicas) {
        return 1;
    }
    let mut counts = [&service["scale"], &service["deploy"]["replicas"]].into_iter();
    let Some(count) = counts.find(|count| !count.is_null()) else {
        return 1;
    };
    let valid = count
        .text()
        .and_then(|text| text.parse().ok())
        .filter(|count| *count <= MAX_REPLICAS);
    valid.unwrap_or_else(|| {
        cx.invalid(
            count.span,
            "replicas",
            &format!("a number from 0 to {MAX_REPLICAS}"),
        );
        1
    })
}
