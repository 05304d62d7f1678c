//! The root directories of sidecars: further containers that share the node's kernel and network.

use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};

use chaosrun_protocol::port::MARKER;
use chaosrun_protocol::setup::NodeSetup;

use crate::{mounts, report};

/// As many links as Linux follows.
const MAX_LINKS: u32 = 40;

pub fn roots(setup: &NodeSetup) -> impl Iterator<Item = &str> {
    setup
        .sidecars
        .iter()
        .filter_map(|(_, sidecar)| sidecar.root.as_deref())
}

/// Gives a sidecar the node's devices and the SDK's files.
pub fn mount_system(root: &str) -> io::Result<()> {
    let sdk = Path::new(MARKER).parent().unwrap_or(Path::new(mounts::RUN));
    for path in [Path::new("/dev"), Path::new("/sys"), sdk] {
        let target = resolve(Path::new(root), path);
        fs::create_dir_all(&target)?;
        rustix::mount::mount_bind_recursive(path, &target)?;
    }
    fs::create_dir_all(format!("{root}/proc"))?;
    mounts::share_directory(&resolve(Path::new(root), Path::new(mounts::TMP)))
}

/// Copies the files through which programs resolve names.
pub fn copy_names(root: &str) {
    for name in ["hosts", "hostname", "resolv.conf", "host.conf"] {
        let (from, to) = (format!("/etc/{name}"), format!("{root}/etc/{name}"));
        // It may be a link, which would lead out of the sidecar.
        let _ = fs::remove_file(&to);
        if !Path::new(&to).exists() {
            report::attempt(format_args!("write {to}"), fs::copy(from, &to));
        }
    }
}

/// The number of the sidecar that contains `path`, counted from 1, and the path with that sidecar's links
/// resolved. Other paths have the number 0.
pub fn locate(setup: &NodeSetup, path: &str) -> (usize, String) {
    let inside = |(index, root): (usize, &str)| {
        let resolved = resolve(Path::new(root), Path::new(path).strip_prefix(root).ok()?);
        Some((index + 1, resolved.to_string_lossy().into_owned()))
    };
    roots(setup)
        .enumerate()
        .find_map(inside)
        .unwrap_or((0, path.to_owned()))
}

/// Follows the links in `path` as a process with this root directory would.
pub fn resolve(root: &Path, path: &Path) -> PathBuf {
    let (mut place, mut rest, mut links) = (root.to_owned(), path.to_owned(), 0);
    loop {
        let mut parts = rest.components();
        let Some(part) = parts.next() else {
            return place;
        };
        let mut after = parts.as_path().to_owned();
        match part {
            Component::RootDir => root.clone_into(&mut place),
            Component::ParentDir if place != root => _ = place.pop(),
            Component::Normal(name) => match fs::read_link(place.join(name)) {
                Ok(target) if links < MAX_LINKS => (after, links) = (target.join(after), links + 1),
                _ => place.push(name),
            },
            _ => {}
        }
        rest = after;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_stay_inside_the_root() {
        let root =
            std::env::temp_dir().join(format!("chaosrun-init-sidecar-{}", std::process::id()));
        fs::create_dir_all(root.join("var")).unwrap();
        for (target, link) in [
            ("/run", "var/run"),
            ("../../../opt", "var/opt"),
            ("loop", "loop"),
        ] {
            std::os::unix::fs::symlink(target, root.join(link)).unwrap();
        }
        for (path, expected) in [
            ("/var/run/db", "run/db"),
            ("var/opt", "opt"),
            ("/loop/x", "loop/x"),
        ] {
            assert_eq!(resolve(&root, Path::new(path)), root.join(expected));
        }
        fs::remove_dir_all(root).unwrap();
    }
}
