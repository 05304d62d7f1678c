//! Packages and kernels from a dated snapshot of Debian's archive.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

use chaosrun_test_support::ScratchDir;

use crate::program;

/// Returns the archive URLs of the host's apt, without trailing slashes.
fn archives() -> Vec<String> {
    let mut apt = Command::new("apt-get");
    apt.args(["indextargets", "--format", "$(REPO_URI)"]);
    let output = apt.output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    text.lines()
        .map(|line| line.trim_end_matches('/').to_owned())
        .collect()
}

/// Redirects a request for a dated snapshot to the current archive, and returns the requested date.
fn redirect(mut stream: TcpStream, archives: &[String]) -> Option<String> {
    let mut lines = BufReader::new(stream.try_clone().ok()?).lines();
    let request = lines.next()?.ok()?;
    let path = request
        .split(' ')
        .nth(1)?
        .trim_start_matches('/')
        .to_owned();
    lines.map_while(Result::ok).find(String::is_empty)?;
    let mut parts = path.splitn(3, '/');
    let (archive, day, rest) = (parts.next()?, parts.next()?, parts.next()?);
    let target = archives
        .iter()
        .find(|uri| uri.rsplit('/').next() == Some(archive))?;
    let head = format!(
        "HTTP/1.1 302 Found\r\nLocation: {target}/{rest}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).ok()?;
    Some(day.to_owned())
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_dated_suite_fetches_packages_and_kernel_from_that_date() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let (days, asked) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let archives = archives();
        for stream in listener.incoming().flatten() {
            if let Some(day) = redirect(stream, &archives) {
                let _ = days.send(day);
            }
        }
    });
    let target = ScratchDir::under(env!("CARGO_TARGET_TMPDIR"));
    let scenario = r#"scenario "suite" schema=1 {
    suite "bookworm@2026-12-22"
    guest "tool" { packages "hello"; command "/usr/bin/hello"; }
    node "a" { guest "tool"; memory "128MiB"; }
    ready console="Hello, world!"
    run duration="100ms"
}"#;
    fs::write(target.path().join("suite.kdl"), scenario).unwrap();
    let mut command = program::command();
    command
        .args(["run", "suite.kdl", "--check-determinism", "none"])
        .env("CHAOSRUN_SNAPSHOTS", format!("http://{address}"))
        // Use an empty cache, since cached files would not be requested again.
        .env("XDG_CACHE_HOME", target.path())
        .current_dir(&target);
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let asked: Vec<String> = asked.try_iter().collect();
    assert!(
        asked.len() > 4,
        "expected requests for lists, a kernel and packages: {asked:?}"
    );
    assert!(
        asked.iter().all(|day| day == "20261222T000000Z"),
        "{asked:?}"
    );
}
