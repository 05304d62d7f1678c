//! TCP streams, through the decoders of requests.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::files::REQUESTS);
