//! A probe of the kernel's random number generator.

use std::fs::File;
use std::io::{self, Read};

use chaosrun_sdk::lifecycle::{send_event, setup_complete};
use serde_json::json;

/// Reports the first 16 bytes of `/dev/urandom` and blocks forever.
pub fn report() -> io::Result<()> {
    let mut bytes = [0; 16];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    let number = format!("{:032x}", u128::from_be_bytes(bytes));
    send_event("random", &json!({ "number": number }));
    setup_complete(&json!(null));
    loop {
        std::thread::park();
    }
}
