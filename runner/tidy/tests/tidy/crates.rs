//! Rule: packages depend only on lower layers, which is stricter than cargo's ban on cycles.

use crate::Finding;
use crate::layers::{OTHERS, PACKAGES};
use crate::manifest::{self, DependencyKind};
use crate::sources::Sources;

/// Reports dependencies between workspace packages that [`PACKAGES`] does not allow.
/// Dev-dependencies are unrestricted.
pub fn findings(sources: &Sources) -> Vec<Finding> {
    let packages = manifest::packages(sources);
    let ours = |name: &str| packages.iter().any(|package| package.name == name);
    let mut found = Vec::new();
    for package in &packages {
        let entry = |name: &str| PACKAGES.iter().find(|(listed, _)| *listed == name);
        let (_, below) = entry(&package.name)
            .or_else(|| entry(OTHERS))
            .expect("PACKAGES has an entry for other packages");
        let normal = package
            .dependencies
            .iter()
            .filter(|dependency| dependency.kind != DependencyKind::Development);
        let up = normal.filter(|d| ours(&d.name) && !below.contains(&d.name.as_str()));
        found.extend(up.map(|dependency| Finding {
            rule: "crates",
            path: package.path.to_owned(),
            line: 0,
            what: format!("{} -> {}", package.name, dependency.name),
            advice: "layers.rs does not allow this dependency".to_owned(),
        }));
    }
    found
}

#[test]
fn a_package_depends_only_on_lower_layers() {
    let violations = |x86: &str, guest: &str| {
        let package = |name: &str, rest: &str| format!("[package]\nname = \"{name}\"\n{rest}");
        let sources = Sources::sample(&[
            ("a/Cargo.toml", &package("chaosrun-x86", x86)),
            (
                "b/Cargo.toml",
                &package("chaosrun-vmm", "[dependencies]\nchaosrun-x86 = \"1\""),
            ),
            ("c/Cargo.toml", &package("some-guest", guest)),
            ("d/Cargo.toml", &package("chaosrun-sdk", "")),
        ]);
        findings(&sources)
            .into_iter()
            .map(|finding| finding.what)
            .collect::<Vec<_>>()
    };
    let guest = "[dependencies]\nchaosrun-sdk = \"1\"";
    assert_eq!(
        violations("[dev-dependencies]\nchaosrun-vmm = \"1\"", guest),
        [""; 0]
    );
    assert_eq!(
        violations("[dependencies]\nchaosrun-vmm = \"1\"", guest),
        ["chaosrun-x86 -> chaosrun-vmm"]
    );
    let guest = "[target.'cfg(unix)'.dependencies]\nchaosrun-vmm.workspace = true";
    assert_eq!(violations("", guest), ["some-guest -> chaosrun-vmm"]);
}
