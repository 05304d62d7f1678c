//! Campaigns, workers and a network that can be cut.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use chaosrun_distributed::*;
use serde_json::Value;

use crate::server::NatsProcess;

pub const DEADLINE: Duration = Duration::from_secs(60);
/// A lease for tests in which one must expire.
pub const SHORT: Duration = Duration::from_secs(1);
/// With this lease, nothing in a test can be the work of a timer.
pub const LONG: Duration = Duration::from_secs(600);
pub const POLL: Duration = Duration::from_millis(10);

#[track_caller]
pub fn until(mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < DEADLINE, "the condition never held");
        thread::sleep(POLL);
    }
}

#[track_caller]
pub fn assert_error<T>(
    result: Result<T, DistributedError>,
    code: &str,
    words: &str,
) -> DistributedError {
    let error = result.map(drop).expect_err(code);
    println!("{error}");
    assert_eq!(
        miette::Diagnostic::code(&error).unwrap().to_string(),
        format!("chaosrun::distributed::{code}")
    );
    assert!(
        error.to_string().contains(words) && !format!("{error:?}").contains("secret"),
        "{error}"
    );
    error
}

pub fn at(url: &str) -> ServerOptions {
    ServerOptions {
        url: url.into(),
        ..ServerOptions::default()
    }
}

pub fn build(machine_model: u32) -> BuildIdentity {
    BuildIdentity {
        version: "1.0".into(),
        sources: "abc".into(),
        machine_model,
    }
}

pub fn noise(size: usize) -> Vec<u8> {
    let mut bytes = vec![0; size];
    blake3::Hasher::new()
        .update(&size.to_le_bytes())
        .finalize_xof()
        .fill(&mut bytes);
    bytes
}

pub struct NatsCampaign {
    pub coordinator: Coordinator,
    pub artifact: ArtifactId,
    notes: Arc<Mutex<Vec<String>>>,
}

impl NatsCampaign {
    pub fn connect(
        server: &ServerOptions,
        lease: Duration,
        audit_percent: u8,
    ) -> Result<Self, DistributedError> {
        let notes = Arc::new(Mutex::new(Vec::new()));
        let log = notes.clone();
        let sink = Arc::new(move |note: &str| {
            println!("coordinator: {note}");
            log.lock().unwrap().push(note.to_owned());
        });
        let options = CoordinatorOptions {
            name: "test".into(),
            build: build(1),
            lease,
            audit_percent,
        };
        let coordinator = Coordinator::connect(server, options, sink)?;
        Ok(Self {
            artifact: coordinator.add_artifact(noise(50_000)),
            coordinator,
            notes,
        })
    }

    pub fn start(url: &str, lease: Duration) -> Self {
        Self::connect(&at(url), lease, 0).unwrap()
    }

    pub fn job(&self, input: &[u8]) -> RemoteJob {
        RemoteJob {
            artifact: self.artifact,
            input: input.into(),
            affinity: None,
            audit: true,
        }
    }

    pub fn submit(&self, input: &[u8]) -> u64 {
        self.coordinator.submit(self.job(input))
    }

    #[track_caller]
    pub fn event(&self) -> JobEvent {
        let event = self.coordinator.poll(DEADLINE).unwrap();
        event.unwrap_or_else(|| panic!("no event: {:?}", self.coordinator.status()))
    }

    /// Runs jobs of these sizes on workers that [`echo`].
    #[track_caller]
    pub fn run(&self, sizes: &[usize]) {
        let mut open: BTreeMap<_, _> = sizes
            .iter()
            .map(|size| (self.submit(&noise(*size)), *size))
            .collect();
        while !open.is_empty() {
            let JobEvent::Done { job, output } = self.event() else {
                panic!("a job is to run locally");
            };
            assert!(output == noise(open.remove(&job).unwrap()));
        }
    }

    pub fn notes_with(&self, words: &str) -> usize {
        self.notes
            .lock()
            .unwrap()
            .iter()
            .filter(|note| note.contains(words))
            .count()
    }

    /// Connects a worker and waits until it is admitted.
    #[track_caller]
    pub fn join(&self, url: &str, name: &'static str) -> WorkerClient {
        let client = worker(url, name);
        until(|| {
            self.coordinator
                .status()
                .workers
                .iter()
                .any(|worker| worker.name == name)
        });
        client
    }
}

pub fn connect_worker(
    server: &ServerOptions,
    name: &'static str,
    model: u32,
    slots: usize,
) -> Result<WorkerClient, DistributedError> {
    let options = WorkerClientOptions {
        name: name.into(),
        build: build(model),
        slots,
    };
    WorkerClient::connect(
        server,
        options,
        Arc::new(move |note| println!("{name}: {note}")),
    )
}

pub fn worker(url: &str, name: &'static str) -> WorkerClient {
    connect_worker(&at(url), name, 1, 1).unwrap()
}

#[track_caller]
pub fn take(worker: &WorkerClient) -> JobLease {
    worker.next(DEADLINE).unwrap().expect("no job")
}

pub fn done(job: u64, output: &str) -> JobEvent {
    JobEvent::Done {
        job,
        output: output.into(),
    }
}

pub struct EchoThread(Arc<AtomicBool>, Option<JoinHandle<()>>);

/// Checks each job's artifact and returns its input, until dropped.
pub fn echo(client: WorkerClient) -> EchoThread {
    let stop = Arc::new(AtomicBool::new(false));
    let stopped = stop.clone();
    let thread = thread::spawn(move || {
        while !stopped.load(Ordering::Relaxed) {
            if let Some(lease) = client.next(POLL).unwrap()
                && let Some(artifact) = client.artifact(&lease)
            {
                assert!(artifact.len() >= 50_000 && artifact == noise(artifact.len()));
                let output = lease.input().to_vec();
                lease.complete(output);
            }
        }
    });
    EchoThread(stop, Some(thread))
}

impl Drop for EchoThread {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
        assert!(self.1.take().unwrap().join().is_ok() || thread::panicking());
    }
}

impl NatsProcess {
    pub fn with_client<T>(&self, call: impl AsyncFnOnce(async_nats::Client) -> T) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async { call(async_nats::connect(self.url()).await.unwrap()).await })
    }

    pub fn request(&self, subject: &str, body: impl Into<bytes::Bytes>) -> Value {
        let reply =
            self.with_client(async |client| client.request(subject.to_owned(), body.into()).await);
        serde_json::from_slice(&reply.unwrap().payload).unwrap()
    }

    /// A figure of the account, such as `storage` or `streams`.
    pub fn usage(&self, what: &str) -> u64 {
        self.request("$JS.API.INFO", "")[what].as_u64().unwrap()
    }

    /// The id of the only campaign.
    pub fn campaign_id(&self) -> String {
        let names = self.request("$JS.API.STREAM.NAMES", "");
        let mut names = names["streams"].as_array().unwrap().iter();
        names
            .find_map(|name| name.as_str()?.strip_prefix("OBJ_chaosrun_"))
            .unwrap()
            .into()
    }
}

/// Forwards connections to a server. It also keeps the address stable while the server restarts.
pub struct NatsProxy {
    pub url: String,
    state: Arc<Mutex<NatsProxyState>>,
}

#[derive(Default)]
struct NatsProxyState {
    port: Option<u16>,
    partitions: u32,
    upstream: Vec<TcpStream>,
}

impl NatsProxy {
    pub fn new(server: &NatsProcess) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = Self {
            url: format!("nats://{}", listener.local_addr().unwrap()),
            state: Arc::default(),
        };
        proxy.route(Some(server));
        let shared = proxy.state.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let mut state = shared.lock().unwrap();
                let Some(Ok(server)) = state
                    .port
                    .map(|port| TcpStream::connect(("127.0.0.1", port)))
                else {
                    continue;
                };
                for ends in [[&client, &server], [&server, &client]] {
                    let [from, to] = ends.map(|end| end.try_clone().unwrap());
                    let (shared, partitions) = (shared.clone(), state.partitions);
                    thread::spawn(move || {
                        forward(from, to, || shared.lock().unwrap().partitions == partitions)
                    });
                }
                state.upstream.push(server);
            }
        });
        proxy
    }

    /// Sets where new connections go.
    pub fn route(&self, server: Option<&NatsProcess>) {
        self.state.lock().unwrap().port = server.map(|server| server.port);
    }

    /// Silences the open connections for good, without telling either end.
    pub fn partition(&self) {
        self.route(None);
        self.state.lock().unwrap().partitions += 1;
    }

    /// Closes the connections, which to the server looks like `kill -9` of the clients.
    pub fn sever(&self) {
        self.route(None);
        for stream in self.state.lock().unwrap().upstream.drain(..) {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }
}

fn forward(mut from: TcpStream, mut to: TcpStream, is_open: impl Fn() -> bool) {
    let _ = to.set_nodelay(true);
    let mut buffer = [0; 1 << 16];
    while let Ok(size @ 1..) = from.read(&mut buffer) {
        if is_open() && to.write_all(&buffer[..size]).is_err() {
            break;
        }
    }
    if is_open() {
        let _ = to.shutdown(Shutdown::Both);
    }
}
