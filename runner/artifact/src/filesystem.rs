//! Empty ext4 images for disks, formatted by the host's mke2fs or else by Debian's. The UUID, hash
//! seed, timestamps and features are fixed, so one version of mke2fs always produces the same
//! bytes.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cache::ProducedArtifact;
use crate::error::ArtifactError;
use crate::source::BuildContext;
use crate::sparse::SparseContent;
use crate::store::ArtifactStore;
use crate::{host_tools, process};

/// Replaces the host's /etc/mke2fs.conf.
const CONFIG: &str = "\
[defaults]
base_features = sparse_super,large_file,filetype,resize_inode,dir_index,ext_attr
default_mntopts = acl,user_xattr
enable_periodic_fsck = 0
blocksize = 4096
inode_size = 256
inode_ratio = 16384

[fs_types]
ext4 = {
features = has_journal,extent,huge_file,flex_bg,metadata_csum,64bit,dir_nlink,extra_isize
}
";

/// The file system's UUID, also used as the directory hash seed.
const UUID: &str = "63686161-6f73-4275-8e00-000000000001";

/// The creation time: 2026-01-01, in seconds of Unix time.
const TIME: &str = "1767225600";

/// The directories where Debian installs mke2fs, which are not in every user's `PATH`.
const SBIN_DIRS: &[&str] = &["/usr/sbin", "/sbin"];

/// An empty ext4 of this size in bytes.
///
/// # Errors
/// mke2fs cannot be fetched, or fails.
pub(super) fn ext4(store: &ArtifactStore, size_bytes: u64) -> Result<SparseContent, ArtifactError> {
    let program = Mke2fs::find(store)?;
    let mut hasher = blake3::Hasher::new();
    for part in ["ext4 2", CONFIG, UUID, TIME, &version(&program)?] {
        hasher.update(&(part.len() as u64).to_le_bytes());
        hasher.update(part.as_bytes());
    }
    let recipe = hasher.finalize().to_hex().to_string();
    let path = store.obtain(&format!("ext4-{size_bytes}"), &recipe, &|context| {
        format(&program, size_bytes, context)
    })?;
    let packed = fs::read(&path).map_err(ArtifactError::io("read", &path))?;
    Ok(SparseContent::from_bytes(packed.into()))
}

enum Mke2fs {
    Installed(PathBuf),
    /// The package tree that contains Debian's mke2fs.
    Fetched(PathBuf),
}

impl Mke2fs {
    fn find(store: &ArtifactStore) -> Result<Self, ArtifactError> {
        if process::is_installed("mke2fs") {
            return Ok(Self::Installed("mke2fs".into()));
        }
        let mut places = SBIN_DIRS
            .iter()
            .map(|place| Path::new(place).join("mke2fs"));
        match places.find(|path| path.is_file()) {
            Some(path) => Ok(Self::Installed(path)),
            None => host_tools::fetch(store, &["e2fsprogs"]).map(Self::Fetched),
        }
    }

    fn command(&self) -> Command {
        match self {
            Self::Installed(path) => process::command(path),
            Self::Fetched(tree) => process::command_in(tree, "usr/sbin/mke2fs"),
        }
    }
}

fn version(program: &Mke2fs) -> Result<String, ArtifactError> {
    let output = process::output(program.command().arg("-V"))
        .map_err(ArtifactError::io("run", Path::new("mke2fs")))?;
    Ok(String::from_utf8_lossy(&output.stderr).into_owned())
}

fn format(
    program: &Mke2fs,
    size_bytes: u64,
    context: &BuildContext<'_>,
) -> Result<ProducedArtifact, ArtifactError> {
    let config = context.scratch.join("mke2fs.conf");
    fs::write(&config, CONFIG).map_err(ArtifactError::io("write", &config))?;
    let file = context.scratch.join("image");
    fs::File::create(&file)
        .and_then(|image| image.set_len(size_bytes))
        .map_err(ArtifactError::io("write", &file))?;
    let settings =
        format!("hash_seed={UUID},lazy_itable_init=0,lazy_journal_init=0,nodiscard,root_owner=0:0");
    let mut command = program.command();
    command
        .env("MKE2FS_CONFIG", &config)
        .env("E2FSPROGS_FAKE_TIME", TIME)
        .env("SOURCE_DATE_EPOCH", TIME)
        .env("TZ", "UTC")
        .args([
            "-t", "ext4", "-q", "-F", "-m", "0", "-U", UUID, "-E", &settings,
        ])
        .arg(&file);
    process::run_logged("creating an ext4 file system", &mut command, context.log)?;
    let made = fs::File::open(&file).map_err(ArtifactError::io("open", &file))?;
    let packed =
        SparseContent::pack(&made, size_bytes).map_err(ArtifactError::io("read", &file))?;
    fs::write(&file, packed).map_err(ArtifactError::io("write", &file))?;
    Ok(ProducedArtifact {
        file,
        version: format!("{size_bytes} bytes"),
        tree: None,
    })
}

#[cfg(test)]
mod tests {
    use chaosrun_vmm::disk::DiskBacking;

    use super::*;

    #[test]
    fn a_file_system_is_the_same_each_time() {
        let (first, second) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let make = |root: &Path, size| ext4(&ArtifactStore::at(root, Vec::new()), size).unwrap();
        let image = make(first.path(), 16 << 20);
        // The superblock's magic number, at 1024 + 0x38.
        let mut magic = [0; 2];
        image.read(1080, &mut magic);
        assert_eq!(magic, [0x53, 0xef]);
        assert_eq!(image, make(second.path(), 16 << 20));
        assert_eq!(image, make(first.path(), 16 << 20));
        assert!(image != make(first.path(), 32 << 20));
        // Only the nonzero pages are stored.
        assert!(make(first.path(), 8 << 30).bytes().len() < 16 << 20);
    }

    #[test]
    fn debians_mke2fs_serves_a_host_that_has_none() {
        let user = ArtifactStore::open(crate::ArtifactProgress::Silent).unwrap();
        let fetched = Mke2fs::Fetched(host_tools::fetch(&user, &["e2fsprogs"]).unwrap());
        let root = tempfile::tempdir().unwrap();
        let store = ArtifactStore::at(root.path(), Vec::new());
        let make = |context: &BuildContext<'_>| format(&fetched, 16 << 20, context);
        let packed = fs::read(store.obtain("ext4", "recipe", &make).unwrap()).unwrap();
        let mut magic = [0; 2];
        SparseContent::from_bytes(packed.into()).read(1080, &mut magic);
        assert_eq!(magic, [0x53, 0xef]);
    }

    #[test]
    fn the_smallest_disk_has_a_file_system_too() {
        let root = tempfile::tempdir().unwrap();
        ext4(&ArtifactStore::at(root.path(), Vec::new()), 2 << 20).unwrap();
    }

    #[test]
    fn a_disk_that_is_too_small_is_mke2fss_error() {
        let root = tempfile::tempdir().unwrap();
        let error = ext4(&ArtifactStore::at(root.path(), Vec::new()), 4096).unwrap_err();
        assert!(matches!(error, ArtifactError::Build { .. }), "{error:?}");
    }
}
