//! What the tests of every crate share. It depends on no other crate of chaosrun; `chaosrun-testkit` has the
//! helpers that do.

mod scratch_dir;
mod skip;
mod time_limit;

pub use scratch_dir::ScratchDir;
pub use skip::{HostFeature, not_checked};
pub use time_limit::limit_time;

/// Prints a line that names the current test. `eprintln!` would be hidden unless the test fails by itself.
fn announce(label: &str, test: &std::thread::Thread, text: &str) {
    use std::io::Write;
    let name = test.name().unwrap_or_default();
    let _ = writeln!(std::io::stderr(), "{label}: {name}: {text}");
}
