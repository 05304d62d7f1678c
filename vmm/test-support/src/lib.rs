//! What the tests of every crate share. It depends on no other crate of chaosrun; `chaosrun-testkit` has the
//! helpers that do.

mod scratch_dir;
mod skip;
mod time_limit;

pub use scratch_dir::ScratchDir;
pub use skip::{HostFeature, not_checked};
pub use time_limit::limit_time;

/// The number of cases of a seeded test: a quarter of `all`, unless `CHAOSRUN_ALL_CASES` is set.
pub fn cases(all: u64) -> u64 {
    std::env::var_os("CHAOSRUN_ALL_CASES").map_or(all.div_ceil(4), |_| all)
}

/// Writes a file, and creates its directory.
pub fn write_file(path: impl AsRef<std::path::Path>, content: impl AsRef<[u8]>) {
    std::fs::create_dir_all(path.as_ref().parent().unwrap()).unwrap();
    std::fs::write(path, content).unwrap();
}

/// Prints a line that names the current test. `eprintln!` would be hidden unless the test fails by itself.
fn announce(label: &str, test: &std::thread::Thread, text: &str) {
    use std::io::Write;
    let name = test.name().unwrap_or_default();
    let _ = writeln!(std::io::stderr(), "{label}: {name}: {text}");
}
