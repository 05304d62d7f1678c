//! Collection of the files that a scenario's `collect` patterns name from the nodes, after a run
//! has ended.

use chaosrun_vmm::world::World;
use serde::Deserialize;

use crate::guest_exec::fetch;
use crate::outcome::time::thousands;
use crate::plan::Plan;

/// How long a node may take to gather its files, in virtual time.
const TIMEOUT_NS: u64 = 5_000_000_000;

/// A file collected from a node at the end of a run.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct CollectedFile {
    /// The node's index in the plan.
    pub node: usize,
    /// The file's absolute path in the guest.
    pub path: String,
    /// The file's content, or its tail if the file is too large.
    pub bytes: Vec<u8>,
}

/// The line of JSON that init sends before the bytes of each file.
#[derive(Debug, Deserialize)]
struct CollectedFileHeader {
    path: String,
    length: usize,
    left_out: u64,
}

/// Collects the files that the plan's guests name, and returns them with notes about failures. This
/// advances the world's virtual time.
pub(super) fn collect(world: &mut World, plan: &Plan) -> (Vec<CollectedFile>, Vec<String>) {
    let (mut files, mut notes) = (Vec::new(), Vec::new());
    for (number, node) in plan.nodes.iter().enumerate() {
        let guests = node
            .workloads
            .iter()
            .filter_map(|w| plan.guests.get(&w.guest));
        let patterns: Vec<String> = guests.flat_map(|guest| guest.collect.clone()).collect();
        if patterns.is_empty() {
            continue;
        }
        let argv = ["/proc/self/exe", "files"].map(str::to_owned);
        let argv: Vec<String> = argv.into_iter().chain(patterns).collect();
        match fetch(world, number, &argv, TIMEOUT_NS) {
            Ok(Some(bytes)) => unpack(number, &node.name, &bytes, &mut files, &mut notes),
            Ok(None) => notes.push(format!(
                "cannot collect files from {}: the node is down or does not respond",
                node.name
            )),
            Err(error) => notes.push(format!("cannot collect files from {}: {error}", node.name)),
        }
    }
    (files, notes)
}

/// Splits the data fetched from a node into files.
fn unpack(
    node: usize,
    name: &str,
    mut bytes: &[u8],
    files: &mut Vec<CollectedFile>,
    notes: &mut Vec<String>,
) {
    while let Some(end) = bytes.iter().position(|byte| *byte == b'\n') {
        let (line, rest) = (&bytes[..end], &bytes[end + 1..]);
        // Guest data is untrusted.
        let header: Option<CollectedFileHeader> = serde_json::from_slice(line).ok();
        let Some((header, content)) =
            header.and_then(|a| Some((rest.get(..a.length)?, a)).map(|(c, a)| (a, c)))
        else {
            notes.push(format!("the files collected from {name} are damaged"));
            return;
        };
        if header.left_out > 0 {
            notes.push(format!(
                "{} on {name} was truncated: its first {} bytes are omitted",
                header.path,
                thousands(header.left_out)
            ));
        }
        files.push(CollectedFile {
            node,
            path: header.path,
            bytes: content.to_vec(),
        });
        bytes = &rest[header.length..];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_reported_and_earlier_files_are_kept() {
        let whole = b"{\"path\":\"/a\",\"length\":2,\"left_out\":3}\n\n\n\
            {\"path\":\"/b\",\"length\":9,\"left_out\":0}\nx";
        let (mut files, mut notes) = (Vec::new(), Vec::new());
        unpack(1, "n2", whole, &mut files, &mut notes);
        let first = CollectedFile {
            node: 1,
            path: "/a".to_owned(),
            bytes: b"\n\n".to_vec(),
        };
        assert_eq!(files, [first]);
        assert_eq!(notes.len(), 2);
        assert!(
            notes[0].contains("first 3 bytes") && notes[1].contains("damaged"),
            "{notes:?}"
        );
    }
}
