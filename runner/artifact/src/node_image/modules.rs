//! Selection of a node's kernel modules, in dependency order.
//!
//! Packages do not contain `modules.dep`, which depmod generates at installation. So the
//! dependencies are read from each module's `.modinfo` section.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use chaosrun_language::plan::model::KernelSpec;
use object::LittleEndian;
use object::elf::FileHeader64;
use object::read::elf::{FileHeader, SectionHeader};

use crate::error::ArtifactError;
use crate::store::ArtifactStore;

/// The largest module that is read, in bytes after decompression.
const SIZE_LIMIT: u64 = 64 << 20;

/// The file extensions of modules. Newer Debian kernels compress them.
const EXTENSIONS: &[&str] = &[".ko", ".ko.xz", ".ko.zst", ".ko.gz"];

/// A module ready to be added to an initrd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KernelModule {
    /// The module's name, with `-` replaced by `_`.
    pub name: String,
    /// The ELF file, uncompressed.
    pub content: Vec<u8>,
}

/// All modules of a kernel.
#[derive(Debug)]
pub(super) struct ModuleIndex {
    /// The path of each module, by name.
    files: BTreeMap<String, PathBuf>,
    /// The modules that are built into the kernel.
    built_in: BTreeSet<String>,
    /// The directory, for messages.
    directory: PathBuf,
}

impl ModuleIndex {
    /// Lists the modules below `lib/modules/<version>` of a tree with exactly one version.
    ///
    /// # Errors
    /// A directory cannot be read.
    pub(super) fn open(tree: &Path) -> Result<Self, ArtifactError> {
        let mut modules = Self {
            files: BTreeMap::new(),
            built_in: BTreeSet::new(),
            directory: tree.join("lib/modules"),
        };
        let mut pending = vec![modules.directory.clone()];
        while let Some(directory) = pending.pop() {
            let failed = || ArtifactError::io("read", &directory);
            for entry in fs::read_dir(&directory).map_err(failed())? {
                let entry = entry.map_err(failed())?;
                let name = entry.file_name().to_string_lossy().into_owned();
                let path = entry.path();
                // Do not follow symbolic links: some, such as `build`, lead out of the tree.
                if entry.file_type().map_err(failed())?.is_dir() {
                    pending.push(path);
                } else if name == "modules.builtin" {
                    let text =
                        fs::read_to_string(&path).map_err(ArtifactError::io("read", &path))?;
                    modules
                        .built_in
                        .extend(text.lines().filter_map(module_name));
                } else if let Some(module) = module_name(&name) {
                    modules.files.insert(module, path);
                }
            }
        }
        Ok(modules)
    }

    /// Whether all of the named modules exist as files or are built in.
    pub(super) fn has(&self, names: &[&str]) -> bool {
        let has = |name: &&str| self.built_in.contains(*name) || self.files.contains_key(*name);
        names.iter().all(has)
    }

    /// The wanted modules and their dependencies, in topological order. Built-in modules are
    /// skipped.
    ///
    /// # Errors
    /// A module is missing, cannot be read, or is damaged.
    pub(super) fn in_order(&self, wanted: &[&str]) -> Result<Vec<KernelModule>, ArtifactError> {
        let mut order = Vec::new();
        let mut seen = BTreeSet::new();
        // Depth-first search. The first visit pushes a module's dependencies, and the last emits
        // the module.
        let mut pending: Vec<ModuleVisit> = wanted
            .iter()
            .rev()
            .map(|n| ModuleVisit::First(normalize_name(n)))
            .collect();
        while let Some(visit) = pending.pop() {
            let name = match visit {
                ModuleVisit::Last(module) => {
                    order.push(module);
                    continue;
                }
                ModuleVisit::First(name) => name,
            };
            if self.built_in.contains(&name) || !seen.insert(name.clone()) {
                continue;
            }
            let module = self.load(&name)?;
            let depends = depends(&module.content).ok_or_else(|| self.damaged(&name))?;
            pending.push(ModuleVisit::Last(module));
            pending.extend(depends.into_iter().rev().map(ModuleVisit::First));
        }
        Ok(order)
    }

    fn load(&self, name: &str) -> Result<KernelModule, ArtifactError> {
        let path = self
            .files
            .get(name)
            .ok_or_else(|| ArtifactError::NoModule {
                module: name.to_owned(),
                directory: self.directory.clone(),
            })?;
        let content = read(path).map_err(ArtifactError::io("read", path))?;
        Ok(KernelModule {
            name: name.to_owned(),
            content,
        })
    }

    fn damaged(&self, name: &str) -> ArtifactError {
        let path = self.files.get(name).unwrap_or(&self.directory);
        ArtifactError::io("understand", path)(std::io::Error::other(
            "not a 64-bit ELF file with a .modinfo section",
        ))
    }
}

/// The ELF file of one module of a cached kernel, without its dependencies.
#[must_use]
pub fn kernel_module(store: &ArtifactStore, kernel: &KernelSpec, name: &str) -> Option<Vec<u8>> {
    let tree = store
        .cached_kernel(&kernel.artifact(), kernel.image.hash())?
        .modules?;
    Some(ModuleIndex::open(&tree).ok()?.load(name).ok()?.content)
}

/// An entry on the stack of the depth-first search.
enum ModuleVisit {
    /// The module has yet to be loaded and its dependencies pushed.
    First(String),
    /// All dependencies of the module have been emitted.
    Last(KernelModule),
}

fn normalize_name(name: &str) -> String {
    name.replace('-', "_")
}

/// The module name for a file name or path, or `None` if it has no module extension.
fn module_name(path: &str) -> Option<String> {
    let file = path.rsplit('/').next()?;
    let stem = EXTENSIONS.iter().find_map(|end| file.strip_suffix(end))?;
    Some(normalize_name(stem))
}

fn read(path: &Path) -> std::io::Result<Vec<u8>> {
    let file = fs::File::open(path)?;
    let mut reader: Box<dyn Read> = match path.extension().and_then(|e| e.to_str()) {
        Some("xz") => Box::new(liblzma::read::XzDecoder::new(file)),
        Some("zst") => Box::new(zstd::Decoder::new(file)?),
        Some("gz") => Box::new(flate2::read::GzDecoder::new(file)),
        _ => Box::new(file),
    };
    let mut content = Vec::new();
    let length = reader
        .by_ref()
        .take(SIZE_LIMIT + 1)
        .read_to_end(&mut content)?;
    if length as u64 > SIZE_LIMIT {
        return Err(std::io::Error::other("the module is too large"));
    }
    Ok(content)
}

/// The modules in `depends=` of the `.modinfo` section, which is a list of NUL-terminated
/// `key=value` strings. `None` if the file is not an ELF-64 module.
fn depends(elf: &[u8]) -> Option<Vec<String>> {
    let section = modinfo(elf)?;
    let value = section
        .split(|&byte| byte == 0)
        .find_map(|entry| entry.strip_prefix(b"depends="))?;
    let names = std::str::from_utf8(value).ok()?.split(',');
    Some(
        names
            .filter(|n| !n.is_empty())
            .map(normalize_name)
            .collect(),
    )
}

fn modinfo(elf: &[u8]) -> Option<&[u8]> {
    let header = FileHeader64::<LittleEndian>::parse(elf).ok()?;
    let sections = header.sections(LittleEndian, elf).ok()?;
    let (_, section) = sections.section_by_name(LittleEndian, b".modinfo")?;
    section.data(LittleEndian, elf).ok()
}

#[cfg(test)]
mod tests {
    use chaosrun_test_support::write_file;

    use super::*;

    /// An ELF file with only a section `.modinfo`.
    fn elf(depends: &str) -> Vec<u8> {
        let info = format!("license=GPL\0depends={depends}\0name=x\0");
        let names = b"\0.modinfo\0";
        let mut file = b"\x7fELF\x02\x01\x01".to_vec();
        file.resize(64, 0);
        let info_at = file.len();
        file.extend(info.bytes());
        let names_at = file.len();
        file.extend(names);
        let table = file.len() as u64;
        file[0x28..0x30].copy_from_slice(&table.to_le_bytes());
        file[0x3a] = 64;
        file[0x3c] = 2;
        file[0x3e] = 1;
        for (name, offset, length) in [(1u32, info_at, info.len()), (0, names_at, names.len())] {
            let mut header = [0u8; 64];
            header[..4].copy_from_slice(&name.to_le_bytes());
            header[0x18..0x20].copy_from_slice(&(offset as u64).to_le_bytes());
            header[0x20..0x28].copy_from_slice(&(length as u64).to_le_bytes());
            file.extend(header);
        }
        file
    }

    fn tree(modules: &[(&str, &str)], built_in: &str) -> tempfile::TempDir {
        let tree = tempfile::tempdir().unwrap();
        let root = tree.path().join("lib/modules/6.1");
        for (path, depends) in modules {
            write_file(root.join("kernel").join(path), elf(depends));
        }
        fs::create_dir_all(&root).unwrap();
        fs::write(root.join("modules.builtin"), built_in).unwrap();
        tree
    }

    fn names(modules: &[KernelModule]) -> Vec<&str> {
        modules.iter().map(|m| m.name.as_str()).collect()
    }

    #[test]
    fn modules_come_after_what_they_depend_on() {
        let tree = tree(
            &[
                ("net/virtio-net.ko", "virtio,net_failover"),
                ("net/net_failover.ko", "failover"),
                ("net/failover.ko", ""),
                ("virtio.ko", "virtio_ring"),
                ("virtio_ring.ko", ""),
            ],
            "",
        );
        let modules = ModuleIndex::open(tree.path()).unwrap();
        let order = modules.in_order(&["virtio_net", "virtio"]).unwrap();
        assert_eq!(
            names(&order),
            [
                "virtio_ring",
                "virtio",
                "failover",
                "net_failover",
                "virtio_net"
            ]
        );
    }

    #[test]
    fn modules_that_are_part_of_the_kernel_are_not_loaded() {
        let tree = tree(&[("a.ko", "ext4")], "kernel/fs/ext4/ext4.ko\n");
        let modules = ModuleIndex::open(tree.path()).unwrap();
        assert_eq!(names(&modules.in_order(&["ext4", "a"]).unwrap()), ["a"]);
    }

    #[test]
    fn modules_that_depend_on_each_other_do_not_hang() {
        let tree = tree(&[("a.ko", "b"), ("b.ko", "a")], "");
        let modules = ModuleIndex::open(tree.path()).unwrap();
        assert_eq!(modules.in_order(&["a"]).unwrap().len(), 2);
    }

    #[test]
    fn a_missing_module_is_named() {
        let tree = tree(&[("a.ko", "gone")], "");
        let error = ModuleIndex::open(tree.path()).unwrap().in_order(&["a"]);
        assert!(
            matches!(&error, Err(ArtifactError::NoModule { module, .. }) if module == "gone"),
            "{error:?}"
        );
    }

    #[test]
    fn a_damaged_module_is_an_error() {
        let good = elf("a");
        assert_eq!(depends(&good), Some(vec!["a".to_owned()]));
        for length in 0..good.len() {
            let cut = depends(&good[..length]);
            // The end of the last header is not needed.
            assert!(cut.is_none() || length > good.len() - 64, "{length}");
        }
        for at in 0x28..0x40 {
            let mut bad = good.clone();
            bad[at] = 0xff;
            let _ = depends(&bad);
        }
    }

    #[test]
    fn compressed_modules_are_decompressed() {
        let tree = tree(&[], "");
        let root = tree.path().join("lib/modules/6.1");
        fs::write(
            root.join("a.ko.zst"),
            zstd::encode_all(&elf("")[..], 1).unwrap(),
        )
        .unwrap();
        let mut xz = liblzma::read::XzEncoder::new(std::io::Cursor::new(elf("a")), 1);
        let mut packed = Vec::new();
        xz.read_to_end(&mut packed).unwrap();
        fs::write(root.join("b.ko.xz"), packed).unwrap();
        let mut gz =
            flate2::read::GzEncoder::new(std::io::Cursor::new(elf("b")), Default::default());
        let mut packed = Vec::new();
        gz.read_to_end(&mut packed).unwrap();
        fs::write(root.join("c.ko.gz"), packed).unwrap();
        let order = ModuleIndex::open(tree.path())
            .unwrap()
            .in_order(&["c"])
            .unwrap();
        assert_eq!(names(&order), ["a", "b", "c"]);
        assert_eq!(order[0].content, elf(""));
    }
}
