//! Boot times under QEMU's deterministic mode (TCG with `-icount`).

use std::fs;
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::{CMDLINE, median, timed};

const PROGRAM: &str = "qemu-system-x86_64";

/// QEMU's default machine type, a PC with PCI, and the type closest to chaosrun's machine.
pub const MACHINES: [&str; 2] = ["pc", "microvm"];

/// The start of the kernel's first log line.
const KERNEL_BANNER: &[u8] = b"Linux version";

/// Wall times of a boot.
pub struct BootTimes {
    /// From the start of the QEMU process to its exit.
    pub whole: Duration,
    /// From the kernel banner, after firmware and decompression, to the exit.
    pub kernel: Duration,
}

/// Returns the median boot times for one of [`MACHINES`], or the reason why QEMU could not be
/// measured.
pub fn boot(machine: &str, kernel: &[u8], initrd: &[u8]) -> Result<BootTimes, String> {
    let text = |error: std::io::Error| error.to_string();
    match Command::new(PROGRAM).arg("--version").output() {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Err(format!("{PROGRAM} is not installed"));
        }
        other => other.map_err(text)?,
    };
    let files = tempfile::tempdir().map_err(text)?;
    let paths = ["kernel", "initrd"].map(|name| files.path().join(name));
    for (path, content) in paths.iter().zip([kernel, initrd]) {
        fs::write(path, content).map_err(text)?;
    }
    let mut failure = None;
    let mut kernels = Vec::new();
    let whole = median(|| {
        timed(|| match run(machine, &paths) {
            Ok(kernel) => kernels.push(kernel),
            Err(why) => failure = Some(why),
        })
    });
    match failure {
        Some(why) => Err(why),
        None => Ok(BootTimes {
            whole,
            kernel: median(|| kernels.pop().expect("one time per run")),
        }),
    }
}

/// Boots once, until the guest reboots, and returns the time since the kernel banner.
fn run(machine: &str, [kernel, initrd]: &[PathBuf; 2]) -> Result<Duration, String> {
    let mut child = start(machine, kernel, initrd).map_err(|error| error.to_string())?;
    let mut stdout = child.stdout.take().expect("the stream is piped");
    let mut console = Vec::new();
    let mut piece = [0; 4096];
    let mut read = |console: &mut Vec<u8>| {
        let length = stdout.read(&mut piece).unwrap_or(0);
        console.extend_from_slice(&piece[..length]);
        length > 0
    };
    while !contains(&console, KERNEL_BANNER) && read(&mut console) {}
    let time = timed(|| while read(&mut console) {});
    let status = child.wait().map_err(|error| error.to_string())?;
    if status.success() && contains(&console, b"ready") {
        Ok(time)
    } else {
        Err(format!("{status}: {}", String::from_utf8_lossy(&console)))
    }
}

fn start(machine: &str, kernel: &Path, initrd: &Path) -> std::io::Result<Child> {
    let machine = format!("{machine},acpi=on");
    Command::new("timeout")
        .args(["120", PROGRAM, "-M", &machine, "-m", "256M"])
        .args(["-accel", "tcg", "-icount", "shift=0,sleep=off"])
        .args(["-nographic", "-no-reboot", "-nodefaults"])
        .args(["-serial", "stdio", "-append", CMDLINE])
        .arg("-kernel")
        .arg(kernel)
        .arg("-initrd")
        .arg(initrd)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit())
        .spawn()
}

fn contains(text: &[u8], words: &[u8]) -> bool {
    text.windows(words.len()).any(|window| window == words)
}
