//! Snapshot tests of diagnostics. Every code has a fixture, in both syntaxes where both can trigger
//! it, and its output is compared in all four formats.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use chaosrun_language::plan::artifacts::{
    ArtifactLookupError, ArtifactResolver, CargoPackage, NameOnlyResolver,
};
use chaosrun_language::plan::compile;
use chaosrun_language::plan::model::Artifact;
use chaosrun_language::scenario::codes;
use chaosrun_language::scenario::diag::{Diag, DiagFormat, render};
use chaosrun_language::scenario::source::{ScenarioSyntax, SourceMap};
use chaosrun_language::scenario::{load, load_text};

/// A resolver without files that knows the assertions of one guest.
struct CatalogResolver;

impl ArtifactResolver for CatalogResolver {
    fn kernel(&self, name: &str) -> Result<Artifact, ArtifactLookupError> {
        NameOnlyResolver.kernel(name)
    }
    fn file(&self, path: &Path) -> Result<Artifact, ArtifactLookupError> {
        NameOnlyResolver.file(path)
    }
    fn tree(&self, path: &Path) -> Result<Artifact, ArtifactLookupError> {
        NameOnlyResolver.tree(path)
    }
    fn package(&self, path: &Path) -> Result<CargoPackage, ArtifactLookupError> {
        NameOnlyResolver.package(path)
    }
    fn packages(&self, names: &[String]) -> Result<Artifact, ArtifactLookupError> {
        NameOnlyResolver.packages(names)
    }
    fn assertions(&self, package: &Path) -> Option<Vec<String>> {
        package
            .ends_with("with-catalogue")
            .then(|| vec!["election safety".into(), "log matching".into()])
    }
}

/// A resolver that checks paths on disk and imitates the errors of the real one.
struct DiskResolver;

fn missing() -> ArtifactLookupError {
    ArtifactLookupError::Missing("there is nothing at this path".into())
}

impl ArtifactResolver for DiskResolver {
    fn kernel(&self, name: &str) -> Result<Artifact, ArtifactLookupError> {
        NameOnlyResolver.kernel(name)
    }
    fn file(&self, path: &Path) -> Result<Artifact, ArtifactLookupError> {
        match std::fs::metadata(path) {
            Err(_) => Err(missing()),
            Ok(meta) if !meta.is_file() => {
                Err(ArtifactLookupError::Wrong("it is not a file".into()))
            }
            Ok(_) => NameOnlyResolver.file(path),
        }
    }
    fn tree(&self, path: &Path) -> Result<Artifact, ArtifactLookupError> {
        NameOnlyResolver.tree(path)
    }
    fn package(&self, path: &Path) -> Result<CargoPackage, ArtifactLookupError> {
        if !path.exists() {
            return Err(missing());
        }
        let why = "its Cargo.toml can't be read: there is nothing at this path";
        Err(ArtifactLookupError::Wrong(why.into()))
    }
    fn packages(&self, names: &[String]) -> Result<Artifact, ArtifactLookupError> {
        NameOnlyResolver.packages(names)
    }
}

fn fixtures() -> Vec<PathBuf> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/diag");
    let mut all: Vec<PathBuf> = std::fs::read_dir(dir)
        .unwrap()
        .map(|e| e.unwrap().path())
        .collect();
    all.sort();
    all
}

/// Returns the diagnostics of a fixture. They show its name without the directory, which differs
/// between hosts.
fn diagnose(path: &Path) -> (SourceMap, Vec<Diag>) {
    let language = ScenarioSyntax::of_path(path).unwrap();
    let name = path.file_name().unwrap().to_str().unwrap();
    let text = std::fs::read_to_string(path).unwrap();
    let mut loaded = load_text(&text, language, name, path.parent().unwrap());
    let wants_files = name.starts_with("missing_file") || name.starts_with("bad_file");
    let files: &dyn ArtifactResolver = if wants_files {
        &DiskResolver
    } else {
        &CatalogResolver
    };
    for scenario in &loaded.scenarios {
        let _ = compile(scenario, &loaded.sources, files, &mut loaded.diags);
    }
    (loaded.sources, loaded.diags.into_sorted())
}

#[test]
fn every_fixture_shows_its_mistake() {
    for path in fixtures() {
        let wanted = path.file_stem().unwrap().to_str().unwrap().to_owned();
        let (_, diags) = diagnose(&path);
        let found: BTreeSet<_> = diags
            .iter()
            .map(|d| d.code.id.rsplit("::").next().unwrap())
            .collect();
        assert!(
            found.contains(wanted.as_str()),
            "{}: {found:?}",
            path.display()
        );
    }
}

#[test]
fn every_diagnostic_has_a_span_and_help() {
    for path in fixtures() {
        let (_, diags) = diagnose(&path);
        for diag in diags {
            let about = format!("{}: {}", path.display(), diag.message);
            assert!(diag.span().is_some(), "{about}");
            let help = diag.help.as_deref().unwrap_or_default();
            assert!(
                !help.is_empty() || diag.code.id.ends_with("_syntax"),
                "{about} has no help"
            );
            assert!(
                !diag.message.ends_with('.') && !diag.message.starts_with(char::is_uppercase),
                "{about}"
            );
        }
    }
}

#[test]
fn diagnostics_match_their_snapshots() {
    for path in fixtures() {
        let name = path
            .file_name()
            .unwrap()
            .to_str()
            .unwrap()
            .replace('.', "_");
        let (sources, diags) = diagnose(&path);
        let mut shown = String::new();
        for (title, rendering) in [
            (
                "graphical",
                DiagFormat::Graphical {
                    color: false,
                    width: 100,
                },
            ),
            ("narrated", DiagFormat::Narrated),
            ("json", DiagFormat::Json),
            ("github", DiagFormat::Github),
        ] {
            let _ = writeln!(
                shown,
                "--- {title}\n{}",
                render(&sources, &diags, rendering)
            );
        }
        insta::with_settings!({
            omit_expression => true,
            prepend_module_to_snapshot => false,
            snapshot_path => "../diag_snapshots",
        }, {
            insta::assert_snapshot!(name, shown);
        });
    }
}

#[test]
fn every_code_has_a_fixture() {
    // These codes need special files, which the `bad_input`, `access` and `keys` tests create, and the
    // command's `locks` tests.
    let elsewhere = [
        "unreadable",
        "unknown_language",
        "not_utf8",
        "nul_byte",
        "too_large",
        "too_many_includes",
        "host_access",
        "compose",
        "bad_lock",
        "stale_lock",
    ];
    let named: BTreeSet<String> = fixtures()
        .iter()
        .map(|p| p.file_stem().unwrap().to_str().unwrap().to_owned())
        .collect();
    for code in codes::ALL {
        let last = code.id.rsplit("::").next().unwrap();
        assert!(
            named.contains(last) || elsewhere.contains(&last),
            "{last} has no fixture"
        );
    }
}

#[test]
fn a_missing_file_gets_advice_that_fits_its_path() {
    for (guest, advice) in [
        (r#"image="db.tar.gz""#, "paths are relative"),
        (r#"image="db; true""#, "paths are relative"),
        (r#"binary="db""#, "paths are relative"),
        (r#"binary="~/db""#, "not expanded"),
    ] {
        let text = format!("scenario t schema=1 {{ guest g {guest}; node n {{ guest g }} }}");
        let mut loaded = load_text(&text, ScenarioSyntax::Kdl, "t.kdl", Path::new("/none"));
        let _ = compile(
            &loaded.scenarios[0],
            &loaded.sources,
            &DiskResolver,
            &mut loaded.diags,
        );
        let help = loaded.diags.into_sorted().remove(0).help.unwrap();
        assert!(help.contains(advice), "{guest}: {help}");
    }
}

#[test]
fn several_errors_are_reported_in_one_pass() {
    let text = "scenario \"t\" schema=1 {\n node \"n1\" { memroy \"1MiB\" }\n run duration=5\n \
        faults { at \"1s\" { kill \"n2\" } }\n b true\n}\n";
    let mut loaded = load_text(text, ScenarioSyntax::Kdl, "t.kdl", Path::new(""));
    let _ = compile(
        &loaded.scenarios[0],
        &loaded.sources,
        &NameOnlyResolver,
        &mut loaded.diags,
    );
    let found: Vec<_> = loaded
        .diags
        .into_sorted()
        .into_iter()
        .map(|d| d.code.id)
        .collect();
    for code in [
        codes::UNKNOWN_KEY,
        codes::WRONG_TYPE,
        codes::UNDEFINED_NAME,
        codes::KDL_BARE_KEYWORD,
    ] {
        assert!(found.contains(&code.id), "{} in {found:?}", code.id);
    }
}

#[test]
fn a_secondary_label_can_be_in_another_file() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("base.toml"), "schema = 1\n[node.n1]\n").unwrap();
    std::fs::write(
        dir.path().join("main.kdl"),
        "scenario \"t\" schema=1 {\n    include \"base.toml\"\n    node \"n\" replicas=1\n}\n",
    )
    .unwrap();
    let mut loaded = load(&dir.path().join("main.kdl"));
    let _ = compile(
        &loaded.scenarios[0],
        &loaded.sources,
        &NameOnlyResolver,
        &mut loaded.diags,
    );
    let diags = loaded.diags.into_sorted();
    let shown = render(
        &loaded.sources,
        &diags,
        DiagFormat::Graphical {
            color: false,
            width: 100,
        },
    );
    assert!(
        shown.contains("node `n1` is defined twice")
            && shown.contains("main.kdl")
            && shown.contains("base.toml"),
        "{shown}"
    );
}
