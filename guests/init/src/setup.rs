//! The node's additional settings, and the choice of a guest on a node that can be upgraded.

use chaosrun_protocol::node::NodeConfig;
use chaosrun_protocol::setup::{BOOT_GUEST, CHOOSING_STAGE, NodeSetup, SETUP_PATH};
use chaosrun_sdk::serde_json;

use crate::control::ControlChannel;
use crate::report;

/// Removes the settings from a configuration.
pub fn take(config: &mut NodeConfig) -> NodeSetup {
    let file = config.files.pop_if(|file| file.path == SETUP_PATH);
    let parsed = file.map(|file| serde_json::from_str(&file.content).map_err(Into::into));
    parsed
        .and_then(|parsed| report::attempt("read the node's settings", parsed))
        .unwrap_or_default()
}

/// Asks the host which guest to boot. Returns its name and configuration, unless it is the original one.
pub fn choose_upgrade(
    setup: &mut NodeSetup,
    control: &mut ControlChannel,
) -> Option<(String, NodeConfig)> {
    if setup.upgrades.is_empty() {
        return None;
    }
    report::stage(CHOOSING_STAGE);
    setup
        .upgrades
        .remove_entry(control.wait_for(BOOT_GUEST).first()?)
}
