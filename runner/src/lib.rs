//! Deterministic simulation testing of whole clusters of Linux machines.
//!
//! chaosrun compiles a scenario into a plan, boots its nodes on a deterministic x86-64 VMM, injects faults,
//! checks properties, and writes reports and recordings. This crate is the library behind the `chaosrun`
//! command.
//!
//! # Example
//!
//! Running a scenario boots Linux guests, and downloads a kernel on first use:
//!
//! ```no_run
//! use chaosrun::campaign::{Campaign, CampaignEvent, CampaignOptions, RunOptions, SeedChoice};
//!
//! let campaign = Campaign::new(CampaignOptions::default()).with_observer(|event| {
//!     if let CampaignEvent::RunFinished { run, .. } = event {
//!         eprintln!("run {run} finished");
//!     }
//! });
//! let scenarios = campaign.load(&["cluster.kdl"])?;
//!
//! let mut options = RunOptions::default();
//! options.seeds = SeedChoice::Many("1..20".parse()?);
//! let results = campaign.run(&scenarios, &options)?;
//! assert!(results.passed(), "see {}", results.dirs[0].display());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Errors have a class, and a stable code that `chaosrun explain` describes:
//!
//! ```
//! use chaosrun::campaign::{Campaign, CampaignOptions, ErrorClass};
//!
//! let campaign = Campaign::new(CampaignOptions::default());
//! let error = campaign.open_recording("missing.crr").unwrap_err();
//! assert_eq!(error.class(), ErrorClass::Usage);
//! ```
//!
//! # Entry points
//!
//! | module | purpose |
//! |---|---|
//! | [`campaign`] | **Start here.** Runs, sweeps, searches, minimization, replay and snapshots. |
//! | [`scenario`], [`plan`] | The scenario language and its compiled form. |
//! | [`outcome`], [`property`], [`report`] | Verdicts, property checkers and report formats. |
//! | [`recording`] | The file formats of recordings and snapshots. |
//! | [`debug`] | The time-travel debugger and the analysis of failures. |
//! | [`explore`], [`executor`] | The search's state machine, and the workers that execute its requests. |
//! | [`run`] | A single simulation: run loop, fault injector and checkers. |
//! | [`boot`] | A single machine without a scenario. |
//! | [`artifact`] | Kernels, packages, images and their cache. |
//! | [`allocator`] | The global allocator of the `chaosrun` binary. Other programs may install it. |
//! | [`cli`] | The command line. Only this module prints results and handles Ctrl-C. |

pub mod boot;
pub mod campaign;
pub mod cli;
mod crash_test;
pub mod dashboard;
pub mod debug;
pub mod doctor;
pub mod explore;
mod export;
pub mod filter;
mod input_dir;
pub mod recording;
pub mod starter;
mod wrap;

pub use chaosrun_checkers::property;
pub use chaosrun_simulator::allocator;
