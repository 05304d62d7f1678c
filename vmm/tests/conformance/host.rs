//! What this host's KVM does otherwise than a processor, as `chaosrun doctor` finds it out. The suite is
//! expected to print exactly that.

use std::io::Write;
use std::sync::OnceLock;

use chaosrun_vmm::engine::EngineKind;
use chaosrun_vmm::engine::doctor::{self, ProbeGrade};

/// The lines of the suite that a measurement changes: the probe, what it then measures, the beginning of the
/// line, and its end.
const QUIRKS: [(&str, &str, &str, &str); 1] = [(
    "addresses",
    "LSTAR",
    "address register that is not canonical",
    ": no exception",
)];

/// The console that the suite has, of which `exact` is the exact engine's and `engine` says which engine runs
/// after so many marks.
pub fn console(exact: &str, engine: impl Fn(usize) -> EngineKind) -> String {
    with(quirks(), exact, engine)
}

/// A line of the suite, by its beginning, and how it ends on this host's KVM.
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

/// The lines that are others on this host, found out once.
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

/// The make of this host's processor, as it says itself.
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
