//! Searches a scenario through the library, printing progress and findings.
//!
//! ```sh
//! cargo run --release --example search -- scenarios/puzzles/maze.kdl
//! ```

use std::process::ExitCode;

use chaosrun::campaign::{
    Campaign, CampaignEvent, CampaignOptions, RunOptions, SearchEvent, SearchOptions,
};

fn main() -> miette::Result<ExitCode> {
    let Some(file) = std::env::args_os().nth(1) else {
        miette::bail!("usage: search SCENARIO");
    };
    let campaign = Campaign::new(CampaignOptions::default()).with_observer(|event| match event {
        CampaignEvent::Search(SearchEvent::Round { search }) => {
            eprintln!(
                "round {}: {} states",
                search.rounds.len(),
                search.corpus.cells()
            );
        }
        CampaignEvent::Search(SearchEvent::Found { property, dir, .. }) => {
            eprintln!("{property:?} fails; see {}", dir.display());
        }
        CampaignEvent::Note(note) => eprintln!("{}", note.escape_debug()),
        _ => {}
    });

    // Options that are left unset come from the scenario's `explore` block.
    let mut search = SearchOptions::default();
    search.wall_limit_ns = Some(600_000_000_000);
    let scenarios = campaign.load(&[file])?;
    let results = campaign.search(scenarios, &search, &RunOptions::default())?;

    for report in &results.document.reports {
        for finding in &report.findings {
            println!("failed: {:?}", finding.property);
        }
    }
    Ok(match results.passed() {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    })
}
