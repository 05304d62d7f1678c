//! A tour of the SDK: an example program that uses its calls and explains each one.
//!
//! It has two parts: a bank that transfers money between accounts (`bank.rs`), and threads that
//! pass numbers through a lock-free queue (`queue.rs`). Both are correct, so all assertions hold.
//! Introduce a bug, and chaosrun reports the assertion that fails.
//!
//! ```text
//! demo [--iterations N] [--threads N] [--position-bits N]
//! ```
//!
//! `--position-bits 4` plants a race in the queue for a search to find.

mod bank;
mod queue;

use std::process::ExitCode;

use chaosrun_sdk::{assert_reachable, assert_unreachable, init, lifecycle, publish};
use serde_json::json;

/// The command-line options.
#[derive(Debug, PartialEq, Eq)]
struct Options {
    iterations: u64,
    threads: u64,
    position_bits: u64,
}

fn main() -> ExitCode {
    let options = match parse(std::env::args().skip(1)) {
        Ok(options) => options,
        Err(reason) => {
            eprintln!("demo: {reason}");
            return ExitCode::from(2);
        }
    };

    // Any SDK call initializes the SDK. Calling `init` first ensures that chaosrun learns of all
    // assertions even if the program exits early.
    println!("demo: messages go to {:?}", init());

    // Setup ends here. The scenario's clock starts, and faults begin, once every node has made this
    // call.
    lifecycle::setup_complete(&json!({
        "iterations": options.iterations,
        "threads": options.threads,
    }));

    bank::run(options.iterations);
    queue::run(options.threads, options.iterations, options.position_bits);

    // Checkers track published values, for example with `progress "iterations"`.
    publish("iterations", options.iterations);
    // Every run must reach this line. The report has a test case for it.
    assert_reachable!("the demo comes to its end");
    println!("demo: done");
    // PID 1 must not exit, and this program is PID 1 when it boots from a custom initramfs.
    while std::process::id() == 1 {
        std::thread::park();
    }
    ExitCode::SUCCESS
}

fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Options, String> {
    let mut options = Options {
        iterations: 100,
        threads: 2,
        position_bits: 64,
    };
    while let Some(name) = arguments.next() {
        let mut number = || -> Result<u64, String> {
            let value = arguments.next().ok_or(format!("{name} needs a number"))?;
            value
                .parse()
                .map_err(|_| format!("{name} needs a number, not {value:?}"))
        };
        match name.as_str() {
            "--iterations" => options.iterations = number()?.max(1),
            "--threads" => options.threads = number()?.clamp(1, 64),
            "--position-bits" => options.position_bits = number()?.clamp(4, 64),
            other => {
                // No run may reach this line. If one does, the scenario is wrong, not the program.
                assert_unreachable!(
                    "the demo is given unknown options",
                    &json!({ "option": other })
                );
                return Err(format!("unknown option {other:?}"));
            }
        }
    }
    Ok(options)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_words(words: &[&str]) -> Result<Options, String> {
        parse(words.iter().map(|word| word.to_string()))
    }

    #[test]
    fn options_are_read_and_bounded() {
        let options = parse_words(&["--iterations", "7", "--threads", "1000"]).unwrap();
        assert_eq!((options.iterations, options.threads), (7, 64));
        assert_eq!(parse_words(&[]).unwrap().iterations, 100);
    }

    #[test]
    fn invalid_options_are_reported() {
        assert!(
            parse_words(&["--iterations"])
                .unwrap_err()
                .contains("needs a number")
        );
        assert!(
            parse_words(&["--threads", "x"])
                .unwrap_err()
                .contains("\"x\"")
        );
        assert!(parse_words(&["--speed"]).unwrap_err().contains("--speed"));
    }
}
