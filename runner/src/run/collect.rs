//! What is in files of the nodes when a run is over.

use chaosrun_vmm::world::World;
use serde::Deserialize;

use super::guest_exec::fetch;
use crate::outcome::time::thousands;
use crate::plan::Plan;

/// How long a node may take to gather its files, in nanoseconds of virtual time.
const TIMEOUT_NS: u64 = 5_000_000_000;

/// A file of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CollectedFile {
    /// The node's number in the plan.
    pub node: usize,
    /// The file's absolute path there.
    pub path: String,
    /// Its content, or the last part of it.
    pub bytes: Vec<u8>,
}

/// What init says before the bytes of a file.
#[derive(Debug, Deserialize)]
struct CollectedFileHeader {
    path: String,
    length: usize,
    left_out: u64,
}

/// Takes the files from the nodes that guests of the plan name, and says what could not be taken. The world
/// has gone on for a while then.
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
                "{} did not hand over its files: it is off, or does not answer",
                node.name
            )),
            Err(error) => notes.push(format!("the files of {} are lost: {error}", node.name)),
        }
    }
    (files, notes)
}

/// Parts what a node has handed over into files.
fn unpack(
    node: usize,
    name: &str,
    mut bytes: &[u8],
    files: &mut Vec<CollectedFile>,
    notes: &mut Vec<String>,
) {
    while let Some(end) = bytes.iter().position(|byte| *byte == b'\n') {
        let (line, rest) = (&bytes[..end], &bytes[end + 1..]);
        // What guests say is not trusted.
        let header: Option<CollectedFileHeader> = serde_json::from_slice(line).ok();
        let Some((header, content)) =
            header.and_then(|a| Some((rest.get(..a.length)?, a)).map(|(c, a)| (a, c)))
        else {
            notes.push(format!("the files that {name} handed over are damaged"));
            return;
        };
        if header.left_out > 0 {
            notes.push(format!(
                "of {} on {name} the first {} bytes are left out",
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
