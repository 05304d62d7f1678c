//! Known deviations of a host's KVM from real hardware, detected with the `chaosrun doctor` probes.
//! They adjust the suite's expected output.

use std::io::Write;
use std::sync::OnceLock;

use chaosrun_vmm::engine::EngineKind;
use chaosrun_vmm::engine::doctor::{self, ProbeGrade};

/// The output lines that a probe can change: the probe's name, a text in its measurement, the start
/// of the line, and its replacement ending.
const QUIRKS: [(&str, &str, &str, &str); 1] = [(
    "addresses",
    "LSTAR",
    "address register that is not canonical",
    ": no exception",
)];

/// The expected console output. `exact` is the exact engine's, and `engine` gives the engine in use
/// after each number of marks.
pub fn console(exact: &str, engine: impl Fn(usize) -> EngineKind) -> String {
    with(quirks(), exact, engine)
}

/// The start of an output line, and its ending on this host's KVM.
type HostQuirk = (&'static str, &'static str);

fn with(quirks: &[HostQuirk], exact: &str, engine: impl Fn(usize) -> EngineKind) -> String {
    let mut mark = 0;
    let mut console = String::new();
    for line in exact.lines() {
        let quirk = quirks
            .iter()
            .find(|(name, _)| engine(mark) == EngineKind::Kvm && line.starts_with(name));
        match quirk {
            Some((name, end)) => console += &format!("{name}{end}\n"),
            None => console += &format!("{line}\n"),
        }
        if line.starts_with('(') {
            mark += 1;
        }
    }
    console
}

/// This host's quirks, probed once.
fn quirks() -> &'static [HostQuirk] {
    static FOUND: OnceLock<Vec<HostQuirk>> = OnceLock::new();
    FOUND.get_or_init(|| {
        let mut found = Vec::new();
        for (probe, what, line, end) in QUIRKS {
            let measurement = doctor::run(probe).expect("there is this probe");
            assert_ne!(
                measurement.grade,
                ProbeGrade::Unknown,
                "{}",
                measurement.measured
            );
            let _ = writeln!(
                std::io::stderr(),
                "KVM on {}, {}: {}",
                vendor(),
                measurement.subject,
                measurement.measured
            );
            if measurement.grade != ProbeGrade::Good && measurement.measured.contains(what) {
                found.push((line, end));
            }
        }
        found
    })
}

/// The host CPU's vendor string.
fn vendor() -> String {
    let leaf = std::arch::x86_64::__cpuid(0);
    let bytes = [leaf.ebx, leaf.edx, leaf.ecx]
        .map(u32::to_le_bytes)
        .concat();
    String::from_utf8_lossy(&bytes).into_owned()
}

#[test]
fn a_measurement_changes_its_line_and_no_other_and_only_on_kvm() {
    let (_, _, line, end) = QUIRKS[0];
    let found = [(line, end)];
    let exact =
        format!("{line}: exception d error 0\n(first)\n{line}: exception d error 0\nother\n");
    let passes = format!("{line}: no exception\n");
    let refused = format!("{line}: exception d error 0\n");
    assert_eq!(with(&[], &exact, |_| EngineKind::Kvm), exact);
    assert_eq!(with(&found, &exact, |_| EngineKind::Exact), exact);
    assert_eq!(
        with(&found, &exact, |_| EngineKind::Kvm),
        format!("{passes}(first)\n{passes}other\n")
    );
    let kinds = [EngineKind::Kvm, EngineKind::Exact];
    assert_eq!(
        with(&found, &exact, |mark| kinds[mark]),
        format!("{passes}(first)\n{refused}other\n")
    );
}
