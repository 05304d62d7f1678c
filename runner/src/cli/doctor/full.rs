//! The part of the report that `chaosrun doctor --full` adds.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use chaosrun_outcome::outcome::text;
use serde::Serialize;

use crate::boot::class_of_artifact;
use crate::campaign::{CampaignError, CampaignOptions};
use crate::cli::common::SandboxArgs;
use crate::cli::progress::say;
use crate::cli::{Exit, Failure, OrExit, VERSION, campaign};
use crate::doctor::boots::{BootCheck, BootCheckResult, check_boots};

#[derive(Debug, thiserror::Error, miette::Diagnostic)]
#[error("cannot run the boot checks")]
#[diagnostic(
    code(chaosrun::doctor::boots),
    help("set TMPDIR to a writable directory")
)]
struct BootChecksError(#[source] std::io::Error);

#[derive(Serialize)]
pub(super) struct FullDiagnosis {
    /// Versions and hardware, without anything that names the host or its user.
    host: BTreeMap<&'static str, String>,
    checks: Vec<BootCheck>,
}

impl FullDiagnosis {
    pub fn run(program: &Path, kernel: &str) -> Result<Self, Failure> {
        let kernel = campaign::create(CampaignOptions::default(), SandboxArgs::default())
            .store()?
            .kernel(kernel);
        let kernel =
            kernel.map_err(|error| CampaignError::new(class_of_artifact(&error), error))?;
        let checks = check_boots(program, &kernel.path, say)
            .map_err(BootChecksError)
            .or_exit(Exit::HostCannot)?;
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let cpu_info = read("/proc/cpuinfo");
        let cpu = |key| {
            let mut fields = cpu_info.lines().filter_map(|line| line.split_once(':'));
            fields
                .find(|(name, _)| name.trim() == key)
                .map_or("unknown", |(_, value)| value.trim())
        };
        let [name, family, model, flags] = ["model name", "cpu family", "model", "flags"].map(cpu);
        let flags = flags
            .split(' ')
            .filter(|flag| ["vmx", "svm", "ept", "npt", "hypervisor"].contains(flag));
        let host = BTreeMap::from([
            ("chaosrun", VERSION.clone()),
            ("cpu", format!("{name} (family {family}, model {model})")),
            ("cpu_flags", Vec::from_iter(flags).join(" ")),
            (
                "guest_kernel",
                format!("{} {}", kernel.name, kernel.version.unwrap_or(kernel.hash)),
            ),
            (
                "host_kernel",
                read("/proc/sys/kernel/osrelease").trim().to_owned(),
            ),
        ]);
        Ok(Self { host, checks })
    }

    pub fn exit(&self) -> Exit {
        let worst_first = [
            (BootCheckResult::Diverged, Exit::Nondeterminism),
            (BootCheckResult::Failed, Exit::PropertyFailed),
            (BootCheckResult::NotChecked, Exit::Inconclusive),
        ];
        let found = worst_first
            .into_iter()
            .find(|(result, _)| self.checks.iter().any(|it| it.result == *result));
        found.map_or(Exit::Passed, |(_, exit)| exit)
    }

    /// The whole report as a Markdown code block, with `probes` in the middle.
    pub fn render(&self, probes: &str) -> String {
        let mut report = "```text\n".to_owned();
        for (name, value) in &self.host {
            report += &format!(
                "{:<13} {}\n",
                name.replace('_', " "),
                text::short_line(value)
            );
        }
        report += &format!("\n{probes}\n");
        for BootCheck {
            engine,
            subject,
            result,
            output,
        } in &self.checks
        {
            let label = match result {
                BootCheckResult::Passed => "passed",
                BootCheckResult::Failed => "FAILED",
                BootCheckResult::Diverged => "DIVERGED",
                BootCheckResult::NotChecked => "not checked",
            };
            report += &format!("{label:<12} {engine} engine: {subject}\n");
            // With this indentation, a guest's backticks cannot end the block.
            report.extend(
                output
                    .lines()
                    .map(|line| format!("    {}\n", text::line(line, 300))),
            );
        }
        report + "```\n"
    }
}
