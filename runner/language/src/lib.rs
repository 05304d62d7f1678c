//! The scenario language: parsing KDL and TOML scenarios, compiling them into plans, and generating
//! the schemas of both.
//!
//! This crate is internal to chaosrun, and can change in any commit.
//!
//! A *scenario* is the text that a person writes. A *plan* is its resolved form, with explicit
//! defaults and with files identified by content hash. This crate never starts a machine, and it
//! learns the hashes of files through [`plan::ArtifactResolver`].
//!
//! | task | entry point |
//! |---|---|
//! | parse and validate a scenario | [`scenario::load()`], [`scenario::load_text`] |
//! | compile it into plans | [`plan::compile_all`], [`plan::Plan`] |
//! | print errors and warnings | [`scenario::diag::render`] |
//! | look up a key or a diagnostic code | [`scenario::vocab`], [`scenario::codes`] |
//! | generate a schema | [`schema::ALL`] |
//!
//! The modules are layered in the order `scenario`, `plan`, `schema`; each uses only the earlier
//! ones.
//!
//! # Example
//!
//! ```
//! use std::path::Path;
//!
//! use chaosrun_language::plan::{NameOnlyResolver, compile_all};
//! use chaosrun_language::scenario::load_text;
//! use chaosrun_language::scenario::source::ScenarioSyntax;
//!
//! let text = r#"
//!     scenario "demo" schema=1 {
//!         node "n" replicas=3
//!         faults { at "2s" { kill "n1" } }
//!         run duration="10s"
//!     }
//! "#;
//! let mut loaded = load_text(text, ScenarioSyntax::Kdl, "demo.kdl", Path::new("."));
//! // This resolver hashes paths instead of contents, so no file has to exist.
//! let compiled = compile_all(&mut loaded, &NameOnlyResolver);
//! assert!(loaded.diags.is_empty());
//!
//! let plan = &compiled[0].plan;
//! assert_eq!(plan.nodes.len(), 3);
//! assert_eq!(plan.run.duration_ns, 10_000_000_000);
//! println!("{}", plan.hash());
//! ```

pub mod plan;
pub mod scenario;
pub mod schema;
