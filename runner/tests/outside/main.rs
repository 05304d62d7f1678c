//! What takes programs that a machine with Rust alone does not have: pages in a browser, recipes of CI
//! systems held against their schemas, packages as crates.io takes them, Debian's archive of a day.
//! `.ci/run` installs what is needed and runs them; by hand, that is
//!
//! ```sh
//! cargo test --workspace --release --test outside -- --ignored
//! ```

mod archive;
mod browser;
mod dashboard;
mod mirror;
mod pages;
mod publish;
mod python;
mod recipes;
mod viewers;
