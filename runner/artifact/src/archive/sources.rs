//! Generator of apt sources for a suite. It reuses the URLs, components and keys of the host's
//! sources and replaces the suite. A dated suite (`bookworm@2026-12-23`) uses the snapshot archive
//! instead.

use std::fs;
use std::path::PathBuf;

use super::suite::SuiteSpec;

/// Overrides the URL of the snapshot archive, which must serve paths such as
/// `debian/20261223T000000Z/`.
const SNAPSHOTS: &str = "CHAOSRUN_SNAPSHOTS";

/// Plain HTTP, because everything is signed or hashed and containers often lack certificates.
const DEBIAN_SNAPSHOTS: &str = "http://snapshot.debian.org/archive";

/// One of the host's apt sources that is a Debian or Ubuntu archive.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AptSource {
    pub is_debian: bool,
    uri: String,
    component: String,
    /// The file that declares the source.
    file: PathBuf,
}

impl AptSource {
    /// What [`AptSource::parse`] needs from `apt-get indextargets`.
    pub const FORMAT: &str = "$(ORIGIN)|$(REPO_URI)|$(COMPONENT)|$(SOURCESENTRY)";

    /// The name of the source's archive on the snapshot service. The URI need not end in it: that of a
    /// `mirror+file:` source names a list of mirrors.
    fn archive(&self) -> &'static str {
        match (
            self.is_debian,
            self.uri
                .rsplit('/')
                .next()
                .is_some_and(|name| name.contains("security")),
        ) {
            (false, _) => "ubuntu",
            (true, true) => "debian-security",
            (true, false) => "debian",
        }
    }

    /// Reads `Debian|http://archive/debian/|main|/etc/apt/sources.list.d/debian.sources:1`.
    pub fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split('|');
        let origin = fields.next()?;
        let uri = fields.next()?;
        let component = fields.next()?;
        let place = fields.next()?;
        let file = place.rsplit_once(':').map_or(place, |(file, _)| file);
        ["Debian", "Ubuntu"].contains(&origin).then(|| Self {
            is_debian: origin == "Debian",
            uri: uri.trim_end_matches('/').to_owned(),
            component: component.to_owned(),
            file: file.into(),
        })
    }
}

fn snapshots(default: &str) -> String {
    let base = std::env::var(SNAPSHOTS).unwrap_or_else(|_| default.to_owned());
    base.trim_end_matches('/').to_owned()
}

/// The snapshot URL of an archive, such as `debian-security`, at 00:00 UTC on `day`.
pub(super) fn snapshot(archive: &str, day: &str) -> String {
    let base = snapshots(match archive {
        "ubuntu" => "https://snapshot.ubuntu.com",
        _ => DEBIAN_SNAPSHOTS,
    });
    format!("{base}/{archive}/{}T000000Z", day.replace('-', ""))
}

/// The root URL of Debian's snapshot service, which serves its API next to `archive`. `scheme` does not
/// apply to a configured service.
pub(super) fn snapshot_service(scheme: &str) -> String {
    let base = snapshots(&DEBIAN_SNAPSHOTS.replacen("http", scheme, 1));
    base.strip_suffix("/archive").unwrap_or(&base).to_owned()
}

/// The sources of a suite, in the deb822 format.
pub(super) fn of_suite(suite: SuiteSpec<'_>, origins: &[AptSource]) -> String {
    let suites = suite.distributions().join(" ");
    let source = |origin: &AptSource| {
        let AptSource { uri, component, .. } = origin;
        let declared = fs::read_to_string(&origin.file).unwrap_or_default();
        let trust = key_options(&declared, uri);
        let archive = origin.archive();
        let (uri, valid) = match suite.day {
            Some(day) => (snapshot(archive, day), "Check-Valid-Until: no\n"),
            None => (uri.clone(), ""),
        };
        format!(
            "Types: deb\nURIs: {uri}/\nSuites: {suites}\nComponents: {component}\n{valid}{trust}\n"
        )
    };
    origins.iter().map(source).collect()
}

/// The `Signed-By` and `Trusted` fields of the source with this URI, in deb822 format. `text` is a
/// sources file in deb822 or one-line format.
fn key_options(text: &str, uri: &str) -> String {
    let is_it = |word: &str| word.trim_end_matches('/') == uri;
    for stanza in text.split("\n\n") {
        let fields = fields(stanza);
        let uris = fields.iter().find(|field| key(field) == "uris");
        if uris.is_some_and(|field| field.split_whitespace().any(is_it)) {
            return fields
                .iter()
                .filter(|field| ["signed-by", "trusted"].contains(&key(field).as_str()))
                .map(|field| format!("{field}\n"))
                .collect();
        }
    }
    let line = text
        .lines()
        .find(|line| line.trim_start().starts_with("deb") && line.split_whitespace().any(is_it));
    let options = line
        .and_then(|line| line.split_once('[')?.1.split_once(']'))
        .map_or("", |(options, _)| options);
    let option = |word: &str| {
        let (key, value) = word.split_once('=')?;
        match key {
            "signed-by" => Some(format!("Signed-By: {}\n", value.replace(',', " "))),
            "trusted" => Some(format!("Trusted: {value}\n")),
            _ => None,
        }
    };
    options.split_whitespace().filter_map(option).collect()
}

/// The fields of a stanza with their continuation lines, without comments.
fn fields(stanza: &str) -> Vec<String> {
    let mut fields: Vec<String> = Vec::new();
    for line in stanza.lines().filter(|line| !line.starts_with('#')) {
        match fields.last_mut() {
            Some(field) if line.starts_with([' ', '\t']) => {
                field.push('\n');
                field.push_str(line);
            }
            _ => fields.push(line.to_owned()),
        }
    }
    fields
}

fn key(field: &str) -> String {
    let key = field.split_once(':').map_or("", |(key, _)| key);
    key.to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_targets_are_parsed_and_third_party_archives_skipped() {
        let row = "Debian|http://archive/debian/|main|/etc/apt/sources.list.d/debian.sources:1";
        let expected = AptSource {
            is_debian: true,
            uri: "http://archive/debian".into(),
            component: "main".into(),
            file: "/etc/apt/sources.list.d/debian.sources".into(),
        };
        assert_eq!(AptSource::parse(row), Some(expected));
        assert_eq!(
            AptSource::parse(&row.replacen("Debian", "Node Source", 1)),
            None
        );
        assert_eq!(AptSource::parse("$(ORIGIN)|http://a/|main|/x:1"), None);
        assert_eq!(AptSource::parse(""), None);
    }

    #[test]
    fn only_a_release_suite_includes_its_updates() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.list");
        fs::write(&file, "deb [signed-by=/k.gpg] http://a/debian x main\n").unwrap();
        let origins = [AptSource {
            is_debian: true,
            uri: "http://a/debian".into(),
            component: "main".into(),
            file,
        }];
        let sources = |suite, origins| of_suite(SuiteSpec::parse(suite), origins);
        assert_eq!(
            sources("sid", &origins),
            "Types: deb\nURIs: http://a/debian/\nSuites: sid sid-updates sid-security\n\
             Components: main\nSigned-By: /k.gpg\n\n"
        );
        assert!(sources("bookworm-backports", &origins).contains("\nSuites: bookworm-backports\n"));
        assert_eq!(
            sources("bookworm-updates@2026-12-23", &origins),
            "Types: deb\nURIs: http://snapshot.debian.org/archive/debian/20261223T000000Z/\n\
             Suites: bookworm-updates\nComponents: main\nCheck-Valid-Until: no\nSigned-By: /k.gpg\n\n"
        );
    }

    #[test]
    fn keys_are_those_of_the_source_with_the_address() {
        let text = "# comment\nTypes: deb\nURIs: http://a/x\nSigned-By: /other.gpg\n\n\
                    Types: deb\n# http://comment\nURIs: http://b/ http://a/debian/\nSigned-By:\n -----BEGIN\n .\n END\nTrusted: no\n";
        assert_eq!(
            key_options(text, "http://a/debian"),
            "Signed-By:\n -----BEGIN\n .\n END\nTrusted: no\n"
        );
        assert_eq!(key_options(text, "http://a/x"), "Signed-By: /other.gpg\n");
        assert_eq!(key_options(text, "http://none"), "");
        let lines = "deb-src http://z s main\n\
                     deb [arch=amd64 signed-by=/k.gpg trusted=yes] http://a/debian/ trixie main\n\
                     deb http://plain trixie main\n";
        assert_eq!(
            key_options(lines, "http://a/debian"),
            "Signed-By: /k.gpg\nTrusted: yes\n"
        );
        assert_eq!(key_options(lines, "http://plain"), "");
    }
}
