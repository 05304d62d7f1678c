//! flake.nix, evaluated and built by Nix.
//!
//! Nothing is fetched: `nixpkgs/` beside this file stands in for nixpkgs, with packages that this machine has
//! built. Whoever has Nix (Debian's is 2.8: `apt-get install nix-bin`), cpio and git runs these tests, as any
//! user, by
//!
//! ```sh
//! cargo test --release --package chaosrun --test nix -- --ignored
//! ```

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use chaosrun::artifact::guest::{self, GuestCrate};
use chaosrun::artifact::{ArtifactProgress, ArtifactStore};

/// The folder of the project.
const PROJECT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// A Nix with a store of its own, and a project that uses the template of flake.nix.
struct World {
    folder: tempfile::TempDir,
}

impl World {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let template = Path::new(PROJECT).join("runner/nix/template");
        fs::create_dir(folder.path().join("user")).expect("it is new");
        for file in fs::read_dir(template).expect("the template is there") {
            let file = file.expect("it can be listed");
            let copy = folder.path().join("user").join(file.file_name());
            fs::copy(file.path(), copy).expect("it can be copied");
        }
        Self { folder }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Puts a package where the stand-in looks for it.
    fn package(&self, path: &str, content: &[u8]) {
        let file = self.path("prebuilt").join(path);
        fs::create_dir_all(file.parent().expect("it is in a folder")).expect("it can be made");
        fs::write(&file, content).expect("it can be written");
        fs::set_permissions(&file, Permissions::from_mode(0o755)).expect("it is ours");
    }

    /// What the project's check is made of, as this machine has built it.
    fn packages(&self) {
        let store = ArtifactStore::open(ArtifactProgress::Silent).expect("there is a cache");
        let [net, demo] = ["net", "demo"].map(|name| {
            let wanted = GuestCrate {
                folder: Path::new(PROJECT).join("guests").join(name),
                source: None,
                bin: format!("chaosrun-{name}"),
                features: Vec::new(),
                sancov: false,
            };
            guest::build(&store, &wanted).expect("the guest can be built")
        });
        self.package("chaosrun-guests/bin/chaosrun-net", &net);
        self.package("chaosrun-guests/bin/chaosrun-demo", &demo);
        let kernel = store.kernel("tiny").expect("the kernel can be built");
        let kernel = kernel.read().expect("it is in the cache");
        self.package("chaosrun-tiny/vmlinux", &kernel);
        let chaosrun = fs::read(env!("CARGO_BIN_EXE_chaosrun")).expect("cargo has built it");
        self.package("chaosrun/bin/chaosrun", &chaosrun);
    }

    /// Runs a command of Nix on a flake. Of two inputs that are given, the second one is the first one's.
    fn nix(&self, command: &[&str], flake: &str, project: Option<&str>) -> Output {
        let nixpkgs = format!("path:{PROJECT}/runner/tests/nix/nixpkgs");
        let inputs = match project {
            Some(project) => vec![("chaosrun", project), ("chaosrun/nixpkgs", &nixpkgs)],
            None => vec![("nixpkgs", nixpkgs.as_str())],
        };
        let mut nix = self.command();
        // The stand-in replaces the locked nixpkgs, which must not end up in the lock file.
        nix.args(command).arg(flake).arg("--no-write-lock-file");
        for (input, flake) in inputs {
            nix.args(["--override-input", input, flake]);
        }
        nix.output().expect("Nix is installed")
    }

    fn command(&self) -> Command {
        let mut nix = Command::new("nix");
        let settings = "experimental-features = nix-command flakes\nsandbox = false\nsubstitute = false\n\
                        build-users-group =\n";
        nix.current_dir(self.folder.path())
            .env("NIX_CONFIG", settings)
            .env("NIX_CONF_DIR", self.path("conf"))
            .env("NIX_LOG_DIR", self.path("log"))
            .env("NIX_STATE_DIR", self.path("state"))
            .env("NIX_STORE_DIR", self.path("store"))
            .env("XDG_CACHE_HOME", self.path("cache"))
            .env("CHAOSRUN_PREBUILT", self.path("prebuilt"));
        nix
    }

    /// Builds an output of the project that uses the template; `result` is what came of it.
    fn build(&self, output: &str) -> Output {
        let flake = format!("path:{}#{output}", self.path("user").display());
        self.nix(
            &["build", "--impure", "--print-build-logs"],
            &flake,
            Some(&project()),
        )
    }
}

impl Drop for World {
    fn drop(&mut self) {
        // Nix takes away the right to write to its store, without which it can't be removed.
        let _ = Command::new("chmod")
            .args(["-R", "u+w"])
            .arg(self.folder.path())
            .status();
    }
}

/// The project as git knows it: what was built in it is of no interest.
fn project() -> String {
    let folder = fs::canonicalize(PROJECT).expect("it is there");
    format!("git+file://{}", folder.display())
}

/// What a command said, if it ended as it should.
fn said(output: &Output, succeeds: bool) -> String {
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.success(), succeeds, "{text}");
    text
}

#[test]
#[ignore = "needs Nix; run with --ignored"]
fn every_output_of_the_flake_can_be_evaluated() {
    let world = World::new();
    let checked = world.nix(&["flake", "check", "--no-build"], &project(), None);
    said(&checked, true);
}

#[test]
#[ignore = "needs Nix, and builds a kernel, which takes minutes the first time; run with --ignored"]
fn machines_boot_an_initial_ram_disk_whose_init_uses_the_sdk() {
    let world = World::new();
    world.packages();
    let flake = format!("{}#checks.x86_64-linux.initrd", project());
    let built = world.nix(&["build", "--impure", "--print-build-logs"], &flake, None);
    said(&built, true);
    let report = fs::read_to_string(world.path("result/junit.xml")).expect("it is a report");
    assert!(report.contains("no account is overdrawn"), "{report}");
}

#[test]
#[ignore = "needs Nix, and builds a kernel, which takes minutes the first time; run with --ignored"]
fn a_scenario_is_a_check_that_fails_with_its_properties_and_leaves_reports_all_the_same() {
    let world = World::new();
    world.packages();
    let result = |name: &str| fs::read_to_string(world.path("result").join(name)).expect(name);

    said(&world.build("checks.x86_64-linux.answers"), true);
    assert!(result("junit.xml").contains("failures=\"0\""));

    let scenario = world.path("user/answers.kdl");
    let text = fs::read_to_string(&scenario).expect("the template has it");
    let broken = text.replace(
        "properties {",
        "properties {\n never \"silence\" console=\"pong\"",
    );
    fs::write(&scenario, broken).expect("it can be written");
    let failed = said(&world.build("checks.x86_64-linux.answers"), false);
    assert!(
        failed.contains("silence") && failed.contains("reports: "),
        "{failed}"
    );

    said(&world.build("checks.x86_64-linux.answers.report"), true);
    assert_eq!(result("exit-code"), "1\n");
    assert!(result("junit.xml").contains("silence"));
    assert!(result("report.json").contains("silence"));
}

#[test]
fn the_lock_file_pins_the_input_that_the_flake_names() {
    let read = |name: &str| fs::read_to_string(Path::new(PROJECT).join(name)).expect(name);
    let lock: serde_json::Value = serde_json::from_str(&read("flake.lock")).expect("it is JSON");
    let field = |path: &str| lock["nodes"]["nixpkgs"].pointer(path)?.as_str();
    let [kind, owner, repo, branch] =
        ["type", "owner", "repo", "ref"].map(|key| field(&format!("/original/{key}")).expect(key));
    let flake = read("flake.nix");
    assert!(flake.contains(&format!(
        "inputs.nixpkgs.url = \"{kind}:{owner}/{repo}/{branch}\";"
    )));
    assert_eq!(
        flake.matches(".url").count(),
        1,
        "every input must be locked"
    );
    assert_eq!(field("/locked/rev").map(str::len), Some(40));
    assert_eq!(field("/locked/narHash").map(str::len), Some(51));
}

#[test]
#[ignore = "needs Nix; run with --ignored"]
fn nix_accepts_the_lock_file_without_updating_it() {
    let world = World::new();
    let mut nix = world.command();
    nix.args(["flake", "metadata", "--no-update-lock-file", &project()]);
    said(&nix.output().expect("Nix is installed"), true);
}
