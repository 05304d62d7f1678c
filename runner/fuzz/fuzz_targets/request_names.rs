//! The names of the requests that guests send.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::files::REQUEST_NAMES);
