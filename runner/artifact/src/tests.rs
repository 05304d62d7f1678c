//! Tests of the store with fake sources, which need neither a network nor a compiler.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use chaosrun_vmm::world::BootFileStore;

use std::fs;
use std::path::{Path, PathBuf};

use crate::cache::ProducedArtifact;
use crate::source::{ArtifactSource, BuildContext};
use crate::{ArtifactError, ArtifactStore, BootSnapshotStore};

/// A source whose kernel contains the number of builds so far.
struct FakeSource {
    name: &'static str,
    made: Arc<AtomicU32>,
    recipe: &'static str,
    tree: bool,
    delay: Duration,
    fails: bool,
}

impl FakeSource {
    fn new() -> Self {
        Self {
            name: "fake",
            made: Arc::default(),
            recipe: "r1",
            tree: false,
            delay: Duration::ZERO,
            fails: false,
        }
    }
}

impl ArtifactSource for FakeSource {
    fn name(&self) -> &'static str {
        self.name
    }

    fn description(&self) -> &'static str {
        "a fake"
    }

    fn recipe(&self) -> String {
        self.recipe.to_owned()
    }

    fn produce(&self, context: &BuildContext<'_>) -> Result<ProducedArtifact, ArtifactError> {
        let number = self.made.fetch_add(1, Ordering::SeqCst) + 1;
        std::thread::sleep(self.delay);
        let file = context.scratch.join("kernel");
        fs::write(&file, format!("kernel {number}")).unwrap();
        if self.fails {
            return Err(ArtifactError::NoPackage {
                package: "fake".to_owned(),
                similar: None,
            });
        }
        let tree = self.tree.then(|| context.scratch.join("tree"));
        if let Some(tree) = &tree {
            fs::create_dir_all(tree.join("lib/modules")).unwrap();
        }
        Ok(ProducedArtifact {
            file,
            version: "1".to_owned(),
            tree,
        })
    }
}

fn store(root: &Path, fake: FakeSource) -> (ArtifactStore, Arc<AtomicU32>) {
    let made = fake.made.clone();
    (ArtifactStore::at(root, vec![Box::new(fake)]), made)
}

fn times(made: &AtomicU32) -> u32 {
    made.load(Ordering::SeqCst)
}

#[test]
fn a_kernel_is_made_once_and_then_found() {
    let root = tempfile::tempdir().unwrap();
    let (store, made) = store(root.path(), FakeSource::new());

    let first = store.kernel("fake").unwrap();
    let second = store.kernel("fake").unwrap();

    assert_eq!(first, second);
    assert_eq!(times(&made), 1);
    assert_eq!(first.read().unwrap(), b"kernel 1");
    assert_eq!(first.hash, blake3::hash(b"kernel 1").to_hex().as_str());
    assert_eq!(first.version.as_deref(), Some("1"));
}

#[test]
fn scratch_space_is_gone_afterwards() {
    let root = tempfile::tempdir().unwrap();
    let (store, _) = store(root.path(), FakeSource::new());
    store.kernel("fake").unwrap();
    assert_eq!(fs::read_dir(root.path().join("tmp")).unwrap().count(), 0);
}

#[test]
fn build_replaces_the_cached_artifact() {
    let root = tempfile::tempdir().unwrap();
    let (store, _) = store(root.path(), FakeSource::new());
    let first = store.kernel("fake").unwrap();
    let second = store.build("fake").unwrap();
    assert_ne!(first.hash, second.hash);
    assert_eq!(store.kernel("fake").unwrap(), second);
}

#[test]
fn a_changed_recipe_rebuilds() {
    let root = tempfile::tempdir().unwrap();
    store(root.path(), FakeSource::new())
        .0
        .kernel("fake")
        .unwrap();
    let (changed, made) = store(
        root.path(),
        FakeSource {
            recipe: "r2",
            ..FakeSource::new()
        },
    );
    assert_eq!(changed.list().unwrap()[0].kernel, None);
    changed.kernel("fake").unwrap();
    assert_eq!(times(&made), 1);
}

#[test]
fn a_damaged_object_is_detected_and_rebuilt() {
    let root = tempfile::tempdir().unwrap();
    let (store, made) = store(root.path(), FakeSource::new());
    let kernel = store.kernel("fake").unwrap();
    fs::remove_file(&kernel.path).unwrap();
    fs::write(&kernel.path, "kernel ?").unwrap();

    let changed = kernel.read();
    store.kernel("fake").unwrap();

    assert!(
        matches!(changed, Err(ArtifactError::Changed { .. })),
        "{changed:?}"
    );
    assert_eq!(times(&made), 2);
}

#[test]
fn a_damaged_index_is_detected_and_rebuilt() {
    let root = tempfile::tempdir().unwrap();
    let (store, made) = store(root.path(), FakeSource::new());
    for garbage in ["", "{", "[1]", r#"{"format":1}"#] {
        store.kernel("fake").unwrap();
        fs::write(root.path().join("index/fake.json"), garbage).unwrap();
        assert_eq!(store.list().unwrap()[0].kernel, None, "{garbage}");
    }
    store.kernel("fake").unwrap();
    assert_eq!(times(&made), 5);
}

#[test]
fn an_index_cannot_point_outside_of_the_cache() {
    let root = tempfile::tempdir().unwrap();
    let (store, _) = store(root.path(), FakeSource::new());
    store.kernel("fake").unwrap();
    let index = root.path().join("index/fake.json");
    let kernel = store.kernel("fake").unwrap();
    let text = fs::read_to_string(&index)
        .unwrap()
        .replace(&kernel.hash, "../../../etc/passwd");
    fs::write(&index, text).unwrap();
    assert_eq!(store.list().unwrap()[0].kernel, None);
}

#[test]
fn modules_are_kept_beside_the_kernel() {
    let root = tempfile::tempdir().unwrap();
    let (store, made) = store(
        root.path(),
        FakeSource {
            tree: true,
            ..FakeSource::new()
        },
    );
    let modules = store.kernel("fake").unwrap().modules.unwrap();
    assert!(modules.join("lib/modules").is_dir());

    fs::remove_dir_all(&modules).unwrap();
    store.kernel("fake").unwrap();
    assert_eq!(times(&made), 2, "a lost tree was not noticed");
}

/// Obtains an artifact with a tree through a new store, like a new process. Returns the tree, and
/// whether it was built.
fn obtain_tree(root: &Path) -> (PathBuf, bool) {
    let (store, made) = (
        ArtifactStore::at(root, Vec::new()),
        std::cell::Cell::new(false),
    );
    let object = store.obtain("tree", "r", &|context| {
        made.set(true);
        let (file, tree) = (context.scratch.join("file"), context.scratch.join("tree"));
        fs::create_dir(&tree).unwrap();
        fs::write(&file, "always the same").unwrap();
        fs::write(tree.join("module"), "good").unwrap();
        let (version, tree) = (String::new(), Some(tree));
        Ok(ProducedArtifact {
            file,
            version,
            tree,
        })
    });
    (store.tree_of_object(&object.unwrap()), made.get())
}

#[test]
fn a_damaged_tree_is_noticed_and_replaced() {
    let root = tempfile::tempdir().unwrap();
    let (tree, _) = obtain_tree(root.path());
    let (module, hash) = (tree.join("module"), tree.with_extension("blake3"));
    let name = tree.file_name().unwrap().to_str().unwrap();
    let damages: [&dyn Fn() -> std::io::Result<()>; 4] = [
        &|| fs::write(&module, "gooe"),
        &|| fs::remove_file(&module),
        &|| fs::write(tree.join("extra"), ""),
        &|| fs::write(&hash, "0"),
    ];
    for damage in damages {
        assert!(!obtain_tree(root.path()).1);
        damage().unwrap();
        assert_eq!(
            ArtifactStore::at(root.path(), Vec::new()).cached_kernel("tree", name),
            None
        );
        assert!(obtain_tree(root.path()).1);
        assert_eq!(fs::read(&module).unwrap(), b"good");
        assert_eq!(fs::read_dir(&tree).unwrap().count(), 1);
    }
}

#[test]
fn a_tree_without_a_stored_hash_is_kept_and_verified_from_then_on() {
    let root = tempfile::tempdir().unwrap();
    let (tree, _) = obtain_tree(root.path());
    fs::remove_file(tree.with_extension("blake3")).unwrap();
    assert!(!obtain_tree(root.path()).1);
    fs::write(tree.join("module"), "gooe").unwrap();
    assert!(obtain_tree(root.path()).1);
}

#[test]
fn two_at_once_make_it_once() {
    let root = tempfile::tempdir().unwrap();
    let made = Arc::<AtomicU32>::default();
    let delay = Duration::from_millis(100);
    let kernels = std::thread::scope(|scope| {
        let threads = [(); 4].map(|()| {
            let fake = FakeSource {
                made: made.clone(),
                delay,
                ..FakeSource::new()
            };
            scope.spawn(|| store(root.path(), fake).0.kernel("fake").unwrap())
        });
        threads.map(|thread| thread.join().unwrap())
    });
    assert_eq!(times(&made), 1);
    assert!(kernels.iter().all(|kernel| *kernel == kernels[0]));
}

#[test]
fn a_failed_build_leaves_what_was_there() {
    let root = tempfile::tempdir().unwrap();
    let kernel = store(root.path(), FakeSource::new())
        .0
        .kernel("fake")
        .unwrap();
    let (failing, _) = store(
        root.path(),
        FakeSource {
            fails: true,
            ..FakeSource::new()
        },
    );
    assert!(failing.build("fake").is_err());
    assert_eq!(failing.kernel("fake").unwrap(), kernel);
}

#[test]
fn clean_removes_everything_and_says_how_much() {
    let root = tempfile::tempdir().unwrap();
    let (store, made) = store(
        root.path(),
        FakeSource {
            tree: true,
            ..FakeSource::new()
        },
    );
    store.kernel("fake").unwrap();
    let boots = || BootSnapshotStore::open(&store, |line| panic!("{line}")).unwrap();
    boots().store("one", &[7; 5000]);
    assert_eq!(boots().usage().count, 1);
    assert!(store.clean().unwrap() > 5008);
    assert_eq!(store.clean().unwrap(), 0);
    assert_eq!(boots().usage().count, 0);
    assert_eq!(store.list().unwrap()[0].kernel, None);
    store.kernel("fake").unwrap();
    assert_eq!(times(&made), 2);
}

#[test]
fn a_path_is_a_kernel_too() {
    let root = tempfile::tempdir().unwrap();
    let (store, _) = store(root.path(), FakeSource::new());
    let path = root.path().join("vmlinux");
    fs::write(&path, "mine").unwrap();

    let kernel = store.kernel(path.to_str().unwrap()).unwrap();
    assert_eq!(kernel.read().unwrap(), b"mine");
    fs::write(&path, "changed").unwrap();
    assert!(matches!(kernel.read(), Err(ArtifactError::Changed { .. })));
}

#[test]
fn a_directory_is_no_kernel() {
    let root = tempfile::tempdir().unwrap();
    let (store, _) = store(root.path(), FakeSource::new());
    let refused = store.kernel(root.path().to_str().unwrap());
    assert!(
        matches!(refused, Err(ArtifactError::NotAFile { .. })),
        "{refused:?}"
    );
}

#[test]
fn a_misspelt_name_is_answered_with_the_right_one() {
    let root = tempfile::tempdir().unwrap();
    let (store, _) = store(root.path(), FakeSource::new());
    let Err(ArtifactError::Unknown { advice, .. }) = store.kernel("fkae") else {
        panic!()
    };
    assert!(advice.starts_with("did you mean `fake`?"), "{advice}");
    let Err(ArtifactError::Unknown { advice, .. }) = store.build("other") else {
        panic!()
    };
    assert_eq!(advice, "the known names are fake");
}

#[test]
fn bounded_artifacts_are_evicted_when_unused() {
    let root = tempfile::tempdir().unwrap();
    let store = ArtifactStore::at(root.path(), Vec::new());
    let make = |name: &str, content: &str| {
        let produce = |context: &BuildContext<'_>| {
            let file = context.scratch.join("file");
            fs::write(&file, content).unwrap();
            Ok(ProducedArtifact {
                file,
                version: "1".to_owned(),
                tree: None,
            })
        };
        store.obtain(name, "r", &produce).unwrap()
    };
    let other = make("other", "ten bytes.");
    let [a, b] = ["root-a", "root-b"].map(|name| {
        let path = make(name, &format!("it is {name}"));
        store.evict("root-", name, 24);
        path
    });
    assert!(a.is_file() && b.is_file());
    // This entry shares its object with `other`, which is never evicted.
    make("root-c", "ten bytes.");
    store.evict("root-", "root-a", 24);
    let left = |name| store.lookup(name, "r").unwrap().is_some();
    assert_eq!(["root-a", "root-c"].map(left), [true, true]);
    assert!(!left("root-b") && !b.exists());
    store.evict("root-", "root-a", 0);
    assert_eq!(["root-a", "root-c", "other"].map(left), [true, false, true]);
    assert!(other.is_file());
}
