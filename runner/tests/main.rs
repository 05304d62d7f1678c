//! The integration tests of chaosrun. They are one binary, so that it is linked once and no core idles at the
//! end of a group.

mod cli;
mod docs;
mod examples;
mod faults;
mod golden;
mod library;
mod machines;
mod nix;
mod outside;
mod program;
mod runs;
mod servers;
