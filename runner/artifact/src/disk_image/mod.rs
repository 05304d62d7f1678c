//! Disk images: host files that provide a guest disk's initial content. They may be larger than the
//! host's memory, so they are read on demand and their hashes are cached.
//!
//! Guest reads use `pread`. The file is not mapped, because truncating it would then kill chaosrun
//! with SIGBUS, and `pread` is fast enough for disk requests. Holes are neither read nor stored.
//!
//! The content must match the plan's hash for the whole run. That cannot be enforced, so it is
//! checked: before and after each run, the file must have the size and timestamps that it had when
//! it was hashed. If only its ctime differs (after a rename, link or chmod), it is hashed again.
//! The result of a run during which the file changed is discarded. Renaming another file over it is
//! not a change, because the open descriptor still refers to the original.

mod file;
mod hash;
mod hash_cache;
mod stamp;

#[cfg(test)]
mod tests;

pub use file::DiskFile;
pub use hash::hash_bytes;
pub(super) use hash::zeros_until;
pub(crate) use hash_cache::remember_object;
pub(crate) use hash_cache::{HashMethod, hash_cached};
