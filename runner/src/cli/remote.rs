//! The options that name a NATS server, for coordinators and workers.

use std::path::PathBuf;
use std::time::Duration;

use super::units;
use crate::campaign::{RemoteOptions, ServerOptions};

/// How to authenticate to the server, whose URL is the argument with the ID `on`.
#[derive(Debug, clap::Args)]
pub(super) struct ServerAuthArgs {
    /// A NATS credentials file or NKey seed.
    #[arg(long, value_name = "FILE", requires = "on")]
    creds: Option<PathBuf>,
    /// Require TLS, and trust the certificate authority in this PEM file.
    #[arg(long, value_name = "FILE", requires = "on")]
    tls_ca: Option<PathBuf>,
    /// The client certificate for mutual TLS.
    #[arg(long, value_name = "FILE", requires_all = ["on", "tls_key"])]
    tls_cert: Option<PathBuf>,
    /// The private key of the client certificate.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
}

impl ServerAuthArgs {
    pub fn server(&self, url: &str) -> ServerOptions {
        ServerOptions {
            url: url.to_owned(),
            credentials: self.creds.clone(),
            tls_ca: self.tls_ca.clone(),
            tls_cert: self.tls_cert.clone(),
            tls_key: self.tls_key.clone(),
        }
    }
}

#[derive(Debug, clap::Args)]
pub(super) struct RemoteArgs {
    /// Run on the workers of this server, such as `nats://queue:4222`. Does not affect results.
    #[arg(long, value_name = "URL")]
    on: Option<String>,
    /// How long a worker may be silent before its jobs go to others [default: 30s].
    #[arg(long, value_name = "TIME", value_parser = lease, requires = "on")]
    lease: Option<Duration>,
    #[command(flatten)]
    auth: ServerAuthArgs,
}

fn lease(text: &str) -> Result<Duration, String> {
    let lease = Duration::from_nanos(units::duration(text)?);
    match (1..=3600).contains(&lease.as_secs()) {
        true => Ok(lease),
        false => Err("a lease lasts from `1s` to `1h`".to_owned()),
    }
}

impl RemoteArgs {
    pub fn options(&self) -> Option<RemoteOptions> {
        let mut options = RemoteOptions::new(self.auth.server(self.on.as_ref()?));
        options.lease = self.lease.unwrap_or(options.lease);
        Some(options)
    }
}
