//! Reports of CLOCK_REALTIME that the host can compare with the VM's date at instruction precision.

use std::io;
use std::thread;
use std::time::Duration;

use chaosrun_sdk::lifecycle::{send_event, setup_complete};
use serde_json::json;

use crate::clock::date_ns;

/// The interval between samples.
const PAUSE: Duration = Duration::from_millis(5);

/// Reports the real time forever. Each event carries the time just before it was sent, and the next
/// event carries the time just after. The host's timestamp of the event must lie between the two.
pub fn report() -> io::Result<()> {
    let mut after = None;
    loop {
        let before = date_ns();
        send_event("date", &json!({ "before": before, "after_last": after }));
        let now = date_ns();
        if after.is_none() {
            setup_complete(&json!(null));
        }
        after = Some(now);
        thread::sleep(PAUSE);
    }
}
