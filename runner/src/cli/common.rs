//! The groups of options that several commands share. A command takes a group only if it uses all of it.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use super::campaign::LiveDisplays;
use super::diagnostics::MessageArgs;
use super::engines::JitArgs;
use super::files::BuildArgs;
use super::outputs::ReportArgs;
use super::remote::RemoteArgs;
use super::{Exit, Failure};
use crate::campaign::{
    BootMode, Campaign, CampaignOptions, FindingsStore, RemoteOptions, ReplayMode, RunOptions,
    RunResults,
};

/// Whether the process is the `chaosrun` program, which may confine itself.
pub(super) static MAY_CONFINE: AtomicBool = AtomicBool::new(false);

/// The option of every command that executes guests.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub(super) struct SandboxArgs {
    /// Run guests without the sandbox that limits chaosrun's access to the host.
    #[arg(long)]
    no_sandbox: bool,
}

impl SandboxArgs {
    /// Whether guests run in the sandbox.
    pub fn is_on(self) -> bool {
        MAY_CONFINE.load(Ordering::Relaxed) && !self.no_sandbox
    }
}

/// The options of the commands that run the nodes of a scenario or a recording.
#[derive(Debug, clap::Args)]
pub(super) struct ExecutionArgs {
    /// Number of threads [default: one per CPU]. Does not affect results.
    #[arg(short, long, value_name = "N")]
    jobs: Option<NonZeroUsize>,
    /// Whether to restore cached boots or boot from power-on. Does not affect results.
    #[arg(long, value_enum, default_value_t, value_name = "HOW")]
    pub boot: BootMode,
    #[command(flatten)]
    build: BuildArgs,
    #[command(flatten)]
    pub sandbox: SandboxArgs,
}

impl ExecutionArgs {
    /// Adds these options to a command's own.
    pub fn apply(&self, own: CampaignOptions) -> CampaignOptions {
        CampaignOptions {
            jobs: self.jobs,
            boot: self.boot,
            no_build: self.build.no_build,
            ..own
        }
    }

    /// The campaign for these options and a command's own.
    pub fn campaign(&self, own: CampaignOptions) -> Campaign {
        super::campaign::create(self.apply(own), self.sandbox)
    }
}

/// The options of the commands that write findings and reports to an output directory.
#[derive(Debug, clap::Args)]
pub(super) struct CampaignArgs {
    /// Delete an earlier search's findings from the output directory.
    #[arg(long)]
    discard_findings: bool,
    #[command(flatten)]
    execution: ExecutionArgs,
    #[command(flatten)]
    jit: JitArgs,
    #[command(flatten)]
    remote: RemoteArgs,
    /// The percentage of jobs that a second worker repeats [default: 2].
    #[arg(long, value_name = "PERCENT", requires = "on")]
    #[arg(value_parser = clap::value_parser!(u8).range(..=100))]
    audit: Option<u8>,
    #[command(flatten)]
    outputs: ReportArgs,
    #[command(flatten)]
    pub messages: MessageArgs,
}

impl CampaignArgs {
    /// The campaign for these options and a command's own.
    pub fn campaign(&self, own: CampaignOptions, displays: LiveDisplays) -> Campaign {
        let options = self.execution.apply(CampaignOptions {
            engine: self.jit.apply(own.engine),
            remote: self.remote.options().map(|remote| RemoteOptions {
                audit_percent: self.audit.unwrap_or(remote.audit_percent),
                ..remote
            }),
            exports: [own.exports, self.outputs.exports()].concat(),
            ..own
        });
        let sandbox = self.execution.sandbox;
        super::campaign::create_with(options, sandbox, self.messages.clone(), displays)
    }

    pub fn run_options(&self) -> RunOptions {
        RunOptions {
            discard_findings: self.discard_findings,
            ..RunOptions::default()
        }
    }

    /// Prints the results and writes the extra reports that these options request.
    pub fn publish(&self, results: RunResults) -> Result<Exit, Failure> {
        super::run::publish(results, &self.outputs, &self.messages)
    }
}

/// The options of the commands that look for failures, in a sweep or a search.
#[derive(Debug, clap::Args)]
pub(super) struct SweepArgs {
    /// Try the findings in this store first, and add new ones to it.
    #[arg(long, value_name = "DIR")]
    findings: Option<PathBuf>,
    /// Which seeds to run twice, to compare their state hashes.
    #[arg(long, value_enum, default_value = "first", value_name = "WHICH")]
    check_determinism: ReplayMode,
    /// Write a recording of every run, not only of runs that do not pass.
    #[arg(long)]
    record: bool,
    /// Serve a live dashboard of the sweep or search [default: 127.0.0.1:8080].
    #[arg(long, value_name = "ADDRESS:PORT", num_args = 0..=1, require_equals = true)]
    dashboard: Option<Option<SocketAddr>>,
    /// Print the nodes' consoles to stderr: those of the first seed, or of a search's start-up and findings.
    #[arg(long)]
    follow: bool,
    #[command(flatten)]
    pub common: CampaignArgs,
}

impl SweepArgs {
    /// The campaign for these options and a command's own.
    pub fn campaign(&self, own: CampaignOptions) -> Campaign {
        let displays = LiveDisplays {
            dashboard: self.dashboard,
            follows_consoles: self.follow,
        };
        self.common.campaign(own, displays)
    }

    pub fn run_options(&self) -> RunOptions {
        RunOptions {
            replay: self.check_determinism,
            record: self.record,
            findings: self.findings.clone().map(FindingsStore::new),
            ..self.common.run_options()
        }
    }
}
