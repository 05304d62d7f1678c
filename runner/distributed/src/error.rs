//! The errors that end a coordinator or a worker.

/// A fatal error. No variant contains a secret.
#[derive(Clone, Debug, thiserror::Error, miette::Diagnostic)]
pub enum DistributedError {
    /// The feature `nats` is off.
    #[error("this build of chaosrun has no NATS support")]
    #[diagnostic(
        code(chaosrun::distributed::unsupported),
        help("build it with the Cargo feature `nats`")
    )]
    Unsupported,
    /// A setting or a size is outside its range.
    #[error("{0}")]
    #[diagnostic(
        code(chaosrun::distributed::setting),
        help("use a value within the stated range")
    )]
    Setting(String),
    /// The URL is malformed.
    #[error("invalid NATS address: {0}")]
    #[diagnostic(
        code(chaosrun::distributed::address),
        help("write nats://HOST[:PORT] or tls://HOST[:PORT], and percent-encode a password in it")
    )]
    Address(String),
    /// No NATS server answers.
    #[error("cannot reach a NATS server at {0}")]
    #[diagnostic(
        code(chaosrun::distributed::unreachable),
        help("check the host and port, and that `nats-server -js` is running there")
    )]
    Unreachable(String),
    /// Credentials are missing, unreadable or wrong.
    #[error("NATS authentication failed: {0}")]
    #[diagnostic(
        code(chaosrun::distributed::credentials),
        help("give a .creds or NKey seed file, or put USER:PASSWORD@ or TOKEN@ before the host")
    )]
    Credentials(String),
    /// The user may not use a subject.
    #[error("the NATS user lacks a permission: {0}")]
    #[diagnostic(
        code(chaosrun::distributed::permission),
        help(
            "allow publishing and subscribing to chaosrun.> and _INBOX.>, \
             and publishing to $JS.>, $KV.chaosrun.> and $O.>"
        )
    )]
    Permission(String),
    /// A TLS file or the handshake is bad.
    #[error("cannot set up TLS: {0}")]
    #[diagnostic(
        code(chaosrun::distributed::tls),
        help(
            "check the CA file, the names in the server's certificate and the client certificate"
        )
    )]
    Tls(String),
    /// The server or the account has no JetStream.
    #[error("JetStream is not enabled on {0}")]
    #[diagnostic(
        code(chaosrun::distributed::no_jetstream),
        help("start the server with `nats-server -js`, and enable JetStream for the account")
    )]
    NoJetstream(String),
    /// The server refuses more data.
    #[error("the NATS server's store is full: {0}")]
    #[diagnostic(
        code(chaosrun::distributed::store_full),
        help("free disk space, or raise max_file_store of the server or max_file of the account")
    )]
    StoreFull(String),
    /// The server's messages are too small.
    #[error("the NATS server's max_payload of {0} bytes is too small")]
    #[diagnostic(
        code(chaosrun::distributed::max_payload),
        help("set max_payload to at least 4096; the server's default of 1 MB works best")
    )]
    MaxPayload(usize),
    /// The server refuses a stream or a consumer.
    #[error("a JetStream limit was reached: {0}")]
    #[diagnostic(
        code(chaosrun::distributed::limit),
        help("allow one stream plus two per campaign, and one consumer plus one per worker")
    )]
    Limit(String),
    /// All live campaigns are of another build.
    #[error("version mismatch: {0}")]
    #[diagnostic(
        code(chaosrun::distributed::mismatch),
        help("run the same chaosrun binary on the coordinator and on all workers")
    )]
    Mismatch(String),
    /// The coordinator no longer trusts this worker.
    #[error("the coordinator excluded this worker: {0}")]
    #[diagnostic(
        code(chaosrun::distributed::excluded),
        help("check this host's memory, disk and chaosrun binary before restarting the worker")
    )]
    Excluded(String),
    /// Three runs of a job gave three outputs.
    #[error("a job is not deterministic: {0}")]
    #[diagnostic(
        code(chaosrun::distributed::nondeterminism),
        help("this is a bug in chaosrun; please report it with the scenario")
    )]
    Nondeterminism(String),
    /// The background thread did not start, or panicked.
    #[error("the network thread failed: {0}")]
    #[diagnostic(
        code(chaosrun::distributed::thread),
        help("check the limits on threads and open files; a panic is a bug in chaosrun")
    )]
    Thread(String),
}

impl DistributedError {
    /// Whether the command line is wrong, as opposed to the server or the network.
    pub fn is_usage(&self) -> bool {
        matches!(
            self,
            Self::Unsupported | Self::Setting(_) | Self::Address(_)
        )
    }

    /// Whether a job gave different outputs and no single worker is to blame.
    pub fn is_nondeterminism(&self) -> bool {
        matches!(self, Self::Nondeterminism(_))
    }
}
