//! The parts of a Markdown page that the tests check, as read by mdBook's parser.

use std::collections::BTreeSet;
use std::mem::take;

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};

const RUN_BY_STARTER: &str = "run by: runner/tests/runs/starter.rs";

/// Pages with one marker for all their `sh` blocks. The starter's README must not contain markers,
/// because it is copied into users' projects.
const PAGE_MARKERS: [(&str, &str); 3] = [
    ("docs/QUICKSTART.md", RUN_BY_STARTER),
    ("runner/src/starter/README.md", RUN_BY_STARTER),
    ("runner/src/starter/servers/README.md", RUN_BY_STARTER),
];

/// A link target or code span, with its location as `path:line`.
pub struct Located {
    pub at: String,
    pub text: String,
}

pub struct CodeBlock {
    /// The location, as `path:line`.
    pub at: String,
    pub language: String,
    pub text: String,
    /// The contents of the HTML comments directly before the block.
    pub markers: Vec<String>,
}

impl CodeBlock {
    /// The values of the markers `<!-- NAME: VALUE -->` with this name.
    pub fn values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let markers = self.markers.iter();
        markers.filter_map(move |marker| Some(marker.strip_prefix(name)?.strip_prefix(':')?.trim()))
    }
}

#[derive(Default)]
pub struct Page {
    pub path: String,
    pub anchors: BTreeSet<String>,
    pub links: Vec<Located>,
    pub spans: Vec<Located>,
    pub blocks: Vec<CodeBlock>,
}

impl Page {
    pub fn parse(path: &str, source: &str) -> Self {
        let mut page = Self {
            path: path.to_owned(),
            ..Self::default()
        };
        let newlines: Vec<usize> = source.match_indices('\n').map(|(at, _)| at).collect();
        // The text of the current heading or code block, and the comments since the last other text.
        let (mut text, mut markers) = (String::new(), Vec::new());
        let mut language = String::new();
        for (event, range) in Parser::new_ext(source, Options::ENABLE_TABLES).into_offset_iter() {
            let line = newlines.partition_point(|&at| at < range.start) + 1;
            let at = format!("{path}:{line}");
            match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    let text = dest_url.into_string();
                    page.links.push(Located { at, text });
                }
                Event::Code(code) => {
                    text.push_str(&code);
                    let text = code.into_string();
                    page.spans.push(Located { at, text });
                }
                Event::Text(more) => text.push_str(&more),
                Event::Html(html) => {
                    let comment = html.trim().strip_prefix("<!--");
                    let comment = comment.and_then(|comment| comment.strip_suffix("-->"));
                    markers.extend(comment.map(|comment| comment.trim().to_owned()));
                }
                Event::Start(Tag::Paragraph | Tag::Heading { .. } | Tag::Table(_)) => {
                    text.clear();
                    markers.clear();
                }
                Event::End(TagEnd::Heading(_)) => page.add_anchor(&text),
                Event::Start(Tag::CodeBlock(kind)) => {
                    text.clear();
                    if let CodeBlockKind::Fenced(info) = kind {
                        language = info.into_string();
                    }
                }
                Event::End(TagEnd::CodeBlock) => page.blocks.push(CodeBlock {
                    at,
                    language: take(&mut language),
                    text: take(&mut text),
                    markers: take(&mut markers),
                }),
                _ => {}
            }
        }
        if let Some((_, marker)) = PAGE_MARKERS.iter().find(|(marked, _)| *marked == path) {
            for block in page
                .blocks
                .iter_mut()
                .filter(|block| block.language == "sh")
            {
                block.markers.push((*marker).to_owned());
            }
        }
        page
    }

    /// Adds the anchor that GitHub and mdBook derive from a heading. Repeats get `-1`, `-2` and so on.
    fn add_anchor(&mut self, heading: &str) {
        let mut slug = heading.to_lowercase().replace(' ', "-");
        slug.retain(|c| c.is_alphanumeric() || matches!(c, '-' | '_'));
        let mut anchor = slug.clone();
        for repeat in 1.. {
            if self.anchors.insert(anchor) {
                break;
            }
            anchor = format!("{slug}-{repeat}");
        }
    }
}

#[test]
fn anchors_follow_the_headings() {
    let page = Page::parse("a.md", "# A `b.c`, d-e\n## F\n## F\n```sh\n# G\n```\n");
    assert_eq!(Vec::from_iter(page.anchors), ["a-bc-d-e", "f", "f-1"]);
}

#[test]
fn a_marker_applies_only_to_the_block_directly_after_it() {
    let source =
        "<!-- a: 1 -->\n\nText.\n\n<!-- b: 2 -->\n<!-- c -->\n```sh\nx\n```\n```sh\ny\n```\n";
    let blocks = Page::parse("a.md", source).blocks;
    assert_eq!(blocks[0].markers, ["b: 2", "c"]);
    assert_eq!(
        (blocks[0].at.as_str(), blocks[0].text.as_str()),
        ("a.md:7", "x\n")
    );
    assert!(blocks[1].markers.is_empty());
}
