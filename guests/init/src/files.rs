//! Per-node files from the node's configuration, whose text has placeholders expanded.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use chaosrun_protocol::node::File;

use crate::report;

/// A file on the overlay disk that names the upgrade whose files have been written.
const MARKER: &str = "files";

/// Writes the files. With a persistent root, whose overlay disk is mounted at `overlay`, files on
/// the root file system are written only at the first boot, so that programs' changes to them
/// survive. Booting another `upgrade` writes them again.
pub fn write_all(files: &[File], overlay: Option<&Path>, upgrade: &str) {
    let marker = overlay.map(|overlay| overlay.join(MARKER));
    let already_written = marker
        .as_ref()
        .is_some_and(|marker| fs::read(marker).is_ok_and(|name| name == upgrade.as_bytes()));
    for file in files {
        if !already_written || !is_on_root(Path::new(&file.path)) {
            report::attempt(format_args!("write {}", file.path), write(file));
        }
    }
    if let Some(marker) = marker.filter(|_| !already_written) {
        // A crash must not leave the marker without the files.
        rustix::fs::sync();
        report::attempt(
            "create the marker for written files",
            fs::write(marker, upgrade),
        );
    }
}

/// Whether a path is on the root file system rather than on a mount below it.
fn is_on_root(path: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|metadata| metadata.dev()).ok();
    let directory = path.ancestors().skip(1).find_map(device);
    directory == device(Path::new("/"))
}

fn write(file: &File) -> io::Result<()> {
    let path = Path::new(&file.path);
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory)?;
    }
    fs::write(path, &file.content)?;
    fs::set_permissions(path, fs::Permissions::from_mode(file.mode))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_have_their_directories_and_permissions() {
        let root = std::env::temp_dir().join(format!("chaosrun-init-files-{}", std::process::id()));
        let path = root.join("etc/app/node.toml");
        let file = File {
            path: path.to_string_lossy().into_owned(),
            mode: 0o600,
            content: "name = 'n1'".into(),
        };
        write(&file).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), file.content);
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        fs::remove_dir_all(root).unwrap();
    }
}
