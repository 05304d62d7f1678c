//! Host diagnosis for the KVM engine, behind `chaosrun doctor`.
//!
//! Each probe runs a tiny guest on the host's KVM. On some hosts a vCPU can hang forever, so run
//! each probe in a child process that can be killed. That process calls [`run`], and
//! [`HostDiagnosis`] combines the results.

use serde::{Deserialize, Serialize};

use super::EngineKind;
pub use super::probe::{BlockedFeature, ProbeGrade, ProbeMeasurement};
use super::probe::{HostProbe, ProbeResult};

#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
fn probes() -> &'static [HostProbe] {
    super::kvm::probe::ALL
}

#[cfg(not(all(target_os = "linux", target_arch = "x86_64")))]
fn probes() -> &'static [HostProbe] {
    &[HostProbe {
        name: "device",
        subject: "KVM",
        on_hang: (
            "the kvm engine can't be used",
            &[BlockedFeature::Everything],
        ),
        run: || ProbeResult {
            grade: ProbeGrade::Bad,
            measured: "this host is not x86-64 Linux".to_owned(),
            means: "the kvm engine can't be used".to_owned(),
            blocks: vec![BlockedFeature::Everything],
        },
    }]
}

/// The names of all probes. If the first one fails, the others are pointless.
pub fn names() -> impl Iterator<Item = &'static str> {
    probes().iter().map(|probe| probe.name)
}

/// The names of the probes that decide whether any guest runs.
pub fn names_for_bare() -> impl Iterator<Item = &'static str> {
    names_for(&[BlockedFeature::Everything])
}

/// The names of the probes that decide whether Linux runs.
pub fn names_for_linux() -> impl Iterator<Item = &'static str> {
    names_for(&[BlockedFeature::Everything, BlockedFeature::Linux])
}

fn names_for(what: &'static [BlockedFeature]) -> impl Iterator<Item = &'static str> {
    let decides = |probe: &&HostProbe| probe.on_hang.1.iter().any(|block| what.contains(block));
    probes().iter().filter(decides).map(|probe| probe.name)
}

/// Runs a probe in this process, which may hang. `None` if there is no such probe.
pub fn run(name: &str) -> Option<ProbeMeasurement> {
    let probe = probes().iter().find(|probe| probe.name == name)?;
    let ProbeResult {
        grade,
        measured,
        consequence,
        blocks,
    } = (probe.run)();
    Some(ProbeMeasurement {
        probe: probe.name.to_owned(),
        subject: probe.subject.to_owned(),
        grade,
        measured,
        consequence,
        blocks,
    })
}

/// The measurement to report for a probe whose process hung or died; `why` says which.
pub fn failed_measurement(name: &str, why: &str) -> Option<ProbeMeasurement> {
    let probe = probes().iter().find(|probe| probe.name == name)?;
    let (means, blocks) = probe.on_hang;
    Some(ProbeMeasurement {
        probe: probe.name.to_owned(),
        subject: probe.subject.to_owned(),
        grade: ProbeGrade::Bad,
        measured: why.to_owned(),
        consequence: means.to_owned(),
        blocks: blocks.to_vec(),
    })
}

/// All probe results and the conclusions from them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostDiagnosis {
    /// The probe results. The JSON key stays `findings` for compatibility.
    #[serde(rename = "findings")]
    pub measurements: Vec<ProbeMeasurement>,
    /// Whether the kvm engine can run guests without an operating system.
    pub runs_bare: bool,
    /// Whether the kvm engine can run Linux.
    pub runs_linux: bool,
    /// Whether runs on the kvm engine are deterministic for every guest.
    pub deterministic: bool,
    /// Whether a guest that never exits can be preempted at an exact instruction.
    pub preempts: bool,
    /// The engine that `auto` selects on this host.
    pub auto: EngineKind,
    /// The reason for that selection.
    pub why: String,
}

impl HostDiagnosis {
    /// Derives the conclusions from `measurements`.
    pub fn new(measurements: Vec<ProbeMeasurement>) -> Self {
        let free_of = |what: BlockedFeature| {
            measurements
                .iter()
                .all(|measurement| !measurement.blocks.contains(&what))
        };
        let runs_bare = !measurements.is_empty() && free_of(BlockedFeature::Everything);
        let runs_linux = runs_bare && free_of(BlockedFeature::Linux);
        let deterministic = runs_bare && free_of(BlockedFeature::Determinism);
        let preempts = runs_bare && free_of(BlockedFeature::Preemption);
        let (auto, why) = if !runs_bare {
            (EngineKind::Exact, "KVM can't be used here")
        } else if !runs_linux {
            (EngineKind::Exact, "this host's KVM can't run Linux")
        } else if !deterministic {
            (
                EngineKind::Exact,
                "on this host's KVM a guest can observe nondeterministic host state",
            )
        } else if !preempts {
            (
                EngineKind::Exact,
                "this host's KVM can't preempt a guest at an exact instruction",
            )
        } else {
            (EngineKind::Kvm, "no probe found a problem")
        };
        Self {
            runs_bare,
            runs_linux,
            deterministic,
            preempts,
            auto,
            why: why.to_owned(),
            measurements,
        }
    }

    /// Why the kvm engine cannot run even bare-metal guests, in one line; `None` if it can.
    pub fn bare_metal_blocker(&self) -> Option<String> {
        (!self.runs_bare).then(|| self.blockers(&[BlockedFeature::Everything]))
    }

    /// Why the kvm engine cannot run Linux, in one line; `None` if it can.
    pub fn linux_blocker(&self) -> Option<String> {
        (!self.runs_linux)
            .then(|| self.blockers(&[BlockedFeature::Everything, BlockedFeature::Linux]))
    }

    fn blockers(&self, what: &[BlockedFeature]) -> String {
        let blocks = |measurement: &&ProbeMeasurement| {
            measurement.blocks.iter().any(|block| what.contains(block))
        };
        let against: Vec<String> = self
            .measurements
            .iter()
            .filter(blocks)
            .map(|measurement| format!("{}: {}", measurement.subject, measurement.measured))
            .collect();
        against.join("; ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn measurement(blocks: &[BlockedFeature]) -> ProbeMeasurement {
        ProbeMeasurement {
            probe: "p".to_owned(),
            subject: "clock".to_owned(),
            grade: ProbeGrade::Bad,
            measured: "stands".to_owned(),
            consequence: String::new(),
            blocks: blocks.to_vec(),
        }
    }

    #[test]
    fn auto_is_kvm_only_without_blockers() {
        let auto = |blocks: &[BlockedFeature]| HostDiagnosis::new(vec![measurement(blocks)]).auto;
        assert_eq!(auto(&[]), EngineKind::Kvm);
        for what in [
            BlockedFeature::Everything,
            BlockedFeature::Linux,
            BlockedFeature::Determinism,
            BlockedFeature::Preemption,
        ] {
            assert_eq!(auto(&[what]), EngineKind::Exact, "{what:?}");
        }
        assert_eq!(HostDiagnosis::new(Vec::new()).auto, EngineKind::Exact);
    }

    #[test]
    fn the_reason_against_linux_is_what_was_measured() {
        let report = HostDiagnosis::new(vec![
            measurement(&[BlockedFeature::Linux]),
            measurement(&[BlockedFeature::Preemption]),
        ]);
        assert_eq!(report.linux_blocker().unwrap(), "clock: stands");
        assert_eq!(report.bare_metal_blocker(), None);
        let report = HostDiagnosis::new(vec![measurement(&[BlockedFeature::Everything])]);
        assert_eq!(report.bare_metal_blocker().unwrap(), "clock: stands");
        assert_eq!(report.linux_blocker(), report.bare_metal_blocker());
        assert_eq!(
            HostDiagnosis::new(vec![measurement(&[])]).linux_blocker(),
            None
        );
    }

    #[test]
    fn a_hung_probe_blocks_what_it_decides() {
        let first = names().next().unwrap();
        let measurement = failed_measurement(first, "it hung").unwrap();
        assert_eq!(measurement.measured, "it hung");
        assert!(measurement.blocks.contains(&BlockedFeature::Everything));
        assert_eq!(failed_measurement("nonsense", ""), None);
        assert_eq!(run("nonsense"), None);
    }
}
