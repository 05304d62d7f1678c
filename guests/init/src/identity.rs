//! The node's identity: its configuration and its kernel's random seed. Nothing in the machine
//! depends on the identity until init requests it, so nodes with the same image share one boot
//! snapshot up to that point.

use chaosrun_protocol::node::{self, NodeConfig};
use chaosrun_sdk::__private::node as told_by_machine;
use chaosrun_sdk::Connection;
use chaosrun_sdk::random::ChaosRng;

use crate::{report, sys};

/// The tape stream that seeds the kernel's random number generator.
const STREAM: &str = "chaosrun/kernel";
/// The size of the seed in 64-bit words.
const SEED_WORDS: usize = 8;

/// Requests the node's configuration from the machine, or else reads it from [`node::PATH`]. On
/// failure, reports the error and returns an empty configuration.
pub fn fetch_config() -> NodeConfig {
    let text = match told_by_machine() {
        Some(text) => text,
        None => match std::fs::read(node::PATH) {
            Ok(text) => text,
            Err(error) => {
                report::error(format!("can't read {}: {error}", node::PATH));
                return NodeConfig::default();
            }
        },
    };
    NodeConfig::from_json(&text).unwrap_or_else(|error| {
        report::error(format!("invalid node configuration: {error}"));
        NodeConfig::default()
    })
}

/// Seeds the kernel's random number generator from the tape: after the boot, which all nodes and restarts
/// share, and again when the run's seed replaces the one that got the cluster ready.
pub fn reseed() {
    if chaosrun_sdk::init() != Connection::Machine {
        return;
    }
    let mut numbers = ChaosRng::named(STREAM);
    let seed: [u64; SEED_WORDS] = std::array::from_fn(|_| numbers.next());
    report::attempt(
        "seed the kernel's random number generator",
        sys::seed_random(&seed),
    );
}
