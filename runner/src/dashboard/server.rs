//! The dashboard's HTTP server: the page, a stream of status updates, and the files in the output
//! directory.

use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{self, Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use chaosrun_judge::report::html::live;
use tokio::sync::watch;
use tokio_stream::wrappers::WatchStream;
use tokio_stream::{Stream, StreamExt};

use super::status::WatchedDir;

/// The interval at which the output directory is checked for changes.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The content security policy for served files: the browser runs no scripts and loads no resources
/// for them.
const INERT_POLICY: &str = "sandbox; default-src 'none'";
/// The content security policy for chaosrun's reports. Each report also embeds its own, which
/// allows only its script.
const REPORT_POLICY: &str = "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; \
                             base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// The server cannot start or keep running.
#[derive(Debug, thiserror::Error)]
pub enum DashboardError {
    /// The address cannot be bound.
    #[error("cannot listen on {address}: {source}")]
    Address {
        /// The requested address.
        address: SocketAddr,
        /// The error from the operating system.
        source: io::Error,
    },
    /// Another I/O error, such as a failure to start the async runtime.
    #[error(transparent)]
    Host(#[from] io::Error),
}

/// A dashboard server that is bound to its address. [`run`](Self::run) serves requests.
pub struct DashboardServer {
    listener: TcpListener,
    dir: WatchedDir,
    /// The secret prefix of all URL paths; empty on a loopback address.
    prefix: String,
}

#[derive(Clone)]
struct DashboardState {
    status: watch::Receiver<String>,
    dir: Arc<Path>,
}

impl DashboardServer {
    /// Binds to `address`. Unless that is a loopback address, all URLs get a random prefix as an
    /// access token.
    ///
    /// # Errors
    /// The address is in use or does not belong to this host.
    pub fn new(dir: WatchedDir, address: SocketAddr) -> Result<Self, DashboardError> {
        let listener = TcpListener::bind(address);
        let listener = listener.map_err(|source| DashboardError::Address { address, source })?;
        listener.set_nonblocking(true)?;
        let prefix = match address.ip().is_loopback() {
            true => String::new(),
            false => format!("/{}", random_token()?),
        };
        Ok(Self {
            listener,
            dir,
            prefix,
        })
    }

    /// Serves another directory on the same address.
    pub(crate) fn watching(self, dir: WatchedDir) -> Self {
        Self { dir, ..self }
    }

    /// The URL of the page.
    ///
    /// # Errors
    /// The socket's local address cannot be read.
    pub fn url(&self) -> io::Result<String> {
        Ok(format!(
            "http://{}{}/",
            self.listener.local_addr()?,
            self.prefix
        ))
    }

    /// Serves requests until `keep_running` returns false.
    ///
    /// # Errors
    /// The async runtime cannot be set up.
    pub fn run(self, keep_running: &dyn Fn() -> bool) -> Result<(), DashboardError> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        runtime.block_on(self.serve(keep_running))
    }

    async fn serve(self, keep_running: &dyn Fn() -> bool) -> Result<(), DashboardError> {
        let local = self.listener.local_addr()?.ip().is_loopback();
        let listener = tokio::net::TcpListener::from_std(self.listener)?;
        let (sender, receiver) = watch::channel(live::encode_update(self.dir.status()));
        let shared = DashboardState {
            status: receiver,
            dir: self.dir.path().into(),
        };
        let at = |path: &str| format!("{}{path}", self.prefix);
        let mut app = Router::new()
            .route(&at("/"), get(page))
            .route(&at("/events"), get(events))
            .route(&at("/files/{*path}"), get(file))
            .layer(middleware::map_response(add_security_headers))
            .with_state(shared);
        if local {
            app = app.layer(middleware::from_fn(require_loopback_host));
        }
        let server = tokio::spawn(async move { axum::serve(listener, app).await });
        let mut seen = self.dir.versions();
        while keep_running() && !server.is_finished() {
            tokio::time::sleep(POLL_INTERVAL).await;
            let now = self.dir.versions();
            if now != seen {
                seen = now;
                sender.send_replace(live::encode_update(self.dir.status()));
            }
        }
        server.abort();
        Ok(())
    }
}

/// Returns 128 random bits in hexadecimal.
fn random_token() -> io::Result<String> {
    let mut bytes = [0; 16];
    io::Read::read_exact(&mut std::fs::File::open("/dev/urandom")?, &mut bytes)?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// Refuses requests whose `Host` is not a loopback name. Otherwise a web page could point its own
/// name at this address (DNS rebinding).
async fn require_loopback_host(request: Request, next: Next) -> Response {
    let host = request.headers().get(header::HOST);
    match host.and_then(|host| host.to_str().ok()) {
        Some(host) if is_loopback(host) => next.run(request).await,
        _ => StatusCode::MISDIRECTED_REQUEST.into_response(),
    }
}

/// Whether a `Host` header is `localhost` or a loopback address, with or without a port.
fn is_loopback(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    let ipv6 = name
        .strip_prefix('[')
        .and_then(|name| name.strip_suffix(']'));
    name.eq_ignore_ascii_case("localhost")
        || name
            .parse()
            .is_ok_and(|address: Ipv4Addr| address.is_loopback())
        || ipv6.is_some_and(|ipv6| ipv6.parse() == Ok(Ipv6Addr::LOCALHOST))
}

/// Keeps browsers from guessing content types, and other sites from embedding a response.
async fn add_security_headers(mut response: Response) -> Response {
    for (name, value) in [
        ("x-content-type-options", "nosniff"),
        ("cross-origin-resource-policy", "same-origin"),
        ("referrer-policy", "no-referrer"),
    ] {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    response
}

async fn page() -> Html<String> {
    Html(live::page())
}

async fn events(
    State(shared): State<DashboardState>,
) -> Sse<impl Stream<Item = Result<Event, Infallible>>> {
    let updates = WatchStream::new(shared.status);
    let events = updates.map(|text| Ok(Event::default().data(text)));
    Sse::new(events).keep_alive(KeepAlive::default())
}

async fn file(
    State(shared): State<DashboardState>,
    extract::Path(path): extract::Path<String>,
) -> Response {
    let found = tokio::task::spawn_blocking(move || {
        let dir = shared.dir.canonicalize().ok()?;
        let path = resolve_within(&dir, &path)?;
        let bytes = std::fs::read(dir.join(&path)).ok()?;
        Some((file_headers(&path), bytes))
    });
    match found.await {
        Ok(Some(file)) => file.into_response(),
        _ => StatusCode::NOT_FOUND.into_response(),
    }
}

/// Resolves links and `..` in `path`, and returns it relative to the canonical `dir`. Returns
/// `None` unless it is a regular file inside `dir`.
fn resolve_within(dir: &Path, path: &str) -> Option<PathBuf> {
    let path = dir.join(path).canonicalize().ok()?;
    let relative = path.strip_prefix(dir).ok()?;
    path.is_file().then(|| relative.to_owned())
}

/// The response headers for a file. Only chaosrun's own reports are served as HTML; files from
/// guests are downloads.
fn file_headers(path: &Path) -> [(header::HeaderName, &'static str); 3] {
    const BYTES: &str = "application/octet-stream";
    // Collected files are under `files` in their run's directory, with names that the guest chose.
    let is_collected = path.iter().any(|part| part == "files");
    let kind = match path.extension().and_then(|extension| extension.to_str()) {
        _ if is_collected => BYTES,
        _ if path.ends_with("report.html") => "text/html; charset=utf-8",
        Some("json" | "jsonl") => "application/json",
        Some("txt" | "log" | "kdl" | "xml") => "text/plain; charset=utf-8",
        _ => BYTES,
    };
    let is_report = kind.starts_with("text/html");
    [
        (header::CONTENT_TYPE, kind),
        (
            header::CONTENT_SECURITY_POLICY,
            if is_report {
                REPORT_POLICY
            } else {
                INERT_POLICY
            },
        ),
        (
            header::CONTENT_DISPOSITION,
            if kind == BYTES {
                "attachment"
            } else {
                "inline"
            },
        ),
    ]
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpStream;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    /// Files that a browser would run if they were served by their extension.
    const ACTIVE: [&str; 5] = [
        "seed-1/files/n1/report.html",
        "seed-1/files/n1/page.html",
        "seed-1/files/n1/image.svg",
        "seed-1/files/n1/page.xml",
        "other.html",
    ];

    /// Sends a GET request, and returns what arrives until the connection closes or goes idle.
    fn request(address: &str, path: &str, host: &str) -> String {
        let mut stream = TcpStream::connect(address).expect("the server is listening");
        stream
            .set_read_timeout(Some(Duration::from_millis(500)))
            .unwrap();
        write!(
            stream,
            "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n"
        )
        .unwrap();
        let (mut response, mut part) = (Vec::new(), [0; 4096]);
        while let Ok(length @ 1..) = stream.read(&mut part) {
            response.extend(&part[..length]);
        }
        String::from_utf8_lossy(&response).into_owned()
    }

    fn with_server(address: &str, test: impl FnOnce(&str, &str)) {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("out")).unwrap();
        std::fs::write(dir.path().join("out/report.txt"), "all is well").unwrap();
        std::fs::write(dir.path().join("secret.txt"), "nobody's business").unwrap();
        let out = dir.path().join("out");
        std::fs::create_dir_all(out.join("seed-1/files/n1")).unwrap();
        for name in ACTIVE.iter().chain(&["seed-1/report.html"]) {
            std::fs::write(out.join(name), "<script></script>").unwrap();
        }
        std::os::unix::fs::symlink("../secret.txt", out.join("link.txt")).unwrap();
        std::os::unix::fs::symlink(ACTIVE[0], out.join("report.html")).unwrap();
        let server = DashboardServer::new(
            WatchedDir::new(&dir.path().join("out")),
            address.parse().unwrap(),
        );
        let server = server.expect("a port is free");
        let url = server.url().unwrap();
        let rest = url.strip_prefix("http://").unwrap();
        let (address, path) = rest.split_once('/').unwrap();
        let done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| server.run(&|| !done.load(Ordering::Relaxed)).unwrap());
            let tested =
                std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| test(address, path)));
            done.store(true, Ordering::Relaxed);
            tested.unwrap();
        });
    }

    #[test]
    fn only_the_page_the_event_stream_and_the_files_are_served() {
        with_server("127.0.0.1:0", |address, path| {
            assert_eq!(path, "");
            assert!(request(address, "/", address).contains("Waiting for the first update"));
            let updates = request(address, "/events", "localhost:8080");
            assert!(
                updates.contains("text/event-stream") && updates.contains("\"findings\":[]"),
                "{updates}"
            );
            assert!(request(address, "/files/report.txt", address).ends_with("all is well"));
            for path in [
                "/files/../secret.txt",
                "/files/%2e%2e/secret.txt",
                "/files/link.txt",
                "/files/..%2fsecret.txt",
                "/files/seed-1",
                "/files/none",
                "/x",
            ] {
                let response = request(address, path, address);
                assert!(response.starts_with("HTTP/1.1 404"), "{path}: {response}");
            }
            let elsewhere = request(address, "/", "127.0.0.1.other.example");
            assert!(elsewhere.starts_with("HTTP/1.1 421"), "{elsewhere}");
        });
    }

    #[test]
    fn only_loopback_names_and_addresses_are_accepted() {
        for host in [
            "localhost",
            "LocalHost:80",
            "127.0.0.1",
            "127.8.9.10:8080",
            "[::1]",
            "[::1]:1",
        ] {
            assert!(is_loopback(host), "{host}");
        }
        for host in [
            "",
            "127.0.0.1.other.example:8080",
            "127.other.example",
            "127.0.0.1@other.example",
            "127.0.0.1:80.other.example",
            "localhost.other.example",
            "[::1].other.example",
            "[::2]:80",
            "192.0.2.1",
        ] {
            assert!(!is_loopback(host), "{host}");
        }
    }

    #[test]
    fn files_from_guests_are_downloads_and_only_reports_are_pages() {
        with_server("127.0.0.1:0", |address, _| {
            // `report.html` is a link to a collected file.
            for name in ACTIVE.iter().chain(&["report.html"]) {
                let response = request(address, &format!("/files/{name}"), address);
                for header in [
                    "content-type: application/octet-stream",
                    "content-disposition: attachment",
                    "content-security-policy: sandbox;",
                    "x-content-type-options: nosniff",
                ] {
                    assert!(response.contains(header), "{name}: {response}");
                }
            }
            let report = request(address, "/files/seed-1/report.html", address);
            assert!(report.contains("content-type: text/html"), "{report}");
            assert!(report.contains("content-disposition: inline"), "{report}");
        });
    }

    #[test]
    fn a_public_address_requires_the_secret_path() {
        with_server("0.0.0.0:0", |address, path| {
            let here = address.replace("0.0.0.0", "127.0.0.1");
            assert_eq!(path.len(), 33, "{path}");
            assert!(request(&here, "/", "a.host").starts_with("HTTP/1.1 404"));
            assert!(
                request(&here, &format!("/{path}"), "a.host")
                    .contains("Waiting for the first update")
            );
        });
    }
}
