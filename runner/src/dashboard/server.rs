//! The server: the page, a stream of news, and the files of the search's folder.

use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{self, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use tokio::sync::watch;
use tokio_stream::wrappers::WatchStream;
use tokio_stream::{Stream, StreamExt};

use super::news::Folder;
use crate::report::html::live;

/// How often it is looked for news.
const LOOK: Duration = Duration::from_millis(250);

/// Why there is no server.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The address can't be listened at.
    #[error("{address} can't be listened at: {source}")]
    Address {
        /// The address.
        address: SocketAddr,
        /// What the host says.
        source: io::Error,
    },
    /// The host does not give what a server needs.
    #[error(transparent)]
    Host(#[from] io::Error),
}

/// A server that listens, and does not answer yet.
pub struct Server {
    listener: TcpListener,
    folder: Folder,
    /// What addresses begin with, for those who may read.
    prefix: String,
}

#[derive(Clone)]
struct Shared {
    news: watch::Receiver<String>,
    folder: Arc<Path>,
}

impl Server {
    /// Listens at an address. At one that others can reach, only those get something who know the address of
    /// the page.
    ///
    /// # Errors
    /// The address is taken, or is none of this host.
    pub fn new(folder: Folder, address: SocketAddr) -> Result<Self, ServerError> {
        let listener = TcpListener::bind(address);
        let listener = listener.map_err(|source| ServerError::Address { address, source })?;
        listener.set_nonblocking(true)?;
        let prefix = match address.ip().is_loopback() {
            true => String::new(),
            false => format!("/{}", secret()?),
        };
        Ok(Self {
            listener,
            folder,
            prefix,
        })
    }

    /// The address of the page.
    ///
    /// # Errors
    /// The host does not tell.
    pub fn url(&self) -> io::Result<String> {
        Ok(format!(
            "http://{}{}/",
            self.listener.local_addr()?,
            self.prefix
        ))
    }

    /// Answers for as long as `goes_on` says.
    ///
    /// # Errors
    /// The host does not give what is needed.
    pub fn run(self, goes_on: &dyn Fn() -> bool) -> Result<(), ServerError> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        runtime.block_on(self.serve(goes_on))
    }

    async fn serve(self, goes_on: &dyn Fn() -> bool) -> Result<(), ServerError> {
        let local = self.listener.local_addr()?.ip().is_loopback();
        let listener = tokio::net::TcpListener::from_std(self.listener)?;
        let (sender, receiver) = watch::channel(live::news(self.folder.news()));
        let shared = Shared {
            news: receiver,
            folder: self.folder.path().into(),
        };
        let at = |path: &str| format!("{}{path}", self.prefix);
        let mut app = Router::new()
            .route(&at("/"), get(page))
            .route(&at("/events"), get(events))
            .route(&at("/files/{*path}"), get(file))
            .with_state(shared);
        if local {
            app = app.layer(middleware::from_fn(from_here));
        }
        let server = tokio::spawn(async move { axum::serve(listener, app).await });
        let mut seen = self.folder.stamps();
        while goes_on() && !server.is_finished() {
            tokio::time::sleep(LOOK).await;
            let now = self.folder.stamps();
            if now != seen {
                seen = now;
                sender.send_replace(live::news(self.folder.news()));
            }
        }
        server.abort();
        Ok(())
    }
}

/// A word that nobody guesses.
fn secret() -> io::Result<String> {
    let mut bytes = [0; 16];
    io::Read::read_exact(&mut std::fs::File::open("/dev/urandom")?, &mut bytes)?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// Refuses who was sent here under another name: a page of somebody else's can have a browser ask for that.
async fn from_here(request: Request, next: Next) -> Response {
    let host = request.headers().get(header::HOST);
    let host = host.and_then(|host| host.to_str().ok()).unwrap_or_default();
    let name = host.rsplit_once(':').map_or(host, |(name, port)| {
        match port.bytes().all(|byte| byte.is_ascii_digit()) {
            true => name,
            false => host,
        }
    });
    match name {
        "localhost" | "[::1]" => next.run(request).await,
        name if name.starts_with("127.") => next.run(request).await,
        _ => StatusCode::MISDIRECTED_REQUEST.into_response(),
    }
}

async fn page() -> Html<String> {
    Html(live::page())
}

async fn events(
    State(shared): State<Shared>,
) -> Sse<impl Stream<Item = Result<Event, Infallible>>> {
    let news = WatchStream::new(shared.news);
    let events = news.map(|text| Ok(Event::default().data(text)));
    Sse::new(events).keep_alive(KeepAlive::default())
}

async fn file(
    State(shared): State<Shared>,
    extract::Path(path): extract::Path<String>,
) -> Response {
    let found = tokio::task::spawn_blocking(move || {
        let path = within(&shared.folder, &path)?;
        Some((kind(&path), std::fs::read(&path).ok()?))
    });
    match found.await {
        Ok(Some((kind, bytes))) => ([(header::CONTENT_TYPE, kind)], bytes).into_response(),
        _ => StatusCode::NOT_FOUND.into_response(),
    }
}

/// A file in a folder, wherever links and dots lead. None if that is elsewhere.
fn within(folder: &Path, path: &str) -> Option<PathBuf> {
    let folder = folder.canonicalize().ok()?;
    let path = folder.join(path).canonicalize().ok()?;
    (path.starts_with(&folder) && path.is_file()).then_some(path)
}

fn kind(path: &Path) -> &'static str {
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("html") => "text/html; charset=utf-8",
        Some("json" | "jsonl") => "application/json",
        Some("txt" | "log" | "kdl") => "text/plain; charset=utf-8",
        Some("xml") => "application/xml",
        _ => "application/octet-stream",
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpStream;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    /// Asks for a path, and returns what comes until the connection ends or is quiet.
    fn ask(address: &str, path: &str, host: &str) -> String {
        let mut stream = TcpStream::connect(address).expect("it listens");
        stream
            .set_read_timeout(Some(Duration::from_millis(500)))
            .unwrap();
        write!(
            stream,
            "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n"
        )
        .unwrap();
        let (mut answer, mut part) = (Vec::new(), [0; 4096]);
        while let Ok(length @ 1..) = stream.read(&mut part) {
            answer.extend(&part[..length]);
        }
        String::from_utf8_lossy(&answer).into_owned()
    }

    fn served(address: &str, test: impl FnOnce(&str, &str)) {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("out")).unwrap();
        std::fs::write(folder.path().join("out/report.txt"), "all is well").unwrap();
        std::fs::write(folder.path().join("secret.txt"), "nobody's business").unwrap();
        let server = Server::new(
            Folder::new(&folder.path().join("out")),
            address.parse().unwrap(),
        );
        let server = server.expect("a port is free");
        let url = server.url().unwrap();
        let rest = url.strip_prefix("http://").unwrap();
        let (address, path) = rest.split_once('/').unwrap();
        let over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| server.run(&|| !over.load(Ordering::Relaxed)).unwrap());
            let tested =
                std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| test(address, path)));
            over.store(true, Ordering::Relaxed);
            tested.unwrap();
        });
    }

    #[test]
    fn the_page_the_news_and_the_files_are_there_and_nothing_else() {
        served("127.0.0.1:0", |address, path| {
            assert_eq!(path, "");
            assert!(ask(address, "/", address).contains("Waiting for news"));
            let news = ask(address, "/events", "localhost:8080");
            assert!(
                news.contains("text/event-stream") && news.contains("\"findings\":[]"),
                "{news}"
            );
            assert!(ask(address, "/files/report.txt", address).ends_with("all is well"));
            for path in [
                "/files/../secret.txt",
                "/files/%2e%2e/secret.txt",
                "/files/none",
                "/x",
            ] {
                let answer = ask(address, path, address);
                assert!(answer.starts_with("HTTP/1.1 404"), "{path}: {answer}");
            }
            let elsewhere = ask(address, "/", "evil.example");
            assert!(elsewhere.starts_with("HTTP/1.1 421"), "{elsewhere}");
        });
    }

    #[test]
    fn whoever_does_not_know_the_address_gets_nothing_where_others_can_ask() {
        served("0.0.0.0:0", |address, path| {
            let here = address.replace("0.0.0.0", "127.0.0.1");
            assert_eq!(path.len(), 33, "{path}");
            assert!(ask(&here, "/", "a.host").starts_with("HTTP/1.1 404"));
            assert!(ask(&here, &format!("/{path}"), "a.host").contains("Waiting for news"));
        });
    }
}
