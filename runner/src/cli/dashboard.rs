//! `chaosrun dashboard DIR`, and `--dashboard` of searches.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use miette::Diagnostic;
use thiserror::Error;

use super::progress::say;
use super::{Exit, Failure, OrExit, interrupt};
use crate::dashboard::{DashboardError, DashboardServer, WatchedDir};

/// Where it listens if nobody says otherwise.
const DEFAULT_ADDRESS: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 8080);

/// Show a search in the browser, while it goes on or after it.
#[derive(Debug, clap::Args)]
pub(super) struct DashboardArgs {
    /// The folder of a search: what `--out` names, by default `chaosrun-out/SCENARIO`.
    folder: PathBuf,
    /// The address to listen at. Where others can reach it, the page has an address that nobody guesses.
    #[arg(long, default_value_t = DEFAULT_ADDRESS, value_name = "ADDRESS:PORT")]
    listen: SocketAddr,
}

/// There is no dashboard.
#[derive(Debug, Error, Diagnostic)]
#[error("there is no dashboard")]
#[diagnostic(
    code(chaosrun::dashboard::unavailable),
    help("`--listen 127.0.0.1:0` takes any port that is free")
)]
struct DashboardUnavailable {
    source: DashboardError,
}

impl DashboardArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let unavailable = |source| DashboardUnavailable { source };
        let server = DashboardServer::new(WatchedDir::new(&self.folder), self.listen);
        let server = server.map_err(unavailable).or_exit(Exit::HostCannot)?;
        print_url(&server);
        let interrupted = interrupt::watch();
        let served = server.run(&|| !interrupted.load(Ordering::Relaxed));
        served.map_err(unavailable).or_exit(Exit::HostCannot)?;
        Ok(Exit::Passed)
    }
}

fn print_url(server: &DashboardServer) {
    if let Ok(url) = server.url() {
        say(&format!("chaosrun: the dashboard is at {url}"));
    }
}

/// Shows a search for as long as this process goes on. A search without a page is better than none.
pub(super) fn spawn(dir: &Path, address: Option<SocketAddr>) {
    let server = |address| DashboardServer::new(WatchedDir::new(dir), address);
    let any = SocketAddr::new(DEFAULT_ADDRESS.ip(), 0);
    let bound = match address {
        Some(address) => server(address),
        None => server(DEFAULT_ADDRESS).or_else(|_| server(any)),
    };
    let server = match bound {
        Ok(server) => server,
        Err(error) => return say(&format!("chaosrun: there is no dashboard: {error}")),
    };
    print_url(&server);
    let run = move || {
        if let Err(error) = server.run(&|| true) {
            say(&format!("chaosrun: the dashboard ended: {error}"));
        }
    };
    // What the host does not give is done without.
    let _ = std::thread::Builder::new()
        .name("dashboard".to_owned())
        .spawn(run);
}
