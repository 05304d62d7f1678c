//! Prints a description of the host, since some tests compare against its CPU or need its features.

use std::fs;
use std::io::Write;

/// The value of `key` for the first CPU in `/proc/cpuinfo`.
fn cpuinfo(key: &str) -> String {
    let info = fs::read_to_string("/proc/cpuinfo").expect("there is /proc");
    let mut lines = info.lines().filter_map(|line| line.split_once(':'));
    let found = lines.find(|(name, _)| name.trim() == key);
    found.map_or("", |(_, value)| value).trim().to_owned()
}

/// Lists `words`, prefixing those that are missing from `list` with "no".
fn which(list: &str, words: &[&str]) -> String {
    let has = |word: &&str| {
        let no = if list.split(' ').any(|own| own == *word) {
            ""
        } else {
            "no "
        };
        format!("{no}{word}")
    };
    words.iter().map(has).collect::<Vec<_>>().join(", ")
}

#[test]
fn print_host_description() {
    let vendor = cpuinfo("vendor_id");
    assert!(!vendor.is_empty(), "the CPU's vendor is unknown");
    let features = which(
        &cpuinfo("flags"),
        &[
            "sse4a",
            "avx2",
            "avx512f",
            "split_lock_detect",
            "hypervisor",
        ],
    );
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").expect("it is Linux");
    let cores = std::thread::available_parallelism().expect("it can be counted");
    let kvm = match fs::OpenOptions::new()
        .read(true)
        .write(true)
        .open("/dev/kvm")
    {
        Ok(_) => "it has KVM".to_owned(),
        Err(error) => format!("no KVM ({error})"),
    };
    let name = cpuinfo("model name");
    let release = release.trim();
    // Write directly to stderr, because the harness hides the output of passing tests.
    let _ = writeln!(
        std::io::stderr(),
        "HOST: {vendor} ({name}), {features}; {cores} cores, Linux {release}, {kvm}"
    );
}
