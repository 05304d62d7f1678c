//! Parser and index for the `Packages` files of a Debian archive (Debian Policy, chapters 5 and 7).

use std::cmp::Ordering;
use std::collections::BTreeMap;

use deb822_fast::borrowed::{BorrowedParagraph, iter_paragraphs_borrowed};
use debversion::Version;

use crate::error::ArtifactError;

/// The fields of a package's control stanza that chaosrun uses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Stanza {
    pub package: String,
    pub version: String,
    /// `Depends` and `Pre-Depends`, as one list.
    pub depends: String,
    pub provides: String,
    /// For example `required`.
    pub priority: String,
    /// The size of the `.deb` in bytes.
    pub size: u64,
    /// `Filename`, below the root of the archive that lists the package.
    pub location: String,
    pub sha256: String,
    /// Whether it is from a suite such as backports, which apt only uses when nothing else fits.
    pub is_optional: bool,
}

impl Stanza {
    fn of(paragraph: &BorrowedParagraph<'_>, root: &str, is_optional: bool) -> Option<Self> {
        let field = |name: &str| paragraph.get(name).map(|lines| lines.join(" "));
        let depends = [field("Depends"), field("Pre-Depends")];
        Some(Self {
            package: field("Package")?,
            version: field("Version")?,
            depends: depends.into_iter().flatten().collect::<Vec<_>>().join(", "),
            provides: field("Provides").unwrap_or_default(),
            priority: field("Priority").unwrap_or_default(),
            size: field("Size")?.parse().ok()?,
            location: format!("{root}/{}", field("Filename")?),
            sha256: field("SHA256").unwrap_or_default(),
            is_optional,
        })
    }
}

/// The packages of one or more `Packages` files.
#[derive(Debug, Default)]
pub(crate) struct PackageIndex {
    /// The versions of each package, the preferred one first.
    packages: BTreeMap<String, Vec<Stanza>>,
    /// The packages that provide each virtual name, in the order of the files.
    providers: BTreeMap<String, Vec<String>>,
}

impl PackageIndex {
    /// Adds the packages of a `Packages` file of the archive at `root`.
    pub fn read(&mut self, text: &str, root: &str, is_optional: bool) -> Result<(), ArtifactError> {
        for paragraph in iter_paragraphs_borrowed(text) {
            let paragraph = paragraph.map_err(|error| ArtifactError::Fetch {
                action: format!("read a package list of {root}"),
                output: error.to_string(),
            })?;
            let architecture = paragraph.get_single("Architecture");
            if matches!(architecture, Some("amd64" | "all"))
                && let Some(stanza) = Stanza::of(&paragraph, root, is_optional)
            {
                self.insert(stanza);
            }
        }
        Ok(())
    }

    pub fn insert(&mut self, stanza: Stanza) {
        for provided in relations(&stanza.provides).iter().flatten() {
            let providers = self.providers.entry(provided.name.to_owned()).or_default();
            if providers.last() != Some(&stanza.package) {
                providers.push(stanza.package.clone());
            }
        }
        let versions = self.packages.entry(stanza.package.clone()).or_default();
        if versions.iter().all(|known| known.version != stanza.version) {
            versions.push(stanza);
            versions.sort_by(|a, b| {
                let by_suite = a.is_optional.cmp(&b.is_optional);
                by_suite.then_with(|| compare_versions(&b.version, &a.version))
            });
        }
    }

    pub fn is_empty(&self) -> bool {
        self.packages.is_empty()
    }

    /// The names of all packages, sorted.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.packages.keys().map(String::as_str)
    }

    /// The versions of a package, the preferred one first.
    pub fn versions(&self, package: &str) -> &[Stanza] {
        self.packages.get(package).map_or(&[], Vec::as_slice)
    }

    /// Every version of the packages that provide a virtual name in any version.
    pub fn providers(&self, name: &str) -> impl Iterator<Item = &Stanza> {
        let names = self.providers.get(name).into_iter().flatten();
        names.flat_map(|name| self.versions(name))
    }
}

/// Orders versions as dpkg does. A malformed version is older than every other.
pub(crate) fn compare_versions(version: &str, other: &str) -> Ordering {
    let parse = |text: &str| text.parse::<Version>().ok();
    parse(version).cmp(&parse(other))
}

/// Whether `version` is newer than `than`.
pub(crate) fn is_newer(version: &str, than: &str) -> bool {
    compare_versions(version, than).is_gt()
}

/// One alternative of a dependency, such as `libc6 (>= 2.34)`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PackageRelation<'a> {
    pub name: &'a str,
    /// The operator and the version.
    pub constraint: Option<(&'a str, &'a str)>,
}

impl<'a> PackageRelation<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let text = text.trim();
        let end = text.find([' ', '(', ':', '[']).unwrap_or(text.len());
        let inside = text
            .split_once('(')
            .and_then(|(_, rest)| rest.split_once(')'));
        let constraint = inside.map(|(inside, _)| {
            let inside = inside.trim();
            let version = inside.trim_start_matches(['<', '=', '>']);
            (&inside[..inside.len() - version.len()], version.trim())
        });
        let name = Some(&text[..end]).filter(|name| !name.is_empty())?;
        Some(Self { name, constraint })
    }

    /// Whether a version satisfies the constraint.
    pub fn allows(&self, version: &str) -> bool {
        self.constraint.is_none_or(|(operator, wanted)| {
            let order = compare_versions(version, wanted);
            match operator {
                "<<" => order.is_lt(),
                ">>" => order.is_gt(),
                // dpkg reads the obsolete `<` and `>` as inclusive.
                "<=" | "<" => order.is_le(),
                ">=" | ">" => order.is_ge(),
                _ => order.is_eq(),
            }
        })
    }

    /// Whether a package satisfies the relation, by its own name or by one that it provides.
    pub fn is_met_by(&self, stanza: &Stanza) -> bool {
        let provides = |provided: &PackageRelation<'_>| {
            // An unversioned `Provides` does not satisfy a versioned dependency.
            let version = provided.constraint.map(|(_, version)| version);
            provided.name == self.name
                && version.map_or(self.constraint.is_none(), |version| self.allows(version))
        };
        stanza.package == self.name && self.allows(&stanza.version)
            || relations(&stanza.provides).iter().flatten().any(provides)
    }
}

/// The entries of a field such as `a (>= 1), b | c:any`, each with its alternatives.
pub(crate) fn relations(field: &str) -> Vec<Vec<PackageRelation<'_>>> {
    field
        .split(',')
        .map(|entry| {
            entry
                .split('|')
                .filter_map(PackageRelation::parse)
                .collect()
        })
        .filter(|alternatives: &Vec<PackageRelation<'_>>| !alternatives.is_empty())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(version: &str, more: &str) -> String {
        format!(
            "Package: a\nVersion: {version}\nArchitecture: amd64\nFilename: pool/a.deb\nSize: 9\n{more}\n"
        )
    }

    #[test]
    fn the_newest_version_is_preferred_unless_its_suite_is_optional() {
        let mut index = PackageIndex::default();
        let text = ["1.9-1", "1.10~rc1-1", "1.10-1", "1.10-1"].map(|v| entry(v, ""));
        index.read(&text.concat(), "root", false).unwrap();
        index.read(&entry("1:0.1-1", ""), "root", true).unwrap();
        let versions: Vec<_> = index.versions("a").iter().map(|s| &s.version).collect();
        assert_eq!(versions, ["1.10-1", "1.10~rc1-1", "1.9-1", "1:0.1-1"]);
    }

    #[test]
    fn folded_fields_are_joined_and_other_architectures_skipped() {
        let mut index = PackageIndex::default();
        let text = entry("1", "Depends: b (= 2-1),\n c\nPre-Depends: d\n")
            + &entry("2", "").replace("amd64", "i386");
        index.read(&text, "root", false).unwrap();
        let [stanza] = index.versions("a") else {
            panic!("{index:?}");
        };
        assert_eq!(stanza.depends, "b (= 2-1), c, d");
        assert_eq!(stanza.location, "root/pool/a.deb");
    }

    #[test]
    fn relations_follow_the_policy() {
        let stanza = Stanza {
            package: "a".into(),
            version: "2.0-1".into(),
            provides: "plain, versioned (= 5)".into(),
            ..Stanza::default()
        };
        for (relation, met) in [
            ("a:any", true),
            ("a (>= 2.0~)", true),
            ("a (>>2.0-1)", false),
            ("a (<< 2.0-1+b1)", true),
            ("a (= 0:2.0-1)", true),
            ("plain", true),
            ("plain (>= 1)", false),
            ("versioned (<= 5)", true),
            ("versioned (>= 6)", false),
            ("other", false),
        ] {
            let parsed = relations(relation)[0][0];
            assert_eq!(parsed.is_met_by(&stanza), met, "{relation}");
        }
    }
}
