//! The `chaosrun findings` command.

use std::path::{Path, PathBuf};

use chaosrun_artifact::DEFAULT_OUTPUT_DIR;
use chaosrun_outcome::outcome::text::short_line;
use chaosrun_outcome::outcome::time::counted;
use clap::builder::NonEmptyStringValueParser;

use super::{Exit, Failure, OrExit, print};
use crate::campaign::output::findings::{ListedFinding, list_findings};
use crate::campaign::{FindingsStore, StoredFinding};

/// List the findings of a run, a search or a findings store.
#[derive(Debug, clap::Args)]
pub(super) struct FindingsArgs {
    /// An output directory, or a store that `--findings` has filled.
    #[arg(default_value = DEFAULT_OUTPUT_DIR)]
    dir: PathBuf,
    /// Keep failures with this stored finding's signature from failing later runs of its scenario.
    #[arg(long, value_name = "ID", requires = "reason")]
    suppress: Option<String>,
    /// Why the finding is suppressed, such as a link to its ticket.
    #[arg(long, value_name = "TEXT", requires = "suppress", value_parser = NonEmptyStringValueParser::new())]
    reason: Option<String>,
    /// End the suppression of this finding.
    #[arg(long, value_name = "ID", conflicts_with_all = ["suppress", "reason"])]
    unsuppress: Option<String>,
    /// Print the findings as JSON.
    #[arg(long)]
    json: bool,
}

impl FindingsArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let store = FindingsStore::new(&self.dir);
        if let Some(id) = self.suppress.or(self.unsuppress) {
            store.suppress(&id, self.reason.as_deref())?;
        }
        let stored = store.list()?;
        if stored.is_empty() {
            let listed = list_findings(&self.dir).or_exit(Exit::Usage)?;
            print(&render(&listed, self.json, describe_runs));
        } else {
            print(&render(&stored, self.json, |all| {
                all.iter().map(describe).collect()
            }));
        }
        Ok(Exit::Passed)
    }
}

fn render<T: serde::Serialize>(findings: &[T], json: bool, describe: fn(&[T]) -> String) -> String {
    match json {
        true => serde_json::to_string_pretty(findings).unwrap_or_default() + "\n",
        false if findings.is_empty() => "no findings\n".to_owned(),
        false => describe(findings),
    }
}

/// One entry for each run, however many of its properties have failed.
fn describe_runs(findings: &[ListedFinding]) -> String {
    let mut text = String::new();
    for run in findings.chunk_by(|left, right| left.directory == right.directory) {
        text += &describe_listed(&run[0]);
        for ListedFinding { finding, .. } in &run[1..] {
            let also = format!("also `{}`: {}", finding.property, finding.summary);
            text += &format!("    {}\n", short_line(&also));
        }
    }
    text
}

fn describe_listed(ListedFinding { directory, finding }: &ListedFinding) -> String {
    let faults = counted(finding.faults.steps.len() as u64, "fault", "faults");
    let is_earlier = Path::new(directory)
        .parent()
        .and_then(Path::file_name)
        .is_some_and(|name| name.to_string_lossy().starts_with("earlier-"));
    let age = if is_earlier {
        " (from an earlier search)"
    } else {
        ""
    };
    let [directory, property, summary] =
        [directory, &finding.property, &finding.summary].map(|text| short_line(text));
    format!("{directory}  `{property}` after {faults}{age}\n    {summary}\n")
}

fn describe(finding: &StoredFinding) -> String {
    let StoredFinding {
        id,
        scenario,
        property,
        signature,
        summary,
        status,
        first_seen,
        last_seen,
        suppressed,
        ..
    } = finding;
    let mut lines = vec![
        format!("{id}  {}: `{property}` in {scenario}", status.label()),
        summary.clone(),
        format!("first seen {first_seen}, last seen {last_seen}"),
    ];
    lines.extend(
        signature
            .iter()
            .filter(|it| !it.is_empty())
            .map(|it| format!("signature: {it}")),
    );
    lines.extend(
        suppressed
            .iter()
            .map(|reason| format!("suppressed: {reason}")),
    );
    Vec::from_iter(lines.iter().map(|line| short_line(line))).join("\n    ") + "\n"
}
