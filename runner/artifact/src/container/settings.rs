//! The start-up settings in a container image's configuration.

use std::collections::BTreeMap;

use chaosrun_language::plan::container::{ImageFacts, TESTS_DIRECTORY, signal_number};
use chaosrun_protocol::control::Role;
use serde::{Deserialize, Serialize};

use crate::initrd::Initrd;

/// An image's defaults for starting its program. The scenario can override them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ContainerSettings {
    /// `Entrypoint`: the program and its fixed arguments.
    pub(crate) entrypoint: Vec<String>,
    /// `Cmd`: the default arguments, or the program if there is no entry point.
    pub(crate) command: Vec<String>,
    /// The environment.
    pub(crate) env: BTreeMap<String, String>,
    /// A user name or ID, optionally followed by `:GROUP`. Empty for root.
    pub(crate) user: String,
    /// The working directory. Empty for `/`.
    pub(crate) directory: String,
    /// The number of its `StopSignal`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stop_signal: Option<i32>,
}

/// The fields of an image configuration that chaosrun uses (image specification, "Image
/// Configuration").
#[derive(Deserialize)]
struct OciConfig {
    architecture: String,
    os: String,
    #[serde(default)]
    config: Option<OciExecConfig>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct OciExecConfig {
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    env: Option<Vec<String>>,
    user: Option<String>,
    working_dir: Option<String>,
    stop_signal: Option<String>,
}

/// Docker's default time limit for a health check.
const HEALTH_TIMEOUT_NS: u64 = 30_000_000_000;

/// The facts of an image with this configuration and file system.
pub(crate) fn facts(config: &[u8], root: &Initrd) -> ImageFacts {
    let json: serde_json::Value = serde_json::from_slice(config).unwrap_or_default();
    let (config, words) = (&json["config"], |list| {
        Vec::<String>::deserialize(list).ok()
    });
    let health = &config["Healthcheck"];
    let shell = words(&config["Shell"]).unwrap_or_else(|| vec!["/bin/sh".into(), "-c".into()]);
    let health_command = match words(&health["Test"]).unwrap_or_default().split_first() {
        Some((kind, rest)) if kind == "CMD" => rest.to_vec(),
        Some((kind, rest)) if kind == "CMD-SHELL" => [&shell, rest].concat(),
        _ => Vec::new(),
    };
    let timeout = health["Timeout"]
        .as_u64()
        .filter(|ns| *ns > 0)
        .unwrap_or(HEALTH_TIMEOUT_NS);
    // Only a parent's links are resolved.
    let tests = root.resolve(&format!("{TESTS_DIRECTORY}/*"));
    let mut below = root
        .entries()
        .filter_map(|(path, _)| path.strip_prefix(tests.trim_end_matches('*').as_bytes()));
    let volumes = config["Volumes"]
        .as_object()
        .into_iter()
        .flatten()
        .map(|(path, _)| path.trim_matches('/'));
    ImageFacts {
        volumes: volumes
            .filter(|path| !["", "run", "var/run"].contains(path))
            .map(|path| format!("/{path}"))
            .collect(),
        health_timeout_ns: (!health_command.is_empty()).then_some(timeout),
        health_command,
        has_tests: below.any(|path| {
            String::from_utf8_lossy(path)
                .split('/')
                .any(|name| Role::of(name).is_some())
        }),
        has_only_added_tests: false,
        is_for_antithesis: ["/opt/antithesis", "/usr/lib/libvoidstar.so"]
            .iter()
            .any(|path| root.contains(root.resolve(path))),
    }
}

impl ContainerSettings {
    /// Reads the configuration of an image.
    pub(super) fn parse(text: &[u8]) -> Result<Self, String> {
        let read: OciConfig = serde_json::from_slice(text)
            .map_err(|e| format!("invalid image configuration: {e}"))?;
        if (read.os.as_str(), read.architecture.as_str()) != ("linux", "amd64") {
            return Err(format!(
                "the image is for {} on {}, but nodes run Linux on amd64",
                read.os, read.architecture
            ));
        }
        let found = read.config.unwrap_or_default();
        let variable = |text: String| {
            let (name, value) = text.split_once('=')?;
            Some((name.to_owned(), value.to_owned()))
        };
        Ok(Self {
            entrypoint: found.entrypoint.unwrap_or_default(),
            command: found.cmd.unwrap_or_default(),
            env: (found.env.into_iter().flatten())
                .filter_map(variable)
                .collect(),
            stop_signal: found.stop_signal.as_deref().and_then(signal_number),
            user: found.user.unwrap_or_default(),
            directory: found.working_dir.unwrap_or_default(),
        })
    }
}
