//! Visible skips.

/// Something that a test needs and a host may lack.
#[derive(Clone, Copy, Debug)]
pub enum HostFeature {
    /// Instructions of the host's CPU, to compare with.
    Cpu,
    /// A usable `/dev/kvm`.
    Kvm,
    /// Landlock of Linux 6.7 or later.
    Landlock,
    /// No KVM, or one that cannot run Linux.
    LimitedKvm,
    /// The privileges and tracepoints that `chaosrun kvm-trace` needs.
    Tracing,
    /// The compilers and tools with which golden results were recorded.
    Toolchain,
}

/// Reports that the current test, or a part of it, is skipped. The reason is also appended to the file in
/// `CHAOSRUN_NOT_CHECKED_LOG`, so that `.ci/nightly` does not count the test as passed.
///
/// # Panics
/// The feature's variable, such as `CHAOSRUN_REQUIRE_KVM`, is set.
pub fn not_checked(missing: HostFeature, why: &str) {
    let variable = format!("CHAOSRUN_REQUIRE_{missing:?}").to_uppercase();
    let is_required = std::env::var_os(&variable).is_some();
    assert!(!is_required, "{variable} is set, but: {why}");
    if let Some(path) = std::env::var_os("CHAOSRUN_NOT_CHECKED_LOG") {
        let log = std::fs::File::options().append(true).open(path);
        std::io::Write::write_all(
            &mut log.expect("open the log"),
            format!("{why}\n").as_bytes(),
        )
        .expect("write the log");
    }
    crate::announce("NOT CHECKED", &std::thread::current(), why);
}
