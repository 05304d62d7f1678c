//! `chaosrun artifact list|build|clean`: inspects and manages the artifact cache.

use std::path::PathBuf;

use chaosrun_artifact::guest::bundle::write_bundle;
use chaosrun_artifact::{
    ArtifactProgress, ArtifactStore, BootSnapshotStore, CacheUsage, DiskCache, KernelArtifact,
};
use chaosrun_outcome::outcome::text::shell_line;

use super::progress::say;
use super::{Exit, Failure, OrExit, interrupt};
use crate::boot::class_of_artifact;

/// List, build or remove cached kernels and other artifacts.
#[derive(Debug, clap::Args)]
pub(super) struct ArtifactArgs {
    #[command(subcommand)]
    action: ArtifactCommand,
}

/// The subcommands of `chaosrun artifact`.
#[derive(Debug, clap::Subcommand)]
enum ArtifactCommand {
    /// List the known artifacts and their paths in the cache.
    List {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Fetch or rebuild kernels, even if they are already cached.
    Build {
        /// Names from `artifact list`, or another Debian kernel such as `debian:suite=sid` or
        /// `debian:package=linux-image-rt-amd64,version=6.12*`.
        #[arg(required = true)]
        names: Vec<String>,
    },
    /// Remove everything from the cache.
    Clean,
    /// Build the guest programs that a package of chaosrun contains.
    Bundle {
        /// The file to write.
        output: PathBuf,
    },
}

impl ArtifactArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let store = open_store()?;
        match self.action {
            ArtifactCommand::List { json } => list(&store, json),
            ArtifactCommand::Build { names } => build(&store, &names),
            ArtifactCommand::Clean => clean(&store),
            ArtifactCommand::Bundle { output } => write_bundle(&store, &output)
                .map(|()| Exit::Passed)
                .map_err(|error| Failure::new(class_of_artifact(&error).into(), error)),
        }
    }
}

/// Opens the artifact cache for fetching and building, and installs the signal handlers that kill
/// build tools when chaosrun exits.
fn open_store() -> Result<ArtifactStore, Failure> {
    interrupt::install();
    ArtifactStore::open(ArtifactProgress::detect()).or_exit(Exit::HostCannot)
}

fn list(store: &ArtifactStore, json: bool) -> Result<Exit, Failure> {
    let mut listed = store.list().or_exit(Exit::HostCannot)?;
    store
        .check_for_updates(&mut listed)
        .or_exit(Exit::HostCannot)?;
    if json {
        let rows: Vec<serde_json::Value> = listed
            .iter()
            .map(|item| {
                let kernel = item.kernel.as_ref();
                serde_json::json!({
                    "name": item.name,
                    "description": item.description,
                    "version": kernel.and_then(|kernel| kernel.version.as_deref()),
                    "newer": item.newer,
                    "hash": kernel.map(|kernel| &kernel.hash),
                    "bytes": kernel.map(|kernel| kernel.bytes),
                    "path": kernel.map(|kernel| kernel.path.display().to_string()),
                    "modules": kernel
                        .and_then(|kernel| kernel.modules.as_ref())
                        .map(|modules| modules.display().to_string()),
                })
            })
            .collect();
        super::print(&format!("{:#}\n", serde_json::Value::Array(rows)));
        return Ok(Exit::Passed);
    }
    let boots = BootSnapshotStore::open(store, say)
        .or_exit(Exit::HostCannot)?
        .usage();
    for item in listed {
        super::print(&format!("{:<10} {}\n", item.name, item.description));
        match item.kernel {
            Some(kernel) => super::print(&format!("           {}\n", describe_kernel(&kernel))),
            None => super::print("           not cached yet\n"),
        }
        if let Some(version) = item.newer {
            let command = shell_line(&["chaosrun", "artifact", "build", &item.name]);
            super::print(&format!("           {version} is available: {command}\n"));
        }
    }
    let ready = DiskCache::for_ready_snapshots(store)
        .or_exit(Exit::HostCannot)?
        .usage();
    let machines = DiskCache::for_machine_snapshots(store).or_exit(Exit::HostCannot)?;
    let caches = [
        (
            "boots",
            "boot snapshots, taken before a guest learns its identity",
            boots,
        ),
        (
            "ready",
            "snapshots of clusters that are slow to become ready",
            ready,
        ),
        (
            "machines",
            "machine snapshots, taken where `chaosrun boot` stopped",
            machines.usage(),
        ),
    ];
    for (name, description, CacheUsage { count, bytes }) in caches {
        let size = bytes.div_ceil(1 << 20);
        super::print(&format!("{name:<10} {description}\n"));
        super::print(&format!("           {count} in the cache, {size} MiB\n"));
    }
    Ok(Exit::Passed)
}

fn build(store: &ArtifactStore, names: &[String]) -> Result<Exit, Failure> {
    for name in names {
        let kernel = store
            .build(name)
            .map_err(|error| Failure::new(class_of_artifact(&error).into(), error))?;
        super::print(&format!("{name}: {}\n", describe_kernel(&kernel)));
    }
    Ok(Exit::Passed)
}

fn clean(store: &ArtifactStore) -> Result<Exit, Failure> {
    let freed = store.clean().or_exit(Exit::HostCannot)?;
    super::print(&format!(
        "removed {} MiB from {}\n",
        freed >> 20,
        store.root().display()
    ));
    Ok(Exit::Passed)
}

/// Formats a kernel's version, size, hash prefix and path on one line.
fn describe_kernel(kernel: &KernelArtifact) -> String {
    let version = kernel.version.as_deref().unwrap_or("unknown version");
    let size = kernel.bytes.div_ceil(1 << 20);
    let hash = kernel.hash.get(..12).unwrap_or(&kernel.hash);
    format!("{version}, {size} MiB, {hash}, {}", kernel.path.display())
}
