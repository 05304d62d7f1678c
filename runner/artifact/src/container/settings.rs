//! The start-up settings in a container image's configuration.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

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
            user: found.user.unwrap_or_default(),
            directory: found.working_dir.unwrap_or_default(),
        })
    }
}
