//! Copies what the runtimes of Perl, Ruby, Java and Node.js load beside their executables.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::CrashTestError;
use super::root::StagedRoot;

/// The parts of a JDK that only build programs, and that are half of its size.
const JDK_UNUSED: [&str; 7] = [
    "jmods",
    "include",
    "man",
    "legal",
    "docs",
    "src.zip",
    "classes_nocoops.jsa",
];
/// Debian's Node.js loads some of its own modules from here.
const NODE_MODULES: &str = "/usr/share/nodejs";
const NODE_BUILT_INS: [&str; 5] = [
    "acorn",
    "acorn-walk",
    "cjs-module-lexer",
    "minimatch",
    "undici",
];
/// The variables that tell these runtimes where the user's libraries are.
pub(super) const VARIABLES: [&str; 4] = ["PERL5LIB", "RUBYLIB", "GEM_HOME", "GEM_PATH"];

/// The directories that an interpreter prints for `-e CODE`.
fn search_path(interpreter: &Path, code: &str) -> Vec<PathBuf> {
    let output = Command::new(interpreter).args(["-e", code]).output();
    let text = output
        .map(|it| String::from_utf8_lossy(&it.stdout).into_owned())
        .unwrap_or_default();
    text.lines()
        .map(PathBuf::from)
        .filter(|it| it.is_absolute())
        .collect()
}

/// Adds the standard library and the installed modules of `program`, if it is such a runtime.
pub(super) fn add(root: &mut StagedRoot, program: &Path) -> Result<(), CrashTestError> {
    let name = program
        .file_name()
        .and_then(OsStr::to_str)
        .unwrap_or_default();
    let directories = match name.trim_end_matches(|it: char| it.is_ascii_digit() || it == '.') {
        "perl" => search_path(program, r#"print "$_\n" for @INC"#),
        "ruby" => search_path(
            program,
            "puts $LOAD_PATH, Gem.path, Gem.default_specifications_dir",
        ),
        "java" => {
            let home = program
                .ancestors()
                .nth(2)
                .filter(|it| it.join("release").is_file());
            Vec::from_iter(home.map(Path::to_owned))
        }
        "node" if program.starts_with("/usr/bin") => {
            Vec::from_iter(NODE_BUILT_INS.map(|it| Path::new(NODE_MODULES).join(it)))
        }
        _ => Vec::new(),
    };
    let is_unused = |path: &Path| match name {
        "java" => JDK_UNUSED.iter().any(|it| path.ends_with(it)),
        _ => path.extension().is_some_and(|it| it == "pod" || it == "ri"),
    };
    directories
        .iter()
        .filter(|it| it.is_dir())
        .try_for_each(|it| root.add(it, &is_unused))
}

/// The files beside a script, and in the `lib` of a Perl or Ruby project, that it may load.
pub(super) fn neighbors(script: &Path, extensions: &[&str]) -> Vec<PathBuf> {
    let directory = script.parent().unwrap_or(script);
    let files = directory
        .read_dir()
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let modules = files.filter(|it| {
        it.extension()
            .is_some_and(|own| extensions.iter().any(|it| own == *it))
    });
    let project = match directory.parent() {
        Some(parent) if directory.ends_with("bin") || directory.ends_with("exe") => parent,
        _ => directory,
    };
    // That of `/usr/bin` is the system's.
    let library = Some(project.join("lib"))
        .filter(|it| it.is_dir() && !script.starts_with("/usr") && extensions != ["py"]);
    modules.chain(library).collect()
}

/// Whether a file in a directory of a class path is of no use to Java.
pub(super) fn is_no_class(path: &Path) -> bool {
    let is_code = path
        .extension()
        .is_some_and(|it| it == "class" || it == "jar" || it == "properties");
    !is_code && !path.is_dir()
        || path
            .file_name()
            .is_some_and(|it| it.as_encoded_bytes().starts_with(b"."))
}
