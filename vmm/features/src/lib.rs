//! This crate has only a manifest, which `.ci/unify-features` explains.
