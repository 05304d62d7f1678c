//! `init files PATTERN...`: collects guest files for the host after a run.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use chaosrun_sdk::serde_json::json;

use crate::{debugger, sys};

/// The total size limit of the collected files.
const BYTES_MAX: u64 = 64 << 20;

/// Exposes the matching files, including those below matching directories, to the host and blocks
/// forever. Each file is preceded by a JSON header line. Oversized files keep their end, since they
/// are usually logs.
pub fn expose_files(patterns: &[String]) {
    // Leave most of the memory to the node's programs.
    let max_bytes = (sys::total_memory() / 4).min(BYTES_MAX);
    debugger::expose(gather(patterns, max_bytes));
}

fn gather(patterns: &[String], max_bytes: u64) -> Vec<u8> {
    let paths = patterns
        .iter()
        .filter_map(|pattern| glob::glob(pattern).ok());
    let mut files: Vec<PathBuf> = Vec::new();
    paths
        .flatten()
        .flatten()
        .for_each(|path| find(&path, &mut files));
    files.sort();
    files.dedup();
    let mut content = Vec::new();
    for (index, path) in files.iter().enumerate() {
        let left = max_bytes.saturating_sub(content.len() as u64);
        // Limit each file's share, so that one cannot crowd out the rest.
        let share = left / (files.len() - index).min(4) as u64;
        let (length, bytes) = match read_tail(path, share) {
            Ok(read) => read,
            Err(error) => {
                eprintln!("init: {}: {error}", path.display());
                continue;
            }
        };
        let header = json!({
            "path": path.display().to_string(), "length": bytes.len(),
            "left_out": length.saturating_sub(bytes.len() as u64),
        });
        content.extend(header.to_string().into_bytes());
        content.push(b'\n');
        content.extend(bytes);
    }
    content
}

/// Adds a file, or all files below a directory.
fn find(path: &Path, files: &mut Vec<PathBuf>) {
    // Do not follow symbolic links: the target can be collected by its own name.
    let Ok(kind) = path.symlink_metadata().map(|metadata| metadata.file_type()) else {
        return;
    };
    if kind.is_file() {
        files.push(path.to_owned());
    } else if kind.is_dir() {
        let entries = fs::read_dir(path).into_iter().flatten().flatten();
        entries.for_each(|entry| find(&entry.path(), files));
    }
}

/// A file's length, and at most its last `max_bytes`.
fn read_tail(path: &Path, max_bytes: u64) -> std::io::Result<(u64, Vec<u8>)> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(max_bytes)))?;
    let mut bytes = Vec::new();
    file.take(max_bytes).read_to_end(&mut bytes)?;
    Ok((length, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_are_collected_and_truncated_to_their_tail() {
        let temp_dir = std::env::temp_dir().join(format!("gather-{}", std::process::id()));
        let _ = fs::remove_dir_all(&temp_dir);
        fs::create_dir_all(temp_dir.join("log/deep")).unwrap();
        fs::write(temp_dir.join("log/deep/a"), "0123456789").unwrap();
        fs::write(temp_dir.join("b.log"), "b").unwrap();
        fs::write(temp_dir.join("c.txt"), "c").unwrap();
        let patterns =
            ["log", "*.log", "none"].map(|name| temp_dir.join(name).display().to_string());
        let gathered = |max_bytes| String::from_utf8(gather(&patterns, max_bytes)).unwrap();
        let path = temp_dir.display();
        let whole = format!(
            "{{\"left_out\":0,\"length\":1,\"path\":\"{path}/b.log\"}}\nb\
             {{\"left_out\":0,\"length\":10,\"path\":\"{path}/log/deep/a\"}}\n0123456789"
        );
        assert_eq!(gathered(1 << 20), whole);
        let first = whole.find("b{").unwrap() as u64 + 1;
        let cut = gathered(first + 4);
        assert!(
            cut.ends_with("\n6789") && cut.contains("\"left_out\":6"),
            "{cut}"
        );
        fs::remove_dir_all(&temp_dir).unwrap();
    }
}
