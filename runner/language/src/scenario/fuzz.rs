//! The bodies of the fuzz targets for the KDL and TOML parsers. They check that any input is
//! handled in bounded time, and that formatting preserves the meaning of valid input.

use std::path::Path;

use super::diag::{DiagFormat, render};
use super::source::ScenarioSyntax;
use super::{kdl, load_text, toml_format};

/// Parses and formats `bytes` as a KDL scenario.
///
/// # Panics
/// If formatting changes the meaning of valid input, or is not idempotent.
pub fn fuzz_kdl(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    if fuzz(text, ScenarioSyntax::Kdl, "fuzz.kdl") {
        let tidy = kdl::format(text);
        assert!(
            kdl::same(text, &tidy),
            "formatting changed the meaning:\n{tidy}"
        );
        assert!(
            fuzz(&tidy, ScenarioSyntax::Kdl, "fuzz.kdl"),
            "formatting made valid text invalid:\n{tidy}"
        );
        assert_eq!(kdl::format(&tidy), tidy, "formatting is not idempotent");
    }
}

/// Parses and formats `bytes` as a TOML scenario.
///
/// # Panics
/// If formatting makes valid input invalid, or is not idempotent.
pub fn fuzz_toml(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    if fuzz(text, ScenarioSyntax::Toml, "fuzz.toml") {
        let Ok(tidy) = toml_format::format(text) else {
            return;
        };
        assert!(
            fuzz(&tidy, ScenarioSyntax::Toml, "fuzz.toml"),
            "formatting made valid text invalid:\n{tidy}"
        );
        assert_eq!(
            toml_format::format(&tidy).as_deref(),
            Ok(tidy.as_str()),
            "formatting is not idempotent"
        );
    }
}

/// Loads the text and renders its diagnostics in every format. Returns whether it had no errors.
fn fuzz(text: &str, language: ScenarioSyntax, name: &str) -> bool {
    let loaded = load_text(text, language, name, Path::new("/nonexistent"));
    let good = !loaded.diags.has_errors();
    let diags = loaded.diags.into_sorted();
    for rendering in [
        DiagFormat::Graphical {
            color: false,
            width: 80,
        },
        DiagFormat::Narrated,
        DiagFormat::Json,
        DiagFormat::Github,
    ] {
        let _ = render(&loaded.sources, &diags, rendering);
    }
    good
}
