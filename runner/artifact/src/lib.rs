//! Everything that chaosrun's nodes boot: kernels, Debian packages, container images, guest programs
//! and disk images. Each artifact is fetched or built once, cached by its content hash, and verified
//! before use. The same plan and artifacts always give the same node images.
//!
//! This crate is internal to chaosrun, and can change in any commit.
//!
//! | entry point | purpose |
//! |---|---|
//! | [`ArtifactStore`] | opens the user's cache; fetches and builds kernels by name |
//! | [`HostFiles`] | hashes the files that a scenario names, to compile it to a plan |
//! | [`node_image::node_images`] | builds the kernel, initrd and disks of each node of a plan |
//! | [`initrd::Initrd`] | builds a reproducible initrd from individual files |
//! | [`packages::tree`], [`guest::build`] | unpack Debian packages; build a crate as a static program |
//! | [`provenance::Provenance`] | finds the parts of an image that can be fetched from Debian again |
//!
//! # Example
//!
//! An initrd with chaosrun's init. The order in which files are added does not affect its bytes:
//!
//! ```
//! use chaosrun_artifact::guest::INIT;
//! use chaosrun_artifact::initrd::Initrd;
//!
//! let mut first = Initrd::new();
//! first.file("init", 0o755, INIT)?;
//! first.file("etc/motd", 0o644, "hello\n")?;
//!
//! let mut second = Initrd::new();
//! second.file("etc/motd", 0o644, "hello\n")?;
//! second.file("init", 0o755, INIT)?;
//!
//! assert!(first.build() == second.build());
//! # Ok::<(), chaosrun_artifact::initrd::InitrdError>(())
//! ```
//!
//! A kernel to boot it with. The first call downloads the kernel:
//!
//! ```no_run
//! use chaosrun_artifact::{ArtifactProgress, ArtifactStore};
//!
//! let store = ArtifactStore::open(ArtifactProgress::detect())?;
//! let kernel = store.kernel("debian")?;
//! println!("{} has the hash {}", kernel.path.display(), kernel.hash);
//! # Ok::<(), chaosrun_artifact::ArtifactError>(())
//! ```

mod archive;
mod boot_cache;
mod build_step;
mod cache;
mod container;
pub mod debian;
mod disk_cache;
pub mod disk_image;
mod erofs;
mod error;
mod filesystem;
pub mod fuzz;
mod generated;
pub mod guest;
pub mod heartbeat;
mod host_files;
mod host_tools;
pub mod initrd;
mod kernel;
pub mod lock;
pub mod node_image;
pub mod packages;
mod process;
mod progress;
pub mod provenance;
mod source;
pub mod sparse;
mod squashfs;
mod store;
mod tiny;
mod tree;
mod umask;

#[cfg(test)]
mod tests;

pub use boot_cache::BootSnapshotStore;
pub use disk_cache::{CacheUsage, DiskCache};
pub use error::ArtifactError;
pub use generated::OUTPUT_MANIFEST;
pub use generated::{DEFAULT_OUTPUT_DIR, GITIGNORE_ALL, is_generated_dir};
pub use host_files::HostFiles;
pub use kernel::{KernelArtifact, ListedArtifact, kernel_recipe};
pub use process::end_programs;
pub use progress::ArtifactProgress;
pub use store::ArtifactStore;
