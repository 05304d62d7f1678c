//! Which proxy a request to a registry goes through.

use std::net::IpAddr;

use ipnet::IpNet;
use ureq::Proxy;
use url::{Host, Url};

use crate::host::HostVariables;
use crate::retry::PullFailure;

/// The proxy of the URL's scheme, or else `all_proxy`. Loopback hosts and those in `no_proxy` have none.
pub(crate) fn proxy_for(host: &HostVariables, url: &Url) -> Result<Option<Proxy>, PullFailure> {
    let variable = |name: &str| host.text(name).or_else(|| host.text(&name.to_uppercase()));
    let direct = format!(
        "localhost,127.0.0.0/8,{}",
        variable("no_proxy").unwrap_or_default()
    );
    if direct.split(',').any(|entry| covers(entry.trim(), url)) {
        return Ok(None);
    }
    let proxy = variable(&format!("{}_proxy", url.scheme())).or_else(|| variable("all_proxy"));
    proxy
        .map(|text| Proxy::new(&text))
        .transpose()
        .map_err(|_| PullFailure::permanent("http_proxy, https_proxy or all_proxy is not a URL"))
}

/// Whether an entry of `no_proxy` applies: `*`, an address, a subnet, or a domain with its subdomains.
/// ureq's own matching knows neither subnets nor subdomains.
fn covers(entry: &str, url: &Url) -> bool {
    let has_address = |address: IpAddr| {
        entry.parse() == Ok(address) || entry.parse().is_ok_and(|net: IpNet| net.contains(&address))
    };
    match url.host() {
        _ if entry == "*" => true,
        Some(Host::Ipv4(address)) => has_address(address.into()),
        Some(Host::Ipv6(address)) => has_address(address.into()),
        Some(Host::Domain(name)) => {
            let domain = entry.trim_start_matches('.').to_ascii_lowercase();
            !domain.is_empty() && (name == domain || name.ends_with(&format!(".{domain}")))
        }
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_proxy_depends_on_the_scheme_and_no_proxy() {
        let variables = [
            ("HTTPS_PROXY", "http://secure:1"),
            ("all_proxy", "other:2"),
            ("no_proxy", "Corp.test, .lab.test,192.0.2.0/24,::1,"),
        ];
        let host = HostVariables(variables.map(|(a, b)| (a.into(), b.into())).into());
        for (url, port) in [
            ("https://registry.test", Some(1)),
            ("http://registry.test", Some(2)),
            ("https://corp.test", None),
            ("https://a.corp.test:5000", None),
            ("https://notcorp.test", Some(1)),
            ("https://lab.test", None),
            ("https://192.0.2.7", None),
            ("https://198.51.100.7", Some(1)),
            ("http://[::1]", None),
            ("http://127.0.0.2", None),
        ] {
            let proxy = proxy_for(&host, &url.parse().unwrap()).unwrap();
            assert_eq!(proxy.map(|proxy| proxy.port()), port, "{url}");
        }
    }
}
