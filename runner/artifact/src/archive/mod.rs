//! Client for Debian's package archive. It needs no root and installs nothing.
//!
//! The same request resolves to the same packages on every host: the default suite is fixed, and
//! dependencies are resolved here. Hosts differ only in the transport. If the host's apt has a
//! Debian source, apt fetches and verifies the files ([`apt`]); otherwise chaosrun does
//! ([`mirror`]).

mod apt;
mod catalog;
pub(super) mod deb;
mod http;
mod index;
mod keys;
pub(crate) mod locked;
pub(crate) mod mirror;
mod pinned;
pub(crate) mod resolve;
mod snapshot_api;
mod sources;
mod suite;

pub(super) use catalog::{CatalogSet, PackageCatalog};
pub(super) use index::{
    PackageIndex, PackageRelation, Stanza, compare_versions, is_newer, relations,
};
pub use pinned::PinnedPackages;
pub(super) use resolve::closure;
pub(super) use snapshot_api::SnapshotApi;
