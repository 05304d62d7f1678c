//! Reads a service's mounts, and finds out where each one comes from.

use std::collections::BTreeMap;
use std::path::Path;

use super::ServiceMount;
use crate::context::{ComposeContext, clean, clip};
use crate::scalars;
use crate::yaml::{Yaml, YamlValue};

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
pub(super) enum MountOrigin<'a> {
    Anonymous,
    Volume(&'a str),
    Directory { path: &'a Path, exists: bool },
    File(&'a Path),
    Content(String),
    Tmpfs { options: String },
}

pub(super) fn mount_entries(service: &Yaml) -> impl Iterator<Item = (&'static str, &Yaml)> {
    let keys = ["configs", "secrets", "tmpfs", "volumes"].into_iter();
    keys.flat_map(|key| service[key].items().iter().map(move |entry| (key, entry)))
}

pub(super) fn service_mounts<'a>(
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
