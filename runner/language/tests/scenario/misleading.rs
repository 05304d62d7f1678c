//! Tests of common mistakes and of input that does not mean what it seems to, such as wrong quotes,
//! misleading patterns and file modes.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use chaosrun_language::plan::model::DEFAULT_DATE_NS;
use chaosrun_language::plan::{NameOnlyResolver, Plan, compile_all};
use chaosrun_language::scenario::codes;
use chaosrun_language::scenario::diag::Diag;
use chaosrun_language::scenario::load_text;
use chaosrun_language::scenario::source::ScenarioSyntax;

type CompileResult = (Option<Plan>, Vec<Diag>);

fn compile(text: &str, language: ScenarioSyntax) -> CompileResult {
    let mut loaded = load_text(text, language, "s", Path::new("/none"));
    let plan = compile_all(&mut loaded, &NameOnlyResolver)
        .pop()
        .map(|c| c.plan);
    (plan, loaded.diags.into_sorted())
}

fn kdl(body: &str) -> CompileResult {
    let cluster = "guest app binary=app; node n1 { guest app }";
    compile(
        &format!("scenario s schema=1 {{\n{cluster}\n{body}\n}}"),
        ScenarioSyntax::Kdl,
    )
}

fn toml(body: &str) -> CompileResult {
    let cluster = "guest.app.binary = 'app'\nnode.n1.guest = 'app'";
    compile(
        &format!("name = 's'\nschema = 1\n{cluster}\n{body}\n"),
        ScenarioSyntax::Toml,
    )
}

/// Asserts that there are no diagnostics and returns the plan.
fn clean((plan, diags): CompileResult) -> Plan {
    assert_eq!(diags, []);
    plan.unwrap()
}

fn ids(diags: &[Diag]) -> Vec<&str> {
    diags.iter().map(|diag| diag.code.id).collect()
}

#[test]
fn other_quotes_in_checks_are_removed_with_a_warning() {
    let forms = [
        "properties { never console=<OOM> }",
        "properties { never console=<out of 2 pages> on=n1 }",
        "properties { never named console=<level=fatal> }",
        "properties { never { console <out of memory> } }",
        "properties { always <logs match> }",
        "properties { assertions { only <logs match> } }",
        "node n2; properties { unique leader per=<term> }",
        "faults { after console=<elected> { kill n1 } }",
    ];
    for form in forms {
        let meant = clean(kdl(&form.replace(['<', '>'], "\"")));
        for [open, close] in [
            ["'", "'"],
            ["`", "`"],
            ["“", "”"],
            ["‘", "’"],
            ["„", "“"],
            ["«", "»"],
        ] {
            let text = form.replace('<', open).replace('>', close);
            let (plan, diags) = kdl(&text);
            assert!(
                ids(&diags).contains(&codes::OTHER_QUOTES.id),
                "{text}: {diags:?}"
            );
            // A bare word that contains `=` is invalid KDL, so there is no plan.
            let wanted = (!form.contains("level=")).then_some(&meant);
            assert_eq!(plan.as_ref(), wanted, "{text}");
        }
    }
}

#[test]
fn other_quotes_that_reach_guests_stay_with_a_warning() {
    let (plan, diags) = kdl("guest b binary=b { args 'one two' x' }; node n2 { guest b }");
    assert_eq!(plan.unwrap().guests["b"].args, ["'one", "two'", "x'"]);
    assert_eq!(ids(&diags), [codes::OTHER_QUOTES.id; 2]);
    let (_, diags) = kdl("properties { never console='open }");
    assert_eq!(ids(&diags), [codes::OTHER_QUOTES.id]);
}

#[test]
fn quotes_inside_a_string_or_a_word_are_text() {
    let plan = clean(kdl(
        r#"x-note 'a'; description don't; properties { never console="'OOM'" }"#,
    ));
    assert!(plan.to_canonical_json().contains(r#"{"text":"'OOM'"}"#));
    assert_eq!(
        clean(toml("properties.never.console = 'OOM'")),
        clean(kdl("properties { never console=OOM }"))
    );
}

#[test]
fn patterns_that_match_no_line_or_every_line_get_a_warning() {
    for (pattern, why) in [
        ("lost|corrupt", "no special meaning"),
        ("disk.*full", "no special meaning"),
        ("^panic", "no special meaning"),
        ("failed$", "no special meaning"),
        (r"code \\d", "no special meaning"),
        ("term [0-9]+", "no special meaning"),
        ("(?i)panic", "no special meaning"),
        ("/panic/ ", "outside its slashes"),
        ("{node} crashed", "placeholder"),
        ("*panic*", "not a wildcard"),
        (r"panic\n", "line break"),
        (r"/panic\\nat/", "line break"),
        (r"/\bpanic\b/", "backspace"),
        ("disk\u{a0}full", "U+00A0"),
        ("/ok|/", "every line"),
        ("/(ok)?/", "every line"),
    ] {
        let in_kdl = kdl(&format!("properties {{ never console=\"{pattern}\" }}"));
        let in_toml = toml(&format!("properties.never.console = \"{pattern}\""));
        for (plan, diags) in [in_kdl, in_toml] {
            assert!(plan.is_some(), "{pattern}");
            assert_eq!(ids(&diags), [codes::MISLEADING_PATTERN.id], "{pattern}");
            assert!(diags[0].message.contains(why), "{}", diags[0].message);
        }
    }
}

#[test]
fn ordinary_patterns_get_no_warning() {
    for pattern in [
        "panicked at",
        "[ERROR]",
        "*** stack smashing ***",
        "/var/log/app",
        "a | b",
        "~ $ ",
        "^C",
        "done...",
        "C++",
        r"/\bpanic\b/",
        "/lost|corrupt/",
        "/^$/",
        r"/a[^\n]+b/",
        r"/^(ok.*)?$/",
    ] {
        let (_, diags) = kdl(&format!("properties {{ never console=#\"{pattern}\"# }}"));
        assert_eq!(diags, [], "{pattern}");
    }
}

#[test]
fn one_number_for_seeds_gets_a_warning() {
    for seeds in ["20", "\"20\""] {
        let (plan, diags) = kdl(&format!("run seeds={seeds}"));
        assert_eq!(plan.unwrap().run.seed_first, 20);
        assert!(diags[0].help.as_ref().unwrap().contains("\"1..20\""));
    }
    clean(kdl("run seeds=\"20..20\""));
}

#[test]
fn common_mistakes_get_one_error_with_a_hint() {
    for ((plan, diags), hint) in [
        (kdl("# don't read /var/*.log { or \"this"), "`//`"),
        (kdl("#note"), "`//`"),
        (kdl("run duration=\"1s\" # short"), "`//`"),
        (kdl("run duration=\"1s\" #short"), "`//`"),
        (kdl("date 2026-12-26"), "\"2026-12-26\""),
        (kdl("node n2 { guest app { args -p 8080 } }"), "\"8080\""),
        (
            kdl("node n2 { file \"/a\" content=a mode=493 }"),
            "\"0755\"",
        ),
        (toml("// note"), "`#`"),
        (toml("description =\u{a0}'a'"), "U+00A0"),
        (toml("# a\rtag = 'a'"), "line endings"),
        (toml("```"), "Markdown"),
        (kdl("description \"\"\" \n a\n \"\"\""), "not even a space"),
        (toml("description = “a”"), "typographic"),
        (toml("description = `a`"), "typographic"),
        (
            toml("node.n1.file = { path = '/a', content = 'a', mode = 0755 }"),
            "\"0755\"",
        ),
    ] {
        assert!(plan.is_none(), "{hint}");
        let has_hint = |diag: &Diag| diag.help.as_ref().is_some_and(|help| help.contains(hint));
        assert!(has_hint(&diags[0]), "{hint}: {diags:?}");
    }
    for mistake in [
        "# a { b /* c",
        "run duration=\"1s\" # a",
        "run duration=\"1s\" 5s",
    ] {
        assert_eq!(ids(&kdl(mistake).1), [codes::KDL_SYNTAX.id], "{mistake}");
    }
}

#[test]
fn a_mode_is_octal_with_or_without_quotes() {
    for mode in ["755", "0755", "0o755", "\"755\""] {
        for form in [format!("mode={mode}"), format!("{{ mode {mode} }}")] {
            let plan = clean(kdl(&format!("node n2 {{ file \"/a\" content=a {form} }}")));
            assert_eq!(plan.nodes[1].files[0].mode, 0o755, "{form}");
        }
    }
    for mode in ["644", "0o644"] {
        let file = format!("[[node.n1.file]]\npath = '/a'\ncontent = 'a'\nmode = {mode}");
        assert_eq!(clean(toml(&file)).nodes[0].files[0].mode, 0o644);
    }
}

#[test]
fn an_executable_file_stays_executable_unless_a_mode_or_model_1_is_set() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mode = |host: u32, model: &str, mode: &str| {
        std::fs::set_permissions(&file, PermissionsExt::from_mode(host)).unwrap();
        let text = format!(
            "{model}\nnode n2 {{ file \"/a\" from={:?} {mode} }}",
            file.path()
        );
        clean(kdl(&text)).nodes[1].files[0].mode
    };
    assert_eq!(mode(0o700, "", ""), 0o755);
    assert_eq!(mode(0o600, "", ""), 0o644);
    assert_eq!(mode(0o700, "", "mode=600"), 0o600);
    assert_eq!(mode(0o700, "model 1", ""), 0o644);
}

#[test]
fn the_date_reaches_every_node_and_its_default_is_not_stored() {
    let dated = clean(kdl("date \"2024-01-02\"; node n2"));
    for node in &dated.nodes {
        assert_eq!(node.clock.date_ns, DEFAULT_DATE_NS + 86_400_000_000_000);
    }
    for date in ["2024-01-02", "2024-01-02T01:00:00+01:00", "'2024-01-02'"] {
        assert_eq!(clean(toml(&format!("date = {date}\n[node.n2]"))), dated);
    }
    let plain = clean(kdl(""));
    assert_eq!(plain, clean(kdl("date \"2024-01-01\"")));
    let stored = plain.to_canonical_json();
    assert!(!stored.contains("date_ns"));
    assert_eq!(serde_json::from_str::<Plan>(&stored).unwrap(), plain);
}

#[test]
fn names_that_become_file_names_cannot_leave_a_folder_or_collide() {
    for form in [
        "node NAME",
        "network NAME",
        "guest NAME binary=b",
        "node n2 { disk NAME size=\"1MiB\" }",
        "matrix { variant NAME }",
    ] {
        for name in ["..", ".", "a/b", "/a", "", "-a", r"a\\b", r"a\u{0}", r"a\n"] {
            let (plan, diags) = kdl(&form.replace("NAME", &format!("\"{name}\"")));
            assert!(
                plan.is_none() && ids(&diags).contains(&codes::BAD_NAME.id),
                "{form}: {name}"
            );
        }
    }
    for twice in [
        "node n replicas=1",
        "network a; network a",
        "node n2 { disk a size=\"1MiB\"; disk a size=\"1MiB\" }",
    ] {
        assert!(
            ids(&kdl(twice).1).contains(&codes::DUPLICATE_NAME.id),
            "{twice}"
        );
    }
}

#[test]
fn a_check_or_matrix_that_covers_nothing_gets_a_warning() {
    let (plan, diags) = kdl("properties { unique leader }");
    assert!(plan.is_some());
    assert_eq!(ids(&diags), [codes::TOO_FEW_NODES.id]);
    let (_, diags) = kdl("matrix { axis description a; exclude description=a }");
    assert_eq!(ids(&diags), [codes::EMPTY_LIST.id]);
}

#[test]
fn a_toml_file_means_the_same_with_crlf_line_ends_unless_model_1_is_set() {
    let text = "guest.app.args = ['''a\nb''', \"c\\r\\n\"]\n\
        [[node.n1.file]]\npath = '/a'\ncontent = \"\"\"\nd\ne\n\"\"\"\n\
        [node.n1.env]\nA = '''f\ng'''\nB = \"h\\r\\n\"";
    let plan =
        |model: u32, end: &str| clean(toml(&format!("model = {model}\n{text}").replace('\n', end)));
    assert_eq!(plan(2, "\r\n"), plan(2, "\n"));
    assert_eq!(plan(2, "\r\n").guests["app"].args, ["a\nb", "c\r\n"]);
    assert_eq!(plan(1, "\r\n").guests["app"].args, ["a\r\nb", "c\r\n"]);
}
