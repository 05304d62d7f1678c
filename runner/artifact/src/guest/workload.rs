//! The `chaosrun-workload` executable. Its database drivers take minutes to compile, so unless it is
//! bundled, it is built on first use, from embedded sources and with only the client that a scenario needs.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;

use chaosrun_language::plan::workload::{WorkloadClient, WorkloadSpec};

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
/// The cargo feature that adds TLS to a client. It is optional because it doubles the smaller builds.
const TLS_FEATURE: &str = "tls";

/// One build of the program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientBuild {
    /// Its only client.
    pub client: WorkloadClient,
    /// Whether that can use TLS.
    pub has_tls: bool,
}

impl ClientBuild {
    /// The build that a workload needs.
    pub fn of(spec: &WorkloadSpec) -> Self {
        Self {
            client: spec.client,
            has_tls: spec.uses_tls(),
        }
    }

    fn features(self) -> Vec<&'static str> {
        let mut features = vec![self.client.name()];
        if self.has_tls {
            features.push(TLS_FEATURE);
        }
        features
    }

    /// The program's name in the cache and in a bundle.
    pub(super) fn name(self, model: u32) -> String {
        format!("workload-{}-model-{model}", self.features().join("-"))
    }
}

/// The executable of a build, as a machine model runs it.
pub fn obtain(
    store: &ArtifactStore,
    wanted: ClientBuild,
    model: u32,
) -> Result<Vec<u8>, ArtifactError> {
    let read = |path: PathBuf| fs::read(&path).map_err(ArtifactError::io("read", &path));
    if let Some(path) = std::env::var_os(PREBUILT).filter(|path| !path.is_empty()) {
        return read(path.into());
    }
    let name = wanted.name(model);
    if let Some(program) = bundle::find("workload", model, &name)? {
        return Ok(program);
    }
    let files = layout(model);
    let recipe = blake3::hash(format!("{files:?}").as_bytes()).to_hex();
    read(store.obtain(&name, &recipe, &|context| build(&files, wanted, context))?)
}

/// The builds that the features of a machine model's program allow.
pub(super) fn builds(model: u32) -> Vec<ClientBuild> {
    let manifest = layout(model).remove("Cargo.toml").unwrap_or_default();
    let manifest: toml::Table = toml::from_str(&manifest).unwrap_or_default();
    let features = manifest.get("features").and_then(toml::Value::as_table);
    let names = features.into_iter().flat_map(toml::Table::keys);
    let clients = names.filter_map(|name| toml::Value::from(name.as_str()).try_into().ok());
    let has_tls_feature = features.is_some_and(|table| table.contains_key(TLS_FEATURE));
    let mut builds = Vec::new();
    for client in clients {
        builds.push(ClientBuild {
            client,
            has_tls: false,
        });
        if has_tls_feature && client != WorkloadClient::Adapter {
            builds.push(ClientBuild {
                client,
                has_tls: true,
            });
        }
    }
    builds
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
    wanted: ClientBuild,
    context: &BuildContext<'_>,
) -> Result<ProducedArtifact, ArtifactError> {
    let client = wanted.client;
    let what = format!("building the workload client `{}`", client.name());
    require_cargo(&what)?;
    // All clients share one directory, and so the dependencies that they have in common.
    let directory = context.build.join("workload");
    let root = directory.join("sources");
    let tools = directory.join("tools");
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
    command.args(["--locked", "--features", &wanted.features().join(",")]);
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
    let built = recipe.executable();
    let file = context.scratch.join("program");
    fs::copy(&built, &file).map_err(ArtifactError::io("copy", &built))?;
    Ok(ProducedArtifact {
        file,
        version: client.name().to_owned(),
        tree: None,
    })
}

#[test]
fn the_clients_of_a_model_are_those_of_its_sources() {
    assert_eq!(builds(1), []);
    assert_eq!(builds(2).len(), 10);
    let names = Vec::from_iter(builds(4).iter().map(|build| build.name(4)));
    for name in ["workload-kafka-model-4", "workload-redis-tls-model-4"] {
        assert!(names.contains(&name.to_owned()), "{names:?}");
    }
}
