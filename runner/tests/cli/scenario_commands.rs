//! Output, errors and exit codes of `check`, `plan`, `fmt` and `explain`.

use std::path::{Path, PathBuf};

use chaosrun_test_support::ScratchDir;

use crate::program;

/// Creates a directory with a valid scenario in both syntaxes, the binary that it needs, and an
/// invalid scenario.
fn project() -> ScratchDir {
    let dir = ScratchDir::new();
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
    write("app", "\u{7f}ELF");
    write(
        "good.kdl",
        "// why\nscenario \"good\" schema=1 {\n    guest \"app\" binary=\"app\"\n    \
         node \"n1\" { guest \"app\" }\n    run duration=\"10s\"\n}\n",
    );
    write(
        "good.toml",
        "name = \"good\"\nschema = 1\nguest.app.binary = \"app\"\nnode.n1.guest = \
         \"app\"\nrun.duration = \"10s\"\n",
    );
    write(
        "bad.kdl",
        "scenario \"bad\" schema=1 {\n    node \"n1\" { memroy \"1MiB\" }\n    run duration=5\n}\n",
    );
    dir
}

struct CommandResult {
    code: i32,
    stdout: String,
    stderr: String,
}

fn chaosrun(dir: &Path, args: &[&str], env: &[(&str, &str)]) -> CommandResult {
    let output = program::command()
        .args(args)
        .current_dir(dir)
        .env("XDG_CACHE_HOME", dir.join("cache"))
        .envs(env.iter().copied())
        .output()
        .unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    CommandResult {
        code: output.status.code().unwrap(),
        stdout: text(output.stdout),
        stderr: text(output.stderr),
    }
}

fn examples() -> Vec<PathBuf> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios");
    std::fs::read_dir(dir)
        .unwrap()
        .map(|e| e.unwrap().path())
        .filter(|p| p.is_file())
        .collect()
}

#[test]
fn check_accepts_valid_scenarios_and_reports_every_error() {
    let dir = project();
    let good = chaosrun(dir.path(), &["check", "good.kdl", "good.toml"], &[]);
    assert_eq!(
        (good.code, good.stdout.as_str()),
        (0, ""),
        "{}",
        good.stderr
    );
    assert!(good.stderr.contains("good.kdl: ok") && good.stderr.contains("good.toml: ok"));

    let bad = chaosrun(dir.path(), &["check", "good.kdl", "bad.kdl"], &[]);
    assert_eq!((bad.code, bad.stdout.as_str()), (3, ""));
    for text in [
        "unknown_key",
        "did you mean `memory`?",
        "wrong_type",
        "\"5s\"",
        "bad.kdl: 2 errors",
    ] {
        assert!(bad.stderr.contains(text), "{text} in {}", bad.stderr);
    }
    assert!(
        !bad.stderr.contains('\u{1b}'),
        "no colours without a terminal"
    );
    let colored = chaosrun(dir.path(), &["check", "bad.kdl", "--color", "always"], &[]);
    assert!(colored.stderr.contains('\u{1b}'));
}

#[test]
fn check_speaks_json_and_github() {
    let dir = project();
    let json = chaosrun(
        dir.path(),
        &["check", "bad.kdl", "--message-format", "json"],
        &[],
    );
    assert_eq!(json.code, 3);
    let lines: Vec<serde_json::Value> = json
        .stdout
        .lines()
        .map(|l| serde_json::from_str(l).unwrap())
        .collect();
    assert_eq!(lines.len(), 2);
    assert_eq!(lines[0]["code"], "chaosrun::scenario::unknown_key");
    assert_eq!(lines[0]["labels"][0]["line"], 2);

    let github = chaosrun(
        dir.path(),
        &["check", "bad.kdl"],
        &[("GITHUB_ACTIONS", "true")],
    );
    assert!(
        github
            .stdout
            .starts_with("::error file=bad.kdl,line=2,col=17,title="),
        "{}",
        github.stdout
    );
}

#[test]
fn plan_prints_the_same_for_both_languages() {
    let dir = project();
    let plan = |file: &str, flag: &str| {
        let result = chaosrun(dir.path(), &["plan", file, flag], &[]);
        assert_eq!(result.code, 0, "{}", result.stderr);
        result.stdout
    };
    let json = plan("good.kdl", "--json");
    assert_eq!(json, plan("good.toml", "--json"));
    let hash = blake3::hash(json.trim_end().as_bytes())
        .to_hex()
        .to_string();
    assert_eq!(plan("good.toml", "--hash").trim(), hash);
    let human = chaosrun(dir.path(), &["plan", "good.kdl"], &[]);
    assert!(
        human.stdout.contains(&hash[..16]) && human.stdout.contains("n1: kernel debian"),
        "{}",
        human.stdout
    );
    assert_eq!(chaosrun(dir.path(), &["plan", "bad.kdl"], &[]).code, 3);

    // The plan's hash covers the content of the binary.
    std::fs::write(dir.path().join("app"), "other").unwrap();
    assert_ne!(plan("good.kdl", "--hash").trim(), hash);
}

#[test]
fn fmt_tidies_in_place_and_checks() {
    let dir = project();
    let path = dir.path().join("messy.kdl");
    std::fs::write(
        &path,
        "// kept\nscenario   \"m\" schema=0x1 {\n  node \"n1\"\n\n\n}\n",
    )
    .unwrap();
    let result = chaosrun(
        dir.path(),
        &["fmt", "--check", "messy.kdl", "good.toml"],
        &[],
    );
    assert_eq!(result.code, 1);
    assert!(
        result.stderr.contains("messy.kdl: not formatted") && !result.stderr.contains("good.toml")
    );
    assert_eq!(chaosrun(dir.path(), &["fmt", "messy.kdl"], &[]).code, 0);
    assert_eq!(
        std::fs::read_to_string(&path).unwrap(),
        "// kept\nscenario \"m\" schema=0x1 {\n    node \"n1\"\n}\n"
    );
    assert_eq!(
        chaosrun(dir.path(), &["fmt", "--check", "messy.kdl"], &[]).code,
        0
    );

    // A file that does not parse is left unchanged.
    std::fs::write(&path, "scenario {{{ \"").unwrap();
    assert_eq!(chaosrun(dir.path(), &["fmt", "messy.kdl"], &[]).code, 3);
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "scenario {{{ \"");
}

#[test]
fn explain_knows_every_code_and_suggests() {
    let dir = project();
    let all = chaosrun(dir.path(), &["explain"], &[]);
    assert_eq!(all.code, 0);
    let of_language = chaosrun_language::scenario::codes::ALL
        .iter()
        .map(|code| code.id);
    for id in of_language.chain(["chaosrun::run::flood", "chaosrun::artifact::no_cargo"]) {
        assert!(all.stdout.contains(&format!("{id} ")), "{id}");
    }
    let one = chaosrun(dir.path(), &["explain", "missing_unit"], &[]);
    assert!(one.stdout.starts_with("# chaosrun::scenario::missing_unit"));
    let wrong = chaosrun(dir.path(), &["explain", "missing_unti"], &[]);
    assert_eq!(wrong.code, 2);
    assert!(wrong.stderr.contains("missing_unit"), "{}", wrong.stderr);
}

#[test]
fn the_examples_pass_fmt_check() {
    let dir = project();
    let files: Vec<String> = examples().iter().map(|p| p.display().to_string()).collect();
    let mut args = vec!["fmt", "--check"];
    args.extend(files.iter().map(String::as_str));
    let result = chaosrun(dir.path(), &args, &[]);
    assert_eq!(result.code, 0, "{}", result.stderr);
}

/// Creates `all/` with three scenarios, two of them equivalent in KDL and TOML, and a fragment that
/// they include.
fn scenario_dir() -> ScratchDir {
    let dir = project();
    let at = |name: &str| dir.path().join("all").join(name);
    std::fs::create_dir_all(at("parts")).unwrap();
    let write = |name: &str, text: &str| std::fs::write(at(name), text).unwrap();
    write("parts/app", "\u{7f}ELF");
    write(
        "parts/base.kdl",
        "scenario schema=1 {\n    guest \"app\" binary=\"app\"\n    node \"n1\" { guest \"app\" }\n}\n",
    );
    write(
        "b.kdl",
        "scenario \"twin\" schema=1 {\n    include \"parts/base.kdl\"\n    run duration=\"10s\"\n}\n",
    );
    write(
        "b.toml",
        "name = \"twin\"\nschema = 1\ninclude = \"parts/base.kdl\"\nrun.duration = \"10s\"\n",
    );
    write(
        "a.kdl",
        "scenario \"first\" schema=1 {\n    include \"parts/base.kdl\"\n}\n",
    );
    dir
}

#[test]
fn a_directory_is_accepted_wherever_files_are() {
    let dir = scenario_dir();
    let check = chaosrun(dir.path(), &["check", "all", "--deny-warnings"], &[]);
    assert_eq!(check.code, 0, "{}", check.stderr);
    let lines: Vec<&str> = check.stderr.lines().collect();
    assert_eq!(
        lines,
        [
            "all/a.kdl: ok",
            "all/b.kdl: ok",
            "all/b.toml: ok",
            "all/parts/base.kdl: ok, a fragment"
        ]
    );
    let plan = chaosrun(dir.path(), &["plan", "all", "--hash"], &[]);
    let hashes: Vec<&str> = plan.stdout.lines().collect();
    assert_eq!((plan.code, hashes.len()), (0, 3), "{}", plan.stderr);
    assert_eq!(hashes[1], hashes[2]);
    let fmt = chaosrun(dir.path(), &["fmt", "all", "--check"], &[]);
    assert_eq!(fmt.code, 0, "{}", fmt.stderr);
    let list = chaosrun(dir.path(), &["list", "all"], &[]);
    assert_eq!((list.code, list.stderr.as_str()), (0, ""));
    assert!(
        list.stdout
            .ends_with("3 scenarios\n1 fragment for `include`: all/parts/base.kdl\n"),
        "{}",
        list.stdout
    );
    // An empty selection loads every scenario without building a guest.
    for run in [&["all"][..], &["run", "all"], &["run", "all", "all/a.kdl"]] {
        let none = chaosrun(dir.path(), &[run, &["-E", "none()"]].concat(), &[]);
        assert_eq!(none.code, 4, "{run:?}: {}", none.stderr);
        assert_eq!(
            none.stderr,
            "chaosrun: nothing is selected; `chaosrun list FILE...` shows the available scenarios\n"
        );
    }
}

#[test]
fn a_directory_without_scenarios_is_reported() {
    let dir = ScratchDir::new();
    std::fs::create_dir(dir.path().join("empty")).unwrap();
    for command in [
        &["empty"][..],
        &["run", "empty"],
        &["check", "empty"],
        &["plan", "empty"],
        &["fmt", "empty"],
        &["check-determinism", "empty"],
        &["list", "empty"],
    ] {
        let none = chaosrun(dir.path(), command, &[]);
        assert_eq!(none.code, 4, "{command:?}: {}", none.stderr);
        assert!(
            none.stderr.contains("no scenario found in `empty`"),
            "{command:?}: {}",
            none.stderr
        );
    }
}

#[test]
fn a_scenario_without_a_name_gets_a_warning() {
    let dir = scenario_dir();
    let path = dir.path().join("all/forgotten.kdl");
    std::fs::write(
        &path,
        "scenario schema=1 { node \"n1\"; run duration=\"1s\" }\n",
    )
    .unwrap();
    let check = chaosrun(dir.path(), &["check", "all"], &[]);
    assert_eq!(check.code, 0, "{}", check.stderr);
    assert!(
        check.stderr.contains("the file has no name"),
        "{}",
        check.stderr
    );
    assert!(
        check
            .stderr
            .contains("all/forgotten.kdl: 1 warning, a fragment"),
        "{}",
        check.stderr
    );
    let denied = chaosrun(dir.path(), &["check", "all", "--deny-warnings"], &[]);
    assert_eq!(denied.code, 3);
    // A file that is named explicitly must be a scenario, not a fragment.
    let alone = chaosrun(dir.path(), &["check", "all/forgotten.kdl"], &[]);
    assert_eq!(alone.code, 3);
    // Errors in a fragment are still errors.
    std::fs::write(&path, "scenario schema=1 { nodee \"n1\" }\n").unwrap();
    assert_eq!(chaosrun(dir.path(), &["check", "all"], &[]).code, 3);
}

/// Creates a directory whose `theirs/s.kdl` reads `../app` and has a build command that creates the
/// file `ran`.
fn project_with_host_access() -> ScratchDir {
    let dir = project();
    let command = format!("touch {}/ran $OUT", dir.path().display());
    let text = format!(
        "scenario s schema=1 {{\nguest app binary=\"../app\"\n\
         node n1 {{ guest app; file \"/made\" build={command:?} }}\n}}\n"
    );
    std::fs::create_dir(dir.path().join("theirs")).unwrap();
    std::fs::write(dir.path().join("theirs/s.kdl"), text).unwrap();
    dir
}

#[test]
fn check_and_plan_list_host_access_without_changing_output_for_programs() {
    let dir = project_with_host_access();
    let run = |args: &[&str]| chaosrun(dir.path(), &[args, &["theirs/s.kdl"]].concat(), &[]);
    let lists = |text: &str| {
        text.contains("theirs/s.kdl:2: on the host: reads")
            && text.contains("theirs/s.kdl:3: on the host: runs the command \"touch")
    };
    assert!(lists(&run(&["plan"]).stdout));
    for (args, lines) in [
        (&["check"][..], 0),
        (&["check", "--message-format", "json"], 0),
        (&["plan", "--json"], 1),
        (&["plan", "--hash"], 1),
    ] {
        let result = run(args);
        assert_eq!(
            (result.code, result.stdout.lines().count()),
            (0, lines),
            "{args:?}"
        );
        assert!(lists(&result.stderr), "{args:?}: {}", result.stderr);
    }
    assert!(!dir.path().join("ran").exists());
}

#[test]
fn no_build_refuses_host_access_in_every_subcommand_that_loads_scenarios() {
    let dir = project_with_host_access();
    for args in [
        "check theirs",
        "plan theirs/s.kdl",
        "list theirs",
        "run theirs/s.kdl",
        "theirs/s.kdl",
        "explore theirs/s.kdl",
        "check-determinism theirs/s.kdl",
        "snapshot take theirs/s.kdl --at 1s -o s.snap",
    ] {
        let args: Vec<&str> = args.split(' ').chain(["--no-build"]).collect();
        let result = chaosrun(dir.path(), &args, &[]);
        assert_eq!(result.code, 3, "{args:?}: {}", result.stderr);
        assert!(
            result.stderr.contains("scenario::host_access"),
            "{args:?}: {}",
            result.stderr
        );
    }
    assert!(!dir.path().join("ran").exists());
    let good = chaosrun(dir.path(), &["check", "--no-build", "good.kdl"], &[]);
    assert_eq!((good.code, good.stderr.as_str()), (0, "good.kdl: ok\n"));
}

#[test]
fn extensions_may_be_in_capitals() {
    let dir = project();
    for (from, to) in [
        ("good.kdl", "A.KDL"),
        ("good.toml", "B.TOML"),
        ("bad.kdl", "C.Kdl"),
    ] {
        std::fs::rename(dir.path().join(from), dir.path().join(to)).unwrap();
    }
    let check = chaosrun(dir.path(), &["check", "."], &[]);
    assert!(check.stderr.contains("A.KDL: ok") && check.stderr.contains("B.TOML: ok"));
    for args in [&["C.Kdl"][..], &["check-determinism", "C.Kdl"]] {
        let result = chaosrun(dir.path(), args, &[]);
        assert!(
            result.code == 3 && result.stderr.contains("memroy"),
            "{}",
            result.stderr
        );
    }
}
