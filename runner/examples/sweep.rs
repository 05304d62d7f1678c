//! Runs a scenario with a range of seeds through the library, and prints the verdict of each seed.
//!
//! ```sh
//! cargo run --release --example sweep -- SCENARIO 1..20
//! ```

use std::process::ExitCode;

use chaosrun::allocator::ReserveAllocator;
use chaosrun::campaign::{Campaign, CampaignEvent, CampaignOptions, RunOptions, SeedChoice};
use miette::IntoDiagnostic;

/// Optional. Snapshots are faster with it than with the C library's allocator.
#[global_allocator]
static ALLOCATOR: ReserveAllocator = ReserveAllocator;

fn main() -> miette::Result<ExitCode> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [file, seeds] = &args[..] else {
        miette::bail!("usage: sweep SCENARIO A..B");
    };
    let campaign = Campaign::new(CampaignOptions::default()).with_observer(|event| match event {
        CampaignEvent::BatchStarted { seeds, .. } => eprintln!("starting {} runs", seeds.len()),
        CampaignEvent::RunFinished { run, .. } => eprintln!("run {run} finished"),
        CampaignEvent::Note(note) => eprintln!("{}", note.escape_debug()),
        _ => {}
    });

    let scenarios = campaign.load(&[file])?;
    let mut options = RunOptions::default();
    options.seeds = SeedChoice::Many(seeds.parse().into_diagnostic()?);
    let results = campaign.run(&scenarios, &options)?;

    for report in &results.document.reports {
        println!(
            "{:?} seed {}: {:?}",
            report.run.scenario, report.run.seed, report.verdict
        );
    }
    for dir in &results.dirs {
        println!("reports are in {}", dir.display());
    }
    Ok(match results.passed() {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    })
}
