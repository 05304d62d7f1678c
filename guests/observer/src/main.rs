//! A guest that measures the effects of faults from inside the VM and reports them as SDK events.
//! The tests in `runner/tests/faults` compare its reports with and without a fault.
//!
//! ```text
//! observer echo              echoes datagrams, adding its own timestamp
//! observer probe HOST        sends datagrams at a fixed rate and reports each reply
//! observer shout HOST        sends datagrams and expects no reply
//! observer listen            reports each datagram that it receives
//! observer disk PATH         writes, reads and flushes a disk
//! observer crash PATH        writes a disk without flushing, and reports what survives a crash
//! observer flush PATH        writes and flushes a disk, and reports what survives a crash
//! observer prompt TEXT       prints TEXT without a newline
//! observer space PATH        allocates file system space with several system calls
//! observer watch NAME        samples clocks, timers, CPU speed, memory and interrupts
//! observer family NAME       runs `watch` in three processes, two of them detached
//! observer pages PATH        rewrites and syncs a file, and reports what survives a crash
//! observer serve             echoes bytes over TCP
//! observer request HOST      times requests on two TCP connections
//! observer date              reports the real time precisely enough to compare with the VM's
//! observer random            reports a random number from the kernel
//! ```

mod clock;
mod date;
mod disk;
mod network;
mod operations;
mod process_tree;
mod random;
mod space;
mod watch;

use std::io::{self, Write};
use std::process::ExitCode;

use chaosrun_sdk::lifecycle::setup_complete;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let done = match args.as_slice() {
        ["echo"] => network::echo(),
        ["probe", host] => network::probe(host),
        ["shout", host] => network::shout(host),
        ["listen"] => network::listen(),
        ["disk", path] => disk::exercise(path),
        ["crash", path] => disk::crash(path, false),
        ["flush", path] => disk::crash(path, true),
        ["prompt", text] => prompt(text),
        ["space", path] => space::exercise(path),
        ["watch", name] => watch::watch(name),
        ["family", name] => process_tree::family(name),
        ["pages", directory] => operations::pages(directory),
        ["serve"] => operations::serve(),
        ["request", host] => operations::request(host),
        ["date"] => date::report(),
        ["random"] => random::report(),
        _ => {
            eprintln!(
                "usage: observer echo | listen | probe|shout HOST | disk|crash|flush|space PATH | \
                 prompt TEXT | watch|family NAME | date | random | pages PATH | serve | request HOST"
            );
            return ExitCode::from(2);
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("observer: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Prints `text` without a newline and blocks forever.
fn prompt(text: &str) -> io::Result<()> {
    io::stdout().write_all(text.as_bytes())?;
    io::stdout().flush()?;
    setup_complete(&serde_json::json!(null));
    loop {
        std::thread::park();
    }
}
