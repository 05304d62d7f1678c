//! Makes the scenario of `minimize --keep` independent of the finding that it was derived from. The next
//! search moves that finding, and may put another in its place.

use std::path::Path;

use kdl::{KdlDocument, KdlNode};

use crate::explore::reproducer::relocate;

/// The last line of a finding's header.
pub(super) const FINDING_HINT: &str =
    "To keep it as a test, copy it and fix the path of the file that it includes.";

fn nodes(document: &mut KdlDocument) -> Option<&mut Vec<KdlNode>> {
    Some(
        document
            .get_mut("scenario")?
            .children_mut()
            .as_mut()?
            .nodes_mut(),
    )
}

/// Rewrites `text`, the scenario `name` in `dir`, to include what the finding at `path` includes instead of
/// that finding. Returns `None` if `finding` is not the text of a finding.
pub(super) fn inline_finding(
    text: &str,
    name: &str,
    dir: &Path,
    (path, finding): (&Path, &str),
) -> Option<String> {
    // `relocate` refuses texts that are too deep for the library's parser.
    relocate(finding, name, path, dir).filter(|_| finding.contains(FINDING_HINT))?;
    let mut document = KdlDocument::parse(text).ok()?;
    let own = nodes(&mut document)?;
    let mut inherited = std::mem::take(nodes(&mut KdlDocument::parse(finding).ok()?)?).into_iter();
    let mut include = inherited
        .next()
        .filter(|node| node.name().value() == "include")?;
    let original = path.with_file_name(include.get(0)?.as_string()?);
    if own.iter().any(|node| node.name().value() == "faults") {
        *include.entry_mut("without")? = own.first()?.entry("without")?.clone();
    }
    *own.first_mut()? = include;
    for node in inherited {
        match node.name().value() {
            "leave-out" => own.push(node),
            _ if own.iter().all(|other| other.name() != node.name()) => own.push(node),
            "model" | "setting" | "start" | "faults" | "run" => {}
            _ => return None,
        }
    }
    relocate(
        &document.to_string(),
        name,
        &original.canonicalize().ok()?,
        dir,
    )
}
