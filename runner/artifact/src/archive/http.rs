//! HTTP downloads with retries. Proxies come from the usual environment variables.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use ureq::Agent;
use ureq::tls::{RootCerts, TlsConfig};

use crate::error::ArtifactError;

/// The timeout for connecting and for each read.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The pauses before the second and later attempts. Debian's snapshot archive throttles bursts.
const BACKOFF: [Duration; 3] = [
    Duration::from_millis(200),
    Duration::from_secs(1),
    Duration::from_secs(4),
];

pub(super) struct HttpClient(Agent);

impl HttpClient {
    pub fn new() -> Self {
        #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
        use_built_in_resolvers();
        #[allow(
            deprecated,
            reason = "the replacement needs a large C library, and downloads are signed"
        )]
        let provider = rustls::crypto::ring::default_provider();
        let tls = TlsConfig::builder()
            .root_certs(RootCerts::PlatformVerifier)
            .unversioned_rustls_crypto_provider(Arc::new(provider));
        let config = Agent::config_builder()
            .user_agent(concat!("chaosrun/", env!("CARGO_PKG_VERSION")))
            .timeout_connect(Some(TIMEOUT))
            .timeout_per_read(Some(TIMEOUT))
            .tls_config(tls.build());
        Self(config.build().into())
    }

    /// The body at `url`, or `None` for status 404. `progress` gets the bytes received so far.
    ///
    /// # Errors
    /// The server fails in every attempt, or sends more than `limit` bytes.
    pub fn get(
        &self,
        url: &str,
        limit: u64,
        progress: &dyn Fn(u64),
    ) -> Result<Option<Vec<u8>>, ArtifactError> {
        let mut pauses = BACKOFF.iter();
        loop {
            let error = match self.attempt(url, limit, progress) {
                Ok(body) if body.len() as u64 > limit => {
                    return Err(download_error(
                        url,
                        &format!("the file is larger than {limit} bytes"),
                    ));
                }
                Ok(body) => return Ok(Some(body)),
                Err(ureq::Error::StatusCode(404)) => return Ok(None),
                Err(error) => error,
            };
            match pauses.next().filter(|_| is_transient(&error)) {
                Some(pause) => {
                    // Neither the URL nor the error is logged, because they may contain credentials.
                    tracing::debug!(?pause, "retrying download");
                    std::thread::sleep(*pause);
                }
                None => return Err(download_error(url, &error.to_string())),
            }
        }
    }

    fn attempt(
        &self,
        url: &str,
        limit: u64,
        progress: &dyn Fn(u64),
    ) -> Result<Vec<u8>, ureq::Error> {
        let response = self.0.get(url).call()?;
        let mut reader = response
            .into_body()
            .into_reader()
            .take(limit.saturating_add(1));
        let mut body = Vec::new();
        while (&mut reader).take(1 << 18).read_to_end(&mut body)? > 0 {
            progress(body.len() as u64);
        }
        Ok(body)
    }
}

/// Stops a statically linked chaosrun from loading the host's NSS modules, which are built for
/// another C library.
#[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
pub(crate) fn use_built_in_resolvers() {
    use std::ffi::{c_char, c_int};
    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
    }
    static ONCE: std::sync::Once = std::sync::Once::new();
    ONCE.call_once(|| {
        // SAFETY: This is the declaration in <nss.h>, and both strings are terminated and static.
        unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
    });
}

fn is_transient(error: &ureq::Error) -> bool {
    match error {
        ureq::Error::StatusCode(status) => *status == 429 || *status >= 500,
        ureq::Error::Io(error) => matches!(
            error.kind(),
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset
        ),
        ureq::Error::Timeout(_) => true,
        _ => false,
    }
}

/// The error for a file that cannot be fetched or trusted. A password in the URL is left out.
pub(super) fn download_error(url: &str, why: &str) -> ArtifactError {
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    let authority = rest.split('/').next().unwrap_or_default();
    let shown = match authority.rfind('@') {
        Some(at) => format!("{scheme}://{}", &rest[at + 1..]),
        None => url.to_owned(),
    };
    ArtifactError::Fetch {
        action: format!("fetch {shown}"),
        output: why.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn credentials_are_not_printed() {
        let message =
            super::download_error("https://me:secret@mirror/debian/a@b", "why").to_string();
        assert!(message.contains("https://mirror/debian/a@b"), "{message}");
    }
}
