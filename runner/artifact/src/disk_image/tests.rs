//! Tests of disk image hashes, the hash cache, and the detection of changes.

use std::fs::{self, File, FileTimes};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use chaosrun_vmm::disk::DiskBacking;

use super::hash_cache;
use super::*;
use crate::ArtifactError;

/// A size that is large enough for the hash cache and not a multiple of the block size.
const SIZE: u64 = (9 << 20) + 512;

/// A temporary directory, and a sparse image in it with a few nonzero bytes.
fn image() -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("image");
    let file = File::create(&path).unwrap();
    file.set_len(SIZE).unwrap();
    for at in [3, (1 << 20) - 1, 5 << 20, SIZE - 1] {
        file.write_all_at(b"x", at).unwrap();
    }
    (dir, path)
}

fn hash(dir: &Path, path: &Path) -> String {
    hash_cache::open(
        path,
        Some(&dir.join("known")),
        hash_cache::HashMethod::Blocks,
    )
    .unwrap()
    .2
}

fn entries(dir: &Path) -> usize {
    fs::read_dir(dir.join("known")).map_or(0, Iterator::count)
}

/// Backdates a file's mtime. That updates its ctime, so this waits until the ctime is old enough
/// too.
fn wait_until_old(path: &Path) {
    let past = SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000);
    let file = File::options().write(true).open(path).unwrap();
    file.set_times(FileTimes::new().set_modified(past)).unwrap();
    let touched = file.metadata().unwrap().ctime();
    let dir = path.parent().unwrap();
    while tempfile::tempfile_in(dir)
        .unwrap()
        .metadata()
        .unwrap()
        .mtime()
        < touched + 4
    {
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn a_hole_and_zeros_are_the_same_content() {
    let (dir, path) = image();
    let full = dir.path().join("full");
    fs::write(&full, fs::read(&path).unwrap()).unwrap();
    let wanted = hash(dir.path(), &path);
    assert_eq!(hash(dir.path(), &full), wanted);
    // Every byte and the length affect the hash.
    let file = File::options().write(true).open(&full).unwrap();
    for at in [0, 4 << 20, SIZE - 512] {
        file.write_all_at(b"y", at).unwrap();
        assert_ne!(hash(dir.path(), &full), wanted, "{at}");
        file.write_all_at(&[0], at).unwrap();
    }
    assert_eq!(hash(dir.path(), &full), wanted);
    file.set_len(SIZE + 512).unwrap();
    assert_ne!(hash(dir.path(), &full), wanted);
}

#[test]
fn a_block_that_moves_is_another_content() {
    let (dir, path) = image();
    let before = hash(dir.path(), &path);
    let file = File::options().write(true).open(&path).unwrap();
    file.write_all_at(&[0], 5 << 20).unwrap();
    file.write_all_at(b"x", 6 << 20).unwrap();
    assert_ne!(hash(dir.path(), &path), before);
}

#[test]
fn a_sparse_terabyte_is_hashed_at_once_and_has_its_content() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("huge");
    let file = File::create(&path).unwrap();
    file.set_len(1 << 40).unwrap();
    file.write_all_at(b"far away", 700 << 30).unwrap();
    let known = dir.path().join("known");
    let image = DiskFile::open(&path, &hash(dir.path(), &path), &known).unwrap();
    let mut bytes = [1; 16];
    image.read(700 << 30, &mut bytes);
    assert_eq!(&bytes, b"far away\0\0\0\0\0\0\0\0");
    image.read((1 << 40) - 8, &mut bytes);
    assert_eq!(bytes, [0; 16]);
    assert_eq!(image.len(), 1 << 40);
    image.verify().unwrap();
    assert!(
        fs::metadata(&path).unwrap().blocks() < 1024,
        "it stays sparse"
    );
}

#[test]
fn an_old_file_is_hashed_once() {
    let (dir, path) = image();
    wait_until_old(&path);
    let first = hash(dir.path(), &path);
    assert_eq!(entries(dir.path()), 1);
    // Forge the entry to show that the next call returns the cached hash.
    let entry = fs::read_dir(dir.path().join("known"))
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    let other = blake3::hash(b"other").to_hex().to_string();
    let text = fs::read_to_string(&entry).unwrap();
    let checksum = |hash: &str| blake3::hash(hash.as_bytes()).to_hex().to_string();
    let damaged = text.replace(&first, &other);
    fs::write(
        &entry,
        damaged.replace(&checksum(&first), &checksum(&other)),
    )
    .unwrap();
    assert_eq!(hash(dir.path(), &path), other);
    // A damaged entry is ignored.
    fs::write(&entry, damaged).unwrap();
    assert_eq!(hash(dir.path(), &path), first);
    fs::write(&entry, "{").unwrap();
    assert_eq!(hash(dir.path(), &path), first);
}

#[test]
fn whatever_changes_a_file_makes_it_be_hashed_again() {
    let (dir, path) = image();
    wait_until_old(&path);
    let before = hash(dir.path(), &path);
    let times = fs::metadata(&path).unwrap();
    // An in-place write with the mtime restored, as `cp -p` does: only the ctime differs.
    let file = File::options().write(true).open(&path).unwrap();
    file.write_all_at(b"y", 3).unwrap();
    file.set_times(FileTimes::new().set_modified(times.modified().unwrap()))
        .unwrap();
    let after = hash(dir.path(), &path);
    assert_ne!(after, before);
    // Another file at the same path, with the same size and mtime.
    let other = dir.path().join("other");
    fs::write(&other, vec![9; SIZE as usize]).unwrap();
    File::options()
        .write(true)
        .open(&other)
        .unwrap()
        .set_times(FileTimes::new().set_modified(times.modified().unwrap()))
        .unwrap();
    fs::rename(&other, &path).unwrap();
    assert_ne!(hash(dir.path(), &path), before);
    assert_ne!(hash(dir.path(), &path), after);
}

#[test]
fn objects_of_the_cache_are_remembered_at_once() {
    let (dir, path) = image();
    let object = dir.path().join("objects").join("image");
    fs::create_dir(object.parent().unwrap()).unwrap();
    fs::rename(&path, &object).unwrap();
    hash(dir.path(), &object);
    assert_eq!(entries(dir.path()), 1, "by blocks");
    let known = dir.path().join("known");
    let told = blake3::hash(b"told").to_hex().to_string();
    hash_cache::remember_object(&object, &known, &told);
    let (hash, _) = hash_cached(&object, Some(&known), HashMethod::Bytes).unwrap();
    assert_eq!(hash, told, "the object is not hashed again");
}

#[test]
fn a_file_that_was_touched_just_now_is_not_remembered() {
    let (dir, path) = image();
    hash(dir.path(), &path);
    assert_eq!(entries(dir.path()), 0);
    // Nor is a file with an mtime in the future.
    let future = SystemTime::UNIX_EPOCH + Duration::from_secs(1 << 34);
    let file = File::options().write(true).open(&path).unwrap();
    file.set_times(FileTimes::new().set_modified(future))
        .unwrap();
    hash(dir.path(), &path);
    assert_eq!(entries(dir.path()), 0);
}

fn opened(dir: &Path, path: &Path) -> DiskFile {
    DiskFile::open(path, &hash(dir, path), &dir.join("known")).unwrap()
}

#[test]
fn another_content_than_the_plans_is_refused() {
    let (dir, path) = image();
    let refused = DiskFile::open(&path, "0", &dir.path().join("known"));
    assert!(
        matches!(refused, Err(ArtifactError::Changed { .. })),
        "{refused:?}"
    );
}

#[test]
fn a_file_that_changes_while_it_is_in_use_is_noticed() {
    let (dir, path) = image();
    let image = opened(dir.path(), &path);
    image.verify().unwrap();
    let file = File::options().write(true).open(&path).unwrap();
    file.write_all_at(b"y", 3).unwrap();
    let noticed = image.verify();
    assert!(
        matches!(noticed, Err(ArtifactError::Changed { .. })),
        "{noticed:?}"
    );
}

#[test]
fn a_file_that_is_cut_while_it_is_in_use_gives_zeros_and_an_error() {
    let (dir, path) = image();
    let image = opened(dir.path(), &path);
    let file = File::options().write(true).open(&path).unwrap();
    file.set_len(1 << 20).unwrap();
    let mut bytes = [1; 512];
    image.read(5 << 20, &mut bytes);
    assert_eq!(bytes, [0; 512]);
    file.set_len(SIZE).unwrap();
    let noticed = image.verify().unwrap_err();
    assert!(matches!(noticed, ArtifactError::Io { .. }), "{noticed:?}");
}

#[test]
fn another_name_or_permission_is_no_change_and_neither_is_a_new_file_in_its_place() {
    let (dir, path) = image();
    let image = opened(dir.path(), &path);
    fs::hard_link(&path, dir.path().join("again")).unwrap();
    image.verify().unwrap();
    let other = dir.path().join("other");
    fs::write(&other, "other").unwrap();
    fs::rename(&other, &path).unwrap();
    image.verify().unwrap();
    let mut bytes = [0; 1];
    image.read(5 << 20, &mut bytes);
    assert_eq!(&bytes, b"x");
    // With the mtime restored, the change is found by hashing again.
    let again = File::options()
        .write(true)
        .open(dir.path().join("again"))
        .unwrap();
    let modified = again.metadata().unwrap().modified().unwrap();
    again.write_all_at(b"y", 3).unwrap();
    again
        .set_times(FileTimes::new().set_modified(modified))
        .unwrap();
    let noticed = image.verify();
    assert!(
        matches!(noticed, Err(ArtifactError::Changed { .. })),
        "{noticed:?}"
    );
}
