//! Tests of the translation through the crate's public interface.

mod oracle;
mod outside;
mod problems;
mod translation;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chaosrun_compose::{
    ComposeHost, ComposeOptions, ComposeScope, ComposeSpan, ComposeTranslation, Declaration,
    DeclarationValue, translate,
};

/// Reads files from `overlay`, or else from disk.
#[derive(Default)]
struct OverlayHost {
    overlay: BTreeMap<PathBuf, String>,
    variables: BTreeMap<&'static str, &'static str>,
    files: Vec<(PathBuf, Arc<str>)>,
}

impl ComposeHost for OverlayHost {
    fn read(&mut self, path: &Path) -> Result<(u32, Arc<str>), String> {
        let text = self
            .overlay
            .get(path)
            .cloned()
            .map_or_else(|| std::fs::read_to_string(path), Ok);
        let text: Arc<str> = text.map_err(|error| error.to_string())?.into();
        self.files.push((path.to_owned(), text.clone()));
        Ok((self.files.len() as u32, text))
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.variables.get(name).map(|value| (*value).to_owned())
    }
}

const NEWEST: ComposeScope = ComposeScope {
    model: u32::MAX,
    commands: Vec::new(),
};

impl OverlayHost {
    /// Translates a file and checks that every span is a valid range of a Compose file.
    fn load(&mut self, file: &Path) -> ComposeTranslation {
        let out = translate(
            &ComposeOptions {
                files: vec![file.to_owned()],
                ..Default::default()
            },
            &NEWEST,
            self,
        );
        let mut pending = Vec::from_iter(&out.declarations);
        while let Some(declaration) = pending.pop() {
            self.source(declaration.span);
            pending.extend(&declaration.children);
        }
        for span in out.problems.iter().filter_map(|problem| problem.span) {
            self.source(span);
        }
        out
    }

    fn load_text(&mut self, text: &str) -> ComposeTranslation {
        let file = fixture("syntax/inline.yaml");
        self.overlay.insert(file.clone(), text.to_owned());
        self.load(&file)
    }

    fn source(&self, span: ComposeSpan) -> &str {
        let (path, text) = &self.files[span.file as usize - 1];
        assert!(!path.to_string_lossy().ends_with(".env"));
        &text[span.start..span.end]
    }
}

fn fixture(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/fixtures")
        .join(path)
}

fn arguments(declaration: &Declaration) -> Vec<String> {
    let text = |value: &DeclarationValue| match value {
        DeclarationValue::Text(text) => text.clone(),
        DeclarationValue::Int(value) => format!("#{value}"),
        DeclarationValue::Bool(value) => format!("#{value}"),
    };
    declaration.args.iter().map(text).collect()
}

/// Formats a declaration as `key(a,b){children}`.
fn render(declaration: &Declaration) -> String {
    let mut out = declaration.key.clone();
    if !declaration.args.is_empty() {
        out += &format!("({})", arguments(declaration).join(","));
    }
    if !declaration.children.is_empty() {
        out += &format!(
            "{{{}}}",
            Vec::from_iter(declaration.children.iter().map(render)).join(" ")
        );
    }
    out
}
