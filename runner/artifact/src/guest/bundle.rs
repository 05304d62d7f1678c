//! The prebuilt guest programs in a packaged chaosrun, with which it needs no compiler for workloads or
//! released machine models.
//!
//! A bundle is a tar archive of zstd-compressed programs, in which equal programs are links. `.ci/package`
//! adds it to the executable as an ELF section, because `cargo binstall` installs no other file. The Nix
//! package has a directory of programs instead.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;

use chaosrun_vmm::model::MachineModel;
use object::read::elf::ElfFile64;
use object::{Endianness, Object, ObjectSection, ReadCache};

use super::init::{self, GUEST_TOOL, INIT_PROGRAM, VOIDSTAR};
use super::workload;
use crate::error::ArtifactError;
use crate::store::ArtifactStore;

const SECTION: &str = ".chaosrun.programs";
const COMPRESSION_LEVEL: i32 = 12;

/// Names a directory with programs such as `3/chaosrun-init`, by machine model.
const DIRECTORY: &str = "CHAOSRUN_PROGRAMS";

/// The executable `chaosrun-{program}` of a machine model from [`DIRECTORY`], or else the entry `name` of the
/// running executable's bundle.
///
/// # Errors
/// The file cannot be read, or the bundle is damaged.
pub(super) fn find(
    program: &str,
    model: u32,
    name: &str,
) -> Result<Option<Vec<u8>>, ArtifactError> {
    let directory = std::env::var_os(DIRECTORY).filter(|path| !path.is_empty());
    let file = directory.map(|it| Path::new(&it).join(format!("{model}/chaosrun-{program}")));
    match file.filter(|file| file.exists()) {
        Some(file) => fs::read(&file)
            .map(Some)
            .map_err(ArtifactError::io("read", &file)),
        None => find_in(Path::new("/proc/self/exe"), name),
    }
}

fn find_in(executable: &Path, name: &str) -> Result<Option<Vec<u8>>, ArtifactError> {
    let Some(bundle) = section(executable) else {
        return Ok(None);
    };
    let program = bundle.and_then(|bundle| extract(&bundle, name));
    program.map_err(ArtifactError::io("read the guest programs in", executable))
}

/// The bytes of an executable's bundle, or `None` if it has none or cannot be opened.
fn section(executable: &Path) -> Option<io::Result<Vec<u8>>> {
    let mut file = &File::open(executable).ok()?;
    let cache = ReadCache::new(file);
    let elf = ElfFile64::<Endianness, _>::parse(&cache).ok()?;
    let (offset, length) = elf.section_by_name(SECTION)?.file_range()?;
    let mut bundle = Vec::new();
    let read = file
        .seek(SeekFrom::Start(offset))
        .and_then(|_| file.take(length).read_to_end(&mut bundle));
    Some(read.map(|_| bundle))
}

fn extract(bundle: &[u8], name: &str) -> io::Result<Option<Vec<u8>>> {
    let mut earlier = BTreeMap::new();
    for entry in tar::Archive::new(bundle).entries()? {
        let entry = entry?;
        let content = match entry.link_name_bytes() {
            Some(target) => earlier.get(&*target).copied(),
            None => bundle
                .get(entry.raw_file_position() as usize..)
                .and_then(|rest| rest.get(..entry.size() as usize)),
        };
        let content = content.ok_or(io::ErrorKind::UnexpectedEof)?;
        if *entry.path_bytes() == *name.as_bytes() {
            return zstd::decode_all(content).map(Some);
        }
        earlier.insert(entry.path_bytes().into_owned(), content);
    }
    Ok(None)
}

/// Builds every program that a scenario of any machine model can need, and writes them as a bundle.
///
/// # Errors
/// A build fails, or the file cannot be written.
pub fn write_bundle(store: &ArtifactStore, path: &Path) -> Result<(), ArtifactError> {
    let mut programs = Vec::new();
    for model in 1..=MachineModel::NEWEST.number() {
        let sources = init::sources_of(model);
        for program in [&INIT_PROGRAM, &GUEST_TOOL, &VOIDSTAR] {
            if program.is_in(&sources) {
                // A program from other sources is needed even if it equals the embedded one.
                if let Cow::Owned(bytes) = init::for_model(store, program, model)? {
                    programs.push((program.name(model), bytes));
                }
            }
        }
    }
    // The models of one client share most of their dependencies, so they are built in a row.
    for build in workload::builds(MachineModel::NEWEST.number()) {
        for model in 1..=MachineModel::NEWEST.number() {
            if workload::builds(model).contains(&build) {
                programs.push((build.name(model), workload::obtain(store, build, model)?));
            }
        }
    }
    File::create(path)
        .and_then(|file| pack(&programs, file))
        .map_err(ArtifactError::io("write", path))
}

fn pack(programs: &[(String, Vec<u8>)], output: impl Write) -> io::Result<()> {
    let mut archive = tar::Builder::new(output);
    let mut names = BTreeMap::new();
    for (name, program) in programs {
        let mut header = tar::Header::new_gnu();
        let first = *names.entry(program).or_insert(name);
        if first == name {
            let mut encoder = zstd::Encoder::new(Vec::new(), COMPRESSION_LEVEL)?;
            encoder.include_checksum(true)?;
            encoder.write_all(program)?;
            let compressed = encoder.finish()?;
            header.set_size(compressed.len() as u64);
            archive.append_data(&mut header, name, &compressed[..])?;
        } else {
            header.set_entry_type(tar::EntryType::Link);
            header.set_size(0);
            archive.append_link(&mut header, name, first)?;
        }
    }
    archive.finish()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn sample() -> Vec<u8> {
        let programs = [("a", "one"), ("b", "two"), ("c", "one")];
        let mut bundle = Vec::new();
        pack(&programs.map(|(a, b)| (a.into(), b.into())), &mut bundle).unwrap();
        bundle
    }

    #[test]
    fn programs_are_found_in_the_section_that_objcopy_adds() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("plain"), crate::guest::INIT).unwrap();
        fs::write(dir.path().join("bundle"), sample()).unwrap();
        let mut objcopy = Command::new("objcopy");
        objcopy.args([
            &format!("--add-section={SECTION}=bundle"),
            "plain",
            "packaged",
        ]);
        assert!(objcopy.current_dir(&dir).status().unwrap().success());
        let find = |file, name| find_in(&dir.path().join(file), name).unwrap();
        assert_eq!(find("packaged", "b").unwrap(), b"two");
        assert_eq!(find("packaged", "c").unwrap(), b"one");
        assert_eq!([find("packaged", "d"), find("plain", "a")], [None, None]);
    }

    #[test]
    fn a_damaged_program_is_an_error() {
        let mut bundle = sample();
        let at = bundle.windows(3).position(|text| text == b"two").unwrap();
        assert!(extract(&bundle[..at], "b").is_err());
        bundle[at] = b'T';
        assert!(extract(&bundle, "b").is_err());
    }
}
