//! Suite names, and the distributions of the archive that each one covers.

/// The suite of a scenario that names none.
pub(super) const DEFAULT_SUITE: &str = "bookworm";

/// Debian's names for its suites, which Ubuntu's archive does not have.
pub(super) const DEBIAN_SUITES: &[&str] = &[
    "buster",
    "bullseye",
    "bookworm",
    "trixie",
    "forky",
    "duke",
    "sid",
    "experimental",
    "oldoldstable",
    "oldstable",
    "stable",
    "testing",
    "unstable",
];

/// A suite as scenarios name it: `bookworm`, or `bookworm@2026-12-23` for its state on that day.
#[derive(Debug, Clone, Copy)]
pub(super) struct SuiteSpec<'a> {
    pub name: &'a str,
    pub day: Option<&'a str>,
}

impl<'a> SuiteSpec<'a> {
    pub fn parse(text: &'a str) -> Self {
        match text.split_once('@') {
            Some((name, day)) => Self {
                name,
                day: Some(day),
            },
            None => Self {
                name: text,
                day: None,
            },
        }
    }

    /// The release that the suite belongs to: `bookworm` for `bookworm-backports`.
    pub fn release(self) -> &'a str {
        self.name.split('-').next().unwrap_or(self.name)
    }

    /// The distributions to read. A release comes with its updates.
    pub fn distributions(self) -> Vec<String> {
        let name = self.name;
        match name.contains('-') {
            true => vec![name.to_owned()],
            false => ["", "-updates", "-security"]
                .map(|part| format!("{name}{part}"))
                .into(),
        }
    }
}
