//! Artifact errors with a source span: a missing package is reported at the line of the scenario
//! that names it.

use std::fmt;

use chaosrun_artifact::ArtifactError;
use chaosrun_language::plan::{PlanOrigins, ScenarioLocation};
use miette::{Diagnostic, LabeledSpan, NamedSource, SourceCode, SourceOffset};

/// An artifact error and the scenario text that caused it.
#[derive(Debug)]
pub(super) struct SpannedArtifactError {
    error: ArtifactError,
    /// `None` if the scenario does not name the missing artifact.
    label: Option<SourceLabel>,
}

#[derive(Debug)]
struct SourceLabel {
    source: NamedSource<String>,
    start: usize,
    length: usize,
}

impl SpannedArtifactError {
    /// Looks up in `origins` where the scenario names the missing package.
    pub(super) fn new(error: ArtifactError, origins: &PlanOrigins) -> Self {
        let package = error.missing_package();
        let label = package.and_then(|package| {
            let location = origins.packages.get(&package)?;
            let text = std::fs::read_to_string(&location.file).ok()?;
            Some(label_word(text, location, &package))
        });
        Self { error, label }
    }
}

/// The span of `word` at `location`, including any surrounding quotes.
fn label_word(text: String, location: &ScenarioLocation, word: &str) -> SourceLabel {
    let start = SourceOffset::from_location(&text, location.line, location.column).offset();
    let quotes = match text[start..].starts_with('"') {
        true => 2,
        false => 0,
    };
    SourceLabel {
        length: (word.len() + quotes).min(text.len() - start),
        source: NamedSource::new(&location.file, text),
        start,
    }
}

impl fmt::Display for SpannedArtifactError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.error.fmt(f)
    }
}

impl std::error::Error for SpannedArtifactError {}

impl Diagnostic for SpannedArtifactError {
    fn code<'a>(&'a self) -> Option<Box<dyn fmt::Display + 'a>> {
        self.error.code()
    }

    fn help<'a>(&'a self) -> Option<Box<dyn fmt::Display + 'a>> {
        self.error.help()
    }

    fn source_code(&self) -> Option<&dyn SourceCode> {
        let label = self.label.as_ref()?;
        Some(&label.source)
    }

    fn labels(&self) -> Option<Box<dyn Iterator<Item = LabeledSpan> + '_>> {
        let label = self.label.as_ref()?;
        let span = LabeledSpan::new(
            Some("package not found".to_owned()),
            label.start,
            label.length,
        );
        Some(Box::new(std::iter::once(span)))
    }
}
