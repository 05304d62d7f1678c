//! The host's Docker, podman or buildah.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::error::{RegistryError, one_line};
use crate::host::{HostVariables, query};
use crate::name::ContentDigest;
use crate::pull::{PLATFORM, platform_name};

const VARIABLE: &str = "CHAOSRUN_CONTAINER_ENGINE";
const ENGINES: [&str; 3] = ["docker", "podman", "buildah"];
const LOG_LINES: usize = 30;

pub(crate) struct ContainerEngine<'a> {
    pub name: &'static str,
    program: PathBuf,
    host: &'a HostVariables,
}

/// An image in an engine's storage.
pub(crate) struct EngineImage {
    /// The digest of its configuration or, in Docker's containerd store, of its manifest or index.
    pub id: ContentDigest,
    pub platform: String,
}

impl<'a> ContainerEngine<'a> {
    /// The engines to ask for images. buildah is only asked if it is selected.
    pub fn for_lookup(host: &'a HostVariables) -> Result<Vec<Self>, RegistryError> {
        Self::installed(host, &ENGINES[..2])
    }

    /// The first engine that works, or else the first that is installed, which will say what is wrong.
    pub fn for_build(host: &'a HostVariables) -> Result<Self, RegistryError> {
        let engines = Self::installed(host, &ENGINES)?;
        let working = engines.iter().position(|engine| {
            query(engine.command().arg("version"), "").is_ok_and(|output| output.status.success())
        });
        engines
            .into_iter()
            .nth(working.unwrap_or(0))
            .ok_or_else(|| RegistryError::Engine {
                why: match host.text(VARIABLE) {
                    Some(_) => format!("an image must be built, but {VARIABLE} is `none`"),
                    None => {
                        "an image must be built, but PATH has no docker, podman or buildah".into()
                    }
                },
            })
    }

    fn installed(
        host: &'a HostVariables,
        defaults: &[&'static str],
    ) -> Result<Vec<Self>, RegistryError> {
        let find = |&name: &&'static str| {
            Some(Self {
                name,
                program: host.find_program(name)?,
                host,
            })
        };
        let selected = match host.text(VARIABLE) {
            None => return Ok(defaults.iter().filter_map(find).collect()),
            Some(name) if name == "none" => return Ok(Vec::new()),
            Some(name) => name,
        };
        let problem = match ENGINES.iter().find(|&&name| name == selected).map(find) {
            Some(Some(engine)) => return Ok(vec![engine]),
            Some(None) => "in PATH",
            None => "docker, podman, buildah or none",
        };
        let why = format!(
            "{VARIABLE} is `{}`, which is not {problem}",
            one_line(&selected)
        );
        Err(RegistryError::Engine { why })
    }

    fn command(&self) -> Command {
        self.host.command(&self.program)
    }

    /// The image with this tag. An error says why the engine could not tell.
    pub fn inspect(&self, tag: &str) -> Result<Option<EngineImage>, String> {
        let (arguments, fields): (&[&str], _) = match self.name {
            "buildah" => (
                &["inspect", "--type", "image"],
                ["/FromImageID", "/OCIv1/os", "/OCIv1/architecture"],
            ),
            _ => (&["image", "inspect"], ["/0/Id", "/0/Os", "/0/Architecture"]),
        };
        let output = query(self.command().args(arguments).arg(tag), "")
            .map_err(|error| error.to_string())?;
        if !output.status.success() {
            let message = String::from_utf8_lossy(&output.stderr);
            let absent = ["no such image", "image not known"]
                .iter()
                .any(|text| message.to_lowercase().contains(text));
            return if absent {
                Ok(None)
            } else {
                Err(one_line(&format!("{message} ({})", output.status)))
            };
        }
        let json: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let [id, os, architecture] =
            fields.map(|field| json.pointer(field).unwrap_or(&Value::Null));
        let id = id.as_str().ok_or("it printed no image ID")?;
        Ok(Some(EngineImage {
            id: format!("sha256:{}", id.trim_start_matches("sha256:")).try_into()?,
            platform: platform_name(os, architecture),
        }))
    }

    /// Writes an image in Docker's archive format, which unlike OCI's keeps the health check.
    pub fn save(&self, image: &str, archive: &Path) -> Result<(), RegistryError> {
        let mut command = self.command();
        if self.name == "buildah" {
            // The destination cannot have a colon, which a full path might.
            let destination = format!(
                "docker-archive:{}",
                archive.file_name().unwrap_or_default().display()
            );
            command
                .current_dir(archive.with_file_name(""))
                .args(["push", image, &destination]);
        } else {
            command.args(["save", "--output"]).arg(archive).arg(image);
        }
        self.run(command, &format!("save the image {image}"), archive)
    }

    /// Builds `context` under `tag` and saves the image.
    pub fn build(
        &self,
        context: &Path,
        options: &[OsString],
        tag: &str,
        archive: &Path,
    ) -> Result<(), RegistryError> {
        let mut command = self.command();
        command
            .args(["build", "--platform", PLATFORM, "--tag", tag])
            .args(options)
            .arg(context);
        // Some of Docker's builders otherwise keep the image to themselves, and `save` finds an older one.
        if self.name == "docker" && self.supports_load() {
            command.arg("--load");
        }
        // Unlike options, these also reach a podman that is installed as `docker`.
        command
            .env("BUILDAH_FORMAT", "docker")
            .env("BUILDAH_LAYERS", "true");
        self.run(command, &format!("build {}", context.display()), archive)?;
        self.save(tag, archive)
    }

    /// Whether `docker build` is buildx. The legacy builder rejects `--load`, and does not need it.
    fn supports_load(&self) -> bool {
        self.host.text("BUILDX_BUILDER").is_some()
            || query(self.command().args(["build", "--help"]), "")
                .is_ok_and(|help| String::from_utf8_lossy(&help.stdout).contains("--load"))
    }

    /// Runs a command without a time limit, with its log next to `archive`.
    fn run(&self, mut command: Command, action: &str, archive: &Path) -> Result<(), RegistryError> {
        let path = archive.with_extension("log");
        let failed = RegistryError::file(&path);
        let log = File::create(&path).map_err(&failed)?;
        command
            .stdout(log.try_clone().map_err(&failed)?)
            .stderr(log);
        let status = command
            .status()
            .map_err(RegistryError::file(&self.program))?;
        if status.success() {
            return Ok(());
        }
        let lines = last_lines(&path).map_err(failed)?;
        let last = |count| &lines[lines.len().saturating_sub(count)..];
        Err(RegistryError::Command {
            action: format!("{action} with {}", self.name),
            why: if lines.is_empty() {
                status.to_string()
            } else {
                last(3).join(" | ")
            },
            log: last(LOG_LINES).join("\n"),
        })
    }
}

fn last_lines(path: &Path) -> io::Result<Vec<String>> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(
        file.metadata()?.len().saturating_sub(1 << 16),
    ))?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes)
        .lines()
        .map(one_line)
        .filter(|line| !line.is_empty())
        .collect())
}
