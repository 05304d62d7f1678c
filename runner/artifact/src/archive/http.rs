//! HTTP downloads with retries. Proxies come from the usual environment variables.

use std::io::{self, Read};
use std::time::Duration;

use chaosrun_registry::agent::http_config;
use chaosrun_registry::retry::{MAX_RETRY_AFTER, retry_after};
use ureq::Agent;

use crate::error::ArtifactError;

/// The pauses before the second and later attempts, unless the server names one. Debian's snapshot archive
/// throttles bursts.
const BACKOFF: [Duration; 3] = [
    Duration::from_millis(200),
    Duration::from_secs(1),
    Duration::from_secs(4),
];

pub(super) struct HttpClient(Agent);

impl HttpClient {
    pub fn new() -> Self {
        Self(http_config().http_status_as_error(false).build().into())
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
            let mut requested_pause = None;
            let error = match self.attempt(url, limit, progress, &mut requested_pause) {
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
            let pause = pauses
                .next()
                .map(|backoff| requested_pause.unwrap_or(*backoff));
            match pause.filter(|pause| is_transient(&error) && *pause <= MAX_RETRY_AFTER) {
                Some(pause) => {
                    // Neither the URL nor the error is logged, because they may contain credentials.
                    tracing::debug!(?pause, "retrying download");
                    std::thread::sleep(pause);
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
        requested_pause: &mut Option<Duration>,
    ) -> Result<Vec<u8>, ureq::Error> {
        let response = self.0.get(url).call()?;
        if !response.status().is_success() {
            *requested_pause = retry_after(response.headers());
            return Err(ureq::Error::StatusCode(response.status().as_u16()));
        }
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

fn is_transient(error: &ureq::Error) -> bool {
    match error {
        ureq::Error::StatusCode(status) => matches!(status, 408 | 429 | 500..),
        ureq::Error::Io(error) => matches!(
            error.kind(),
            io::ErrorKind::UnexpectedEof
                | io::ErrorKind::ConnectionReset
                | io::ErrorKind::ConnectionAborted
                | io::ErrorKind::BrokenPipe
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
