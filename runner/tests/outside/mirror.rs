//! Debian's real archive, with its real signatures: a host without apt must get the same plan and
//! run as a host with apt.
//!
//! apt fetches the files, and a server on loopback presents them as a mirror.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;

use chaosrun_test_support::ScratchDir;

use crate::program;

fn apt(dir: &Path, args: &[&str]) {
    let mut apt = Command::new("apt-get");
    for option in [
        format!("Dir::State::lists={}/lists", dir.display()),
        format!("Dir::Cache={}", dir.display()),
        "APT::Sandbox::User=root".to_owned(),
        // Keep the lists compressed, as the Release files hash them.
        "Acquire::IndexTargets::deb::Packages::KeepCompressed=true".to_owned(),
        "Acquire::IndexTargets::deb::Packages::KeepCompressedAs=xz".to_owned(),
    ] {
        apt.args(["-o", &option]);
    }
    // A non-Debian source may fail. Anything that is really missing fails later.
    apt.args(args).current_dir(dir).output().unwrap();
}

/// Returns the content of a mirror path, from apt's lists or by downloading the package.
fn file(dir: &Path, path: &str) -> Option<Vec<u8>> {
    let find = |dir: &Path, is_it: &dyn Fn(&str) -> bool| {
        let mut entries = fs::read_dir(dir).ok()?.flatten();
        let found = entries.find(|entry| is_it(&entry.file_name().to_string_lossy()))?;
        fs::read(found.path()).ok()
    };
    if let Some((_, list)) = path.split_once("/dists/") {
        let end = format!("_dists_{}", list.replace('/', "_"));
        return find(&dir.join("lists"), &|name| name.ends_with(&end));
    }
    let package = path.rsplit('/').next()?.split('_').next()?;
    apt(dir, &["download", package]);
    find(dir, &|name| name.starts_with(&format!("{package}_")))
}

fn answer(mut stream: TcpStream, dir: &Path) -> Option<()> {
    let mut lines = BufReader::new(stream.try_clone().ok()?).lines();
    let request = lines.next()?.ok()?;
    lines.map_while(Result::ok).find(String::is_empty)?;
    let body = file(dir, request.split(' ').nth(1)?);
    let (status, body) = body.map_or((404, Vec::new()), |body| (200, body));
    let length = body.len();
    let head =
        format!("HTTP/1.1 {status} .\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n");
    stream.write_all(&[head.as_bytes(), &body].concat()).ok()
}

#[test]
#[ignore = "downloads from Debian's archive for minutes"]
fn a_host_without_apt_runs_the_same_as_one_with_apt() {
    let scratch = ScratchDir::under(env!("CARGO_TARGET_TMPDIR"));
    let dir = scratch.path().join("mirror");
    fs::create_dir_all(dir.join("lists/partial")).unwrap();
    apt(&dir, &["update"]);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mirror = format!("http://{}/debian", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            answer(stream, &dir);
        }
    });
    // apt has only the lists of the host's own suite.
    let system = fs::read_to_string("/etc/os-release").unwrap();
    let suite = (system.lines()).find_map(|line| line.strip_prefix("VERSION_CODENAME="));
    let scenario = r#"scenario "hello" schema=1 {
    suite "SUITE"
    guest "tool" { packages "hello" "mawk"; command "/usr/bin/hello"; }
    node "a" { guest "tool"; memory "128MiB"; }
    ready console="Hello, world!"
    run duration="100ms"
}"#;
    fs::write(
        scratch.path().join("hello.kdl"),
        scenario.replace("SUITE", suite.unwrap()),
    )
    .unwrap();
    let run = |name: &str, variables: &[(&str, &str)]| {
        let mut command = program::command();
        command.args(["hello.kdl", "--check-determinism", "none", "--out", name]);
        command.env(
            "XDG_CACHE_HOME",
            scratch.path().join(format!("{name}-cache")),
        );
        let output = command
            .envs(variables.to_vec())
            .current_dir(&scratch)
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        let report = fs::read(scratch.path().join(name).join("report.json")).unwrap();
        let report: serde_json::Value = serde_json::from_slice(&report).unwrap();
        ["plan_hash", "state_hash"].map(|key| {
            report["reports"][0]["run"][key]
                .as_str()
                .unwrap()
                .to_owned()
        })
    };
    let direct = run(
        "direct",
        &[("PATH", ""), ("CHAOSRUN_DEBIAN_MIRROR", &mirror)],
    );
    assert_eq!(direct, run("apt", &[]));
}
