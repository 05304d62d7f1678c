//! `chaosrun import FILE`: prints the scenario that a Compose file becomes.

use std::path::PathBuf;
use std::sync::Arc;

use chaosrun_language::scenario::block::{FieldValue, ScenarioBlock};
use chaosrun_language::scenario::source::{ScenarioSyntax, SourceMap};
use chaosrun_language::scenario::vocab::ValueType;
use chaosrun_language::scenario::{self, load_with_model, vocab::NEWEST_MODEL};

use super::diagnostics::MessageArgs;
use super::files::BuildArgs;
use super::{Exit, Failure, print};
use crate::campaign::CheckedFile;

/// Print the scenario that is equivalent to a Compose file.
///
/// Its paths are relative to the current directory, and it contains the values of variables.
#[derive(Debug, clap::Args)]
pub(super) struct ImportArgs {
    /// A Compose file, or a scenario that has a `compose` block.
    file: PathBuf,
    #[command(flatten)]
    build: BuildArgs,
    #[command(flatten)]
    messages: MessageArgs,
}

impl ImportArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let loaded = load_with_model(&self.file, false, self.build.no_build, NEWEST_MODEL);
        let root = loaded.root.filter(|_| !loaded.diags.has_errors());
        let checked =
            CheckedFile::unplanned(&self.file, loaded.sources, loaded.diags.into_sorted());
        if self.messages.show(&checked).is_err() {
            return Ok(Exit::Internal);
        }
        let Some(mut root) = root else {
            return Ok(Exit::InvalidScenario);
        };
        root.fields
            .retain(|field| !matches!(field.key.name, "compose" | "include"));
        resolve_paths(&mut root, &checked.sources);
        print(&scenario::print::print(&root, ScenarioSyntax::Kdl));
        Ok(Exit::Passed)
    }
}

fn resolve_paths(block: &mut ScenarioBlock, sources: &SourceMap) {
    for field in &mut block.fields {
        match &mut field.value.value {
            FieldValue::Block(inner) => resolve_paths(Arc::make_mut(inner), sources),
            FieldValue::Text(text) if matches!(field.key.kind, ValueType::Path) => {
                let path = sources.resolve(text, field.value.span);
                // Otherwise it names an image in a registry.
                if field.key.name != "image" || path.exists() {
                    *text = path.display().to_string();
                }
            }
            _ => {}
        }
    }
}
