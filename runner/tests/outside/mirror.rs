//! Debian's real archive, with its real signatures, gives a host without apt what it gives one with apt.
//!
//! apt fetches the files, and a server on loopback presents them as a mirror.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;

fn apt(folder: &Path, args: &[&str]) {
    let mut apt = Command::new("apt-get");
    for option in [
        format!("Dir::State::lists={}/lists", folder.display()),
        format!("Dir::Cache={}", folder.display()),
        "APT::Sandbox::User=root".to_owned(),
        // The lists as the Release files hash them.
        "Acquire::IndexTargets::deb::Packages::KeepCompressed=true".to_owned(),
        "Acquire::IndexTargets::deb::Packages::KeepCompressedAs=xz".to_owned(),
    ] {
        apt.args(["-o", &option]);
    }
    // A source that has nothing to do with Debian may fail; what is missing shows later.
    apt.args(args).current_dir(folder).output().unwrap();
}

/// The file that apt has or can download for a path of the mirror.
fn file(folder: &Path, path: &str) -> Option<Vec<u8>> {
    let find = |folder: &Path, is_it: &dyn Fn(&str) -> bool| {
        let mut entries = fs::read_dir(folder).ok()?.flatten();
        let found = entries.find(|entry| is_it(&entry.file_name().to_string_lossy()))?;
        fs::read(found.path()).ok()
    };
    if let Some((_, list)) = path.split_once("/dists/") {
        let end = format!("_dists_{}", list.replace('/', "_"));
        return find(&folder.join("lists"), &|name| name.ends_with(&end));
    }
    let package = path.rsplit('/').next()?.split('_').next()?;
    apt(folder, &["download", package]);
    find(folder, &|name| name.starts_with(&format!("{package}_")))
}

fn answer(mut stream: TcpStream, folder: &Path) -> Option<()> {
    let mut lines = BufReader::new(stream.try_clone().ok()?).lines();
    let request = lines.next()?.ok()?;
    lines.map_while(Result::ok).find(String::is_empty)?;
    let body = file(folder, request.split(' ').nth(1)?);
    let (status, body) = body.map_or((404, Vec::new()), |body| (200, body));
    let length = body.len();
    let head =
        format!("HTTP/1.1 {status} .\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n");
    stream.write_all(&[head.as_bytes(), &body].concat()).ok()
}

#[test]
#[ignore = "asks Debian's archive"]
fn a_host_without_apt_runs_the_same_as_one_with_apt() {
    let place = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let folder = place.path().join("mirror");
    fs::create_dir_all(folder.join("lists/partial")).unwrap();
    apt(&folder, &["update"]);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mirror = format!("http://{}/debian", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            answer(stream, &folder);
        }
    });
    // apt has the lists of the host's own suite.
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
        place.path().join("hello.kdl"),
        scenario.replace("SUITE", suite.unwrap()),
    )
    .unwrap();
    let run = |name: &str, variables: &[(&str, &str)]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_chaosrun"));
        command.args(["hello.kdl", "--replay", "none", "--out", name]);
        command.env("XDG_CACHE_HOME", place.path().join(format!("{name}-cache")));
        let output = command
            .envs(variables.to_vec())
            .current_dir(&place)
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        let report = fs::read(place.path().join(name).join("report.json")).unwrap();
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
