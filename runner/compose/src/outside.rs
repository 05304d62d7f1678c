//! Outside hosts, for which services of the stack stand in.
//!
//! Each gets a gateway: a node with the host's name, which ends TLS and relays to the stand-in. The requests
//! therefore cross one link as plain text, where they can be named and answered with errors.

mod certificates;

use std::collections::BTreeSet;

use url::{Host, Url};

use crate::context::{ComposeContext, clip};
use crate::placement::ServicePlacement;
use crate::yaml::Yaml;
use crate::{ComposeSpan, Declaration};
use certificates::TestAuthority;

/// The families of faults that an outside host never has. Its links and replies get theirs.
pub(crate) const SPARED_FROM: [&str; 4] = ["node", "process", "disk", "clock"];
const MAX_HOSTS: usize = 32;
const AUTHORITY_FILE: &str = "/etc/chaosrun/ca.pem";
/// OpenSSL, Go and rustls read the first. The others are for clients that bring their own roots.
const AUTHORITY_VARIABLES: [&str; 5] = [
    "SSL_CERT_FILE",
    "AWS_CA_BUNDLE",
    "CURL_CA_BUNDLE",
    "NODE_EXTRA_CA_CERTS",
    "REQUESTS_CA_BUNDLE",
];
const IDENTITY_FILE: &str = "/identity.pem";

pub(crate) struct OutsideHost {
    pub name: String,
    port: u16,
    /// Its certificate and key, if it has TLS.
    identity: Option<String>,
    /// The service that stands in for it, and its port.
    pub service: String,
    service_port: u16,
    pub span: ComposeSpan,
}

#[derive(Default)]
pub(crate) struct OutsideHosts {
    pub hosts: Vec<OutsideHost>,
    /// The CA's certificate, if a host has TLS.
    authority: Option<String>,
}

/// Splits `HOST` or a URL without a path into the name, the port, and whether it has TLS.
fn origin(text: &str) -> Option<(String, u16, bool)> {
    let url = match text.contains("://") {
        true => Url::parse(text).ok()?,
        false => Url::parse(&format!("https://{text}")).ok()?,
    };
    let Some(Host::Domain(name)) = url.host() else {
        return None;
    };
    let is_origin = url.as_str() == url.origin().ascii_serialization() + "/";
    let is_name = (name.chars()).all(|it| it.is_ascii_alphanumeric() || "-._".contains(it));
    let has_tls = url.scheme() == "https";
    (is_origin && is_name && (has_tls || url.scheme() == "http")).then_some((
        name.to_owned(),
        url.port_or_known_default()?,
        has_tls,
    ))
}

impl OutsideHosts {
    /// Adds the value of `outside`.
    pub fn add(&mut self, cx: &mut ComposeContext, node: &Yaml) {
        if node.map().is_none() {
            let expected = "a mapping, such as `{ api.example.com: mock:8080 }`";
            return cx.invalid(node.span, "outside", expected);
        }
        let authority = TestAuthority::new();
        for (key, value) in node.entries() {
            let span = value.key_span;
            if self.hosts.len() == MAX_HOSTS {
                let message = format!("the project has more than {MAX_HOSTS} outside hosts");
                return cx.error(span, &message, "too many", "test a part of the stack");
            }
            let Some((name, port, has_tls)) = origin(key) else {
                let expected = "a host name, or a URL with `https` or `http` and without a path";
                cx.invalid(span, "outside", expected);
                continue;
            };
            if name.rsplit('.').next() == Some("localhost") {
                let help =
                    "let the service call another name, or share a network stack with the mock";
                let message = "`localhost` can't be an outside host";
                cx.error(span, message, "always the container itself", help);
                continue;
            }
            let target = value.text().and_then(|it| it.rsplit_once(':'));
            let Some((service, Ok(service_port @ 1..))) =
                target.map(|(service, port)| (service.trim(), port.trim().parse::<u16>()))
            else {
                cx.invalid(value.span, key, "`SERVICE:PORT`, such as `mock:8080`");
                continue;
            };
            if self.hosts.iter().any(|it| it.name == name) {
                let message = format!("the outside host `{}` is listed twice", clip(&name));
                cx.error(span, &message, "listed again", "a host can have one port");
                continue;
            }
            let identity = has_tls.then(|| {
                self.authority = Some(authority.certificate());
                let identity = authority.identity(&name, self.hosts.len() as u64);
                identity.expect("the name is ASCII")
            });
            self.hosts.push(OutsideHost {
                name,
                port,
                identity,
                service: service.to_owned(),
                service_port,
                span,
            });
        }
    }

    /// Makes a service's `guest` trust the CA. Its own variables stay.
    pub fn add_trust(&self, guest: &mut Declaration) {
        let Some((authority, host)) = self.authority.as_ref().zip(self.hosts.first()) else {
            return;
        };
        let own = guest.children.iter().filter(|it| it.key == "env");
        let own = BTreeSet::from_iter(own.flat_map(|it| &it.children).map(|it| it.key.clone()));
        let missing = AUTHORITY_VARIABLES
            .into_iter()
            .filter(|it| !own.contains(*it));
        let variables = missing.map(|it| Declaration::text(it, host.span, AUTHORITY_FILE));
        let env = Declaration::bare("env", host.span).with(variables);
        guest
            .children
            .extend(Some(env).filter(|it| !it.children.is_empty()));
        guest
            .children
            .push(file(AUTHORITY_FILE, host.span, authority));
    }

    /// The gateways that the node of a service waits for. An outside host is there before a stack starts.
    pub fn dependencies<'a>(
        &'a self,
        placement: &ServicePlacement<'a>,
        service: &str,
    ) -> Vec<Declaration> {
        let is_needed_outside = self.hosts.iter().any(|it| {
            placement.owner(&it.service) == service || placement.waits_for(&it.service, service)
        });
        let dependencies = self.hosts.iter().filter(|_| !is_needed_outside).map(|it| {
            let condition = Declaration::text("condition", it.span, "healthy");
            Declaration::text("depends-on", it.span, placement.gateway(&it.name)).with([condition])
        });
        dependencies.collect()
    }
}

/// Whether the other services know a service under the name `host`.
fn is_known_as((name, service): (&str, &Yaml), host: &str) -> bool {
    let own = ["container_name", "hostname"].map(|key| service[key].non_empty());
    let aliases = (service["networks"].entries()).flat_map(|(_, it)| it["aliases"].texts());
    let mut names = own.into_iter().flatten().chain(aliases).chain([name]);
    names.any(|it| it.eq_ignore_ascii_case(host))
}

fn file(path: &str, span: ComposeSpan, content: &str) -> Declaration {
    Declaration::text("file", span, path).with([Declaration::text("content", span, content)])
}

impl OutsideHost {
    /// Declares the guest and the node of its gateway, which is on all `networks`.
    pub fn declare_gateway(
        &self,
        cx: &mut ComposeContext,
        services: &Yaml,
        placement: &ServicePlacement,
        networks: &[&str],
    ) -> Vec<Declaration> {
        let (span, name) = (self.span, placement.gateway(&self.name));
        if let Some((other, _)) = (services.entries()).find(|it| is_known_as(*it, &self.name)) {
            let message = format!("`{}` is a name of the service `{other}`", clip(&self.name));
            let help = "rename it, or remove the alias: requests must reach the gateway first";
            cx.error(span, &message, "not outside the stack", help);
            return Vec::new();
        }
        let stand_in = match placement.nodes(&self.service) {
            [node] => format!("TCP4:{node}:{},nodelay", self.service_port),
            [] => {
                cx.undefined(span, "service", &self.service, services.keys());
                return Vec::new();
            }
            _ => {
                let message = "a service with replicas can't stand in for an outside host";
                cx.error(span, message, "has replicas", "run one replica of it");
                return Vec::new();
            }
        };
        let options = format!("{},fork,reuseaddr,backlog=1024,nodelay", self.port);
        let listener = match self.identity {
            Some(_) => format!("OPENSSL-LISTEN:{options},verify=0,cert={IDENTITY_FILE}"),
            None => format!("TCP4-LISTEN:{options}"),
        };
        let probe = [
            Declaration::int("port", span, self.port.into()),
            Declaration::texts("command", span, ["socat", "-u", "/dev/null", &stand_in]),
        ];
        let guest = Declaration::text("guest", span, name)
            .with([
                Declaration::text("packages", span, "socat"),
                // A client may shut down its own direction, and still wait for the reply.
                Declaration::texts("command", span, ["socat", "-t", "60", &listener, &stand_in]),
                Declaration::bare("ready", span).with(probe),
            ])
            .with((self.identity.as_ref()).map(|it| file(IDENTITY_FILE, span, it)));
        let node = Declaration::text("node", span, name)
            .with([
                Declaration::text("guest", span, name),
                Declaration::text("role", span, "service"),
                Declaration::texts("spared-from", span, SPARED_FROM),
            ])
            .with((name != self.name).then(|| Declaration::text("alias", span, &self.name)))
            .with((networks.iter()).map(|it| Declaration::text("network", span, *it)));
        vec![guest, node]
    }
}
