//! Evaluation and builds of flake.nix.
//!
//! Nothing is downloaded: the `nixpkgs/` directory next to this file stands in for nixpkgs, with
//! packages built on this machine. The tests need Nix (Debian's is 2.8: `apt-get install nix-bin`),
//! cpio and git, but not root:
//!
//! ```sh
//! cargo test --release --test integration nix:: -- --ignored
//! ```

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use chaosrun_artifact::guest::init::builtin_programs;
use chaosrun_artifact::guest::{self, GuestCrate};
use chaosrun_artifact::{ArtifactProgress, ArtifactStore};
use chaosrun_language::scenario::vocab::NEWEST_MODEL;
use chaosrun_test_support::ScratchDir;

use crate::program;

/// The repository root.
const PROJECT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// A private Nix store, and a user project created from the flake's template.
struct NixEnv {
    dir: ScratchDir,
}

impl NixEnv {
    fn new() -> Self {
        let dir = ScratchDir::new();
        let template = Path::new(PROJECT).join("runner/nix/template");
        fs::create_dir(dir.path().join("user")).expect("create the user project");
        for file in fs::read_dir(template).expect("list the template") {
            let file = file.expect("list the directory");
            let copy = dir.path().join("user").join(file.file_name());
            fs::copy(file.path(), copy).expect("copy the template");
        }
        Self { dir }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Installs a file where the nixpkgs stand-in looks for prebuilt packages.
    fn package(&self, path: &str, content: &[u8]) {
        let file = self.path("prebuilt").join(path);
        fs::create_dir_all(file.parent().expect("the path has a parent"))
            .expect("create a directory");
        fs::write(&file, content).expect("write the file");
        fs::set_permissions(&file, Permissions::from_mode(0o755))
            .expect("make the file executable");
    }

    /// Installs the locally built guests, kernel and chaosrun binary that the project's check
    /// needs.
    fn packages(&self) {
        let store = ArtifactStore::open(ArtifactProgress::Silent).expect("open the artifact store");
        let [net, demo] = ["net", "demo"].map(|name| {
            let wanted = GuestCrate {
                dir: Path::new(PROJECT).join("guests").join(name),
                source: None,
                bin: format!("chaosrun-{name}"),
                features: Vec::new(),
                sancov: false,
            };
            guest::build(&store, &wanted)
                .expect("build the guest")
                .program
                .to_vec()
        });
        self.package("chaosrun-guests/bin/chaosrun-net", &net);
        self.package("chaosrun-guests/bin/chaosrun-demo", &demo);
        for model in 1..NEWEST_MODEL {
            let programs = builtin_programs(&store, model).expect("build the model's programs");
            for (name, program) in ["init", "guest", "voidstar"].iter().zip(programs) {
                self.package(
                    &format!("chaosrun-init-model-{model}/bin/chaosrun-{name}"),
                    &program,
                );
            }
        }
        let kernel = store.kernel("tiny").expect("build the kernel");
        let kernel = kernel.read().expect("read the kernel");
        self.package("chaosrun-tiny/vmlinux", &kernel);
        let chaosrun = fs::read(program::BINARY).expect("read the chaosrun binary");
        self.package("chaosrun/bin/chaosrun", &chaosrun);
    }

    /// Runs a Nix command on a flake, with nixpkgs replaced by the stand-in. With `project`, it
    /// overrides the flake's `chaosrun` input and that input's nixpkgs instead.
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
        nix.current_dir(self.dir.path())
            .env("NIX_CONFIG", settings)
            .env("NIX_CONF_DIR", self.path("conf"))
            .env("NIX_LOG_DIR", self.path("log"))
            .env("NIX_STATE_DIR", self.path("state"))
            .env("NIX_STORE_DIR", self.path("store"))
            .env("XDG_CACHE_HOME", self.path("cache"))
            .env("CHAOSRUN_PREBUILT", self.path("prebuilt"));
        nix
    }

    /// Builds an output of the user project into the `result` link.
    fn build(&self, output: &str) -> Output {
        let flake = format!("path:{}#{output}", self.path("user").display());
        self.nix(
            &["build", "--impure", "--print-build-logs"],
            &flake,
            Some(&project()),
        )
    }
}

impl Drop for NixEnv {
    fn drop(&mut self) {
        // Nix makes its store read-only, which would prevent its removal.
        let _ = Command::new("chmod")
            .args(["-R", "u+w"])
            .arg(self.dir.path())
            .status();
    }
}

/// Returns the repository's git flake URL, which excludes build outputs.
fn project() -> String {
    let dir = fs::canonicalize(PROJECT).expect("the path exists");
    format!("git+file://{}", dir.display())
}

/// Asserts whether the command succeeded, and returns its stderr.
fn assert_status(output: &Output, succeeds: bool) -> String {
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.success(), succeeds, "{text}");
    text
}

#[test]
#[ignore = "needs Nix"]
fn every_output_of_the_flake_can_be_evaluated() {
    let nix_env = NixEnv::new();
    let checked = nix_env.nix(&["flake", "check", "--no-build"], &project(), None);
    assert_status(&checked, true);
}

#[test]
#[ignore = "needs Nix, and builds a kernel, which takes minutes the first time"]
fn machines_boot_an_initial_ram_disk_whose_init_uses_the_sdk() {
    let nix_env = NixEnv::new();
    nix_env.packages();
    let flake = format!("{}#checks.x86_64-linux.initrd", project());
    let built = nix_env.nix(&["build", "--impure", "--print-build-logs"], &flake, None);
    assert_status(&built, true);
    let report = fs::read_to_string(nix_env.path("result/junit.xml")).expect("read junit.xml");
    assert!(report.contains("no account is overdrawn"), "{report}");
}

#[test]
#[ignore = "needs Nix, and builds a kernel, which takes minutes the first time"]
fn a_scenario_check_fails_with_its_properties_and_still_leaves_reports() {
    let nix_env = NixEnv::new();
    nix_env.packages();
    let result = |name: &str| fs::read_to_string(nix_env.path("result").join(name)).expect(name);

    assert_status(&nix_env.build("checks.x86_64-linux.answers"), true);
    assert!(result("junit.xml").contains("failures=\"0\""));

    let scenario = nix_env.path("user/answers.kdl");
    let text = fs::read_to_string(&scenario).expect("read the template's scenario");
    let broken = text.replace(
        "properties {",
        "properties {\n never \"silence\" console=\"pong\"",
    );
    fs::write(&scenario, broken).expect("write the file");
    let failed = assert_status(&nix_env.build("checks.x86_64-linux.answers"), false);
    assert!(
        failed.contains("silence") && failed.contains("reports: "),
        "{failed}"
    );

    assert_status(&nix_env.build("checks.x86_64-linux.answers.report"), true);
    assert_eq!(result("exit-code"), "1\n");
    assert!(result("junit.xml").contains("silence"));
    assert!(result("report.json").contains("silence"));
}

#[test]
#[ignore = "needs Nix, and builds a kernel, which takes minutes the first time"]
fn a_check_runs_under_each_model_that_its_scenario_can_pin() {
    let nix_env = NixEnv::new();
    nix_env.packages();
    let scenario = nix_env.path("user/answers.kdl");
    let text = fs::read_to_string(&scenario).expect("read the template's scenario");
    for model in 1..=NEWEST_MODEL {
        let pinned = text.replace("schema=1 {", &format!("schema=1 {{ model {model}"));
        assert_ne!(pinned, text);
        fs::write(&scenario, pinned).expect("write the file");
        assert_status(&nix_env.build("checks.x86_64-linux.answers"), true);
    }
}

#[test]
fn the_lock_file_pins_the_input_that_the_flake_names() {
    let read = |name: &str| fs::read_to_string(Path::new(PROJECT).join(name)).expect(name);
    let lock: serde_json::Value = serde_json::from_str(&read("flake.lock")).expect("valid JSON");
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
#[ignore = "needs Nix"]
fn nix_accepts_the_lock_file_without_updating_it() {
    let nix_env = NixEnv::new();
    let mut nix = nix_env.command();
    nix.args(["flake", "metadata", "--no-update-lock-file", &project()]);
    assert_status(&nix.output().expect("Nix is installed"), true);
}
