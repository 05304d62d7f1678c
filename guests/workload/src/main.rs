//! `chaosrun-workload`: generates operations, sends them to servers, and records the history.
//!
//! The configuration is the JSON file beside the executable. With the argument `start` or `quiet`, the
//! program only tells its running instance that the scenario has entered that phase.

// Each client uses only a part of the shared code.
#![cfg_attr(not(feature = "all"), allow(dead_code))]

mod client;
mod config;
mod driver;
mod final_reads;
mod generator;
mod operation;
mod session;
mod value;

use std::error::Error;
use std::os::unix::net::UnixDatagram;

use config::WorkloadConfig;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let program = std::env::current_exe()?;
    let socket = program.with_added_extension("socket");
    if let Some(phase) = std::env::args().nth(1) {
        // With some readiness conditions, the scenario can start before the instance listens.
        while UnixDatagram::unbound()?
            .send_to(phase.as_bytes(), &socket)
            .is_err()
        {
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
        return Ok(());
    }
    let config: WorkloadConfig =
        serde_json::from_slice(&std::fs::read(program.with_added_extension("json"))?)?;
    let phases = tokio::net::UnixDatagram::bind(socket)?;
    Ok(client::run(Box::leak(Box::new(config)), &phases).await?)
}
