//! Kernel selection: the built-in kernel names, and the syntax that selects a Debian kernel by
//! package, version or suite.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::plan::name_problem;

/// The name of Debian's default kernel.
pub const DEBIAN: &str = "debian";

/// The kernel that a node boots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum KernelName {
    /// A Debian kernel.
    Debian,
    /// The minimal kernel that chaosrun builds.
    Tiny,
    /// The minimal kernel with KCOV coverage.
    TinyKcov,
    /// The minimal kernel for the KVM engine.
    TinyKvm,
    /// A kernel file that the scenario provides.
    File,
}

impl KernelName {
    /// Looks up a built-in kernel by name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        let named = [Self::Debian, Self::Tiny, Self::TinyKcov, Self::TinyKvm];
        named.into_iter().find(|kernel| kernel.name() == name)
    }

    /// The name used in plans and, except for `File`, on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Debian => DEBIAN,
            Self::Tiny => "tiny",
            Self::TinyKcov => "tiny-kcov",
            Self::TinyKvm => "tiny-kvm",
            Self::File => "file",
        }
    }
}

/// A Debian kernel selected by package, version or suite. Absent fields have the values of the
/// default kernel.
#[derive(
    Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[schemars(rename = "KernelChoice")]
pub struct DebianKernel {
    /// The kernel package, or a metapackage that depends on it, e.g. `linux-image-rt-amd64`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub package: Option<String>,
    /// The package version, with `*` as a wildcard, e.g. `6.12*`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The Debian suite, e.g. `trixie` or `bookworm-backports`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suite: Option<String>,
}

/// The keys that select a Debian kernel, in the order used by [`DebianKernel::name`].
pub const KEYS: [&str; 3] = ["package", "version", "suite"];

impl DebianKernel {
    /// Whether no field is set, which selects the default kernel.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Sets the field for one of the [`KEYS`].
    ///
    /// # Errors
    /// Returns a message if the key is unknown or the value is invalid.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), &'static str> {
        let (slot, problem) = match key {
            "package" => (&mut self.package, package_problem(value)),
            "version" => (&mut self.version, version_problem(value)),
            "suite" => (&mut self.suite, suite_problem(value)),
            _ => {
                return Err("a Debian kernel is selected by `package`, `version` and `suite` only");
            }
        };
        match problem {
            Some(why) => Err(why),
            None => {
                *slot = Some(value.to_owned());
                Ok(())
            }
        }
    }

    /// The kernel's name on the command line and in the cache, such as `debian` or
    /// `debian:version=6.12*,suite=trixie`.
    #[must_use]
    pub fn name(&self) -> String {
        let values = [&self.package, &self.version, &self.suite];
        let settings: Vec<String> = KEYS
            .iter()
            .zip(values)
            .filter_map(|(key, value)| Some(format!("{key}={}", value.as_ref()?)))
            .collect();
        if settings.is_empty() {
            return DEBIAN.to_owned();
        }
        format!("{DEBIAN}:{}", settings.join(","))
    }

    /// Parses a [name](Self::name). Returns `None` if it does not name a Debian kernel.
    ///
    /// # Errors
    /// The name starts with `debian:` but is malformed.
    pub fn parse(name: &str) -> Option<Result<Self, &'static str>> {
        let settings = match name.strip_prefix(DEBIAN)? {
            "" => return Some(Ok(Self::default())),
            rest => rest.strip_prefix(':')?,
        };
        let mut choice = Self::default();
        for part in settings.split(',') {
            let (key, value) = part.split_once('=').unwrap_or((part, ""));
            if let Err(why) = choice.set(key, value) {
                return Some(Err(why));
            }
        }
        Some(Ok(choice))
    }
}

fn package_problem(package: &str) -> Option<&'static str> {
    if package.contains('=') {
        return Some("put the version in the `version` key");
    }
    if !package.starts_with("linux-image-") {
        return Some("the name of a kernel package starts with `linux-image-`");
    }
    name_problem(package).or(too_long(package))
}

fn version_problem(version: &str) -> Option<&'static str> {
    let possible = |c: char| c.is_ascii_alphanumeric() || "+-.~:*".contains(c);
    if !version.starts_with(|c: char| c.is_ascii_digit()) || !version.chars().all(possible) {
        return Some(
            "a version starts with a digit and contains only letters, digits, `+`, `-`, `.`, \
             `~`, `:` and the wildcard `*`",
        );
    }
    too_long(version)
}

/// Returns the reason why `suite` is not a valid Debian suite, or `None` if it is valid. A date
/// suffix, as in `bookworm@2026-12-23`, selects the suite as of 00:00 UTC on that day.
#[must_use]
pub fn suite_problem(suite: &str) -> Option<&'static str> {
    let (name, day) = suite.split_once('@').unwrap_or((suite, "2000-01-01"));
    let possible = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-.".contains(c);
    if !name.starts_with(|c: char| c.is_ascii_lowercase()) || !name.chars().all(possible) {
        return Some("expected a suite name such as `trixie`, `sid` or `bookworm-backports`");
    }
    if !is_day(day) {
        return Some("expected a date after `@`, as in `bookworm@2026-12-23`");
    }
    too_long(suite)
}

/// Whether `text` has the form of an ISO 8601 date.
fn is_day(text: &str) -> bool {
    let parts: Vec<&str> = text.split('-').collect();
    let [year, month, day] = parts[..] else {
        return false;
    };
    let within = |part: &str, digits: usize, most: u32| {
        let plain = part.len() == digits && part.bytes().all(|b| b.is_ascii_digit());
        plain
            && part
                .parse()
                .is_ok_and(|number| (1..=most).contains(&number))
    };
    within(year, 4, 9999) && within(month, 2, 12) && within(day, 2, 31)
}

/// Limits the length, because the kernel's name becomes a file name in the cache.
fn too_long(value: &str) -> Option<&'static str> {
    (value.len() > 64).then_some("longer than 64 characters")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(name: &str) -> DebianKernel {
        DebianKernel::parse(name).unwrap().unwrap()
    }

    #[test]
    fn kernel_names_match_their_json_form() {
        for name in crate::plan::artifacts::KERNELS {
            let kernel = KernelName::from_name(name).expect("a built-in kernel");
            assert_eq!(serde_json::json!(kernel), serde_json::json!(name));
        }
        assert_eq!(KernelName::from_name(KernelName::File.name()), None);
    }

    #[test]
    fn a_suite_may_have_a_snapshot_date() {
        for good in ["sid", "bookworm-backports", "bookworm@2026-12-23"] {
            assert_eq!(suite_problem(good), None, "{good}");
        }
        for bad in [
            "",
            "@2026-12-23",
            "sid@",
            "sid@2026-13-01",
            "sid@2026-1-01",
            "sid@20261223",
            "sid@2026-12-23@",
        ] {
            assert!(suite_problem(bad).is_some(), "{bad}");
        }
    }

    #[test]
    fn names_round_trip() {
        for name in [
            "debian",
            "debian:suite=sid",
            "debian:version=6.12*,suite=trixie",
            "debian:package=linux-image-rt-amd64,version=6.1.192-3",
        ] {
            assert_eq!(parsed(name).name(), name);
        }
        assert!(parsed("debian").is_empty());
        // The name is canonical, whatever the order of the keys.
        assert_eq!(
            parsed("debian:suite=sid,version=7*").name(),
            "debian:version=7*,suite=sid"
        );
    }

    #[test]
    fn other_names_are_not_debians() {
        for name in ["tiny", "debianx", "./debian", ""] {
            assert_eq!(DebianKernel::parse(name), None, "{name}");
        }
    }

    #[test]
    fn malformed_names_are_rejected() {
        for settings in [
            "",
            "sid",
            "colour=red",
            "suite=",
            "suite=../x",
            "suite=Sid",
            "suite=/etc",
            "version=",
            "version=*",
            "version=-o",
            "version=6 1",
            "package=redis-server",
            "package=linux-image-amd64=1",
            "package=linux-image-$(x)",
            "suite=sid,",
        ] {
            let refused = DebianKernel::parse(&format!("debian:{settings}"));
            assert!(matches!(refused, Some(Err(_))), "{settings}: {refused:?}");
        }
        let long = format!("debian:suite={}", "a".repeat(65));
        assert!(matches!(DebianKernel::parse(&long), Some(Err(_))));
    }
}
