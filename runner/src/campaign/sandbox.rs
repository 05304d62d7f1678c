//! The point at which a command has built and read all that it needs, and enters the sandbox.
//!
//! Each operation calls [`Campaign::confine`] before it executes guest code. From then on it can neither
//! read the project nor start a program.

use std::net::IpAddr;

use chaosrun_distributed::ServerOptions;
use chaosrun_language::plan::Plan;
use chaosrun_language::plan::model::EngineSetting;
use chaosrun_sandbox::SandboxPolicy;

use super::context::Campaign;
use super::error::{CampaignError, Classify, ErrorClass};
use crate::export;

const DEFAULT_NATS_PORT: u16 = 4222;

#[derive(Debug, thiserror::Error, miette::Diagnostic)]
#[error("cannot start the process that writes files outside the sandbox")]
#[diagnostic(
    code(chaosrun::sandbox::exporter),
    help("check `ulimit -u`, or pass `--no-sandbox`")
)]
struct ExporterError(#[source] std::io::Error);

impl Campaign {
    /// Whether the sandbox is on and has not been entered yet.
    pub(super) fn awaits_sandbox(&self) -> bool {
        self.options().sandbox && chaosrun_sandbox::status().is_none()
    }

    /// The policy for an operation that runs these plans and records them.
    pub(super) fn policy_for<'a>(
        &self,
        plans: impl IntoIterator<Item = &'a Plan>,
    ) -> SandboxPolicy {
        SandboxPolicy {
            readable: self
                .store()
                .map(|store| store.artifact_directories())
                .unwrap_or_default(),
            kvm: plans
                .into_iter()
                .flat_map(|plan| &plan.nodes)
                .any(|node| node.engine == EngineSetting::Kvm),
            ..SandboxPolicy::default()
        }
    }

    /// Enters the sandbox if it is on, adding to `policy` what every operation needs.
    pub(crate) fn confine(&self, mut policy: SandboxPolicy) -> Result<(), CampaignError> {
        if !self.awaits_sandbox() {
            return Ok(());
        }
        let options = self.options();
        match export::start(&options.exports) {
            Ok(scratch) => policy.writable.extend(scratch),
            Err(error) if options.exports.is_empty() => {
                tracing::info!(%error, "no scratch directory")
            }
            Err(error) => return Err(ExporterError(error)).classify(ErrorClass::Host),
        }
        // The rest of the cache has programs that later builds run on the host.
        policy.writable.extend(
            self.store()
                .iter()
                .flat_map(|store| store.snapshot_directories()),
        );
        if let Some(remote) = &options.remote {
            allow_server(&mut policy, &remote.server);
        }
        let status = chaosrun_sandbox::enter(&policy);
        tracing::info!(?policy, enforced = ?status.enforced, "entered the sandbox");
        for (name, why) in &status.missing {
            self.note(&format!(
                "the sandbox does not restrict {name} on this host: {why}"
            ));
        }
        Ok(())
    }
}

/// Allows connecting to a NATS server at any time, because a lost connection is opened again.
pub(super) fn allow_server(policy: &mut SandboxPolicy, server: &ServerOptions) {
    let files = [
        &server.credentials,
        &server.tls_ca,
        &server.tls_cert,
        &server.tls_key,
    ];
    policy.readable.extend(
        files
            .into_iter()
            .flatten()
            .filter(|path| !path.is_dir())
            .cloned(),
    );
    for (host, port) in server.url.split(',').map(host_and_port) {
        policy.connect_ports.push(port);
        policy.dns |= host.parse::<IpAddr>().is_err();
    }
}

/// An invalid URL is reported when it is used.
fn host_and_port(url: &str) -> (&str, u16) {
    let address = url
        .trim()
        .trim_end_matches('/')
        .rsplit(['/', '@'])
        .next()
        .unwrap_or_default();
    let with_port = address
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = with_port.unwrap_or((address, DEFAULT_NATS_PORT));
    (host.trim_matches(['[', ']']), port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_and_port_are_found_in_every_form_of_url() {
        assert_eq!(host_and_port("nats://queue"), ("queue", 4222));
        assert_eq!(host_and_port(" tls://user:1234@queue/"), ("queue", 4222));
        assert_eq!(
            host_and_port("nats://token@127.0.0.1:99"),
            ("127.0.0.1", 99)
        );
        assert_eq!(host_and_port("nats://[::1]"), ("::1", 4222));
        assert_eq!(host_and_port("nats://[::1]:99/"), ("::1", 99));
    }
}
