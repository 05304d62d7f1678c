//! Decides whether each mount becomes a copied file, a disk, a shared volume or a tmpfs.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use crate::context::{ComposeContext, clean, clip};
use crate::scalars::{self, MAX_NAME, NameAllocator};
use crate::yaml::{Yaml, YamlValue};
use crate::{ComposeSpan, Declaration};

pub(crate) const DISK_SIZE: &str = "4GiB";
/// A disk's name is its virtio serial number.
const MAX_DISK_NAME: usize = 20;
/// Mounts are compared in pairs.
const MAX_MOUNTS: usize = 2048;
/// Host paths that describe the running system, with everything below them.
const SYSTEM_TREES: &[&str] = &[
    "/dev",
    "/proc",
    "/sys",
    "/etc/localtime",
    "/etc/timezone",
    "/lib/modules",
    "/var/lib/docker",
];

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum MountOrigin<'a> {
    Anonymous,
    Volume(&'a str),
    Directory { path: &'a Path, exists: bool },
    File(&'a Path),
    Content(String),
    Tmpfs { options: String },
}

struct ServiceMount<'a> {
    service: &'a str,
    target: PathBuf,
    source: MountOrigin<'a>,
    entry: &'a Yaml,
}

impl ServiceMount<'_> {
    fn is_read_only(&self) -> bool {
        self.entry["read_only"].flag() == Some(true)
    }

    /// Whether this mount's source is, or contains, that of `inner`.
    fn contains(&self, inner: &Self) -> bool {
        match (&self.source, &inner.source) {
            (MountOrigin::Volume(a), MountOrigin::Volume(b)) => a == b,
            (MountOrigin::Directory { path: a, .. }, MountOrigin::Directory { path: b, .. }) => {
                b.starts_with(a)
            }
            _ => false,
        }
    }

    /// Whether two different mounts must see each other's writes.
    fn shares_with(&self, other: &Self) -> bool {
        if !self.contains(other) && !other.contains(self) {
            return false;
        }
        let MountOrigin::Directory { exists, .. } = self.source else {
            return true;
        };
        // Test commands are discovered in the guest's own files.
        let holds_tests = [self, other]
            .iter()
            .any(|mount| mount.target.starts_with("/opt/antithesis"));
        let is_written = !self.is_read_only() || !other.is_read_only();
        let is_same_empty = !exists && self.source == other.source;
        !holds_tests && is_written && (self.service != other.service || is_same_empty)
    }

    fn preferred_name(&self) -> &str {
        let path = match self.source {
            MountOrigin::Volume(name) => return name,
            MountOrigin::Directory { path, .. } => path,
            _ => &self.target,
        };
        path.file_name()
            .and_then(|name| name.to_str())
            .unwrap_or_default()
    }

    /// Declares this mount as a part of the shared volume `name`, whose top directory is that of `root`.
    fn volume(&self, name: &str, root: &Self) -> Declaration {
        let span = self.entry.span;
        let subpath = match (&self.source, &root.source) {
            (MountOrigin::Directory { path, .. }, MountOrigin::Directory { path: top, .. }) => {
                path.strip_prefix(top).ok()
            }
            _ => self.entry["volume"]["subpath"].text().map(Path::new),
        };
        let parts = subpath.into_iter().flat_map(Path::components);
        let subpath: PathBuf = parts.filter(|part| *part != Component::CurDir).collect();
        let subpath = subpath.to_string_lossy();
        Declaration::text("volume", span, name)
            .with([Declaration::text(
                "mount",
                span,
                self.target.to_string_lossy(),
            )])
            .with(
                self.is_read_only()
                    .then(|| Declaration::flag("read-only", span, true)),
            )
            .with((!subpath.is_empty()).then(|| Declaration::text("subpath", span, subpath)))
    }
}

/// The mounts of all services.
pub(crate) struct ProjectStorage<'a> {
    project: &'a Yaml,
    mounts: Vec<ServiceMount<'a>>,
    /// The `volume` declarations, by index into `mounts`.
    shared: BTreeMap<usize, Declaration>,
}

impl<'a> ProjectStorage<'a> {
    pub fn new(cx: &mut ComposeContext, project: &'a Yaml) -> Self {
        let mut mounts = Vec::new();
        let mut entries = project["services"]
            .entries()
            .flat_map(|(_, service)| mount_entries(service));
        if let Some((_, entry)) = entries.nth(MAX_MOUNTS) {
            let message = format!("the project has more than {MAX_MOUNTS} mounts");
            cx.error(
                entry.span,
                &message,
                "limit reached here",
                "mount a common parent directory",
            );
        } else {
            mounts.extend(
                project["services"]
                    .keys()
                    .flat_map(|name| service_mounts(cx, project, name)),
            );
        }
        let numbered = || mounts.iter().enumerate();
        let mut sharing: Vec<_> = numbered()
            .filter(|(i, mount)| numbered().any(|(j, other)| *i != j && mount.shares_with(other)))
            .collect();
        // A directory sorts directly before everything in it.
        sharing.sort_by_key(|(_, mount)| &mount.source);
        let mut names = NameAllocator::new(&[], MAX_NAME);
        let mut shared = BTreeMap::new();
        let mut current: Option<(&ServiceMount, String)> = None;
        for (index, mount) in sharing {
            current.take_if(|(root, _)| !root.contains(mount));
            let (root, name) =
                current.get_or_insert_with(|| (mount, names.assign(mount.preferred_name())));
            shared.insert(index, mount.volume(name, root));
        }
        Self {
            project,
            mounts,
            shared,
        }
    }

    /// Returns a service's declarations for its guest and for its node, with outer mounts first.
    pub fn declare(
        &self,
        cx: &mut ComposeContext,
        service: &str,
    ) -> (Vec<Declaration>, Vec<Declaration>) {
        let (mut guest, mut node) = (Vec::new(), Vec::new());
        let mut names = NameAllocator::new(&["root"], MAX_DISK_NAME);
        for (index, mount) in self
            .mounts
            .iter()
            .enumerate()
            .filter(|(_, mount)| mount.service == service)
        {
            let span = mount.entry.span;
            let target = &*mount.target.to_string_lossy();
            let file = Declaration::text("file", span, target);
            node.extend(self.shared.get(&index).cloned());
            match &mount.source {
                MountOrigin::File(path) | MountOrigin::Directory { path, exists: true } => {
                    guest.push(file.with([
                        cx.host_path("from", span, path),
                        Declaration::flag("replace", span, true),
                    ]));
                }
                MountOrigin::Content(text) => {
                    guest.push(file.with([Declaration::text("content", span, text)]))
                }
                MountOrigin::Tmpfs { options } => {
                    let options =
                        (!options.is_empty()).then(|| Declaration::text("options", span, options));
                    node.push(Declaration::text("tmpfs", span, target).with(options));
                }
                _ if self.shared.contains_key(&index) => {}
                source => {
                    if let MountOrigin::Directory { path, .. } = source
                        && (mount.is_read_only() || path.extension().is_some())
                    {
                        let help = "a new directory is mounted in its place, as under Docker";
                        cx.warn(
                            span,
                            &format!("`{}` does not exist", path.display()),
                            "missing",
                            help,
                        );
                    }
                    node.push(disk(&names.assign(mount.preferred_name()), span, target));
                }
            }
        }
        node.push(disk(
            "root",
            self.project["services"][service].key_span,
            "/",
        ));
        (guest, node)
    }
}

fn disk(name: &str, span: ComposeSpan, target: &str) -> Declaration {
    let settings = [
        ("size", DISK_SIZE),
        ("filesystem", "ext4"),
        ("mount", target),
    ];
    Declaration::text("disk", span, name)
        .with(settings.map(|(key, text)| Declaration::text(key, span, text)))
}

fn mount_entries(service: &Yaml) -> impl Iterator<Item = (&'static str, &Yaml)> {
    let keys = ["configs", "secrets", "tmpfs", "volumes"].into_iter();
    keys.flat_map(|key| service[key].items().iter().map(move |entry| (key, entry)))
}

fn service_mounts<'a>(
    cx: &mut ComposeContext,
    project: &'a Yaml,
    service: &'a str,
) -> Vec<ServiceMount<'a>> {
    let split_tmpfs = |entry: &'a Yaml| {
        let text = entry.text().unwrap_or_default();
        text.split_once(':').unwrap_or((text, ""))
    };
    let mut by_target = BTreeMap::new();
    for (key, entry) in mount_entries(&project["services"][service]) {
        let target = entry["target"].non_empty();
        let name = target.or(entry["source"].text()).unwrap_or_default();
        let target = clean(&match key {
            "configs" => Path::new("/").join(name),
            "secrets" => Path::new("/run/secrets").join(name),
            "tmpfs" => split_tmpfs(entry).0.into(),
            _ => target.unwrap_or_default().into(),
        });
        if target.is_relative() || target.parent().is_none() {
            cx.invalid(
                entry.span,
                key,
                "a target that is an absolute path other than `/`",
            );
        } else {
            by_target.insert(target, (key, entry));
        }
    }
    let mounts = by_target.into_iter().filter_map(|(target, (key, entry))| {
        let source = match (key, entry["type"].text()) {
            ("configs" | "secrets", _) => secret_source(cx, project, key, entry)?,
            ("tmpfs", _) => MountOrigin::Tmpfs {
                options: split_tmpfs(entry).1.to_owned(),
            },
            (_, Some("tmpfs")) => MountOrigin::Tmpfs {
                options: tmpfs_options(cx, entry),
            },
            (_, Some("bind")) => bind_source(cx, entry)?,
            _ => volume_source(cx, &project["volumes"], &entry["source"])?,
        };
        Some(ServiceMount {
            service,
            target,
            source,
            entry,
        })
    });
    mounts.collect()
}

fn volume_source<'a>(
    cx: &mut ComposeContext,
    volumes: &'a Yaml,
    source: &'a Yaml,
) -> Option<MountOrigin<'a>> {
    let Some(key) = source.non_empty() else {
        return Some(MountOrigin::Anonymous);
    };
    let Some(volume) = volumes.entry(key) else {
        cx.undefined(source.span, "volume", key, volumes.keys());
        return None;
    };
    // Definitions with the same `name` are one volume.
    let first = volume["name"].non_empty().and_then(|name| {
        volumes
            .entries()
            .find(|(_, other)| other["name"].text() == Some(name))
    });
    Some(MountOrigin::Volume(first.map_or(key, |(key, _)| key)))
}

fn bind_source<'a>(cx: &mut ComposeContext, entry: &'a Yaml) -> Option<MountOrigin<'a>> {
    let Some(source) = entry["source"].non_empty() else {
        cx.invalid(entry.span, "volumes", "a `source` for a bind mount");
        return None;
    };
    let path = Path::new(source);
    // A project may itself be in a place such as /dev/shm.
    let is_own = path.starts_with(&cx.project_directory) && cx.project_directory.parent().is_some();
    let is_system = matches!(source, "/" | "/run" | "/var/run")
        || source.ends_with(".sock")
        || (!is_own && SYSTEM_TREES.iter().any(|tree| path.starts_with(tree)));
    let may_create =
        !entry["bind"].is_null() && entry["bind"]["create_host_path"].flag() != Some(false);
    match (!is_system).then(|| path.metadata()) {
        Some(Ok(found)) if found.is_dir() => {
            return Some(MountOrigin::Directory { path, exists: true });
        }
        Some(Ok(found)) if found.is_file() => return Some(MountOrigin::File(path)),
        Some(Err(error)) if error.kind() == std::io::ErrorKind::NotFound && may_create => {
            return Some(MountOrigin::Directory {
                path,
                exists: false,
            });
        }
        Some(Err(error)) => {
            let help = "the source must exist, unless `bind` has `create_host_path: true`";
            cx.error(
                entry["source"].span,
                &format!("can't mount `{}`: {error}", clip(source)),
                "bind source",
                help,
            );
        }
        _ => {
            let help =
                "a node can't reach the host's system; the service sees its own files at this path";
            cx.warn(
                entry["source"].span,
                &format!("the mount of `{}` is skipped", clip(source)),
                "not mounted",
                help,
            );
        }
    }
    None
}

fn secret_source<'a>(
    cx: &mut ComposeContext,
    project: &'a Yaml,
    key: &str,
    entry: &Yaml,
) -> Option<MountOrigin<'a>> {
    let (kind, name) = (key.trim_end_matches('s'), entry["source"].text()?);
    let Some(definition) = project[key].entry(name) else {
        cx.undefined(entry["source"].span, kind, name, project[key].keys());
        return None;
    };
    if let Some(path) = definition["file"].non_empty() {
        return Some(MountOrigin::File(Path::new(path)));
    }
    let content = definition["content"].text().map(str::to_owned);
    let Some(content) = content.or_else(|| cx.variable(definition["environment"].non_empty()?))
    else {
        let help = "give it a `file`, or an `environment` variable that is set";
        cx.error(
            definition.span,
            &format!("{kind} `{}` has no value", clip(name)),
            "defined here",
            help,
        );
        return None;
    };
    cx.charge(content.len(), Some(entry.span))?;
    Some(MountOrigin::Content(content))
}

fn tmpfs_options(cx: &mut ComposeContext, entry: &Yaml) -> String {
    let size = entry["tmpfs"]["size"].text().and_then(scalars::size_bytes);
    let mut options = Vec::from_iter(
        size.filter(|size| *size > 0)
            .map(|size| format!("size={size}")),
    );
    let mode = &entry["tmpfs"]["mode"];
    let radix = if matches!(mode.value, YamlValue::Number(_)) {
        10
    } else {
        8
    };
    match mode
        .non_empty()
        .map(|text| u32::from_str_radix(text, radix))
    {
        None => {}
        Some(Ok(bits @ ..=0o7777)) => options.push(format!("mode={bits:o}")),
        Some(_) => cx.invalid(mode.span, "mode", "permissions in octal, such as `01777`"),
    }
    options.extend((entry["read_only"].flag() == Some(true)).then(|| "ro".to_owned()));
    options.join(",")
}
