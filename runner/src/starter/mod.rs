//! The starter project that `chaosrun new` creates: a scenario, a counter service with a durability
//! bug, a CI workflow and a copy of the SDK.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use miette::Diagnostic;
use thiserror::Error;

mod sdk;
mod servers;

pub(crate) use self::servers::StarterLanguage;

/// The project cannot be created.
#[derive(Debug, Error, Diagnostic)]
pub enum StarterError {
    /// The directory's name is not a valid cargo package name.
    #[error("invalid project name `{name}`")]
    #[diagnostic(
        code(chaosrun::new::name),
        help("start with a letter, and use only ASCII letters, digits, `-` and `_`")
    )]
    Name {
        /// The rejected name.
        name: String,
    },
    /// The path exists and is not an empty directory.
    #[error("`{}` already exists and is not an empty directory", dir.display())]
    #[diagnostic(code(chaosrun::new::exists), help("choose another name"))]
    Exists {
        /// The requested path.
        dir: PathBuf,
    },
    /// A file or directory cannot be written.
    #[error("cannot write `{}`: {source}", path.display())]
    #[diagnostic(code(chaosrun::new::unwritable))]
    Unwritable {
        /// The path of the file or directory.
        path: PathBuf,
        /// The error from the operating system.
        source: io::Error,
    },
}

const MANIFEST: &str = r#"[package]
name = "NAME"
version = "0.1.0"
edition = "2024"

[dependencies]
chaosrun-sdk = { path = "sdk" }

# Keeps this package out of any enclosing workspace.
[workspace]
"#;

/// The project's files: relative paths and contents.
fn files(name: &str) -> Vec<(PathBuf, String)> {
    let project = [
        (format!("{name}.kdl"), include_str!("scenario.kdl")),
        ("README.md".into(), include_str!("README.md")),
        ("Cargo.toml".into(), MANIFEST),
        (
            "src/main.rs".into(),
            include_str!("../../../guests/counter/src/main.rs"),
        ),
        (
            ".github/workflows/chaosrun.yml".into(),
            include_str!("workflow.yml"),
        ),
        (".gitignore".into(), "/target\n/chaosrun-out\n"),
    ];
    let project = project.map(|(path, text)| (path.into(), text.replace("NAME", name)));
    project.into_iter().chain(sdk::files()).collect()
}

/// Writes the project into a new or empty directory, and returns its name, which is that of the
/// directory.
///
/// # Errors
/// The name is invalid, or the directory is not empty or not writable.
pub(crate) fn write(dir: &Path, language: StarterLanguage) -> Result<String, StarterError> {
    let name = dir.file_name().unwrap_or_default();
    let name = name.to_string_lossy().into_owned();
    let fits = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    if !name.starts_with(|c: char| c.is_ascii_alphabetic()) || !name.chars().all(fits) {
        return Err(StarterError::Name { name });
    }
    let unwritable = |path: &Path| {
        let path = path.to_owned();
        move |source| StarterError::Unwritable { path, source }
    };
    let is_free = match fs::read_dir(dir) {
        Ok(mut entries) => entries.next().is_none(),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    };
    if !is_free {
        let dir = dir.to_owned();
        return Err(StarterError::Exists { dir });
    }
    for (path, text) in servers::files(&name, language).unwrap_or_else(|| files(&name)) {
        let path = dir.join(path);
        let parent = path.parent().unwrap_or(dir);
        fs::create_dir_all(parent).map_err(unwritable(parent))?;
        fs::write(&path, text).map_err(unwritable(&path))?;
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_names_and_used_directories_are_refused() {
        let parent_dir = tempfile::tempdir().unwrap();
        for name in ["1st", "a b", "ä", ".hidden", ".."] {
            let error = write(&parent_dir.path().join(name), StarterLanguage::Rust).unwrap_err();
            assert!(
                matches!(error, StarterError::Name { .. }),
                "{name}: {error}"
            );
        }
        let used = parent_dir.path().join("used");
        fs::write(&used, "").unwrap();
        assert!(matches!(
            write(&used, StarterLanguage::Rust),
            Err(StarterError::Exists { .. })
        ));
        fs::remove_file(&used).unwrap();
        fs::create_dir(&used).unwrap();
        assert_eq!(write(&used, StarterLanguage::Rust).unwrap(), "used");
        assert!(matches!(
            write(&used, StarterLanguage::Rust),
            Err(StarterError::Exists { .. })
        ));
    }
}
