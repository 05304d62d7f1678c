//! Temporary violations of the tidy rules, each with the date on which it was listed and what
//! blocks the fix.
//!
//! An entry that no longer matches anything fails the test, so fixed violations leave the list.

use crate::allowed::Allowed;

/// The findings that are allowed for now.
pub const KNOWN: &[Allowed] = &[];
