//! The `chaosrun-workload` executable. Its database drivers take minutes to compile, so unless it is
//! bundled, it is built on first use, from embedded sources and with only the client that a scenario needs.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;

use chaosrun_language::plan::workload::WorkloadClient;

use super::bundle;
use super::init::{require_cargo, sources_of, write_sources};
use super::recipe::CargoRecipe;
use crate::cache::ProducedArtifact;
use crate::error::ArtifactError;
use crate::host_tools::{self, ToolWrappers};
use crate::process;
use crate::source::BuildContext;
use crate::store::ArtifactStore;

/// Names a prebuilt executable, for hosts without cargo.
const PREBUILT: &str = "CHAOSRUN_WORKLOAD";

/// The executable for `client`. It is public only for benchmarks, and is not a stable interface.
pub fn program(
    store: &ArtifactStore,
    client: WorkloadClient,
    model: u32,
) -> Result<Vec<u8>, ArtifactError> {
    let read = |path: PathBuf| fs::read(&path).map_err(ArtifactError::io("read", &path));
    if let Some(path) = std::env::var_os(PREBUILT).filter(|path| !path.is_empty()) {
        return read(path.into());
    }
    let name = name(client, model);
    if let Some(program) = bundle::find(&name)? {
        return Ok(program);
    }
    let files = layout(model);
    let recipe = blake3::hash(format!("{files:?}").as_bytes()).to_hex();
    read(store.obtain(&name, &recipe, &|context| build(&files, client, context))?)
}

/// The clients of a machine model: those for which its program has a feature.
pub(super) fn clients(model: u32) -> Vec<WorkloadClient> {
    let manifest = layout(model).remove("Cargo.toml").unwrap_or_default();
    let manifest: toml::Table = toml::from_str(&manifest).unwrap_or_default();
    let features = manifest.get("features").and_then(toml::Value::as_table);
    let names = features.into_iter().flat_map(toml::Table::keys);
    names
        .filter_map(|name| toml::Value::from(name.as_str()).try_into().ok())
        .collect()
}

/// The program's name in the cache and in a bundle.
pub(super) fn name(client: WorkloadClient, model: u32) -> String {
    format!("workload-{}-model-{model}", client.name())
}

/// The files to build. The SDK moves below the program's workspace root, because cargo hashes the absolute
/// path of any other dependency into the executable.
fn layout(model: u32) -> BTreeMap<String, String> {
    let place = |(path, text): (String, String)| match path.strip_prefix("guests/workload/") {
        Some("Cargo.toml") => {
            let text = text.replace("\"../../", "\"chaosrun/");
            Some((
                "Cargo.toml".to_owned(),
                text.replace("[workspace]", "[workspace]\nexclude = [\"chaosrun\"]"),
            ))
        }
        Some(inner) => Some((inner.to_owned(), text)),
        None if path.starts_with("sdk/voidstar/") => None,
        None => (path == "Cargo.toml" || path.starts_with("sdk/"))
            .then(|| (format!("chaosrun/{path}"), text)),
    };
    sources_of(model).into_iter().filter_map(place).collect()
}

fn build(
    files: &BTreeMap<String, String>,
    client: WorkloadClient,
    context: &BuildContext<'_>,
) -> Result<ProducedArtifact, ArtifactError> {
    let what = format!("building the workload client `{}`", client.name());
    require_cargo(&what)?;
    // All clients share one directory, and so the dependencies that they have in common.
    let directory = context.build.join("workload");
    let (root, tools) = (directory.join("sources"), directory.join("tools"));
    let recipe = CargoRecipe {
        package_dir: &root,
        root: &root,
        bin: "chaosrun-workload",
        profile: "release",
        target: &directory.join("target"),
        symbols: false,
        extra_flags: &[],
    };
    let mut command = process::command("cargo");
    recipe.configure(&mut command);
    command.args(["--locked", "--features", client.name()]);
    if client == WorkloadClient::Etcd {
        let tree = host_tools::fetch(context.store, &["libprotobuf-dev", "protobuf-compiler"])?;
        let wrappers = ToolWrappers {
            directory: &tools,
            tree: &tree,
        };
        wrappers
            .program("protoc")
            .map_err(ArtifactError::io("write", &tools))?;
        command
            .env("PROTOC", tools.join("protoc"))
            .env("PROTOC_INCLUDE", tree.join("usr/include"));
    }
    let _step = context.progress.spinner(&what);
    let lock = fs::create_dir_all(&directory).and_then(|()| File::open(&directory));
    let _lock = lock
        .and_then(|lock| lock.lock().map(|()| lock))
        .map_err(ArtifactError::io("lock", &directory))?;
    write_sources(&root, files)?;
    process::run_logged(&what, &mut command, context.log)?;
    let (built, file) = (recipe.executable(), context.scratch.join("program"));
    fs::copy(&built, &file).map_err(ArtifactError::io("copy", &built))?;
    Ok(ProducedArtifact {
        file,
        version: client.name().to_owned(),
        tree: None,
    })
}

#[test]
fn the_clients_of_a_model_are_those_of_its_sources() {
    assert_eq!(clients(1), []);
    assert_eq!(clients(2).len(), 10);
}
