//! The layers of a container image, through to a root file system.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::files::IMAGE_LAYERS);
