//! The checks of `chaosrun doctor --full`: Linux boots on each engine, and ten boots are identical.
//!
//! Each is an ordinary `chaosrun boot` or `chaosrun check-determinism` in a child process, because
//! KVM can hang one.
//! The exact engine is the control: if it fails too, KVM is not the cause.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde::Serialize;

/// What init prints once it has slept, which needs user mode, system calls and timer interrupts.
const MARKER: &str = "init is awake";
const TIMEOUT: Duration = Duration::from_secs(600);
/// The number of lines of each output stream that a report keeps.
const KEPT_LINES: usize = 25;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum BootCheckResult {
    Passed,
    Failed,
    /// The boots differ.
    Diverged,
    NotChecked,
}

#[derive(Debug, Serialize)]
pub(crate) struct BootCheck {
    pub engine: &'static str,
    pub subject: &'static str,
    pub result: BootCheckResult,
    /// The end of the command's output, or why it did not run.
    pub output: String,
}

/// Runs all checks with `program`, a `chaosrun` executable. `announce` gets a line before each.
pub(crate) fn check_boots(
    program: &Path,
    kernel: &Path,
    announce: fn(&str),
) -> io::Result<Vec<BootCheck>> {
    let scratch = tempfile::tempdir()?;
    let root = scratch.path().join("root");
    fs::create_dir(&root)?;
    fs::write(root.join("init"), init_program())?;
    fs::set_permissions(root.join("init"), fs::Permissions::from_mode(0o755))?;
    let mut checks = Vec::new();
    for engine in ["exact", "kvm"] {
        let mut has_booted = true;
        for (subject, words) in [
            ("boots to user space", ["boot", "--boot=fresh"]),
            ("ten boots are identical", ["check-determinism", "-n10"]),
        ] {
            let (result, output) = if has_booted {
                announce(&format!(
                    "chaosrun: checking the {engine} engine: {subject}"
                ));
                let mut command = Command::new(program);
                command.args(words).args([
                    "--engine",
                    engine,
                    "--for=60s",
                    "--until",
                    MARKER,
                    "--",
                ]);
                run(command.arg(kernel).arg(&root), scratch.path())?
            } else {
                (
                    BootCheckResult::NotChecked,
                    "the kernel did not boot".to_owned(),
                )
            };
            has_booted = result == BootCheckResult::Passed;
            checks.push(BootCheck {
                engine,
                subject,
                result,
                output,
            });
        }
    }
    Ok(checks)
}

fn run(command: &mut Command, scratch: &Path) -> io::Result<(BootCheckResult, String)> {
    let logs = ["stdout", "stderr"].map(|name| scratch.join(name));
    command
        .stdin(Stdio::null())
        .stdout(File::create(&logs[0])?)
        .stderr(File::create(&logs[1])?);
    let status = super::wait(&mut command.env("NO_COLOR", "1").spawn()?, TIMEOUT);
    let mut lines = Vec::new();
    for log in logs {
        let text = String::from_utf8_lossy(&fs::read(log)?).into_owned();
        let all: Vec<&str> = text
            .lines()
            .filter(|line| !line.trim().is_empty())
            .collect();
        lines.extend(
            all[all.len().saturating_sub(KEPT_LINES)..]
                .iter()
                .map(ToString::to_string),
        );
    }
    let result = match status.as_ref().map(|status| status.code()) {
        Ok(Some(0)) => return Ok((BootCheckResult::Passed, lines.pop().unwrap_or_default())),
        Ok(Some(6)) => BootCheckResult::Diverged,
        // Interrupted, or the host cannot run it.
        Ok(Some(5 | 69)) => BootCheckResult::NotChecked,
        _ => BootCheckResult::Failed,
    };
    lines.push(status.map_or_else(|why| why, |status| status.to_string()));
    Ok((result, lines.join("\n")))
}

/// A static executable that sleeps and then prints [`MARKER`]. It has no C library, which could execute
/// RDTSC.
fn init_program() -> Vec<u8> {
    const BASE: u64 = 0x40_0000;
    const HEADERS: u64 = 64 + 56;
    #[rustfmt::skip]
    let code = [
        0x68, 0x00, 0xe1, 0xf5, 0x05, 0x6a, 0x00, // push 100000000; push 0
        0x48, 0x89, 0xe7, 0x31, 0xf6,             // mov rdi, rsp; xor esi, esi
        0xb8, 35, 0, 0, 0, 0x0f, 0x05,            // nanosleep
        0xbf, 1, 0, 0, 0,                         // mov edi, 1
        0xba, MARKER.len() as u8 + 1, 0, 0, 0,    // mov edx, length
        0x48, 0x8d, 0x35, 14, 0, 0, 0,            // lea rsi, [the end of the code]
        0xb8, 1, 0, 0, 0, 0x0f, 0x05,             // write
        0xb8, 34, 0, 0, 0, 0x0f, 0x05,            // pause
    ];
    let body = [&code, MARKER.as_bytes(), b"\n"].concat();
    let size = HEADERS + body.len() as u64;
    [
        b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0",
        // ET_EXEC, EM_X86_64 and the version.
        [2, 62, 1, 0].map(u16::to_le_bytes).as_flattened(),
        // The entry point, and one program header after this header.
        [BASE + HEADERS, 64, 0].map(u64::to_le_bytes).as_flattened(),
        [0, 0, 64, 56, 1, 0, 0, 0]
            .map(u16::to_le_bytes)
            .as_flattened(),
        // PT_LOAD of the whole file, readable and executable.
        [1, 5].map(u32::to_le_bytes).as_flattened(),
        [0, BASE, BASE, size, size, 0x1000]
            .map(u64::to_le_bytes)
            .as_flattened(),
        &body,
    ]
    .concat()
}
