//! Dependency resolution for an empty system.
//!
//! Nothing is installed, so `Conflicts` and `Breaks` do not matter and there is no backtracking.

use std::collections::BTreeMap;

use super::catalog::PackageCatalog;
use super::index::{PackageIndex, PackageRelation, Stanza, relations};
use crate::error::ArtifactError;

/// Package priorities, from the most to the least important.
const PRIORITIES: &[&str] = &["required", "important", "standard", "optional"];

/// The named packages and all their dependencies, sorted by name. A name may be `NAME=VERSION`.
pub(crate) fn closure(
    catalog: &PackageCatalog,
    names: &[String],
) -> Result<Vec<Stanza>, ArtifactError> {
    let mut roots = Vec::new();
    for name in names {
        let (package, version) = match name.split_once('=') {
            Some((package, version)) => (package, Some(version)),
            None => (name.as_str(), None),
        };
        let known = catalog.index.versions(package);
        if known.is_empty() {
            return Err(catalog.missing(package));
        }
        let fits = |stanza: &&Stanza| version.is_none_or(|version| stanza.version == version);
        let root = known.iter().find(fits);
        roots.push(root.ok_or_else(|| ArtifactError::NoVersion {
            package: package.to_owned(),
            wanted: version.unwrap_or_default().to_owned(),
            known: known.iter().map(|stanza| stanza.version.clone()).collect(),
        })?);
    }
    with_dependencies(&catalog.index, &roots)
}

pub(crate) fn with_dependencies(
    index: &PackageIndex,
    roots: &[&Stanza],
) -> Result<Vec<Stanza>, ArtifactError> {
    // All roots come first, so that naming a package selects it among alternatives.
    let mut chosen: BTreeMap<&str, &Stanza> = BTreeMap::new();
    chosen.extend(roots.iter().map(|root| (root.package.as_str(), *root)));
    let needs = |stanza| dependencies(stanza).into_iter().rev();
    // Depth first, like apt.
    let mut pending: Vec<_> = roots.iter().copied().rev().flat_map(needs).collect();
    while let Some((user, alternatives)) = pending.pop() {
        let is_chosen = |stanza: &Stanza| chosen.get(stanza.package.as_str()) == Some(&stanza);
        let mut all = alternatives.iter().flat_map(|one| candidates(index, one));
        if all.clone().any(is_chosen) {
            continue;
        }
        let Some(next) = all.find(|stanza| !chosen.contains_key(stanza.package.as_str())) else {
            let describe = |relation: &PackageRelation<'_>| match relation.constraint {
                Some((operator, version)) => format!("{} ({operator} {version})", relation.name),
                None => relation.name.to_owned(),
            };
            let part: Vec<String> = alternatives.iter().map(describe).collect();
            return Err(ArtifactError::MissingPart {
                package: user.package.clone(),
                part: part.join(" or "),
            });
        };
        chosen.insert(&next.package, next);
        pending.extend(needs(next));
    }
    Ok(chosen.into_values().cloned().collect())
}

fn dependencies(stanza: &Stanza) -> Vec<(&Stanza, Vec<PackageRelation<'_>>)> {
    let all = relations(&stanza.depends).into_iter();
    all.map(|alternatives| (stanza, alternatives)).collect()
}

/// The packages that satisfy a relation: the real one, then providers by priority.
fn candidates<'a>(index: &'a PackageIndex, relation: &PackageRelation<'_>) -> Vec<&'a Stanza> {
    let rank = |stanza: &&Stanza| {
        let priority = PRIORITIES.iter().position(|name| *name == stanza.priority);
        (stanza.is_optional, priority.unwrap_or(PRIORITIES.len()))
    };
    let mut providers: Vec<&Stanza> = index.providers(relation.name).collect();
    providers.sort_by_key(rank);
    let all = index.versions(relation.name).iter().chain(providers);
    all.filter(|stanza| relation.is_met_by(stanza)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(roots: &[&str]) -> Result<String, ArtifactError> {
        let mut index = PackageIndex::default();
        for (package, version, depends, provides, priority) in [
            ("server", "1", "lib (= 1), awk, gone | left | right", "", ""),
            ("lib", "1", "server", "", ""),
            ("lib", "2", "", "", ""),
            ("gawk", "1", "", "awk", "optional"),
            ("mawk", "1", "", "awk", "required"),
            ("left", "1", "", "", ""),
            ("right", "1", "", "", ""),
            ("broken", "1", "lib (>= 3) | gone", "", ""),
        ] {
            index.insert(Stanza {
                package: package.into(),
                version: version.into(),
                depends: depends.into(),
                provides: provides.into(),
                priority: priority.into(),
                ..Stanza::default()
            });
        }
        let roots: Vec<_> = roots.iter().map(|name| &index.versions(name)[0]).collect();
        let all = with_dependencies(&index, &roots)?.into_iter();
        let all: Vec<_> = all
            .map(|s| format!("{}={}", s.package, s.version))
            .collect();
        Ok(all.join(" "))
    }

    #[test]
    fn versions_providers_alternatives_and_cycles_are_resolved() {
        assert_eq!(
            resolve(&["server"]).unwrap(),
            "left=1 lib=1 mawk=1 server=1"
        );
    }

    #[test]
    fn a_named_package_is_preferred_among_alternatives() {
        let all = resolve(&["server", "right", "gawk"]).unwrap();
        assert_eq!(all, "gawk=1 lib=1 right=1 server=1");
    }

    #[test]
    fn an_unmet_dependency_is_named() {
        let message = |roots| resolve(roots).unwrap_err().to_string();
        assert!(message(&["broken"]).contains("`broken` needs `lib (>= 3) or gone`"));
        assert!(message(&["server", "lib"]).contains("`server` needs `lib (= 1)`"));
    }
}
