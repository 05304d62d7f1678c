//! What an image says about how it is started.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// How a container is started, unless somebody says otherwise.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ContainerSettings {
    /// The program, and its arguments that always are there.
    pub(crate) entrypoint: Vec<String>,
    /// Further arguments; or the program, if there is no entry point.
    pub(crate) command: Vec<String>,
    /// The environment.
    pub(crate) env: BTreeMap<String, String>,
    /// Who runs it: a name or a number, perhaps with a group behind a colon; empty for root.
    pub(crate) user: String,
    /// The directory that it starts in; empty for `/`.
    pub(crate) directory: String,
}

/// The configuration of an image, as far as it matters here (image specification, "Image Configuration").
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
        let read: OciConfig =
            serde_json::from_slice(text).map_err(|e| format!("its configuration: {e}"))?;
        if (read.os.as_str(), read.architecture.as_str()) != ("linux", "amd64") {
            return Err(format!(
                "it is for {} on {}, and nodes have Linux on amd64",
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
