//! Diagnosis of programs that fail to start.
//!
//! The kernel answers "No such file or directory" for a script with CRLF line ends, a missing
//! interpreter and a missing dynamic loader alike, and `execvp` passes any file that it does not
//! recognize to `/bin/sh`.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use chaosrun_protocol::node::Workload;

use crate::service::ENVIRONMENT;

/// How much of a file is examined. Linkers put the loader's path right after the program headers.
const HEAD_BYTES: u64 = 4096;
/// The deepest nesting of interpreters that Linux follows.
const MAX_DEPTH: usize = 4;
const ELF: &[u8] = b"\x7fELF";
const BOM: &[u8] = b"\xef\xbb\xbf";
const SHELLS: [&str; 4] = ["sh", "ash", "bash", "dash"];
const CRLF: &str = "has CRLF line ends; convert it to LF";

/// Resolves and inspects programs with a service's `PATH` and working directory.
pub struct Launcher<'a> {
    search_path: &'a str,
    directory: &'a Path,
}

impl<'a> Launcher<'a> {
    /// Uses the settings of a service.
    pub fn of(workload: &'a Workload) -> Self {
        let default = ENVIRONMENT.iter().find(|(name, _)| *name == "PATH");
        let own = workload.env.get("PATH").map(String::as_str);
        Self {
            search_path: own.or(default.map(|(_, path)| *path)).unwrap_or_default(),
            directory: Path::new(workload.directory.as_deref().unwrap_or("/")),
        }
    }

    /// Looks for problems that `execvp` does not report, and returns a warning if there is one.
    ///
    /// # Errors
    /// The program is a binary for another system, which a shell would try to read as a script.
    pub fn check(&self, program: &str, args: &[String]) -> io::Result<Option<String>> {
        let Some(head) = self.find(program).and_then(|path| read_head(&path)) else {
            return Ok(None);
        };
        if let Some(problem) = foreign_format(&head) {
            return Err(io::Error::other(format!("`{program}` {problem}")));
        }
        if !head.starts_with(ELF) {
            let problem = self.missing_env_program(&head);
            // With a `#!` line the start fails, and `explain` names the line ends.
            let is_run_by_shell = !head.starts_with(b"#!");
            let problem = problem.or_else(|| encoding_problem(&head).filter(|_| is_run_by_shell));
            return Ok(problem.map(|problem| format!("`{program}` {problem}")));
        }
        Ok(shell_script(program, args).and_then(|script| {
            let problem = encoding_problem(&read_head(&self.directory.join(script))?)?;
            Some(format!("`{script}` {problem}"))
        }))
    }

    /// The cause of an error from starting `program`.
    pub fn explain(&self, program: &str, error: &io::Error) -> String {
        let is_about_file = matches!(
            error.raw_os_error(),
            Some(libc::ENOENT | libc::EACCES | libc::ENOEXEC)
        );
        let cause = match self.find(program) {
            _ if !is_about_file => None,
            Some(path) => problem(&path, self.directory, MAX_DEPTH),
            None if program.contains('/') => None,
            None => Some(format!("is not in PATH ({error})")),
        };
        cause.map_or_else(|| error.to_string(), |cause| format!("`{program}` {cause}"))
    }

    fn find(&self, program: &str) -> Option<PathBuf> {
        if program.contains('/') {
            return Some(self.directory.join(program)).filter(|path| path.exists());
        }
        let directories = self.search_path.split(':');
        let paths = directories.map(|directory| self.directory.join(directory).join(program));
        let is_executable =
            |path: &PathBuf| fs::metadata(path).is_ok_and(|m| m.mode() & 0o111 != 0);
        let mut files = paths.filter(|path| path.is_file());
        files.clone().find(is_executable).or_else(|| files.next())
    }

    /// The problem of a `#!/usr/bin/env NAME` line: `env` itself starts, and then fails.
    fn missing_env_program(&self, head: &[u8]) -> Option<String> {
        let line = shebang(head)?;
        let (interpreter, name) = line.split_once([' ', '\t'])?;
        if line.ends_with('\r') {
            return Some(CRLF.to_owned());
        }
        let name = name.trim();
        let is_plain = !name.starts_with('-') && !name.contains([' ', '\t', '=']);
        (interpreter.ends_with("/env") && is_plain && self.find(name).is_none()).then(|| {
            format!("needs the interpreter `{name}`, which is not in PATH; add its package")
        })
    }
}

/// Why Linux cannot execute a file, phrased to follow the file's name.
fn problem(path: &Path, directory: &Path, depth: usize) -> Option<String> {
    let Ok(metadata) = fs::metadata(path) else {
        return Some("is not in the guest; add its package".to_owned());
    };
    if metadata.is_dir() {
        return Some("is a directory".to_owned());
    }
    let mode = metadata.mode() & 0o7777;
    if mode & 0o111 == 0 {
        return Some(format!(
            "is not executable (mode {mode:04o}); use `chmod +x` on the host, or `mode=\"0755\"`"
        ));
    }
    let head = read_head(path)?;
    let needs = |what: &str, name: &str| {
        let problem = problem(&directory.join(name), directory, depth.checked_sub(1)?)?;
        Some(format!("needs the {what} `{name}`, which {problem}"))
    };
    let of_content = foreign_format(&head).or_else(|| match shebang(&head) {
        _ if head.starts_with(ELF) => needs("dynamic loader", &elf_loader(&head)?),
        Some(line) if line.ends_with('\r') => Some(CRLF.to_owned()),
        Some(line) => match line.split([' ', '\t']).next() {
            None | Some("") => Some("names no interpreter after `#!`".to_owned()),
            Some(interpreter) => needs("interpreter", interpreter),
        },
        None => {
            encoding_problem(&head).or(Some("has no `#!` line that names its interpreter".into()))
        }
    });
    of_content.or_else(|| {
        let (user, group) = (metadata.uid(), metadata.gid());
        (mode & 0o001 == 0).then(|| format!("has mode {mode:04o} and belongs to {user}:{group}"))
    })
}

/// The start of a regular file. Opening anything else could block.
fn read_head(path: &Path) -> Option<Vec<u8>> {
    let file = path.is_file().then(|| File::open(path).ok())??;
    let mut head = Vec::with_capacity(HEAD_BYTES as usize);
    file.take(HEAD_BYTES).read_to_end(&mut head).ok()?;
    Some(head)
}

fn first_line(head: &[u8]) -> &[u8] {
    head.split(|byte| *byte == b'\n').next().unwrap_or_default()
}

/// What follows `#!`, with a carriage return if the line has one.
fn shebang(head: &[u8]) -> Option<String> {
    let line = String::from_utf8_lossy(first_line(head).strip_prefix(b"#!")?);
    Some(line.trim_matches([' ', '\t']).to_owned())
}

/// Reports CRLF line ends or a byte order mark in a script.
fn encoding_problem(head: &[u8]) -> Option<String> {
    if first_line(head).ends_with(b"\r") {
        return Some(CRLF.to_owned());
    }
    head.starts_with(BOM)
        .then(|| "starts with a byte order mark; save it as UTF-8 without one".to_owned())
}

/// The script in `sh [OPTIONS] SCRIPT`.
fn shell_script<'a>(program: &str, args: &'a [String]) -> Option<&'a str> {
    SHELLS
        .contains(&program.rsplit('/').next()?)
        .then_some(())?;
    let script = args.iter().position(|arg| !arg.starts_with('-'))?;
    let is_inline = args[..script].iter().any(|option| option.contains('c'));
    (!is_inline).then(|| args[script].as_str())
}

/// Describes a file that is neither text nor a program for x86 Linux.
fn foreign_format(head: &[u8]) -> Option<String> {
    let system = match head {
        _ if head.starts_with(ELF) => match number(head, 0x12, 2)? {
            3 | 62 => return None,
            40 => "ARM",
            183 => "AArch64",
            243 => "RISC-V",
            _ => "another architecture",
        },
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => {
            return Some("is UTF-16; save it as UTF-8".to_owned());
        }
        _ if head.starts_with(b"#!") || !first_line(head).contains(&0) => return None,
        [b'M', b'Z', ..] => "Windows",
        [0xce | 0xcf, 0xfa, 0xed, 0xfe, ..] | [0xca, 0xfe, 0xba, 0xbe, ..] => "macOS",
        _ => return Some("is neither an ELF executable nor a script".to_owned()),
    };
    Some(format!("is built for {system}; guests run x86-64 Linux"))
}

/// The path in the `PT_INTERP` program header of an ELF file.
fn elf_loader(head: &[u8]) -> Option<String> {
    const PT_INTERP: usize = 3;
    // The size of an address, and the offsets of `e_phoff` and `e_phentsize`, in ELF32 and ELF64.
    let (word, table, sizes) = match head.get(4)? {
        1 => (4, 0x1c, 0x2a),
        _ => (8, 0x20, 0x36),
    };
    let table = head.get(number(head, table, word)?..)?;
    let headers = table.chunks(number(head, sizes, 2)?.max(1));
    let mut headers = headers.take(number(head, sizes + 2, 2)?);
    let header = headers.find(|header| number(header, 0, 4) == Some(PT_INTERP))?;
    let text = head.get(number(header, word, word)?..)?;
    let length = text.iter().position(|byte| *byte == 0)?;
    Some(String::from_utf8_lossy(&text[..length]).into_owned())
}

/// A little-endian number.
fn number(bytes: &[u8], at: usize, length: usize) -> Option<usize> {
    let bytes = bytes.get(at..at + length)?.iter().rev();
    Some(bytes.fold(0, |all, byte| all << 8 | usize::from(*byte)))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// Runs `test` in a directory that is also `PATH`, and has these files.
    fn with_files(name: &str, files: &[(&str, u32, &[u8])], test: impl FnOnce(&Launcher<'_>)) {
        let directory = std::env::temp_dir().join(format!("launch-{name}-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        for (name, mode, content) in files {
            fs::write(directory.join(name), content).unwrap();
            fs::set_permissions(directory.join(name), fs::Permissions::from_mode(*mode)).unwrap();
        }
        test(&Launcher {
            search_path: ".",
            directory: &directory,
        });
        fs::remove_dir_all(directory).unwrap();
    }

    fn elf(machine: u8, loader: &str) -> Vec<u8> {
        let mut bytes = vec![0; 120];
        bytes[..6].copy_from_slice(b"\x7fELF\x02\x01");
        for (at, value) in [
            (0x12, machine),
            (0x20, 64),
            (0x36, 56),
            (0x38, 1),
            (64, 3),
            (72, 120),
        ] {
            bytes[at] = value;
        }
        [&bytes, loader.as_bytes(), b"\0"].concat()
    }

    #[test]
    fn a_failed_start_names_its_cause() {
        let dynamic = elf(62, "/missing/ld.so");
        let cases: [(&str, u32, &[u8], &str); 8] = [
            ("crlf", 0o755, b"#!/bin/sh\r\n", "CRLF line ends"),
            ("bom", 0o755, b"\xef\xbb\xbf#!/bin/sh\n", "byte order mark"),
            (
                "orphan",
                0o755,
                b"#! /missing/perl -w\n",
                "`/missing/perl`, which is not in",
            ),
            ("plain", 0o644, b"#!/bin/sh\n", "not executable (mode 0644)"),
            (
                "nested",
                0o755,
                b"#!plain\n",
                "`plain`, which is not executable",
            ),
            ("bare", 0o755, b"echo\n", "no `#!` line"),
            (
                "dynamic",
                0o755,
                &dynamic,
                "dynamic loader `/missing/ld.so`",
            ),
            ("cycle", 0o755, b"#!cycle\n", "No such file"),
        ];
        let files = cases.map(|(name, mode, content, _)| (name, mode, content));
        with_files("explain", &files, |launcher| {
            let error = io::Error::from_raw_os_error(libc::ENOENT);
            for (name, _, _, expected) in cases {
                let reason = launcher.explain(name, &error);
                assert!(reason.contains(expected), "{name}: {reason}");
            }
            assert!(launcher.explain("absent", &error).contains("not in PATH"));
            let other = io::Error::from_raw_os_error(libc::ENOMEM);
            assert_eq!(launcher.explain("bare", &other), other.to_string());
        });
    }

    #[test]
    fn foreign_binaries_are_refused_and_doubtful_scripts_get_a_warning() {
        let (native, arm) = (elf(62, ""), elf(183, ""));
        let files: [(&str, u32, &[u8]); 6] = [
            ("sh", 0o755, &native),
            ("arm", 0o755, &arm),
            ("exe", 0o755, b"MZ\x90\0"),
            ("crlf", 0o644, b"echo\r\n"),
            ("ruby", 0o755, b"#!/usr/bin/env ruby3\n"),
            ("good", 0o755, b"#!/usr/bin/env sh\n"),
        ];
        with_files("check", &files, |launcher| {
            let check = |program, args: &[&str]| {
                let args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
                launcher
                    .check(program, &args)
                    .map_err(|error| error.to_string())
            };
            assert!(check("arm", &[]).unwrap_err().contains("AArch64"));
            assert!(check("exe", &[]).unwrap_err().contains("Windows"));
            assert!(
                check("sh", &["-e", "crlf"])
                    .unwrap()
                    .unwrap()
                    .contains("CRLF")
            );
            assert!(check("ruby", &[]).unwrap().unwrap().contains("`ruby3`"));
            assert_eq!(check("sh", &["-ec", "crlf"]), Ok(None));
            assert_eq!(check("sh", &["good"]), Ok(None));
            assert_eq!(check("good", &[]), Ok(None));
        });
    }

    #[test]
    fn truncated_elf_headers_name_no_loader() {
        let whole = elf(62, "/lib/ld.so");
        assert_eq!(elf_loader(&whole).as_deref(), Some("/lib/ld.so"));
        assert!((0..whole.len()).all(|length| elf_loader(&whole[..length]).is_none()));
    }
}
