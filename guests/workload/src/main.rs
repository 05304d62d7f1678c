//! `chaosrun-workload`: generates operations, sends them to servers, and records the history.
//!
//! The configuration is the JSON file beside the executable. With arguments, the program only passes them
//! to its running instance, as a signal.

// Each client uses only a part of the shared code.
#![cfg_attr(not(feature = "all"), allow(dead_code))]

mod actions;
mod availability;
mod bursts;
mod client;
mod config;
mod drain;
mod driver;
mod final_reads;
mod generator;
mod ledger;
mod mix;
mod operation;
mod recoveries;
mod server_check;
mod session;
mod shared_writes;
mod signals;
mod unread;
mod value;
mod witness;

use std::error::Error;
use std::process::ExitCode;

use config::WorkloadConfig;
use signals::SignalSocket;

#[tokio::main(flavor = "current_thread")]
async fn serve(config: WorkloadConfig) -> std::io::Result<()> {
    client::run(Box::leak(Box::new(config)), &SignalSocket::bind()?).await
}

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let words = Vec::from_iter(std::env::args().skip(1));
    if !words.is_empty() {
        return Ok(u8::from(!signals::send(&words)?).into());
    }
    let file = std::env::current_exe()?.with_added_extension("json");
    serve(serde_json::from_slice(&std::fs::read(file)?)?)?;
    Ok(ExitCode::SUCCESS)
}
