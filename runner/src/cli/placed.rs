//! Errors of artifacts, with the place in the scenario that asks for what is not there.

use std::fmt;

use miette::{Diagnostic, LabeledSpan, NamedSource, SourceCode, SourceOffset};

use crate::artifact::ArtifactError;
use crate::plan::{PlanOrigins, ScenarioLocation};

/// An error, with the place.
#[derive(Debug)]
pub(super) struct SpannedArtifactError {
    error: ArtifactError,
    /// None if nobody has written what is missing.
    label: Option<SourceLabel>,
}

#[derive(Debug)]
struct SourceLabel {
    source: NamedSource<String>,
    start: usize,
    length: usize,
}

impl SpannedArtifactError {
    /// The error with the place where these origins have what is missing.
    pub(super) fn new(error: ArtifactError, origins: &PlanOrigins) -> Self {
        let package = error.missing_package();
        let place = package.and_then(|package| {
            let location = origins.packages.get(&package)?;
            let text = std::fs::read_to_string(&location.file).ok()?;
            Some(place(text, location, &package))
        });
        Self {
            error,
            label: place,
        }
    }
}

/// Where a word is, with the quotes that may be around it.
fn place(text: String, location: &ScenarioLocation, word: &str) -> SourceLabel {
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
        let place = self.label.as_ref()?;
        Some(&place.source)
    }

    fn labels(&self) -> Option<Box<dyn Iterator<Item = LabeledSpan> + '_>> {
        let place = self.label.as_ref()?;
        let label = LabeledSpan::new(Some("not there".to_owned()), place.start, place.length);
        Some(Box::new(std::iter::once(label)))
    }
}
