//! A page about a search, or about runs with many seeds, while they go on and after it.
//!
//! A server reads what they write into their folder, so that it does not matter who runs them, and that it
//! costs them nothing. Whoever looks gets all there is to know, whenever it is another.

pub mod runs;
mod server;
mod status;

pub use server::{DashboardError, DashboardServer};
pub use status::WatchedDir;
