//! Selection of the packages that contain a requested kernel.
//!
//! Up to Debian 13, one package has the kernel and its modules. In later releases the image package
//! is empty and depends on others: `linux-binary-V` has the kernel, `linux-modules-V` the modules
//! and `linux-base-V` the list of built-in modules. Ubuntu has the kernel in `linux-image-V` and
//! everything else in `linux-modules-V`. To handle all of these, the selection follows every
//! dependency whose name marks it as part of a kernel.

use std::collections::BTreeMap;

use crate::archive::{self, PackageIndex, PackageRelation, Stanza, compare_versions, is_newer};
use crate::error::ArtifactError;
use chaosrun_language::plan::kernel::DebianKernel;

/// The metapackages that depend on the current kernel for virtual machines: Debian's, then
/// Ubuntu's.
pub(super) const METAPACKAGES: &[&str] = &["linux-image-cloud-amd64", "linux-image-virtual"];

/// The name prefixes of a kernel's packages.
const KERNEL_PACKAGE_PREFIXES: &[&str] = &[
    "linux-image-",
    "linux-binary-",
    "linux-modules-",
    "linux-base-",
];

/// The marker of kernels without a Secure Boot signature: before the version in Ubuntu, at the end
/// in Debian.
const UNSIGNED: (&str, &str) = ("unsigned-", "-unsigned");

/// The most packages that one kernel may consist of.
pub(super) const PACKAGES_MAX: usize = 32;

/// The packages of one kernel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KernelPackages {
    /// The version of the `linux-image` package.
    pub version: String,
    /// The packages to download.
    pub packages: Vec<Stanza>,
}

/// Selects the packages of the requested kernel. Returns `None` if the archive lacks the named
/// package.
pub(super) fn choose(
    archive: &PackageIndex,
    choice: &DebianKernel,
) -> Result<Option<KernelPackages>, ArtifactError> {
    let named = choice.package.as_deref();
    let packages = named.as_ref().map_or(METAPACKAGES, std::slice::from_ref);
    for package in packages {
        let all = match &choice.version {
            None => archive
                .versions(package)
                .first()
                .cloned()
                .into_iter()
                .collect(),
            Some(_) => versions(archive, package),
        };
        if all.is_empty() {
            continue;
        }
        let wanted = choice.version.as_deref().unwrap_or("*");
        return match newest(&all, wanted) {
            Some(start) => with_kernel_dependencies(archive, start).map(Some),
            None => Err(ArtifactError::NoVersion {
                package: (*package).to_owned(),
                wanted: wanted.to_owned(),
                known: available_versions(&all),
            }),
        };
    }
    Ok(None)
}

/// The kernel that `choice` selects, followed by the earlier ones that it could have selected, newest first.
pub(super) fn current_and_earlier(
    archive: &PackageIndex,
    choice: &DebianKernel,
) -> Vec<KernelPackages> {
    let Ok(Some(current)) = choose(archive, choice) else {
        return Vec::new();
    };
    let named = choice.package.as_deref();
    let packages = named.as_ref().map_or(METAPACKAGES, std::slice::from_ref);
    let mut earlier: Vec<KernelPackages> = packages
        .iter()
        .flat_map(|package| versions(archive, package))
        .filter_map(|start| with_kernel_dependencies(archive, &start).ok())
        .filter(|kernel| {
            is_newer(&current.version, &kernel.version) && allows(choice, &kernel.version)
        })
        .collect();
    earlier.sort_by(|a, b| compare_versions(&b.version, &a.version));
    earlier.dedup();
    earlier.insert(0, current);
    earlier
}

/// Whether a version fits the pattern of `choice`.
pub(super) fn allows(choice: &DebianKernel, version: &str) -> bool {
    matches(choice.version.as_deref().unwrap_or("*"), version)
}

/// Whether a package contains a part of a kernel, unlike a metapackage.
pub(super) fn has_kernel_files(package: &str) -> bool {
    let mut prefixes = KERNEL_PACKAGE_PREFIXES.iter();
    let rest = prefixes.find_map(|prefix| package.strip_prefix(prefix));
    rest.is_some_and(|rest| kernel_version(rest).is_some())
}

/// All versions of a package. For a metapackage this includes every kernel of its flavor, because
/// archives retain some older ones.
fn versions(archive: &PackageIndex, package: &str) -> Vec<Stanza> {
    let mut names = vec![package];
    if let Some(kind) = package
        .strip_prefix(KERNEL_PACKAGE_PREFIXES[0])
        .filter(|rest| kernel_version(rest).is_none())
    {
        let end = format!("-{kind}");
        let is_such = |name: &str| {
            let rest = name.strip_prefix(KERNEL_PACKAGE_PREFIXES[0]);
            let Some(version) = rest.and_then(|rest| rest.strip_suffix(&end)) else {
                return false;
            };
            // In `6.1.0-56-cloud`, the last part belongs to another flavor.
            version
                .split('-')
                .all(|part| part.starts_with(|c: char| c.is_ascii_digit()))
        };
        names.extend(archive.names().filter(|name| is_such(name)));
    }
    let all = names.into_iter().flat_map(|name| archive.versions(name));
    all.cloned().collect()
}

/// The kernel release in the part of a name after `linux-image-`, or `None` for a metapackage.
fn kernel_version(rest: &str) -> Option<&str> {
    let rest = rest.strip_prefix(UNSIGNED.0).unwrap_or(rest);
    rest.starts_with(|c: char| c.is_ascii_digit())
        .then(|| rest.strip_suffix(UNSIGNED.1).unwrap_or(rest))
}

/// The newest package whose version matches the pattern `wanted`. The first one wins a tie.
fn newest<'a>(all: &'a [Stanza], wanted: &str) -> Option<&'a Stanza> {
    let fitting = all.iter().filter(|s| matches(wanted, &s.version));
    fitting.reduce(|best, next| match is_newer(&next.version, &best.version) {
        true => next,
        false => best,
    })
}

/// The distinct versions, sorted, for an error message.
fn available_versions(all: &[Stanza]) -> Vec<String> {
    let mut versions: Vec<String> = all.iter().map(|s| s.version.clone()).collect();
    versions.sort();
    versions.dedup();
    versions
}

/// Whether all of `text` matches `pattern`, in which `*` matches any substring.
fn matches(pattern: &str, text: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(rest) = text.strip_prefix(parts.next().unwrap_or_default()) else {
        return false;
    };
    let mut rest = rest;
    let mut parts = parts.peekable();
    if parts.peek().is_none() {
        return rest.is_empty();
    }
    while let Some(part) = parts.next() {
        if parts.peek().is_none() {
            return rest.ends_with(part);
        }
        match rest.find(part) {
            Some(at) => rest = &rest[at + part.len()..],
            None => return false,
        }
    }
    true
}

/// Collects a package and the kernel packages that it transitively depends on.
fn with_kernel_dependencies(
    archive: &PackageIndex,
    start: &Stanza,
) -> Result<KernelPackages, ArtifactError> {
    let mut found: BTreeMap<String, Stanza> = BTreeMap::new();
    let mut pending = vec![start.clone()];
    while let Some(stanza) = pending.pop() {
        if found.len() >= PACKAGES_MAX {
            return Err(missing_part(&stanza, "bounded set of kernel dependencies"));
        }
        for alternatives in relations(&stanza.depends) {
            let part = first_available(archive, &alternatives);
            if part.is_none() {
                let names: Vec<&str> = alternatives.iter().map(|r| r.name).collect();
                return Err(ArtifactError::MissingPart {
                    package: stanza.package.clone(),
                    part: names.join(" or "),
                });
            }
            pending.extend(part.filter(|part| !found.contains_key(&part.package)));
        }
        found.insert(stanza.package.clone(), stanza);
    }
    found.retain(|name, _| has_kernel_files(name));
    let packages: Vec<Stanza> = found.into_values().collect();
    let own = packages
        .iter()
        .find(|s| s.package.starts_with(KERNEL_PACKAGE_PREFIXES[0]));
    let Some(own) = own else {
        return Err(missing_part(
            start,
            "dependency on a kernel (linux-image-VERSION)",
        ));
    };
    Ok(KernelPackages {
        version: own.version.clone(),
        packages,
    })
}

/// The dependencies on kernel packages, each as a list of alternatives.
pub(super) fn relations(depends: &str) -> Vec<Vec<PackageRelation<'_>>> {
    let is_part = |relation: &PackageRelation<'_>| {
        let part = KERNEL_PACKAGE_PREFIXES
            .iter()
            .any(|prefix| relation.name.starts_with(prefix));
        part && !relation.name.ends_with("-dbg")
    };
    let mut all = archive::relations(depends);
    all.iter_mut().for_each(|entry| entry.retain(is_part));
    all.retain(|alternatives| !alternatives.is_empty());
    all
}

/// The first alternative that the archive has in an allowed version.
fn first_available(archive: &PackageIndex, alternatives: &[PackageRelation<'_>]) -> Option<Stanza> {
    alternatives.iter().find_map(|relation| {
        let mut versions = archive.versions(relation.name).iter();
        versions.find(|s| relation.allows(&s.version)).cloned()
    })
}

fn missing_part(stanza: &Stanza, wanted: &str) -> ArtifactError {
    ArtifactError::BadPackage {
        package: stanza.package.clone(),
        wanted: wanted.to_owned(),
    }
}

#[cfg(test)]
mod tests;
