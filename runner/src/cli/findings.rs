//! The `chaosrun findings` command.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;

use super::{Exit, Failure, print};
use crate::campaign::{FindingsStore, StoredFinding};
use crate::outcome::text::short_line;

/// List or suppress the findings that `--findings` has stored.
#[derive(Debug, clap::Args)]
pub(super) struct FindingsArgs {
    /// The findings store.
    dir: PathBuf,
    /// Keep failures with this finding's signature from failing later runs of its scenario.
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
        let store = FindingsStore::new(self.dir);
        if let Some(id) = self.suppress.or(self.unsuppress) {
            store.suppress(&id, self.reason.as_deref())?;
        }
        let findings = store.list()?;
        print(&match self.json {
            true => serde_json::to_string_pretty(&findings).unwrap_or_default() + "\n",
            false if findings.is_empty() => "no findings\n".to_owned(),
            false => findings.iter().map(describe).collect(),
        });
        Ok(Exit::Passed)
    }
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
