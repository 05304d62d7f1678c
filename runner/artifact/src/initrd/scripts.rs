//! Conversion of scripts saved on Windows, whose CRLF line ends or byte order mark keep them from
//! running.

use super::{FsNode, Initrd};

const BOM: &str = "\u{feff}";

/// A script's content with LF line ends and without a byte order mark, or `None` if nothing
/// changes.
///
/// A script is UTF-8 text that starts with `#!` or is named `*.sh`. Line ends are converted only if
/// the first line ends in CRLF, so a Unix script may contain CRLF on purpose, as in a here-document
/// with an HTTP request.
pub(crate) fn normalize_script(path: &[u8], content: &[u8]) -> Option<Vec<u8>> {
    let body = content.strip_prefix(BOM.as_bytes()).unwrap_or(content);
    if !body.starts_with(b"#!") && !path.ends_with(b".sh") {
        return None;
    }
    let text = str::from_utf8(body)
        .ok()
        .filter(|text| !text.contains('\0'))?;
    match text.split_once('\n') {
        Some((first, _)) if first.ends_with('\r') => Some(text.replace("\r\n", "\n").into()),
        _ => (body.len() < content.len()).then(|| body.to_vec()),
    }
}

impl Initrd {
    /// Applies [`normalize_script`] to every file.
    pub(crate) fn normalize_scripts(&mut self) {
        for (path, number) in &self.entries {
            if let Some(FsNode::File(content)) =
                self.inodes.get_mut(number).map(|inode| &mut inode.node)
                && let Some(normal) = normalize_script(path.as_ref(), content)
            {
                self.size -= (content.len() - normal.len()) as u64;
                *content = normal;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_are_converted_and_other_files_keep_their_bytes() {
        let unchanged: [(&str, &[u8]); 4] = [
            ("data.csv", b"\xef\xbb\xbfa,b\r\n"),
            ("request", b"#!/bin/sh\ncat <<E\nGET /\r\nE\n"),
            ("installer.sh", b"#!/bin/sh\r\nexit\r\n\0\r\n"),
            ("latin1.sh", b"# \xe9\r\n"),
        ];
        let converted: [(&str, &[u8], &[u8]); 3] = [
            (
                "run",
                b"#!/bin/sh\r\necho 'a\rb'\r\n",
                b"#!/bin/sh\necho 'a\rb'\n",
            ),
            ("bom", b"\xef\xbb\xbf#!/bin/sh\n", b"#!/bin/sh\n"),
            ("lib.sh", b"\xef\xbb\xbfa=1\r\n", b"a=1\n"),
        ];
        let (mut tree, mut expected) = (Initrd::new(), Initrd::new());
        let unchanged = unchanged.map(|(path, content)| (path, content, content));
        for (path, before, after) in unchanged.into_iter().chain(converted) {
            tree.file(path, 0o644, before).unwrap();
            expected.file(path, 0o644, after).unwrap();
        }
        tree.normalize_scripts();
        for (path, _) in expected.entries() {
            assert_eq!(tree.content(path), expected.content(path));
        }
        assert_eq!(tree.size, expected.size);
    }
}
