//! Build tools that chaosrun fetches from Debian's packages when the host lacks them.
//!
//! They run from the cache with the dynamic loader and the libraries of their own packages, so they
//! work on any distribution and need no root.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use crate::error::ArtifactError;
use crate::packages;
use crate::process::{LIBRARIES, command_in};
use crate::store::ArtifactStore;
use chaosrun_outcome::outcome::text::shell_line;

/// The tree of the named packages, fetched if the cache does not have it.
pub(super) fn fetch(store: &ArtifactStore, names: &[&str]) -> Result<PathBuf, ArtifactError> {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    Ok(packages::tree(store, &names)?.path)
}

/// A directory of scripts that start programs of a package tree, for builds that look them up in `PATH`.
pub(super) struct ToolWrappers<'a> {
    pub directory: &'a Path,
    pub tree: &'a Path,
}

impl ToolWrappers<'_> {
    /// Adds a program in the tree's `usr/bin`.
    pub fn program(&self, name: &str) -> io::Result<()> {
        let command = command_in(self.tree, &format!("usr/bin/{name}"));
        // flex and bison have the absolute paths of m4 and of their data compiled in.
        let setting =
            |name: &str, path: PathBuf| OsString::from(format!("{name}={}", path.display()));
        let mut words = vec![
            "env".into(),
            setting("M4", self.directory.join("m4")),
            setting("BISON_PKGDATADIR", self.tree.join("usr/share/bison")),
            command.get_program().to_owned(),
        ];
        words.extend(command.get_args().map(ToOwned::to_owned));
        let words: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
        self.script(name, &format!("exec {} \"$@\"", shell_line(&words)))
    }

    /// Adds a `pkg-config` that knows only the tree's static libelf.
    pub fn libelf(&self) -> io::Result<()> {
        // The tree's other headers include a C library that is not the host's.
        let include = self.directory.join("include");
        fs::create_dir_all(&include)?;
        for name in ["gelf.h", "libelf.h", "elfutils"] {
            symlink(self.tree.join("usr/include").join(name), include.join(name))?;
        }
        let library = |name: &str| self.tree.join(LIBRARIES).join(name).display().to_string();
        let flags = shell_line(&["echo", "-isystem", &include.to_string_lossy()]);
        let libraries = shell_line(&["echo", &library("libelf.a"), &library("libz.a")]);
        let body = format!(
            "case \"$*\" in\n*libelf*--cflags* | *--cflags*libelf*) {flags} ;;\n\
             *libelf*--libs* | *--libs*libelf*) {libraries} ;;\n*) exit 1 ;;\nesac"
        );
        self.script("pkg-config", &body)
    }

    fn script(&self, name: &str, body: &str) -> io::Result<()> {
        fs::create_dir_all(self.directory)?;
        let path = self.directory.join(name);
        fs::write(&path, format!("#!/bin/sh\n{body}\n"))?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))
    }
}
