//! `chaosrun-guest systemd UNIT...`: runs systemd as one of a node's programs, as in a container.
//!
//! systemd is PID 1 of its own PID namespace, not of the node. So the network, disks and faults
//! work as for any other program, and its units are part of its process tree.

use std::fs;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use chaosrun_protocol::Message;
use chaosrun_sdk::__private::send_for;

use crate::{NAME, sys};

mod accounts;

const SYSTEMD: &str = "/usr/lib/systemd/systemd";
/// The mount point of the node's cgroup hierarchy. It is not `/sys/fs/cgroup`, which becomes
/// systemd's part of it.
const CGROUP_ROOT: &str = "/run/chaosrun/groups";
/// The cgroup that becomes the root of systemd's cgroup namespace.
const SYSTEMD_CGROUP: &str = "/run/chaosrun/groups/systemd";
const SYSTEMCTL: &str = "/usr/bin/systemctl";
const TARGET: &str = "chaosrun.target";
/// The file that records which units failed to start.
const FAILURE_FILE: &str = "/run/chaosrun/trouble";
const READY: &str = "chaosrun-ready.service";

/// Forwards the journal to the console, where users look for the services' output.
const JOURNAL: &str = "[Journal]\nStorage=volatile\nForwardToConsole=yes\nMaxLevelConsole=info\n";

/// Runs systemd until it exits, and returns its exit code.
pub fn run(units: &[&str]) -> i32 {
    match start(units) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("chaosrun-guest: can't start systemd: {error}");
            1
        }
    }
}

fn start(units: &[&str]) -> io::Result<i32> {
    if !Path::new(SYSTEMD).exists() {
        let why = "systemd is not installed; add `systemd` to the guest's `packages`";
        return Err(io::Error::other(why));
    }
    let units: Vec<String> = units.iter().map(|unit| full_name(unit)).collect();
    // Discard the output, which lists every added user.
    let mut sysusers = Command::new("/usr/bin/systemd-sysusers");
    sysusers
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()?;
    accounts::add_all(&units)?;
    configure(&units)?;
    let _ = fs::remove_file(FAILURE_FILE);
    fs::create_dir_all(CGROUP_ROOT)?;
    if let Err(error) = sys::mount("cgroup2", CGROUP_ROOT)
        && error.raw_os_error() != Some(libc::EBUSY)
    {
        let why = format!("the kernel has no cgroup2 support; use a Debian kernel ({error})");
        return Err(io::Error::other(why));
    }
    fs::create_dir_all(SYSTEMD_CGROUP)?;
    let code = sys::wait_for(sys::fork(boot)?);
    // Print the failures after systemd's shutdown messages, where they are easy to find.
    if let Ok(failure) = fs::read_to_string(FAILURE_FILE) {
        eprintln!("chaosrun-guest: {failure}");
    }
    Ok(code)
}

/// Starts systemd as PID 1 of new namespaces, and returns its exit code.
fn boot() -> i32 {
    let first = || {
        let proc = sys::mount("proc", "/proc");
        // This is the node's whole hierarchy, and systemd needs only its own part there.
        let _ = sys::unmount("/sys/fs/cgroup");
        let mounted = proc.and_then(|()| sys::mount("cgroup2", "/sys/fs/cgroup"));
        let error = mounted.err().unwrap_or_else(|| {
            let mut systemd = Command::new(SYSTEMD);
            systemd.args([&format!("--unit={TARGET}"), "--show-status=0"]);
            systemd.envs([("container", "chaosrun"), ("SYSTEMD_COLORS", "0")]);
            systemd.exec()
        });
        eprintln!("chaosrun-guest: can't start systemd: {error}");
        127
    };
    // Writing 0 moves the calling process.
    let grouped = fs::write(format!("{SYSTEMD_CGROUP}/cgroup.procs"), "0");
    let unshared = grouped.and_then(|()| sys::unshare_namespaces());
    match unshared.and_then(|()| sys::fork(first)) {
        Ok(systemd) => {
            // Leave the cgroup, which systemd expects to have to itself. If this fails, systemd
            // warns and continues.
            let _ = fs::write(format!("{CGROUP_ROOT}/cgroup.procs"), "0");
            sys::wait_for(systemd)
        }
        Err(error) => {
            eprintln!("chaosrun-guest: can't create namespaces for systemd: {error}");
            1
        }
    }
}

/// `chaosrun-guest systemd-started PROCESS UNIT...`, which systemd runs after starting the units.
/// Reports readiness on behalf of `process` if they all started, and otherwise makes systemd exit.
pub fn started(process: u32, units: &[&str]) -> i32 {
    let failures: Vec<String> = units.iter().filter_map(|unit| unit_failure(unit)).collect();
    if failures.is_empty() {
        let details = "{}".into();
        send_for(process, Message::SetupComplete { details });
        return 0;
    }
    let _ = fs::write(FAILURE_FILE, failures.join("; "));
    let ended = Command::new(SYSTEMCTL).args(["exit", "1"]).status();
    ended.ok().and_then(|status| status.code()).unwrap_or(1)
}

/// Why a unit failed to start, if it did.
fn unit_failure(unit: &str) -> Option<String> {
    let mut systemctl = Command::new(SYSTEMCTL);
    systemctl.args([
        "show",
        "--property=LoadState,ActiveState,Result",
        "--",
        unit,
    ]);
    let properties = match systemctl.output() {
        Ok(output) => String::from_utf8_lossy(&output.stdout).into_owned(),
        Err(error) => return Some(format!("can't run systemctl: {error}")),
    };
    let value = |key| {
        let mut values = properties.lines().filter_map(|line| line.split_once('='));
        values
            .find(|(known, _)| *known == key)
            .map(|(_, value)| value)
    };
    if value("LoadState") == Some("not-found") {
        return Some(format!("there is no unit {unit}"));
    }
    let result = value("Result").unwrap_or("success");
    let failed = result != "success" || value("ActiveState") == Some("failed");
    failed.then(|| format!("{unit} failed: {result}"))
}

/// Writes systemd's units and configuration. Files in `/run` override those of packages, and are
/// recreated at each boot.
fn configure(units: &[String]) -> io::Result<()> {
    let write = |path: &str, content: &str| {
        let path = Path::new(path);
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::write(path, content)
    };
    let names = units.join(" ");
    let target = format!(
        "[Unit]\nDescription=The scenario's units\nRequires=basic.target {READY}\nAfter={READY}\n"
    );
    write(&format!("/run/systemd/system/{TARGET}"), &target)?;
    let ready = format!(
        "[Unit]\nDescription=Report readiness to chaosrun\nWants={names}\nAfter=basic.target {names}\n\
         [Service]\nType=oneshot\nRemainAfterExit=yes\n\
         ExecStart={NAME} systemd-started {} {names}\n",
        std::process::id()
    );
    write(&format!("/run/systemd/system/{READY}"), &ready)?;
    write("/run/systemd/journald.conf.d/chaosrun.conf", JOURNAL)?;
    let environment: Vec<String> = std::env::vars()
        .filter(|(name, _)| !["HOME", "PATH", "TERM"].contains(&name.as_str()))
        .map(|(name, value)| assignment(&name, &value))
        .collect();
    let manager = format!(
        "[Manager]\nLogLevel=notice\nDefaultEnvironment={}\n",
        environment.join(" ")
    );
    write("/run/systemd/system.conf.d/chaosrun.conf", &manager)?;
    // A container may lack this file. systemd then treats every boot as the first and prompts for settings.
    let id = "/etc/machine-id";
    if !Path::new(id).exists() {
        write(id, "")?;
    }
    Ok(())
}

/// Appends `.service` to a unit name that has no type suffix.
fn full_name(unit: &str) -> String {
    let kind = unit.rsplit_once('.').map_or("", |(_, kind)| kind);
    match kind {
        "service" | "socket" | "target" | "timer" | "mount" | "path" => unit.to_owned(),
        _ => format!("{unit}.service"),
    }
}

/// Quotes an environment variable for systemd-system.conf(5).
fn assignment(name: &str, value: &str) -> String {
    let mut text = format!("\"{name}=");
    for letter in value.chars() {
        match letter {
            '"' | '\\' => text.extend(['\\', letter]),
            '%' => text.push_str("%%"),
            '\n' => text.push_str("\\n"),
            _ => text.push(letter),
        }
    }
    text + "\""
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_without_a_suffix_is_a_service() {
        assert_eq!(full_name("nginx"), "nginx.service");
        assert_eq!(
            full_name("postgresql@15-main"),
            "postgresql@15-main.service"
        );
        assert_eq!(full_name("php8.2-fpm"), "php8.2-fpm.service");
        assert_eq!(full_name("dbus.socket"), "dbus.socket");
    }

    #[test]
    fn values_are_escaped() {
        assert_eq!(assignment("A", "b c"), "\"A=b c\"");
        assert_eq!(assignment("A", "50% \"\\\n"), "\"A=50%% \\\"\\\\\\n\"");
    }
}
