//! OCI and Docker archives.

#![no_main]

chaosrun_fuzz::fuzz_main!(chaosrun_fuzz::files::IMAGE_ARCHIVE);
