//! `chaosrun list [PATH...]`: lists the scenarios that a selection matches.

use std::path::{Path, PathBuf};

use chaosrun_language::scenario::diag::{DiagFormat, render};
use chaosrun_outcome::outcome::text;
use chaosrun_outcome::outcome::time::counted;
use serde::Serialize;

use super::diagnostics::write;
use super::files::BuildArgs;
use super::{Exit, Failure, OrExit, print};
use crate::campaign::CheckedFile;
use crate::filter::{FilterSubject, SelectionArgs};

/// The output formats of `chaosrun list`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum ListFormat {
    /// Grouped by file, with counts of nodes, faults and properties.
    Human,
    /// One scenario per line, for scripts.
    Oneline,
    /// One JSON document.
    Json,
}

/// List scenarios without running them.
#[derive(Debug, clap::Args)]
pub(super) struct ListArgs {
    /// Scenario files, or directories to search for them.
    #[arg(default_value = "scenarios")]
    paths: Vec<PathBuf>,
    #[command(flatten)]
    selection: SelectionArgs,
    #[command(flatten)]
    build: BuildArgs,
    /// The format of the list.
    #[arg(long, value_enum, default_value = "human", value_name = "FORMAT")]
    message_format: ListFormat,
}

/// One scenario in the list.
#[derive(Debug, Serialize)]
struct ListedScenario {
    name: String,
    file: String,
    description: String,
    tags: Vec<String>,
    nodes: Vec<String>,
    faults: Vec<String>,
    properties: Vec<String>,
}

/// The document of `--message-format json`.
#[derive(Debug, Serialize)]
struct ListDocument<'a> {
    schema_version: u32,
    total: usize,
    scenarios: &'a [ListedScenario],
    /// Files that are fragments for `include` rather than scenarios.
    fragments: &'a [String],
}

impl ListArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let selector = self.selection.parse().or_exit(Exit::Usage)?;
        crate::campaign::files::check_exist(&self.paths)?;
        let (mut all, mut fragments) = (Vec::new(), Vec::new());
        let mut invalid = false;
        for checked in self.build.check_all(&self.paths, true)? {
            invalid |= print_diagnostics(&checked);
            if checked.fragment {
                fragments.push(checked.path.display().to_string());
            }
            let plans = checked.plans.into_iter();
            all.extend(plans.map(|compiled| (checked.path.clone(), compiled.plan)));
        }
        let total = all.len();
        let selected = selector.select_plans(all, |(_, plan)| plan);
        let selected: Vec<ListedScenario> = selected
            .iter()
            .map(|(file, plan)| listed(file, plan))
            .collect();
        print(&self.rendered(&selected, total, &fragments));
        Ok(match selected.is_empty() {
            _ if invalid => Exit::InvalidScenario,
            true => Exit::NothingSelected,
            false => Exit::Passed,
        })
    }

    fn rendered(&self, selected: &[ListedScenario], total: usize, fragments: &[String]) -> String {
        match self.message_format {
            ListFormat::Human => human(selected, total) + &fragments_line(fragments),
            ListFormat::Oneline => selected
                .iter()
                .map(|one| {
                    format!(
                        "{}\t{}\n",
                        text::short_line(&one.name),
                        text::short_line(&one.file)
                    )
                })
                .collect(),
            ListFormat::Json => {
                let document = ListDocument {
                    schema_version: 1,
                    total,
                    scenarios: selected,
                    fragments,
                };
                let json = serde_json::to_string_pretty(&document);
                json.map(|json| json + "\n").unwrap_or_default()
            }
        }
    }
}

/// A line that lists the fragments; empty if there are none.
fn fragments_line(fragments: &[String]) -> String {
    if fragments.is_empty() {
        return String::new();
    }
    let count = counted(fragments.len() as u64, "fragment", "fragments");
    let names: Vec<String> = fragments
        .iter()
        .map(|name| text::short_line(name))
        .collect();
    format!("{count} for `include`: {}\n", names.join(", "))
}

/// Prints a file's diagnostics to stderr, and returns whether any is an error.
fn print_diagnostics(checked: &CheckedFile) -> bool {
    let rendering = DiagFormat::Graphical {
        color: false,
        width: 100,
    };
    let _ = write(
        std::io::stderr(),
        &render(&checked.sources, &checked.diags, rendering),
    );
    checked.count(chaosrun_language::scenario::diag::DiagSeverity::Error) > 0
}

fn listed(file: &Path, plan: &chaosrun_language::plan::Plan) -> ListedScenario {
    let subject = FilterSubject::of_plan(plan);
    ListedScenario {
        name: subject.scenario,
        file: file.display().to_string(),
        description: plan.description.clone(),
        tags: subject.tags,
        nodes: subject.nodes,
        faults: subject.faults,
        properties: subject.properties,
    }
}

fn human(selected: &[ListedScenario], total: usize) -> String {
    let mut out = String::new();
    let mut file = "";
    for one in selected {
        if one.file != file {
            file = &one.file;
            out.push_str(&format!("{}\n", text::short_line(file)));
        }
        let count = |list: &[String], one: &str, many: &str| counted(list.len() as u64, one, many);
        let facts = [
            count(&one.nodes, "node", "nodes"),
            count(&one.faults, "kind of fault", "kinds of faults"),
            count(&one.properties, "property", "properties"),
        ];
        out.push_str(&format!(
            "  {}  {}\n",
            text::short_line(&one.name),
            facts.join(", ")
        ));
        if !one.tags.is_empty() {
            out.push_str(&format!(
                "      tags: {}\n",
                text::short_line(&one.tags.join(", "))
            ));
        }
    }
    let (shown, total) = (selected.len() as u64, total as u64);
    let scenarios = counted(total, "scenario", "scenarios");
    match shown == total {
        true => out.push_str(&format!("{scenarios}\n")),
        false => out.push_str(&format!("{shown} of {scenarios} selected\n")),
    }
    out
}
