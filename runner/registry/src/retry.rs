//! Why a request to a registry failed, and whether to repeat it.

use std::io;
use std::time::{Duration, SystemTime};

use ureq::Timeout;
use ureq::http::StatusCode;
use ureq::http::header::{DATE, HeaderMap, RETRY_AFTER};

/// The pauses before the second and later attempts, unless the registry names one.
pub(crate) const BACKOFF: [Duration; 4] = [
    Duration::from_millis(200),
    Duration::from_secs(1),
    Duration::from_secs(4),
    Duration::from_secs(10),
];
/// A longer `Retry-After` means that a quota is used up, which is reported instead of waited for.
pub const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
pub(crate) enum PullFailure {
    #[error("the registry answered {status}{detail}")]
    Status {
        status: StatusCode,
        detail: String,
        retry_after: Option<Duration>,
    },
    #[error("{why}")]
    Network { why: String, transient: bool },
    /// The registry sent something that is damaged or unsupported.
    #[error("{0}")]
    Content(String),
    #[error("{0}")]
    Missing(String),
    #[error("cannot write to the cache: {0}")]
    Cache(#[from] io::Error),
}

impl From<ureq::Error> for PullFailure {
    /// Never quotes a URL, which may be signed.
    fn from(error: ureq::Error) -> Self {
        use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
        let transient = match &error {
            ureq::Error::Io(cause) => matches!(
                cause.kind(),
                BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof
            ),
            ureq::Error::Timeout(stage) => !matches!(stage, Timeout::Resolve | Timeout::Connect),
            ureq::Error::Protocol(_) => true,
            _ => false,
        };
        let stage = match transient {
            true => "the transfer failed",
            false => "cannot connect",
        };
        let why = match error {
            ureq::Error::BadUri(_) => format!("{stage}: the URL is not supported"),
            ureq::Error::Io(cause) => format!("{stage}: {cause}"),
            other => format!("{stage}: {other}"),
        };
        Self::Network { why, transient }
    }
}

impl PullFailure {
    /// A network failure that another attempt would not cure.
    pub fn permanent(why: &str) -> Self {
        Self::Network {
            why: why.into(),
            transient: false,
        }
    }

    pub fn status(&self) -> Option<u16> {
        match self {
            Self::Status { status, .. } => Some(status.as_u16()),
            _ => None,
        }
    }

    /// How long to wait before another attempt, or `None` if that is pointless.
    pub fn pause(&self, backoff: Duration) -> Option<Duration> {
        match (self, self.status()) {
            (Self::Status { retry_after, .. }, Some(408 | 429 | 500 | 502..)) => {
                Some(retry_after.unwrap_or(backoff)).filter(|pause| *pause <= MAX_RETRY_AFTER)
            }
            (
                Self::Network {
                    transient: true, ..
                },
                _,
            ) => Some(backoff),
            _ => None,
        }
    }

    pub fn help(&self, registry: &str) -> String {
        let login = format!("`docker login {registry}` or `podman login {registry}`");
        match (self, self.status()) {
            (_, Some(401 | 403)) => {
                format!("check the image's name, build it, or log in with {login}")
            }
            (_, Some(429)) => format!("try again later; {login} may raise the rate limit"),
            (Self::Status { .. }, _) => "check the registry, or try again later".into(),
            (Self::Missing(_), _) => {
                "check the image's name, or build or push the image first".into()
            }
            (Self::Content(_), _) => {
                "the registry must serve an intact image for linux/amd64".into()
            }
            (Self::Cache(_), _) => "check the cache's permissions and the free disk space".into(),
            (Self::Network { .. }, _) => format!(
                "check that {registry} is reachable; CHAOSRUN_INSECURE_REGISTRIES lists registries \
                 without TLS, and SSL_CERT_FILE names a private certificate authority"
            ),
        }
    }
}

/// `Retry-After`, which is seconds or a date. A date is compared with the server's clock if possible.
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok();
    let date = |name| {
        chrono::DateTime::parse_from_rfc2822(text(name)?)
            .ok()
            .map(SystemTime::from)
    };
    if let Ok(seconds) = text(RETRY_AFTER)?.parse() {
        return Some(Duration::from_secs(seconds));
    }
    #[allow(clippy::disallowed_methods, reason = "it only delays a download")]
    let now = date(DATE).unwrap_or_else(SystemTime::now);
    Some(date(RETRY_AFTER)?.duration_since(now).unwrap_or_default())
}
