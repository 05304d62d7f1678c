//! Integration tests of the scenario language, from text to plan: examples, diagnostics, random
//! scenarios, bad input and the reference.

mod access;
mod actions;
mod bad_input;
mod diagnostics;
mod golden;
mod kdl;
mod keys;
mod misleading;
mod models;
mod promises;
mod random;
mod reference;
mod scale;
mod suites;
mod workloads;

use std::path::PathBuf;

use chaosrun_language::plan::{CompiledPlan, NameOnlyResolver, compile};
use chaosrun_language::scenario::LoadedFile;
use chaosrun_language::scenario::diag::{DiagFormat, render};

/// The workspace directory.
fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Compiles a loaded file without reading the files that it names. Returns the plans and the
/// rendered diagnostics.
fn plan(loaded: &mut LoadedFile) -> (Vec<CompiledPlan>, String) {
    let plans = loaded
        .scenarios
        .iter()
        .map(|s| compile(s, &loaded.sources, &NameOnlyResolver, &mut loaded.diags))
        .collect();
    let diags = std::mem::take(&mut loaded.diags).into_sorted();
    (
        plans,
        render(
            &loaded.sources,
            &diags,
            DiagFormat::Graphical {
                color: false,
                width: 100,
            },
        ),
    )
}

/// The canonical JSON of plans, one per line.
fn json(plans: &[CompiledPlan]) -> String {
    plans
        .iter()
        .map(|p| p.plan.to_canonical_json() + "\n")
        .collect()
}
