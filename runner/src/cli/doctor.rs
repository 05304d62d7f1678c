//! `chaosrun doctor`: prints what this host supports of both engines and the sandbox, as a table or as JSON.

mod full;
mod portability;

use chaosrun_sandbox::{SandboxPolicy, SandboxStatus};
use chaosrun_vmm::engine::EngineKind;
use chaosrun_vmm::engine::doctor::{self, HostDiagnosis, ProbeGrade, ProbeMeasurement};
use miette::Diagnostic;
use thiserror::Error;

use self::full::FullDiagnosis;
use self::portability::PortabilityDiagnosis;
use super::common::SandboxArgs;
use super::{Exit, Failure, OrExit};
use crate::doctor::{current_exe, diagnose};
use crate::wrap::wrap;

/// The column at which the table wraps.
const WIDTH: usize = 100;

/// Probe this host's CPU, KVM and sandbox, and recommend an engine.
#[derive(Debug, clap::Args)]
pub(super) struct DoctorArgs {
    /// Also boot Linux on both engines and compare ten boots, for a bug report. Takes several minutes.
    #[arg(long)]
    full: bool,
    /// The kernel to boot [default: `tiny-kvm` if KVM can run Linux, otherwise `debian`].
    #[arg(long, value_name = "KERNEL", requires = "full")]
    kernel: Option<String>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    /// Run one probe in this process and print its measurement as JSON. The probe may hang.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["full", "json", "no_sandbox"])]
    probe: Option<String>,
    #[command(flatten)]
    sandbox: SandboxArgs,
}

/// No probe has the name given to `--probe`.
#[derive(Debug, Error, Diagnostic)]
#[error("unknown probe `{name}`")]
#[diagnostic(code(chaosrun::doctor::probe), help("the probes are: {known}"))]
struct UnknownProbe {
    name: String,
    known: String,
}

impl DoctorArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        if let Some(name) = self.probe {
            return one_probe(&name);
        }
        let program = current_exe().or_exit(Exit::HostCannot)?;
        let report = diagnose(&program);
        // Building `tiny-kvm` takes minutes, which only the kvm engine justifies.
        let kernel = self.kernel.as_deref().unwrap_or(if report.runs_linux {
            "tiny-kvm"
        } else {
            "debian"
        });
        let full = self
            .full
            .then(|| FullDiagnosis::run(&program, kernel))
            .transpose()?;
        let exact = PortabilityDiagnosis::run();
        let sandbox = self
            .sandbox
            .is_on()
            .then(|| chaosrun_sandbox::enter(&SandboxPolicy::default()));
        if self.json {
            let mut all = serde_json::json!(report);
            all["sandbox"] = serde_json::json!(sandbox.map(|status| {
                let missing = std::collections::BTreeMap::from_iter(status.missing.clone());
                serde_json::json!({ "enforced": status.enforced, "missing": missing })
            }));
            all["exact"] = serde_json::json!(exact);
            all["full"] = serde_json::json!(full);
            super::print(&format!("{}\n", json(&all)));
        } else {
            let text = table(&report) + &exact.render() + &describe_sandbox(sandbox);
            super::print(&full.as_ref().map(|full| full.render(&text)).unwrap_or(text));
        }
        Ok(full.map_or(Exit::Passed, |full| full.exit()))
    }
}

fn describe_sandbox(status: Option<&SandboxStatus>) -> String {
    let Some(SandboxStatus { enforced, missing }) = status else {
        return "\nthe sandbox is off\n".to_owned();
    };
    let row = |name: &str, state: &str| format!("  {:<20} {state}\n", format!("{name}:"));
    let mut text = "\nthe sandbox on this host\n".to_owned();
    text.extend(enforced.iter().map(|name| row(name, "restricted")));
    text.extend(
        missing
            .iter()
            .map(|(name, why)| row(name, &format!("NOT restricted: {why}"))),
    );
    text
}

fn json(value: &impl serde::Serialize) -> String {
    serde_json::to_string_pretty(value).expect("measurements serialize to JSON")
}

fn one_probe(name: &str) -> Result<Exit, Failure> {
    let known = || doctor::names().collect::<Vec<_>>().join(", ");
    let measurement = doctor::run(name)
        .ok_or_else(|| UnknownProbe {
            name: name.to_owned(),
            known: known(),
        })
        .or_exit(Exit::Usage)?;
    super::print(&json(&measurement));
    Ok(Exit::Passed)
}

fn grade_label(grade: ProbeGrade) -> &'static str {
    match grade {
        ProbeGrade::Good => "good",
        ProbeGrade::Limited => "limited",
        ProbeGrade::Bad => "BAD",
        ProbeGrade::Unknown => "unknown",
    }
}

/// Formats the diagnosis as a table.
fn table(report: &HostDiagnosis) -> String {
    let mut text = String::new();
    for measurement in &report.measurements {
        let ProbeMeasurement {
            subject,
            grade,
            measured,
            consequence,
            ..
        } = measurement;
        text += &format!("{:<8} {subject}\n", grade_label(*grade));
        text += &wrap(&format!("{measured}\n-> {consequence}"), WIDTH, "         ");
        text.push('\n');
    }
    let yes = |yes: bool| if yes { "yes" } else { "no" };
    let auto = match report.auto {
        EngineKind::Exact => "exact",
        EngineKind::Kvm => "kvm",
    };
    text += &format!(
        "\nthe kvm engine on this host\n  runs bare guests:    {}\n  runs Linux:          {}\n  \
         deterministic:       {}\n  preempts exactly:    {}\n`auto` chooses {auto}: {}\n",
        yes(report.runs_bare),
        yes(report.runs_linux),
        yes(report.deterministic),
        yes(report.preempts),
        report.why,
    );
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_every_measurement_and_the_choice() {
        let measurement = doctor::failed_measurement("device", "no answer").unwrap();
        let table = table(&HostDiagnosis::new(vec![measurement]));
        assert!(table.contains("BAD      KVM\n"), "{table}");
        assert!(table.contains("no answer"), "{table}");
        assert!(table.contains("`auto` chooses exact"), "{table}");
    }
}
