//! Rule: no item is kept only for old programs, or hidden instead of being private.

use crate::Finding;
use crate::sources::Sources;
use crate::tokens::{Tree, attribute, levels};

/// The SDK's macros expand to items that have to be public.
const MAY_HIDE: &str = "sdk/src/";

/// Reports `#[deprecated]`, and `#[doc(hidden)]` outside the SDK.
pub fn findings(sources: &Sources) -> Vec<Finding> {
    let mut found = Vec::new();
    for file in sources.rust() {
        levels(&file.code, &mut |level| {
            for attribute in (0..level.len()).filter_map(|at| attribute(&level[at..])) {
                let (what, line, advice) = match attribute {
                    [Tree::Word(name, line), ..] if name == "deprecated" => (
                        "deprecated",
                        line,
                        "delete the item, and put the upgrade step in the changelog",
                    ),
                    [Tree::Word(name, line), Tree::Group { inner, .. }]
                        if name == "doc"
                            && inner.iter().any(|tree| tree.is_word("hidden"))
                            && !file.path.starts_with(MAY_HIDE) =>
                    {
                        ("doc(hidden)", line, "document the item, or make it private")
                    }
                    _ => continue,
                };
                found.push(Finding {
                    rule: "deprecated",
                    path: file.path.clone(),
                    line: *line,
                    what: what.to_owned(),
                    advice: advice.to_owned(),
                });
            }
        });
    }
    found
}

#[test]
fn nothing_is_deprecated_and_only_the_sdk_hides_items() {
    let text = "#[deprecated] pub fn a() {}
        #[doc(hidden)] pub fn b() {}
        impl C { #[deprecated(note = \"use `e`\")] pub fn d() {} }
        #[allow(deprecated)] #[doc(alias = \"hidden\")] pub fn e() {}";
    let lines = |path| {
        let found = findings(&Sources::sample(&[(path, text)]));
        Vec::from_iter(found.iter().map(|finding| finding.line))
    };
    assert_eq!(lines("vmm/src/lib.rs"), [1, 2, 3]);
    assert_eq!(lines("sdk/src/lib.rs"), [1, 3]);
}
