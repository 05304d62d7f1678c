//! Running the programs that benchmarks compare chaosrun with.

use std::io::{BufRead, BufReader, Read};
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// Mitigations depend on the CPU model, so they are off in all VMs.
pub const CMDLINE: &str = "console=ttyS0 panic=-1 quiet mitigations=off";

/// The options of QEMU's deterministic mode.
pub const ICOUNT: [&str; 2] = ["-icount", "shift=0,sleep=off"];

/// A command that boots the files `kernel` and `initrd` of its directory, with more kernel `parameters`.
pub fn qemu(memory_mib: u64, v3: bool, parameters: &str) -> Command {
    let mut command = Command::new("qemu-system-x86_64");
    command
        .args(["-M", "microvm,acpi=on", "-accel", "tcg"])
        .args(["-m", &memory_mib.to_string()])
        .args(["-cpu", if v3 { "max" } else { "Nehalem" }])
        .args(["-nographic", "-no-reboot", "-nodefaults"])
        .args(["-serial", "stdio", "-kernel", "kernel", "-initrd", "initrd"])
        .args(["-append", &format!("{CMDLINE} {parameters}")]);
    command
}

/// Calls `on_line` with the command's process ID and each line of its stdout, and kills it if it is silent
/// for `timeout`. Returns whether it succeeded, or `None` if it cannot be started.
pub fn follow(
    command: &mut Command,
    timeout: Duration,
    mut on_line: impl FnMut(u32, &str),
) -> Option<bool> {
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .ok()?;
    let output = BufReader::new(
        child
            .stdout
            .take()
            .expect("the stream is piped")
            .take(1 << 20),
    );
    let (sender, lines) = mpsc::channel();
    let pass_on = move |line| sender.send(line);
    std::thread::spawn(|| output.lines().map_while(Result::ok).try_for_each(pass_on));
    loop {
        match lines.recv_timeout(timeout) {
            Ok(line) => on_line(child.id(), &line),
            Err(RecvTimeoutError::Timeout) => child.kill().expect("kill the child"),
            Err(RecvTimeoutError::Disconnected) => break,
        }
    }
    Some(child.wait().expect("wait for the child").success())
}
