//! Tests that malformed or oversized files produce a diagnostic in bounded time, and tests of
//! includes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use chaosrun_language::plan::model::GuestSource;
use chaosrun_language::scenario::codes::{self, DiagCode};
use chaosrun_language::scenario::fuzz::{fuzz_kdl, fuzz_toml};
use chaosrun_language::scenario::source::ScenarioSyntax;
use chaosrun_language::scenario::{load, load_text};

/// The CPU time that any single bad file may take, even in a debug build.
const BOUND: Duration = Duration::from_secs(20);

fn timed<T>(what: &str, f: impl FnOnce() -> T) -> T {
    let start = thread_cpu_time();
    let out = f();
    let took = thread_cpu_time() - start;
    assert!(took < BOUND, "{what} took {took:?}");
    out
}

/// The CPU time of this thread, which is independent of host load. `utime` and `stime` of
/// proc_pid_stat(5) count hundredths of a second, whatever the kernel's configuration.
fn thread_cpu_time() -> Duration {
    let stat = std::fs::read_to_string("/proc/thread-self/stat").expect("/proc is mounted");
    // The thread name, in parentheses, may contain spaces.
    let (_, numbers) = stat.rsplit_once(')').expect("stat has a thread name");
    let times = numbers.split_whitespace().skip(11).take(2);
    let ticks: u64 = times
        .map(|ticks| ticks.parse::<u64>().expect("a number"))
        .sum();
    Duration::from_millis(10 * ticks)
}

fn code_of(path: &Path) -> &'static str {
    let loaded = timed(&path.display().to_string(), || load(path));
    let diags = loaded.diags.into_sorted();
    diags
        .first()
        .unwrap_or_else(|| panic!("{} is accepted", path.display()))
        .code
        .id
}

fn code_of_text(text: &str, language: ScenarioSyntax) -> Vec<&'static str> {
    let name = if language == ScenarioSyntax::Kdl {
        "t.kdl"
    } else {
        "t.toml"
    };
    let loaded = timed(&text[..text.len().min(40)], || {
        load_text(text, language, name, Path::new(""))
    });
    loaded
        .diags
        .into_sorted()
        .into_iter()
        .map(|d| d.code.id)
        .collect()
}

fn expect(path: &Path, code: &DiagCode) {
    assert_eq!(code_of(path), code.id, "{}", path.display());
}

#[test]
fn unusable_files_get_specific_errors() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    for extension in ["kdl", "toml"] {
        let file = |name: &str| at(&format!("{name}.{extension}"));
        expect(&file("missing"), codes::UNREADABLE);
        std::fs::write(file("nul"), "scenario \"a\"\0").unwrap();
        expect(&file("nul"), codes::NUL_BYTE);
        std::fs::write(file("latin1"), b"// caf\xe9\n").unwrap();
        expect(&file("latin1"), codes::NOT_UTF8);
        std::fs::create_dir(file("folder")).unwrap();
        expect(&file("folder"), codes::UNREADABLE);
        std::os::unix::fs::symlink(file("loop"), file("loop2")).unwrap();
        std::os::unix::fs::symlink(file("loop2"), file("loop")).unwrap();
        expect(&file("loop"), codes::UNREADABLE);
        let huge = std::fs::File::create(file("huge")).unwrap();
        huge.set_len(100 << 20).unwrap();
        expect(&file("huge"), codes::TOO_LARGE);
        std::fs::write(file("empty"), "").unwrap();
        assert!(code_of(&file("empty")).starts_with("chaosrun::scenario::"));
    }
    std::fs::write(at("a.yaml"), "").unwrap();
    expect(&at("a.yaml"), codes::COMPOSE);
    expect(Path::new("/dev/zero"), codes::UNKNOWN_LANGUAGE);
    std::os::unix::fs::symlink("/dev/zero", at("zero.kdl")).unwrap();
    expect(&at("zero.kdl"), codes::UNREADABLE);
}

#[test]
fn nesting_of_any_depth_is_refused() {
    for n in [100, 10_000, 200_000] {
        assert!(code_of_text(&"a {".repeat(n), ScenarioSyntax::Kdl).contains(&codes::TOO_DEEP.id));
        assert!(
            code_of_text(&"a {\n".repeat(n), ScenarioSyntax::Kdl).contains(&codes::TOO_DEEP.id)
        );
        let _ = code_of_text(&"/-a {".repeat(n), ScenarioSyntax::Kdl);
        let _ = code_of_text(&"/*".repeat(n), ScenarioSyntax::Kdl);
        let _ = code_of_text(&"}".repeat(n.min(10_000)), ScenarioSyntax::Kdl);
        let _ = code_of_text(&"(".repeat(n), ScenarioSyntax::Kdl);
        assert!(
            code_of_text(&format!("a = {}", "[".repeat(n)), ScenarioSyntax::Toml)
                .contains(&codes::TOO_DEEP.id)
        );
        assert!(
            code_of_text(&format!("a = {}", "{a=".repeat(n)), ScenarioSyntax::Toml)
                .contains(&codes::TOO_DEEP.id)
        );
        assert!(
            code_of_text(&format!("[{}a]", "a.".repeat(n)), ScenarioSyntax::Toml)
                .contains(&codes::TOO_DEEP.id)
        );
    }
}

#[test]
#[ignore = "merge: takes seconds"]
fn large_files_of_mistakes_end_in_bounded_time() {
    for language in [ScenarioSyntax::Kdl, ScenarioSyntax::Toml] {
        for piece in [
            "x ",
            "= \n",
            "\"",
            "a=1\n",
            "[a]\n",
            "\\",
            "é\u{2028}",
            "/-",
            "#\"",
            "\"\"\"\n",
            "'''",
            "a b=1 {}\n",
            "[[a]]\n",
            ".",
        ] {
            let text = piece.repeat(chaosrun_test_support::cases(1 << 18) as usize / piece.len());
            assert!(!code_of_text(&text, language).is_empty(), "{piece:?}");
        }
    }
}

/// Writes a scenario with this body into a directory and returns its path.
fn write_scenario(dir: &Path, name: &str, body: &str) -> PathBuf {
    let text = format!("scenario \"s\" schema=1 {{\n{body}\n}}\n");
    let path = dir.join(name);
    std::fs::write(&path, text).unwrap();
    path
}

#[test]
fn an_include_can_select_a_variant_and_omit_blocks() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, body: &str| write_scenario(dir.path(), name, body);
    let matrix = "matrix { variant \"one\"; variant \"two\" { node \"n2\"; }; }";
    write(
        "all.kdl",
        &format!("node \"n1\"\nfaults {{ quiet \"1s\"; }}\n{matrix}"),
    );
    let chosen = write(
        "chosen.kdl",
        "include \"all.kdl\" variant=\"two\" without=\"faults\"",
    );
    let loaded = load(&chosen);
    assert!(loaded.diags.is_empty());
    let [scenario] = &loaded.scenarios[..] else {
        panic!("{} scenarios", loaded.scenarios.len());
    };
    assert_eq!(scenario.body.blocks("node").count(), 2);
    assert!(!scenario.body.has("faults"));
    let whole = load(&write("whole.kdl", "include \"all.kdl\""));
    assert_eq!(whole.scenarios.len(), 2);
    assert!(whole.scenarios[0].body.has("faults"));
    let wrong = write("wrong.kdl", "include \"all.kdl\" variant=\"tow\"");
    expect(&wrong, codes::UNDEFINED_NAME);
}

#[test]
fn the_including_file_overrides_a_guests_source() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, body: &str| write_scenario(dir.path(), name, body);
    write(
        "base.kdl",
        "guest \"app\" crate=\"app\" bin=\"a\" { args \"-v\"; }\nnode \"n1\" { guest \"app\"; }",
    );
    let guest = |body: &str| {
        let mut loaded = load(&write("s.kdl", &format!("include \"base.kdl\"\n{body}")));
        let (plans, messages) = crate::plan(&mut loaded);
        assert_eq!(messages, "");
        plans[0].plan.guests["app"].clone()
    };
    let built = guest("guest \"app\" { features \"loud\"; }");
    assert!(matches!(built.program, GuestSource::Crate { ref bin, .. } if bin == "a"));
    let given = guest("guest \"app\" binary=\"made/elsewhere\"");
    assert!(matches!(given.program, GuestSource::Binary { .. }));
    assert_eq!(given.args, built.args);
}

#[test]
fn include_cycles_and_long_chains_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, include: &str| {
        std::fs::write(
            dir.path().join(name),
            format!("scenario \"s\" schema=1 {{ {include}\n node \"n1\"\n}}\n"),
        )
        .unwrap()
    };
    write("a.kdl", "include \"b.kdl\"");
    write("b.kdl", "include \"./a.kdl\"");
    expect(&dir.path().join("a.kdl"), codes::INCLUDE_CYCLE);
    for n in 0..40 {
        write(
            &format!("chain{n}.kdl"),
            &format!("include \"chain{}.kdl\"", n + 1),
        );
    }
    expect(&dir.path().join("chain0.kdl"), codes::TOO_MANY_INCLUDES);
    write("missing.kdl", "include \"nowhere.toml\"");
    expect(&dir.path().join("missing.kdl"), codes::UNREADABLE);
    // A file that is included twice counts once and is not a cycle.
    write("base.kdl", "faults { at \"1s\" { kill \"n1\" } }");
    write("left.kdl", "include \"base.kdl\"");
    write("right.kdl", "include \"base.kdl\"");
    write(
        "diamond.kdl",
        "include \"left.kdl\"\n include \"right.kdl\"",
    );
    let loaded = load(&dir.path().join("diamond.kdl"));
    assert!(loaded.diags.is_empty());
    assert_eq!(
        loaded.scenarios[0]
            .body
            .block("faults")
            .unwrap()
            .blocks("at")
            .count(),
        1
    );
}

#[test]
fn the_fuzz_targets_accept_mutated_examples() {
    let dirs = ["tests/diag", "../../scenarios", "tests/reference"];
    let mut corpus: Vec<Vec<u8>> = Vec::new();
    for dir in dirs {
        for entry in std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(dir)).unwrap() {
            let path = entry.unwrap().path();
            if path.is_file() {
                corpus.push(std::fs::read(path).unwrap());
            }
        }
    }
    assert!(corpus.len() > 80);
    let mut state = 1u64;
    let mut next = |n: usize| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(state >> 33).unwrap() % n.max(1)
    };
    for seed in &corpus {
        fuzz_kdl(seed);
        fuzz_toml(seed);
        for _ in 0..chaosrun_test_support::cases(6) {
            let mut bytes = seed.clone();
            for _ in 0..=next(4) {
                let at = next(bytes.len());
                match next(4) {
                    0 => bytes.truncate(at),
                    1 => bytes.insert(at.min(bytes.len()), b"{}[]\"\\#=/*-\n;. "[next(15)]),
                    2 if !bytes.is_empty() => drop(bytes.remove(at)),
                    _ => {
                        let other = &corpus[next(corpus.len())];
                        let from = next(other.len());
                        bytes.splice(
                            at..at,
                            other[from..(from + next(60)).min(other.len())]
                                .iter()
                                .copied(),
                        );
                    }
                }
            }
            fuzz_kdl(&bytes);
            fuzz_toml(&bytes);
        }
    }
}
