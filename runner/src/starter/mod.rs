//! What `chaosrun new` makes: a project with a scenario, a program to test, and a mistake to find.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use miette::Diagnostic;
use thiserror::Error;

mod sdk;

/// Why there is no project.
#[derive(Debug, Error, Diagnostic)]
pub enum StarterError {
    /// cargo would not take the name.
    #[error("`{name}` can't be the name of a project")]
    #[diagnostic(
        code(chaosrun::new::name),
        help(
            "a name begins with a letter, and has letters, digits, `-` and `_`, all of them ASCII"
        )
    )]
    Name {
        /// The name.
        name: String,
    },
    /// Something is there.
    #[error("`{}` is there already, and not an empty folder", folder.display())]
    #[diagnostic(code(chaosrun::new::exists), help("give another name"))]
    Exists {
        /// The folder.
        folder: PathBuf,
    },
    /// The file system does not do it.
    #[error("can't write `{}`: {source}", path.display())]
    #[diagnostic(code(chaosrun::new::unwritable))]
    Unwritable {
        /// The file or folder.
        path: PathBuf,
        /// What it says.
        source: io::Error,
    },
}

const MANIFEST: &str = r#"[package]
name = "NAME"
version = "0.1.0"
edition = "2024"

[dependencies]
chaosrun-sdk = { path = "sdk" }

# So it stands alone, also in the folder of another project.
[workspace]
"#;

/// The project's files, by their paths in its folder.
fn files(name: &str) -> Vec<(PathBuf, String)> {
    let own = [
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
    let own = own.map(|(path, text)| (path.into(), text.replace("NAME", name)));
    own.into_iter().chain(sdk::files()).collect()
}

/// Writes a project into a new or empty folder, and tells its name, which is the folder's.
///
/// # Errors
/// The folder has no name that suits, has something in it, or can't be written to.
pub fn write(dir: &Path) -> Result<String, StarterError> {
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
        return Err(StarterError::Exists { folder: dir });
    }
    for (path, text) in files(&name) {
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
            let error = write(&parent_dir.path().join(name)).unwrap_err();
            assert!(
                matches!(error, StarterError::Name { .. }),
                "{name}: {error}"
            );
        }
        let used = parent_dir.path().join("used");
        fs::write(&used, "").unwrap();
        assert!(matches!(write(&used), Err(StarterError::Exists { .. })));
        fs::remove_file(&used).unwrap();
        fs::create_dir(&used).unwrap();
        assert_eq!(write(&used).unwrap(), "used");
        assert!(matches!(write(&used), Err(StarterError::Exists { .. })));
    }
}
