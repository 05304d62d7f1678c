//! Opens a connection, or says why that is impossible.

use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use async_nats::rustls::pki_types::pem::PemObject;
use async_nats::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use async_nats::{ConnectError, ConnectErrorKind, ConnectOptions, Event, ServerAddr};
use tokio::sync::mpsc;

use super::PATIENCE;
use super::link::{MIN_TIMEOUT, NatsFault, NatsLink};
use crate::wire::printable;
use crate::{DistributedError, ServerOptions};

const MIN_PAYLOAD: usize = 4096;

/// Connects. What later ends the connection is sent to `faults`.
pub async fn open(
    server: &ServerOptions,
    lease: Duration,
    is_first: bool,
    faults: mpsc::Sender<NatsFault>,
) -> Result<NatsLink, DistributedError> {
    let (addresses, options) = parse_urls(server)?;
    let options = with_tls(with_credentials(options, server)?, server)?
        .name("chaosrun")
        .connection_timeout(if is_first {
            PATIENCE
        } else {
            lease.clamp(MIN_TIMEOUT, 2 * PATIENCE)
        })
        .request_timeout(None)
        .ignore_discovered_servers()
        .event_callback(move |event| {
            if let Some(fault) = fault_of(event) {
                let _ = faults.try_send(fault);
            }
            async {}
        });
    let client = options
        .connect(addresses)
        .await
        .map_err(|error| explain(&error, server))?;
    if client.max_payload() < MIN_PAYLOAD {
        return Err(DistributedError::MaxPayload(client.max_payload()));
    }
    Ok(NatsLink::new(client, lease))
}

fn fault_of(event: Event) -> Option<NatsFault> {
    match event {
        Event::Disconnected | Event::Closed => {
            Some(NatsFault::Transient("connection closed".into()))
        }
        Event::ServerError(async_nats::ServerError::Other(text))
            if text.to_lowercase().contains("permissions violation") =>
        {
            Some(DistributedError::Permission(printable(&text)).into())
        }
        _ => None,
    }
}

/// Moves secrets from the URLs into the options, so that no message of the client library can show them.
fn parse_urls(
    server: &ServerOptions,
) -> Result<(Vec<ServerAddr>, ConnectOptions), DistributedError> {
    let invalid = |why: &str| {
        DistributedError::Address(format!("`{}` {why}", printable(&server.redacted_url())))
    };
    let unescape = |text: &str| {
        percent_encoding::percent_decode_str(text)
            .decode_utf8_lossy()
            .into_owned()
    };
    let parts = || server.url.split(',').map(str::trim);
    if !parts().all(|part| part.starts_with("nats://") || part.starts_with("tls://")) {
        return Err(invalid("needs nats:// or tls:// before each server"));
    }
    let (mut addresses, mut login) = (Vec::new(), None);
    for part in parts() {
        let address: ServerAddr = part
            .parse()
            .map_err(|_| invalid("has a malformed host or port"))?;
        if let Some(user) = address.username() {
            let given = (unescape(user), address.password().map(unescape));
            if *login.get_or_insert(given.clone()) != given {
                return Err(invalid(
                    "has other credentials than another server of the list",
                ));
            }
        }
        let mut url = address.into_inner();
        if url.set_password(None).and(url.set_username("")).is_err() {
            return Err(invalid("has no host"));
        }
        if url.path().len() > 1 || url.query().or(url.fragment()).is_some() {
            return Err(invalid("has text after the host and port"));
        }
        addresses.extend(ServerAddr::from_url(url));
    }
    let options = match login {
        Some((user, Some(password))) => ConnectOptions::with_user_and_password(user, password),
        Some((token, None)) => ConnectOptions::with_token(token),
        None => ConnectOptions::new(),
    };
    Ok((addresses, options))
}

/// Reads a file of keys or certificates, or its first 4 MiB.
fn read(path: &Path) -> Result<String, String> {
    std::fs::File::open(path)
        .and_then(|file| io::read_to_string(file.take(4 << 20)))
        .map_err(|error| format!("cannot read {}: {error}", path.display()))
}

fn with_credentials(
    options: ConnectOptions,
    server: &ServerOptions,
) -> Result<ConnectOptions, DistributedError> {
    let Some(path) = &server.credentials else {
        return Ok(options);
    };
    let text = read(path).map_err(DistributedError::Credentials)?;
    let options = if text.contains("NATS USER JWT") {
        // The parser needs the final newline, which secret stores often strip.
        options.credentials(&(text + "\n")).ok()
    } else {
        let seed = text
            .lines()
            .map(str::trim)
            .find(|line| line.starts_with("SU") && line.len() == 58);
        seed.map(|seed| options.nkey(seed.into()))
    };
    options.ok_or_else(|| {
        let path = path.display();
        DistributedError::Credentials(format!(
            "{path} is neither a .creds file nor a user's NKey seed"
        ))
    })
}

fn with_tls(
    mut options: ConnectOptions,
    server: &ServerOptions,
) -> Result<ConnectOptions, DistributedError> {
    fn check<T: PemObject>(path: &Path, what: &str) -> Result<T, DistributedError> {
        T::from_pem_slice(read(path).map_err(DistributedError::Tls)?.as_bytes()).map_err(|_| {
            DistributedError::Tls(format!("{} contains no PEM {what}", path.display()))
        })
    }
    if let Some(path) = &server.tls_ca {
        check::<CertificateDer>(path, "certificate")?;
        options = options.add_root_certificates(path.clone());
    }
    match (&server.tls_cert, &server.tls_key) {
        (Some(certificate), Some(key)) => {
            check::<CertificateDer>(certificate, "certificate")?;
            check::<PrivateKeyDer>(key, "private key")?;
            Ok(options.add_client_certificate(certificate.clone(), key.clone()))
        }
        (None, None) => Ok(options),
        _ => Err(DistributedError::Tls(
            "give both a client certificate and its key".into(),
        )),
    }
}

fn explain(error: &ConnectError, server: &ServerOptions) -> DistributedError {
    let url = server.redacted_url();
    let source = std::error::Error::source(error);
    let detail = printable(&source.map_or_else(|| error.to_string(), ToString::to_string));
    // What follows the semicolon is advice for programmers who use the library.
    let detail = detail.split("; tls_").next().unwrap_or_default();
    let detail = if detail.ends_with("does not offer it") {
        "the server does not offer TLS"
    } else {
        detail
    };
    let inner = source.and_then(|source| source.downcast_ref::<io::Error>()?.get_ref());
    let is_tls = inner.is_some_and(|inner| inner.is::<async_nats::rustls::Error>())
        || detail.contains("certificate");
    match error.kind() {
        ConnectErrorKind::AuthorizationViolation => {
            let has_credentials = server.credentials.is_some() || server.url.contains('@');
            let verb = if has_credentials {
                "rejected the"
            } else {
                "requires"
            };
            DistributedError::Credentials(format!("{url} {verb} credentials"))
        }
        ConnectErrorKind::Authentication => {
            DistributedError::Credentials("the NKey seed is invalid".into())
        }
        kind if is_tls || kind == ConnectErrorKind::Tls => {
            DistributedError::Tls(format!("{url}: {detail}"))
        }
        _ if detail.contains("invalid server operation") || detail.contains("expected INFO") => {
            DistributedError::Unreachable(format!("{url}: what listens there does not speak NATS"))
        }
        // The reset can overtake the alert with which a server rejects a client.
        _ if (server.tls_ca.is_some() || url.starts_with("tls:"))
            && ["broken pipe", "reset by peer"]
                .iter()
                .any(|words| detail.to_lowercase().contains(words)) =>
        {
            DistributedError::Tls(format!(
                "{url} hung up; it may require a valid client certificate"
            ))
        }
        ConnectErrorKind::TimedOut => DistributedError::Unreachable(format!("{url}: no answer")),
        _ => DistributedError::Unreachable(format!("{url}: {detail}")),
    }
}
