//! The names that resolve on a node.

use chaosrun_language::plan::ModelRule;
use chaosrun_language::plan::model::{NicSpec, NodeSpec, Plan};
use chaosrun_protocol::node::Host;

/// The host names of the cluster. A node's first address has the node's name, and each further address has
/// the network's name appended, as in `n1.backup`. As under Docker, a container gets the address on a network
/// that it shares with the node, and from machine model 3 on knows no other.
pub(super) fn hosts(plan: &Plan, viewer: &NodeSpec, is_container: bool) -> Vec<Host> {
    let is_shared = |nic: &NicSpec| viewer.nics.iter().any(|own| own.network == nic.network);
    let is_visible =
        |nic: &NicSpec| !is_container || !plan.has(ModelRule::ContainerNames) || is_shared(nic);
    let mut hosts = Vec::new();
    let mut add = |name: &String, address: &str| {
        hosts.extend(address.parse().map(|address| Host {
            name: name.clone(),
            address,
        }))
    };
    // Its own names hide those of other nodes.
    let is_hidden = |name: &String| viewer.hosts.iter().any(|own| own.name == *name);
    for node in plan
        .selectable_nodes()
        .iter()
        .chain(viewer.runs_suite.then_some(viewer))
    {
        let nics = &node.nics[..node
            .nics
            .len()
            .saturating_sub(usize::from(!node.volumes.is_empty()))];
        let main = nics
            .iter()
            .position(|nic| is_container && is_shared(nic))
            .unwrap_or(0);
        for (index, nic) in nics.iter().enumerate().filter(|(_, nic)| is_visible(nic)) {
            let own = (index == main).then(|| {
                node.hostname
                    .iter()
                    .chain([&node.name])
                    .chain(&node.aliases)
            });
            let qualified = (index > 0).then(|| format!("{}.{}", node.name, nic.network));
            let mut names = Vec::new();
            for name in own
                .into_iter()
                .flatten()
                .chain(&nic.aliases)
                .chain(&qualified)
                .filter(|name| !is_hidden(name))
            {
                if !names.contains(&name) {
                    names.push(name);
                }
            }
            let links = viewer
                .hosts
                .iter()
                .filter(|own| index == main && own.target == node.name);
            names
                .into_iter()
                .chain(links.map(|own| &own.name))
                .for_each(|name| add(name, &nic.address));
        }
    }
    viewer
        .hosts
        .iter()
        .for_each(|own| add(&own.name, &own.target));
    hosts
}
