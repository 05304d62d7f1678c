//! Emulation of the effects of Debian's maintainer scripts that programs depend on: links for
//! busybox and Java, the CA bundle, and standard directories.

use std::fs;
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

/// The commands that are linked to busybox, unless a package has a program of that name.
const BUSYBOX_APPLETS: &[&str] = &[
    "[",
    "awk",
    "basename",
    "cat",
    "chmod",
    "chown",
    "clear",
    "cmp",
    "cp",
    "cut",
    "date",
    "dd",
    "df",
    "dirname",
    "dmesg",
    "du",
    "echo",
    "egrep",
    "env",
    "expr",
    "false",
    "fgrep",
    "find",
    "fold",
    "free",
    "getopt",
    "grep",
    "groups",
    "gunzip",
    "gzip",
    "head",
    "hexdump",
    "hostname",
    "id",
    "install",
    "ip",
    "kill",
    "killall",
    "less",
    "ln",
    "logger",
    "ls",
    "md5sum",
    "mkdir",
    "mkfifo",
    "mktemp",
    "more",
    "mount",
    "mv",
    "nc",
    "netstat",
    "nice",
    "nohup",
    "od",
    "pidof",
    "ping",
    "printf",
    "ps",
    "pwd",
    "readlink",
    "realpath",
    "rm",
    "rmdir",
    "sed",
    "seq",
    "setsid",
    "sh",
    "sha256sum",
    "sleep",
    "sort",
    "split",
    "stat",
    "stty",
    "sync",
    "tail",
    "tar",
    "tee",
    "test",
    "time",
    "timeout",
    "top",
    "touch",
    "tr",
    "true",
    "tty",
    "umount",
    "uname",
    "uniq",
    "uptime",
    "vi",
    "wc",
    "wget",
    "which",
    "whoami",
    "xargs",
    "yes",
    "zcat",
];

/// The directory of Java installations.
const JAVA: &str = "usr/lib/jvm";

/// The directories that packages install programs in.
const BIN_DIRS: &[&str] = &["usr/bin", "usr/sbin"];

/// The directory of CA certificates, and the bundle that programs read.
const CA_CERTIFICATES: (&str, &str) = (
    "usr/share/ca-certificates",
    "etc/ssl/certs/ca-certificates.crt",
);

/// Applies the emulated scripts to the tree at `root`, whose `/usr` must already be merged.
pub(super) fn emulate_postinst(root: &Path) -> io::Result<()> {
    link_java(root)?;
    link_commands(root)?;
    bundle_certificates(root)?;
    for (path, mode) in [("root", 0o700), ("var/tmp", 0o1777)] {
        let path = root.join(path);
        fs::create_dir_all(&path)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(mode))?;
    }
    // An absolute link would lead out of the tree on the host.
    let run = root.join("var/run");
    match fs::symlink_metadata(&run) {
        Ok(_) => Ok(()),
        Err(_) => symlink("../run", run),
    }
}

/// Links the programs of the newest Java into `/usr/bin`, as its alternatives would.
fn link_java(root: &Path) -> io::Result<()> {
    let Ok(versions) = fs::read_dir(root.join(JAVA)) else {
        return Ok(());
    };
    let versions = versions.collect::<io::Result<Vec<_>>>()?;
    let programs = |version: &fs::DirEntry| fs::read_dir(version.path().join("bin")).ok();
    let real = versions
        .iter()
        .filter(|version| version.file_type().is_ok_and(|t| t.is_dir()));
    let newest = real.max_by_key(|version| version.file_name());
    for program in newest.and_then(programs).into_iter().flatten() {
        let (program, version) = (program?.file_name(), newest.map(fs::DirEntry::file_name));
        let link = root.join("usr/bin").join(&program);
        if fs::symlink_metadata(&link).is_err() {
            fs::create_dir_all(root.join("usr/bin"))?;
            let target = Path::new("../lib/jvm").join(version.unwrap_or_default());
            symlink(target.join("bin").join(program), link)?;
        }
    }
    Ok(())
}

fn link_commands(root: &Path) -> io::Result<()> {
    let has = |name: &str| {
        let mut places = BIN_DIRS.iter().map(|place| root.join(place).join(name));
        places.any(|path| fs::symlink_metadata(path).is_ok())
    };
    if !has("busybox") {
        return Ok(());
    }
    for name in BUSYBOX_APPLETS.iter().filter(|name| !has(name)) {
        symlink("busybox", root.join("usr/bin").join(name))?;
    }
    Ok(())
}

/// Concatenates all CA certificates into the bundle.
fn bundle_certificates(root: &Path) -> io::Result<()> {
    let (from, to) = CA_CERTIFICATES;
    let mut dirs = vec![root.join(from)];
    let mut certificates = Vec::new();
    while let Some(dir) = dirs.pop() {
        let Ok(entries) = fs::read_dir(dir) else {
            continue;
        };
        for entry in entries {
            let path = entry?.path();
            if path.is_dir() {
                dirs.push(path);
            } else if path.extension().is_some_and(|end| end == "crt") {
                certificates.push(path);
            }
        }
    }
    certificates.sort();
    let texts = certificates
        .iter()
        .map(fs::read)
        .collect::<io::Result<Vec<_>>>()?;
    if texts.is_empty() {
        return Ok(());
    }
    let to = root.join(to);
    fs::create_dir_all(to.parent().unwrap_or(root))?;
    fs::write(to, texts.concat())
}

#[cfg(test)]
mod tests {
    use chaosrun_test_support::write_file;

    use super::*;

    #[test]
    fn emulated_scripts_create_files_and_replace_nothing() {
        let root = tempfile::tempdir().unwrap();
        let put = |path: &str, text: &str| write_file(root.path().join(path), text);
        put("usr/bin/busybox", "b");
        put("usr/sbin/ip", "own");
        put("usr/lib/jvm/java-11/bin/java", "11");
        put("usr/lib/jvm/java-17/bin/java", "17");
        put("usr/share/ca-certificates/mozilla/B.crt", "2\n");
        put("usr/share/ca-certificates/mozilla/A.crt", "1\n");
        emulate_postinst(root.path()).unwrap();
        let read = |path: &str| fs::read_to_string(root.path().join(path)).ok();
        assert_eq!(read("usr/bin/sh").as_deref(), Some("b"));
        assert_eq!(read("usr/bin/ip"), None);
        assert_eq!(read("usr/bin/java").as_deref(), Some("17"));
        assert_eq!(read(CA_CERTIFICATES.1).as_deref(), Some("1\n2\n"));
        let run = fs::read_link(root.path().join("var/run")).unwrap();
        assert_eq!(run, Path::new("../run"));
    }
}
