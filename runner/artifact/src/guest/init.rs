//! The init, `chaosrun-guest` and `libvoidstar.so` of each machine model.
//!
//! Each model's init speaks that model's protocol, and recordings that do not embed their init need
//! the same bytes again. So the sources of each released init are archived (`.ci/release`), and
//! built on demand once the built-in init has changed.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read};
use std::path::Path;

use super::recipe::{CargoRecipe, GUEST_PROFILE, VOIDSTAR_FILE, configure_voidstar};
use super::{INIT, bundle, sources};
use crate::cache::ProducedArtifact;
use crate::error::ArtifactError;
use crate::process;
use crate::source::BuildContext;
use crate::store::ArtifactStore;

/// The sources of the embedded programs, by their paths in the workspace.
const SOURCES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/init.rs"));

/// A program that chaosrun itself adds to nodes.
pub(crate) struct BuiltinProgram {
    /// The name of the executable, without the prefix `chaosrun-`.
    name: &'static str,
    /// The package's directory in the workspace.
    package: &'static str,
    /// The executable that was built from [`SOURCES`].
    pub embedded: &'static [u8],
}

pub(crate) static INIT_PROGRAM: BuiltinProgram = BuiltinProgram {
    name: "init",
    package: "guests/init",
    embedded: INIT,
};

/// Exists only in models with `ModelRule::SeparateGuestTool`.
pub(crate) static GUEST_TOOL: BuiltinProgram = BuiltinProgram {
    name: "guest",
    package: "guests/tools",
    embedded: include_bytes!(concat!(env!("OUT_DIR"), "/chaosrun-guest")),
};

/// The library that Antithesis's SDKs load. Model 1 does not have it.
pub(crate) static VOIDSTAR: BuiltinProgram = BuiltinProgram {
    name: "voidstar",
    package: "sdk/voidstar",
    embedded: include_bytes!(concat!(env!("OUT_DIR"), "/libvoidstar.so")),
};

/// The archived sources of a released model's programs.
fn archive(model: u32) -> Option<&'static [u8]> {
    const ARCHIVES: &[&[u8]] = include!(concat!(env!("OUT_DIR"), "/released.rs"));
    ARCHIVES.get((model as usize).checked_sub(1)?).copied()
}

impl BuiltinProgram {
    /// The program's name in the cache and in a bundle.
    pub(super) fn name(&self, model: u32) -> String {
        format!("{}-model-{model}", self.name)
    }

    /// Whether these sources include the program.
    pub(super) fn is_in(&self, files: &BTreeMap<String, String>) -> bool {
        let directory = format!("{}/src/", self.package);
        files.keys().any(|path| path.starts_with(&directory))
    }
}

/// A program's executable for a machine model.
///
/// # Errors
/// An archived program has to be built, and cargo is missing or fails.
pub(crate) fn for_model(
    store: &ArtifactStore,
    program: &BuiltinProgram,
    model: u32,
) -> Result<Cow<'static, [u8]>, ArtifactError> {
    let Some(archive) = archive(model) else {
        return Ok(program.embedded.into());
    };
    let files = unpack(archive).expect("a test reads the archives");
    if same_sources(&files, SOURCES) {
        return Ok(program.embedded.into());
    }
    let bytes = match bundle::find(program.name, model, &program.name(model))? {
        Some(bundled) => bundled,
        None => from_archive(store, program, model, archive)?,
    };
    Ok(bytes.into())
}

/// The executables of a model's init, guest tool and library, for tests that depend on their bytes.
///
/// # Errors
/// An archived program has to be built, and cargo is missing or fails.
pub fn builtin_programs(store: &ArtifactStore, model: u32) -> Result<Vec<Vec<u8>>, ArtifactError> {
    let sources = sources_of(model);
    [&INIT_PROGRAM, &GUEST_TOOL, &VOIDSTAR]
        .into_iter()
        .filter(|program| program.is_in(&sources))
        .map(|program| Ok(for_model(store, program, model)?.into_owned()))
        .collect()
}

/// Builds a released model's program, unless the cache has it.
fn from_archive(
    store: &ArtifactStore,
    program: &BuiltinProgram,
    model: u32,
    archive: &[u8],
) -> Result<Vec<u8>, ArtifactError> {
    let recipe = blake3::hash(archive).to_hex();
    let path = store.obtain(&program.name(model), &recipe, &|context| {
        build(program, &sources_of(model), model, context)
    })?;
    fs::read(&path).map_err(ArtifactError::io("read", &path))
}

/// The sources of a machine model's guest programs and SDKs.
pub(crate) fn sources_of(model: u32) -> BTreeMap<String, String> {
    match archive(model) {
        Some(archive) => unpack(archive).expect("a test reads the archives"),
        None => SOURCES
            .iter()
            .map(|&(path, text)| (path.to_owned(), text.to_owned()))
            .collect(),
    }
}

pub(super) fn require_cargo(what: &str) -> Result<(), ArtifactError> {
    match process::is_installed("cargo") {
        true => Ok(()),
        false => Err(ArtifactError::MissingTools {
            step: what.to_owned(),
            missing: vec!["`cargo`".to_owned()],
            packages: vec!["rustup".to_owned()],
        }),
    }
}

/// Writes `files` below `root`. Unchanged files keep their times, so that cargo does not rebuild them.
pub(super) fn write_sources(
    root: &Path,
    files: &BTreeMap<String, String>,
) -> Result<(), ArtifactError> {
    for (name, text) in files {
        let path = root.join(name);
        if !fs::read(&path).is_ok_and(|old| old == text.as_bytes()) {
            fs::create_dir_all(path.parent().unwrap_or(root))
                .and_then(|()| fs::write(&path, text))
                .map_err(ArtifactError::io("write", &path))?;
        }
    }
    Ok(())
}

fn unpack(archive: &[u8]) -> io::Result<BTreeMap<String, String>> {
    let mut files = BTreeMap::new();
    for entry in tar::Archive::new(zstd::Decoder::new(archive)?).entries()? {
        let mut entry = entry?;
        if entry.header().entry_type().is_file() {
            let path = entry.path()?.to_string_lossy().into_owned();
            let mut text = String::new();
            entry.read_to_string(&mut text)?;
            files.insert(path.trim_start_matches("./").to_owned(), text);
        }
    }
    Ok(files)
}

/// The profile that is equivalent to `release` in the archives that have no guest profile.
const FIRST_GUEST_PROFILE: &str = r#"
inherits = "dev"
opt-level = 3
debug = false
debug-assertions = false
overflow-checks = false
incremental = false
lto = "off"
package.chaosrun-protocol.codegen-units = 1
package.chaosrun-raft.codegen-units = 1
package.chaosrun-sdk.codegen-units = 1
package.crc32c.codegen-units = 1
package.mio.codegen-units = 1
"#;

/// The parts of a workspace manifest that affect the packages in `lock`. The rest only concerns the host.
fn guest_settings(manifest: &str, lock: &str) -> Vec<Option<toml::Value>> {
    let parse = |text: &str| text.parse().ok().map(toml::Value::Table);
    let manifest = parse(manifest);
    let get = |keys: &[&str]| {
        let value = keys.iter().try_fold(manifest.as_ref()?, toml::Value::get);
        value.cloned()
    };
    let profile = get(&["profile", GUEST_PROFILE]).or_else(|| parse(FIRST_GUEST_PROFILE));
    let packages = lock.lines().filter_map(|line| line.strip_prefix("name = "));
    let dependencies =
        packages.map(|name| get(&["workspace", "dependencies", name.trim_matches('"')]));
    dependencies
        .chain([profile, get(&["workspace", "package"])])
        .collect()
}

/// Whether `current` has the archived files, and the archived versions of all dependencies.
fn same_sources(archived: &BTreeMap<String, String>, current: &[(&str, &str)]) -> bool {
    let locked = |lock: &str| -> BTreeSet<String> {
        let checksums = lock.lines().filter(|line| line.starts_with("checksum"));
        checksums.map(str::to_owned).collect()
    };
    let lock = archived.get("Cargo.lock").map_or("", String::as_str);
    archived.iter().all(|(path, text)| {
        let now = current.iter().find(|(own, _)| own == path);
        now.is_some_and(|(_, now)| match path.as_str() {
            "Cargo.toml" => guest_settings(text, lock) == guest_settings(now, lock),
            "Cargo.lock" => locked(text).is_subset(&locked(now)),
            _ if path.starts_with("guests/workload/") || path.starts_with("sdk/helpers/") => true,
            _ => text == now,
        })
    })
}

fn build(
    program: &BuiltinProgram,
    files: &BTreeMap<String, String>,
    model: u32,
    context: &BuildContext<'_>,
) -> Result<ProducedArtifact, ArtifactError> {
    let bin = format!("chaosrun-{}", program.name);
    let what = format!("building {bin} for machine model {model}");
    require_cargo(&what)?;
    let root = context.scratch.join("sources");
    write_sources(&root, files)?;
    let (mut command, file);
    if program.name == VOIDSTAR.name {
        command = process::command("rustc");
        configure_voidstar(&mut command, &root, Path::new("."));
        file = root.join(VOIDSTAR_FILE);
    } else {
        let recipe = CargoRecipe {
            package_dir: &root.join(program.package),
            root: &root,
            bin: &bin,
            profile: sources::profile(&root),
            target: &context.scratch.join("target"),
            symbols: false,
            extra_flags: &[],
        };
        command = process::command("cargo");
        recipe.configure(&mut command);
        command.arg("--locked");
        file = recipe.executable();
    }
    let _step = context.progress.spinner(&what);
    process::run_logged(&what, &mut command, context.log)?;
    Ok(ProducedArtifact {
        file,
        version: format!("model {model}"),
        tree: None,
    })
}

#[cfg(test)]
mod tests {
    use chaosrun_vmm::model::MachineModel;

    use super::*;
    use crate::progress::ArtifactProgress;

    #[test]
    #[ignore = "builds the programs of every release"]
    fn released_models_get_the_programs_that_their_archives_build() {
        let store = ArtifactStore::open(ArtifactProgress::Silent).unwrap();
        for model in (1..).take_while(|model| archive(*model).is_some()) {
            let programs = [&INIT_PROGRAM, &GUEST_TOOL, &VOIDSTAR].into_iter();
            for program in programs.filter(|program| program.is_in(&sources_of(model))) {
                let built = from_archive(&store, program, model, archive(model).unwrap());
                let used = for_model(&store, program, model).unwrap();
                assert!(*used == built.unwrap(), "{}", program.name(model));
            }
        }
    }

    #[test]
    fn exactly_the_released_models_have_an_archived_init() {
        for number in 1..=MachineModel::NEWEST.number() {
            let files = archive(number).map(|archive| unpack(archive).unwrap());
            let whole = files.is_some_and(|files| files.contains_key("guests/init/src/main.rs"));
            let model = MachineModel::try_from(number).unwrap();
            assert_eq!(whole, model.is_released(), "model {model}");
        }
    }

    /// Nix needs the lock files before it can unpack an archive.
    #[test]
    fn the_lock_files_of_each_archive_are_beside_it() {
        let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../guests/init/released");
        for model in (1..).take_while(|model| archive(*model).is_some()) {
            let mut files = sources_of(model);
            for (suffix, lock) in [
                ("", "Cargo.lock"),
                ("-workload", "guests/workload/Cargo.lock"),
            ] {
                let copy = released.join(format!("model-{model}{suffix}.lock"));
                assert!(
                    fs::read_to_string(&copy).ok() == files.remove(lock),
                    "{copy:?}"
                );
            }
        }
    }

    /// New runs would otherwise use the archive, and silently ignore the change.
    #[test]
    fn guest_programs_change_only_under_an_unreleased_model() {
        let Some(newest) = archive(MachineModel::NEWEST.number()) else {
            return;
        };
        let archived = unpack(newest).unwrap();
        let is_same = |(path, text): &(&str, &str)| {
            ["Cargo.toml", "Cargo.lock"].contains(path)
                || archived.get(*path).is_some_and(|old| old == text)
        };
        assert!(
            same_sources(&archived, SOURCES) && SOURCES.iter().all(is_same),
            "run `.ci/release --open-model` first"
        );
    }

    #[test]
    fn voidstar_is_reproducible_and_needs_no_other_library() {
        let root = tempfile::tempdir().unwrap();
        let files = SOURCES
            .iter()
            .map(|&(path, text)| (path.into(), text.into()));
        write_sources(root.path(), &files.collect()).unwrap();
        let mut command = process::command("rustc");
        configure_voidstar(&mut command, root.path(), Path::new("."));
        assert!(command.status().unwrap().success());
        let library = root.path().join(VOIDSTAR_FILE);
        assert!(fs::read(&library).unwrap() == VOIDSTAR.embedded);
        let output = process::command("readelf")
            .arg("-dl")
            .arg(library)
            .output()
            .unwrap();
        let headers = String::from_utf8_lossy(&output.stdout);
        let found = ["SONAME", "NEEDED", "TLS"].map(|word| headers.contains(word));
        assert_eq!(found, [true, false, false], "{headers}");
    }

    #[test]
    fn only_the_guests_part_of_the_workspace_manifest_makes_another_init() {
        let lock = "name = \"libc\"";
        let manifest = "[workspace.dependencies]\nlibc = \"0.2\"\n";
        let archived = [("Cargo.lock", lock), ("Cargo.toml", manifest)];
        let archived = archived.map(|(a, b)| (a.to_owned(), b.to_owned())).into();
        let same =
            |now: &str| same_sources(&archived, &[("Cargo.lock", lock), ("Cargo.toml", now)]);
        let profile = format!("{manifest}[profile.{GUEST_PROFILE}]{FIRST_GUEST_PROFILE}");
        assert!(same(&profile));
        assert!(same(&format!(
            "{manifest}clap = \"4\"\n[profile.release]\nlto = true"
        )));
        assert!(!same(&profile.replace("opt-level = 3", "opt-level = 2")));
        assert!(!same(
            &manifest.replace("\"0.2\"", "{ features = [\"a\"] }")
        ));
    }

    #[test]
    fn a_changed_source_or_dependency_is_another_init() {
        let archived = [("Cargo.lock", "checksum = 1"), ("main.rs", "a")];
        let archived = archived.map(|(a, b)| (a.to_owned(), b.to_owned())).into();
        let same = |lock, main| same_sources(&archived, &[("Cargo.lock", lock), ("main.rs", main)]);
        assert!(same("checksum = 0\nchecksum = 1", "a"));
        assert!(!same("checksum = 2", "a"));
        assert!(!same("checksum = 1", "b"));
        assert!(!same_sources(&archived, &[("Cargo.lock", "checksum = 1")]));
    }
}
