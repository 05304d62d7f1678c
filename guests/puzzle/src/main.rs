//! Benchmarks for the search: small programs that fail on only one of very many execution paths.
//!
//! ```text
//! puzzle maze | climb [guided|logged] | safe
//! puzzle lost-update | half-made | lock-order | reuse | closed | overtaken | reread | delayed
//! puzzle store right|unsynced|early|directory
//! ```

mod climb;
mod maze;
mod races;
mod safe;
mod store;

use std::process::ExitCode;

use chaosrun_sdk::{init, lifecycle};
use serde_json::json;

fn main() -> ExitCode {
    init();
    let puzzle = std::env::args().nth(1).unwrap_or_default();
    let play: fn() = match puzzle.as_str() {
        "maze" => maze::play,
        "climb" => climb::play,
        "safe" => safe::play,
        "lost-update" => races::lost_update,
        "half-made" => races::half_made,
        "lock-order" => races::lock_order,
        "reuse" => races::reuse,
        "closed" => races::closed,
        "overtaken" => races::overtaken,
        "reread" => races::reread,
        "delayed" => races::delayed,
        "store" => store::play,
        other => {
            eprintln!("puzzle: unknown puzzle {other:?}");
            return ExitCode::from(2);
        }
    };
    lifecycle::setup_complete(&json!({ "puzzle": puzzle }));
    play();
    ExitCode::SUCCESS
}
