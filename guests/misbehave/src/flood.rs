//! Floods of the console, the network, a disk and memory.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::net::UdpSocket;

use chaosrun_sdk::lifecycle::send_event;
use serde_json::json;

use crate::signal_ready;

/// Prints lines forever.
pub fn console() -> io::Result<()> {
    signal_ready();
    let mut console = OpenOptions::new().write(true).open("/dev/console")?;
    let text = "too much\n".repeat(400);
    loop {
        console.write_all(text.as_bytes())?;
    }
}

/// Sends datagrams forever, as fast as the kernel accepts them.
pub fn network(host: &str) -> io::Result<()> {
    signal_ready();
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    socket.connect((host, 9))?;
    loop {
        // The peer's port is closed, so later sends fail with ECONNREFUSED.
        let _ = socket.send(&[0x55; 1400]);
    }
}

/// Writes until the disk or file system is full, reports that in an event, and keeps running.
pub fn disk(path: &str) -> io::Result<()> {
    signal_ready();
    let mut file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)?;
    let block = vec![0xa5; 1 << 16];
    let mut written = 0;
    let error = loop {
        match file.write(&block) {
            Ok(count) => written += count,
            Err(error) => break error,
        }
    };
    let full = error.raw_os_error() == Some(libc::ENOSPC);
    send_event(
        "disk is full",
        &json!({ "written": written, "enospc": full }),
    );
    crate::silent()
}

/// Allocates memory until the OOM killer ends the process.
pub fn memory() -> io::Result<()> {
    signal_ready();
    let mut taken: Vec<Vec<u8>> = Vec::new();
    loop {
        // Fill with a nonzero value, or no page would be touched.
        taken.push(vec![1; 1 << 20]);
    }
}
