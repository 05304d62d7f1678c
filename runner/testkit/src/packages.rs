//! Debian packages for tests, unpacked into chaosrun's cache without root and without installing
//! them.
//!
//! A test whose software is unavailable fails with the reason; it is never skipped.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use chaosrun_artifact::{ArtifactProgress, ArtifactStore};

/// Directories that no test needs and that would slow down every guest's unpacking.
const NOT_NEEDED: &[&str] = &[
    "usr/share/doc",
    "usr/share/locale",
    "usr/share/man",
    "usr/lib/x86_64-linux-gnu/gconv",
    "usr/lib/x86_64-linux-gnu/audit",
];

/// Returns a static busybox: the host's, or else the one from Debian's package.
pub fn busybox() -> &'static Path {
    static FOUND: OnceLock<PathBuf> = OnceLock::new();
    FOUND.get_or_init(|| {
        let installed = on_path("busybox").filter(|path| is_static(path));
        installed.unwrap_or_else(|| {
            let tree = tree("busybox", &["busybox-static"]);
            ["bin/busybox", "usr/bin/busybox"]
                .map(|part| tree.join(part))
                .into_iter()
                .find(|path| path.is_file())
                .expect("busybox-static has a busybox")
        })
    })
}

/// Returns the host's NATS server, or else Debian's.
pub fn nats_server() -> PathBuf {
    on_path("nats-server")
        .unwrap_or_else(|| tree("nats", &["nats-server"]).join("usr/sbin/nats-server"))
}

/// Returns the `go` executable of the host, or else Debian's together with its `GOROOT`.
pub fn go() -> (PathBuf, Option<PathBuf>) {
    if let Some(installed) = on_path("go") {
        return (installed, None);
    }
    let version = dependency("golang-go", "golang-", "-go");
    let source = version.replace("-go", "-src");
    let tree = tree("go", &[&version, &source]);
    let number = version
        .trim_start_matches("golang-")
        .trim_end_matches("-go");
    let root = tree.join(format!("usr/lib/go-{number}"));
    (root.join("bin/go"), Some(root))
}

/// Returns a file tree with Debian's CPython and its libraries, and the interpreter's name.
pub fn python() -> (PathBuf, String) {
    let minimal = dependency("python3-minimal", "python3.", "-minimal");
    let name = minimal.trim_end_matches("-minimal").to_owned();
    // The package was renamed in the transition to 64-bit `time_t`.
    let libssl = ["libssl3t64", "libssl3"].into_iter();
    let libssl = libssl
        .map(str::to_owned)
        .find(|name| stanza(name).is_some());
    let libssl = libssl.expect("Debian has OpenSSL");
    let packages = [
        minimal.clone(),
        format!("lib{minimal}"),
        format!("lib{name}-stdlib"),
        "libc6".into(),
        "libexpat1".into(),
        "zlib1g".into(),
        "libbz2-1.0".into(),
        "liblzma5".into(),
        libssl,
        "libsqlite3-0".into(),
    ];
    let packages: Vec<&str> = packages.iter().map(String::as_str).collect();
    (tree("python", &packages), name)
}

/// The directory in which tests cache downloads and builds.
pub fn cache() -> PathBuf {
    let store = ArtifactStore::open(ArtifactProgress::Silent).expect("open the artifact store");
    store.root().join("test-software")
}

/// Returns a command that runs Debian's gdb with its own libraries, so that gdb need not be
/// installed.
pub fn gdb() -> Command {
    let store = ArtifactStore::open(ArtifactProgress::Silent).expect("open the artifact store");
    let tree = chaosrun_artifact::packages::tree(&store, &["gdb-minimal".to_owned()]);
    let tree = tree.expect("fetch Debian's gdb").path;
    let libraries = tree.join("usr/lib/x86_64-linux-gnu");
    let loader = ["lib64", "usr/lib64", "lib/x86_64-linux-gnu"]
        .map(|part| tree.join(part).join("ld-linux-x86-64.so.2"))
        .into_iter()
        .find(|path| path.is_file());
    let mut command = Command::new(loader.expect("libc6 has a dynamic linker"));
    command.arg("--library-path").arg(libraries);
    command.arg(tree.join("usr/bin/gdb"));
    command
}

/// Unpacks `packages` into one cached tree, in the versions that apt selects.
fn tree(name: &str, packages: &[&str]) -> PathBuf {
    let target = cache().join(format!(
        "{name}-{:.16}",
        blake3::hash(packages.join(" ").as_bytes()).to_hex()
    ));
    if target.is_dir() {
        return target;
    }
    fs::create_dir_all(cache()).expect("write to the cache");
    let scratch = tempfile::tempdir_in(cache()).expect("write to the cache");
    let (root, files) = (scratch.path().join("root"), scratch.path().join("packages"));
    fs::create_dir(&files).unwrap();
    download(&Lists::system(), packages, &files);
    for file in fs::read_dir(&files).unwrap() {
        run(Command::new("dpkg-deb")
            .arg("-x")
            .arg(file.unwrap().path())
            .arg(&root));
    }
    for part in NOT_NEEDED {
        let _ = fs::remove_dir_all(root.join(part));
    }
    // Another process may have won the race; its tree is equivalent.
    if let Err(error) = fs::rename(&root, &target) {
        assert!(target.is_dir(), "{}: {error}", target.display());
    }
    target
}

/// A set of apt package lists, represented by the extra options that select it.
struct Lists(Vec<String>);

impl Lists {
    /// The system's lists, which may be outdated or, as in containers, empty.
    fn system() -> Self {
        Self(Vec::new())
    }

    /// Lists stored under `dir`.
    fn below(dir: &Path) -> Self {
        let dir = dir.display();
        let options = [
            format!("Dir::State={dir}/state"),
            format!("Dir::State::lists={dir}/state/lists"),
            format!("Dir::Cache={dir}/cache"),
            "Dir::State::status=/var/lib/dpkg/status".to_owned(),
        ];
        Self(
            options
                .into_iter()
                .flat_map(|option| ["-o".to_owned(), option])
                .collect(),
        )
    }

    /// The tests' private lists, updated once per test process.
    fn own() -> &'static Self {
        static OWN: OnceLock<Lists> = OnceLock::new();
        OWN.get_or_init(|| {
            let dir = cache().join("apt");
            for part in ["state/lists/partial", "cache/archives/partial"] {
                fs::create_dir_all(dir.join(part)).expect("write to the cache");
            }
            let lists = Self::below(&dir);
            run(lists.command("apt-get").arg("update"));
            lists
        })
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.args(["-o", "APT::Sandbox::User=root", "-o", "Acquire::Retries=2"]);
        command.args(&self.0).env("LC_ALL", "C");
        command
    }
}

/// Downloads packages into a directory using `lists`, and falls back to the private lists.
fn download(lists: &Lists, packages: &[&str], into: &Path) {
    let command = |lists: &Lists| {
        let mut command = lists.command("apt-get");
        command.arg("download").args(packages).current_dir(into);
        command
    };
    let first = command(lists).output();
    if !first.is_ok_and(|output| output.status.success()) {
        run(&mut command(Lists::own()));
    }
}

/// Returns the `apt-cache show` stanza of a package, from the system's lists unless they are empty.
fn stanza(package: &str) -> Option<String> {
    let of = |lists: &Lists, package: &str| {
        let mut command = lists.command("apt-cache");
        // Ignore installed packages: apt knows them without lists, but may be unable to download
        // them.
        command.args(["-o", "Dir::State::status=/dev/null"]);
        command.args(["show", "--no-all-versions", package]);
        let output = command.output().ok()?;
        let text = String::from_utf8(output.stdout).expect("the output is UTF-8");
        text.contains("Package: ").then_some(text)
    };
    let system = Lists::system();
    match of(&system, "libc6") {
        Some(_) => of(&system, package),
        None => of(Lists::own(), package),
    }
}

/// Returns the dependency of `package` whose name has the prefix `start` and the suffix `end`.
fn dependency(package: &str, start: &str, end: &str) -> String {
    let stanza = stanza(package).unwrap_or_else(|| panic!("apt does not know {package}"));
    stanza
        .lines()
        .filter_map(|line| line.trim_start_matches("Pre-").strip_prefix("Depends: "))
        .flat_map(|line| line.split([',', '|']))
        .filter_map(|entry| entry.split_whitespace().next())
        .find(|name| name.starts_with(start) && name.ends_with(end))
        .unwrap_or_else(|| panic!("{package} depends on no {start}*{end}"))
        .to_owned()
}

/// Runs a command, asserts that it succeeds, and returns its stdout.
pub fn run(command: &mut Command) -> String {
    let output = command
        .env("LC_ALL", "C")
        .output()
        .unwrap_or_else(|error| panic!("this test needs {command:?}: {error}"));
    assert!(
        output.status.success(),
        "this test needs {command:?} to work, but: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).expect("the output is UTF-8")
}

fn on_path(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path)
        .map(|directory| directory.join(program))
        .find(|path| path.is_file())
}

/// Whether an ELF file has no program header PT_INTERP (ELF-64, program header table).
fn is_static(path: &Path) -> bool {
    const PT_INTERP: u32 = 3;
    let content = fs::read(path).unwrap_or_default();
    let number = |at: usize, length: usize| {
        let bytes = content.get(at..at + length)?;
        Some(
            bytes
                .iter()
                .rev()
                .fold(0u64, |all, byte| all << 8 | u64::from(*byte)),
        )
    };
    let headers = || {
        Some((
            number(0x20, 8)? as usize,
            number(0x36, 2)? as usize,
            number(0x38, 2)? as usize,
        ))
    };
    let Some((table, size, count)) = headers().filter(|_| content.starts_with(b"\x7fELF")) else {
        return false;
    };
    (0..count).all(|index| number(table + index * size, 4) != Some(u64::from(PT_INTERP)))
}

#[test]
fn downloads_work_with_empty_host_package_lists() {
    let dir = tempfile::tempdir().unwrap();
    for part in ["state/lists/partial", "cache/archives/partial", "files"] {
        fs::create_dir_all(dir.path().join(part)).unwrap();
    }
    let files = dir.path().join("files");
    download(&Lists::below(dir.path()), &["busybox-static"], &files);
    let found = fs::read_dir(&files).unwrap().next();
    let name = found
        .expect("the package was downloaded")
        .unwrap()
        .file_name();
    assert!(
        name.to_string_lossy().starts_with("busybox-static_"),
        "{name:?}"
    );
}
