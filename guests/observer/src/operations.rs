//! Observers of single system calls, connections and files.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::thread::{self, sleep};
use std::time::Duration;

use chaosrun_sdk::lifecycle::{send_event, setup_complete};
use serde_json::json;

const PAGE: usize = 4096;
const PERIOD: Duration = Duration::from_millis(20);

/// Runs an operation, and reports its duration and error.
#[allow(clippy::disallowed_methods, reason = "a guest's clock is virtual")]
fn timed(name: &str, operation: impl FnOnce() -> io::Result<()>) -> bool {
    let start = std::time::Instant::now();
    let errno = operation()
        .err()
        .map_or(0, |error| error.raw_os_error().unwrap_or(-1));
    send_event(
        name,
        &json!({ "us": start.elapsed().as_micros() as u64, "errno": errno }),
    );
    errno == 0
}

/// Reports the contents of a file of four pages, and then fills it with 1, 2 and so on, syncing each time. A
/// second thread ticks, and interrupts the first with signals.
pub fn pages(directory: &str) -> io::Result<()> {
    extern "C" fn ignore(_: i32) {}
    std::env::set_current_dir(directory)?;
    if let Ok(bytes) = fs::read("pages") {
        let pages = Vec::from_iter(bytes.iter().step_by(PAGE));
        send_event("found", &json!({ "pages": pages, "size": bytes.len() }));
    }
    fs::write("pages", [0; 4 * PAGE])?;
    // A relative path and a duplicate, which the tracer must both resolve.
    let file = File::options().write(true).open("./pages")?.try_clone()?;
    file.sync_all()?;
    // SAFETY: the handler does nothing.
    unsafe { libc::signal(libc::SIGUSR1, ignore as *const () as usize) };
    thread::spawn(|| {
        loop {
            sleep(PERIOD);
            // SAFETY: sending a signal that has a handler.
            unsafe { libc::kill(libc::getpid(), libc::SIGUSR1) };
            send_event("tick", &json!(null));
        }
    });
    setup_complete(&json!(null));
    for round in (1..=u8::MAX).cycle() {
        sleep(PERIOD);
        timed("write", || file.write_all_at(&[round; 4 * PAGE], 0));
        timed("sync", || file.sync_data());
    }
    Ok(())
}

/// Echoes bytes over TCP, and reports each.
pub fn serve() -> io::Result<()> {
    let listener = TcpListener::bind("0.0.0.0:7")?;
    setup_complete(&json!(null));
    loop {
        let (mut stream, _) = listener.accept()?;
        thread::spawn(move || -> io::Result<()> {
            loop {
                let mut byte = [0];
                stream.read_exact(&mut byte)?;
                send_event(&format!("served {}", byte[0]), &json!(null));
                stream.write_all(&byte)?;
            }
        });
    }
}

/// Times requests on two connections, each until its first error.
pub fn request(host: &str) -> io::Result<()> {
    sleep(5 * PERIOD);
    for number in 0..2 {
        let mut stream = TcpStream::connect((host, 7))?;
        let mut exchange = move || {
            stream
                .write_all(&[number])
                .and_then(|()| stream.read_exact(&mut [0]))
        };
        thread::spawn(move || {
            sleep(PERIOD);
            while timed(&format!("request {number}"), &mut exchange) {
                sleep(PERIOD);
            }
        });
    }
    setup_complete(&json!(null));
    loop {
        thread::park();
    }
}
