//! Tests of kernel selection against package indexes modeled on Debian's and Ubuntu's.

use super::*;

fn index(stanzas: Vec<Stanza>) -> PackageIndex {
    let mut index = PackageIndex::default();
    stanzas.into_iter().for_each(|stanza| index.insert(stanza));
    index
}

fn all(index: &PackageIndex) -> Vec<Stanza> {
    let versions = index.names().flat_map(|name| index.versions(name));
    versions.cloned().collect()
}

fn stanza(package: &str, version: &str, depends: &str) -> Stanza {
    Stanza {
        package: package.into(),
        version: version.into(),
        depends: depends.into(),
        ..Stanza::default()
    }
}

/// Debian 12 with security updates and older kernels.
fn bookworm() -> PackageIndex {
    let image = |abi: &str, version: &str| {
        stanza(
            &format!("linux-image-{abi}-cloud-amd64"),
            version,
            "kmod, linux-base (>= 4.3~), initramfs-tools (>= 0.120) | linux-initramfs-tool",
        )
    };
    index(vec![
        stanza(
            "linux-image-cloud-amd64",
            "6.1.192-3",
            "linux-image-6.1.0-57-cloud-amd64 (= 6.1.192-3)",
        ),
        stanza(
            "linux-image-cloud-amd64",
            "6.1.176-1",
            "linux-image-6.1.0-50-cloud-amd64 (= 6.1.176-1)",
        ),
        stanza(
            "linux-image-6.12-cloud-amd64",
            "6.12.117-1~deb12u1",
            "linux-image-6.12.117+deb12-cloud-amd64 (= 6.12.117-1~deb12u1)",
        ),
        image("6.1.0-50", "6.1.176-1"),
        image("6.1.0-57", "6.1.192-3"),
        image("6.12.99+deb12", "6.12.99-1~deb12u1"),
        image("6.12.117+deb12", "6.12.117-1~deb12u1"),
        stanza("linux-image-6.1.0-57-amd64", "6.1.192-3", "kmod"),
        stanza("linux-image-6.1.0-57-rt-amd64", "6.1.192-3", "kmod"),
        stanza(
            "linux-image-amd64",
            "6.1.192-3",
            "linux-image-6.1.0-57-amd64 (= 6.1.192-3)",
        ),
        stanza("linux-image-6.1.0-58-cloud-amd64", "6.1.999-1", "kmod"),
        stanza(
            "linux-image-6.12.117+deb12-cloud-amd64-dbg",
            "6.12.117-9",
            "",
        ),
    ])
}

/// The split packages that forky and sid use since Linux 7.2.
fn sid() -> PackageIndex {
    let kind = "7.2.13+deb14-cloud-amd64";
    let version = "7.2.13-1";
    let part =
        |part: &str, depends: &str| stanza(&format!("linux-{part}-{kind}"), version, depends);
    let base = format!("linux-base-{kind} (= {version})");
    index(vec![
        stanza(
            "linux-image-cloud-amd64",
            version,
            &format!("linux-base-cloud-amd64 (= {version}), linux-image-{kind} (= {version})"),
        ),
        stanza("linux-base-cloud-amd64", version, &base),
        part(
            "image",
            &format!(
                "dracut | initramfs-tools (>= 0.120) | linux-initramfs-tool, {base}, \
                 linux-binary-{kind} (= {version}), linux-modules-{kind} (= {version}), \
                 linux-base (>= 4.17~)"
            ),
        ),
        part("binary", &base),
        part("modules", &format!("kmod, {base}")),
        part("base", ""),
    ])
}

/// Ubuntu, whose dependencies have no versions.
fn ubuntu() -> PackageIndex {
    index(vec![
        stanza(
            "linux-image-virtual",
            "6.8.0-45.45",
            "linux-image-6.8.0-45-generic",
        ),
        stanza(
            "linux-image-6.8.0-45-generic",
            "6.8.0-45.45",
            "kmod, linux-base (>= 4.5ubuntu1~16.04.1), linux-modules-6.8.0-45-generic",
        ),
        stanza(
            "linux-image-unsigned-6.8.0-45-generic",
            "6.8.0-45.45",
            "kmod, linux-base, linux-modules-6.8.0-45-generic",
        ),
        stanza(
            "linux-modules-6.8.0-45-generic",
            "6.8.0-45.45",
            "wireless-regdb",
        ),
    ])
}

/// The names of the packages, and the kernel's version.
fn chosen(archive: &PackageIndex, name: &str) -> Result<(Vec<String>, String), ArtifactError> {
    let choice = DebianKernel::parse(name).unwrap().unwrap();
    let chosen = choose(archive, &choice)?.ok_or(ArtifactError::NoCacheHome)?;
    let names = chosen.packages.into_iter().map(|s| s.package).collect();
    Ok((names, chosen.version))
}

fn one(package: &str, version: &str) -> (Vec<String>, String) {
    (vec![package.to_owned()], version.to_owned())
}

#[test]
fn the_current_kernel_of_debian_12_is_one_package() {
    let expected = one("linux-image-6.1.0-57-cloud-amd64", "6.1.192-3");
    assert_eq!(chosen(&bookworm(), "debian").unwrap(), expected);
}

#[test]
fn the_newest_kernel_of_a_version_is_found_among_all_of_its_kind() {
    for (version, package, found) in [
        ("6.12*", "6.12.117+deb12-cloud-amd64", "6.12.117-1~deb12u1"),
        (
            "6.12.99-*",
            "6.12.99+deb12-cloud-amd64",
            "6.12.99-1~deb12u1",
        ),
        ("6.1.1*", "6.1.0-57-cloud-amd64", "6.1.192-3"),
        ("6.1.176-1", "6.1.0-50-cloud-amd64", "6.1.176-1"),
        ("6.1.999*", "6.1.0-58-cloud-amd64", "6.1.999-1"),
    ] {
        let (packages, version) =
            chosen(&bookworm(), &format!("debian:version={version}")).unwrap();
        assert!(
            packages.contains(&format!("linux-image-{package}")),
            "{packages:?}"
        );
        assert_eq!(version, found);
    }
}

#[test]
fn another_kind_of_kernel_is_not_taken_for_it() {
    let plain = "debian:package=linux-image-amd64,version=6.*";
    let expected = one("linux-image-6.1.0-57-amd64", "6.1.192-3");
    assert_eq!(chosen(&bookworm(), plain).unwrap(), expected);
}

#[test]
fn an_unknown_version_is_refused_with_the_available_ones() {
    let refused = chosen(&bookworm(), "debian:version=6.13*").unwrap_err();
    let ArtifactError::NoVersion { known, wanted, .. } = refused else {
        panic!("{refused:?}");
    };
    assert_eq!(wanted, "6.13*");
    assert!(known.contains(&"6.1.176-1".to_owned()), "{known:?}");
}

#[test]
fn an_unknown_package_is_none() {
    let choice = DebianKernel::parse("debian:package=linux-image-none")
        .unwrap()
        .unwrap();
    assert_eq!(choose(&bookworm(), &choice).unwrap(), None);
    assert_eq!(
        choose(&PackageIndex::default(), &DebianKernel::default()).unwrap(),
        None
    );
}

#[test]
fn newer_debian_has_a_kernel_in_several_packages() {
    let (packages, version) = chosen(&sid(), "debian").unwrap();
    let kind = "7.2.13+deb14-cloud-amd64";
    let expected = ["base", "binary", "image", "modules"];
    assert_eq!(
        packages,
        expected.map(|part| format!("linux-{part}-{kind}"))
    );
    assert_eq!(version, "7.2.13-1");
}

#[test]
fn a_part_that_is_missing_is_named() {
    let mut stanzas = all(&sid());
    stanzas.retain(|s| !s.package.starts_with("linux-modules-"));
    let archive = index(stanzas);
    let refused = chosen(&archive, "debian").unwrap_err();
    let text = refused.to_string();
    assert!(
        text.contains("linux-modules-7.2.13+deb14-cloud-amd64"),
        "{text}"
    );
    // A part with the wrong version is reported as missing too.
    let mut stanzas = all(&sid());
    for stanza in &mut stanzas {
        if stanza.package.starts_with("linux-binary-") {
            stanza.version = "7.2.12-1".into();
        }
    }
    let archive = index(stanzas);
    let refused = chosen(&archive, "debian").unwrap_err().to_string();
    assert!(refused.contains("linux-binary-7.2.13"), "{refused}");
}

#[test]
fn ubuntu_has_modules_apart_and_kernels_with_and_without_signature() {
    let modules = "linux-modules-6.8.0-45-generic";
    for (name, image) in [
        ("debian", "linux-image-6.8.0-45-generic"),
        ("debian:version=6.8.0-45*", "linux-image-6.8.0-45-generic"),
        (
            "debian:package=linux-image-unsigned-6.8.0-45-generic",
            "linux-image-unsigned-6.8.0-45-generic",
        ),
    ] {
        let (packages, version) = chosen(&ubuntu(), name).unwrap();
        assert_eq!(packages, [image, modules], "{name}");
        assert_eq!(version, "6.8.0-45.45");
    }
}

#[test]
fn packages_that_need_each_other_do_not_hang() {
    let archive = index(vec![
        stanza(
            "linux-image-cloud-amd64",
            "1-1",
            "linux-image-1-cloud-amd64",
        ),
        stanza("linux-image-1-cloud-amd64", "1-1", "linux-modules-1"),
        stanza(
            "linux-modules-1",
            "1-1",
            "linux-image-1-cloud-amd64 (= 1-1)",
        ),
    ]);
    assert_eq!(chosen(&archive, "debian").unwrap().0.len(), 2);
}

#[test]
fn a_package_that_leads_to_no_kernel_is_refused() {
    let archive = index(vec![stanza("linux-image-cloud-amd64", "1-1", "kmod")]);
    let refused = chosen(&archive, "debian").unwrap_err();
    assert!(
        matches!(refused, ArtifactError::BadPackage { .. }),
        "{refused:?}"
    );
}

#[test]
fn patterns_fit_whole_versions() {
    for (pattern, text) in [
        ("6.12*", "6.12.1-1"),
        ("6.*-1", "6.12.1-1"),
        ("6.1.1-1", "6.1.1-1"),
        ("6*1*1", "6.111"),
        ("6**", "6"),
    ] {
        assert!(matches(pattern, text), "{pattern} {text}");
    }
    for (pattern, text) in [
        ("6.12", "6.12.1-1"),
        ("6.12*", "6.1"),
        ("6*11", "6.1"),
        ("6.1*1", "6.1"),
    ] {
        assert!(!matches(pattern, text), "{pattern} {text}");
    }
}
