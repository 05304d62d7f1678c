//! The host names under which services know each other.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use chaosrun_model::ModelRule;

use crate::Declaration;
use crate::context::ComposeContext;
use crate::placement::ServicePlacement;
use crate::yaml::Yaml;

/// Declares the other names under which Docker's DNS knows replica `number` of a service, on all its
/// networks.
pub(crate) fn aliases(
    cx: &ComposeContext,
    services: &Yaml,
    name: &str,
    (number, node): (usize, &str),
) -> Option<Declaration> {
    let service = &services[name];
    let container = format!("{}-{name}-{number}", cx.project_name);
    let mut names = BTreeSet::from([name]);
    names.extend(service["container_name"].non_empty());
    names.extend(service["hostname"].non_empty());
    if !cx.has(ModelRule::ContainerNames) {
        names.extend(
            service["networks"]
                .entries()
                .flat_map(|(_, network)| network["aliases"].texts()),
        );
        let links = services
            .entries()
            .flat_map(|(_, other)| other["links"].texts());
        names.extend(links.filter_map(|link| link.strip_prefix(name)?.strip_prefix(':')));
    } else if service["container_name"].non_empty().is_none() && container.len() <= 253 {
        names.insert(&container);
    }
    names.remove(node);
    (!names.is_empty()).then(|| Declaration::texts("alias", service.key_span, names))
}

/// Declares the names that are qualified with Docker's name of the network `key`, such as `db.shop_default`.
pub(crate) fn qualified(
    cx: &ComposeContext,
    network: &Yaml,
    key: &str,
    (name, service): (&str, &Yaml),
) -> Option<Declaration> {
    let is_external = network
        .entry("external")
        .is_some_and(|it| it.flag() != Some(false));
    let domain = match network["name"].non_empty() {
        Some(name) => name.to_owned(),
        None if is_external => key.to_owned(),
        None => format!("{}_{key}", cx.project_name),
    };
    let is_label = |label: &str| {
        (1..64).contains(&label.len())
            && label
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || "-_".contains(it))
    };
    let names = [Some(name), service["container_name"].non_empty()]
        .into_iter()
        .flatten();
    let mut names = BTreeSet::from_iter(names.map(|name| format!("{name}.{domain}")));
    names.retain(|name| {
        cx.has(ModelRule::ContainerNames) && name.len() <= 253 && name.split('.').all(is_label)
    });
    (!names.is_empty())
        .then(|| Declaration::texts("alias", service.key_span, names.iter().map(String::as_str)))
}

/// Declares the names that only this service knows: those of its `links` and `extra_hosts`.
pub(crate) fn own_hosts(
    cx: &mut ComposeContext,
    service: &Yaml,
    placement: &ServicePlacement,
) -> Vec<Declaration> {
    let mut out = Vec::new();
    if !cx.has(ModelRule::ContainerNames) {
        return out;
    }
    for link in service["links"].items() {
        if let Some((other, alias)) = link.text().and_then(|text| text.split_once(':')) {
            let nodes = placement.nodes(other).iter();
            out.extend(nodes.map(|node| Declaration::texts("host", link.span, [alias, node])));
        }
    }
    for (name, addresses) in service["extra_hosts"].entries() {
        for address in addresses
            .text()
            .map_or_else(|| addresses.texts(), |text| vec![text])
        {
            if address.parse::<Ipv4Addr>().is_ok() {
                out.push(Declaration::texts("host", addresses.span, [name, address]));
            } else if address == "host-gateway" || address.contains(':') {
                let help = "nodes only have IPv4 addresses, and can't reach the host";
                cx.warn(
                    addresses.span,
                    "this entry of `extra_hosts` is ignored",
                    "does not resolve",
                    help,
                );
            } else {
                cx.invalid(
                    addresses.span,
                    "extra_hosts",
                    "`NAME=ADDRESS`, with an IP address",
                );
            }
        }
    }
    out
}
