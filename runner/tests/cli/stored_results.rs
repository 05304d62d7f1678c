//! The report options and the dashboard, on the stored results of a release. No test here boots Linux.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Stdio;

use serde_json::Value;

use super::released::project;
use super::{TestDir, assert_exit, stdout};

/// A sweep of two seeds and a search, which all fail `never: prints bug`.
fn results() -> TestDir {
    project("e4ee711a")
}

fn merge(dir: &TestDir, options: &str) -> String {
    let line = format!("merge sweep-shards --out=out {options}");
    let output = dir.run(&Vec::from_iter(line.split_whitespace()));
    assert_exit(&output, 1, &[]);
    stdout(&output)
}

#[test]
fn every_report_format_has_both_failures() {
    let dir = results();
    let printed = merge(&dir, "--junit=j.xml --json-report=r.json --ctrf=c.json");
    assert!(
        printed.contains("2 properties failed, 5 passed, 1 skipped"),
        "{printed}"
    );
    let text = |name| fs::read_to_string(dir.path(name)).unwrap();
    assert_eq!(text("j.xml").matches("<failure ").count(), 2);
    assert_eq!(dir.json("c.json")["results"]["summary"]["failed"], 2);
    for seed in 0..2 {
        assert_eq!(dir.json("r.json")["reports"][seed]["verdict"], "fail");
    }
    for file in ["out/report.txt", "out/report.html", "out/junit.xml"] {
        assert!(text(file).contains("prints bug"), "{file}");
    }
}

#[test]
fn strict_junit_keeps_the_failures_and_drops_attributes() {
    let dir = results();
    let [usual, strict] = ["", "--junit-strict"].map(|option| {
        merge(&dir, &format!("--junit=j.xml {option}"));
        fs::read_to_string(dir.path("j.xml")).unwrap()
    });
    assert_eq!(strict.matches("<failure ").count(), 2);
    assert!(strict.matches("=\"").count() < usual.matches("=\"").count());
}

#[test]
fn the_terminal_report_follows_its_options() {
    let dir = results();
    assert!(merge(&dir, "--color=always").contains("\x1b["));
    assert!(!merge(&dir, "--color=never").contains('\x1b'));
    let lines = merge(&dir, "--message-format=json");
    assert!(lines.contains("prints bug"), "{lines}");
    for line in lines.lines() {
        assert!(serde_json::from_str::<Value>(line).unwrap().is_object());
    }
}

#[test]
fn github_actions_get_annotations_and_a_summary() {
    let dir = results();
    let mut command = dir.command(&["merge", "sweep-shards", "--out=out"]);
    command.envs([
        ("GITHUB_ACTIONS", "true"),
        ("GITHUB_STEP_SUMMARY", "summary.md"),
    ]);
    assert!(stdout(&command.output().unwrap()).contains("::error "));
    let summary = fs::read_to_string(dir.path("summary.md")).unwrap();
    assert!(summary.contains("prints bug"), "{summary}");
}

#[test]
fn triage_describes_the_failure_in_every_format() {
    let dir = results();
    for (format, start) in [("markdown", "# "), ("json", "{"), ("html", "<!")] {
        let report = stdout(&dir.run(&["triage", "plain.crr", "--format", format]));
        assert!(report.starts_with(start), "{report}");
        assert!(report.contains("prints bug"), "{report}");
    }
}

#[test]
fn the_dashboard_serves_a_finished_search() {
    let dir = results();
    let mut command = dir.command(&["dashboard", "search", "--listen=127.0.0.1:0"]);
    let mut server = command.stderr(Stdio::piped()).spawn().unwrap();
    let (mut messages, mut line) = (BufReader::new(server.stderr.take().unwrap()), String::new());
    messages.read_line(&mut line).unwrap();
    let get = |path: &str| -> std::io::Result<String> {
        let address = line.split('/').nth(2).unwrap_or_default();
        let (mut stream, mut response) = (TcpStream::connect(address)?, String::new());
        write!(stream, "GET {path} HTTP/1.0\r\nhost: {address}\r\n\r\n")?;
        stream.read_to_string(&mut response).map(|_| response)
    };
    let responses = ["/", "/files/findings/001/scenario.kdl"].map(get);
    server.kill().unwrap();
    server.wait().unwrap();
    for (response, part) in responses.into_iter().zip(["<html", "prints bug"]) {
        let response = response.unwrap();
        assert!(
            response.contains(" 200 ") && response.contains(part),
            "{response}"
        );
    }
}

#[test]
fn findings_lists_directories_that_other_commands_take() {
    let dir = results();
    assert_exit(&dir.run(&["merge", "search-shards", "--out=out"]), 1, &[]);
    let listed = stdout(&dir.run(&["findings", "out"]));
    assert!(
        listed.contains("out/findings/001  `never: prints bug`"),
        "{listed}"
    );
    assert_exit(&dir.run(&["check-fix", "out/findings/001"]), 1, &[]);
    assert_eq!(stdout(&dir.run(&["findings", "out"])), listed);

    let first = dir.path("out/findings/001/findings/001.json");
    fs::copy(&first, first.with_file_name("002.json")).unwrap();
    let listed = stdout(&dir.run(&["findings", "out"]));
    assert_eq!(listed.matches("out/findings/001").count(), 1, "{listed}");
    assert!(listed.contains("also `never: prints bug`"), "{listed}");

    fs::write(&first, "{").unwrap();
    assert_exit(&dir.run(&["findings", "out"]), 2, &["001.json"]);
}

#[test]
fn a_kept_finding_outlives_the_output_directory() {
    let dir = results();
    assert_exit(&dir.run(&["merge", "search-shards", "--out=out"]), 1, &[]);
    assert_exit(
        &dir.run(&["minimize", "out/findings/001", "--keep=bug.kdl"]),
        1,
        &[],
    );
    fs::remove_dir_all(dir.path("out")).unwrap();
    assert_exit(&dir.run(&["bug.kdl"]), 1, &[]);
    let kept = fs::read_to_string(dir.path("bug.kdl")).unwrap();
    assert!(!kept.contains("\n    model "), "{kept}");
}
