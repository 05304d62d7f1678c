//! A TCP echo workload: clients check that each reply equals its request, and reconnect after any
//! failure.
//!
//! ```text
//! net                                    run a server, and a client for every host in /etc/hosts
//! net serve PORT                         run a server
//! net ping HOST:PORT [COUNT]             run a client, forever or for COUNT replies
//! net raw-serve ADDRESS/PREFIX PORT      the same two, using smoltcp on a raw socket of eth0
//! net raw-ping ADDRESS/PREFIX HOST:PORT [COUNT]      with a separate IP address
//! ```
//!
//! It publishes `messages`, the number of replies, and sends the events `connected` and
//! `disconnected`.

mod client;
mod mesh;
mod message;
mod raw;
mod server;

use std::process::ExitCode;

use chaosrun_sdk::lifecycle;
use serde_json::json;

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match run(&words) {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            eprintln!("net: {reason}");
            ExitCode::FAILURE
        }
    }
}

fn run(words: &[&str]) -> Result<(), String> {
    match words {
        [] => mesh::run(),
        ["serve", port] => server::serve(server::listen(number(port)?)?, ready),
        ["ping", target, rest @ ..] => client::ping(target, count(rest)?),
        ["raw-serve", address, port] => raw::serve(address, number(port)?),
        ["raw-ping", address, target, rest @ ..] => raw::ping(address, target, count(rest)?),
        _ => Err(format!(
            "invalid arguments {words:?}; see the top of guests/net/src/main.rs"
        )),
    }
}

/// Signals that this node is ready.
fn ready() {
    lifecycle::setup_complete(&json!(null));
}

fn number(word: &str) -> Result<u16, String> {
    word.parse().map_err(|_| format!("invalid port {word:?}"))
}

/// Parses the optional `COUNT` argument.
fn count(words: &[&str]) -> Result<Option<u64>, String> {
    match words {
        [] => Ok(None),
        [count] => {
            let count = count
                .parse()
                .map_err(|_| format!("invalid count {count:?}"))?;
            Ok(Some(count))
        }
        [_, rest @ ..] => Err(format!("unexpected arguments {rest:?}")),
    }
}
