//! Tests of host access: listing a scenario's commands and outside paths, and rejecting them in
//! confined mode.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use chaosrun_language::scenario::access::{HostAccess, host_access};
use chaosrun_language::scenario::{codes, load, load_with_model, vocab::NEWEST_MODEL};

/// A temporary directory `project` that contains symbolic links, with one file next to it.
struct LinkedProject {
    _temporary: tempfile::TempDir,
    outer: PathBuf,
}

impl LinkedProject {
    fn new() -> Self {
        let temporary = tempfile::tempdir().unwrap();
        let outer = temporary.path().canonicalize().unwrap();
        std::fs::create_dir_all(outer.join("project/sub")).unwrap();
        std::fs::write(outer.join("base.toml"), "description = 'outside'").unwrap();
        for (link, target) in [
            ("up", ".."),
            ("dangling", "../gone"),
            ("in", "sub"),
            ("loop", "loop"),
        ] {
            symlink(target, outer.join("project").join(link)).unwrap();
        }
        Self {
            _temporary: temporary,
            outer,
        }
    }

    fn scenario(&self, body: &str) -> PathBuf {
        let path = self.outer.join("project/s.kdl");
        std::fs::write(
            &path,
            format!("scenario s schema=1 {{\n{body}\nnode n1\n}}"),
        )
        .unwrap();
        path
    }

    /// Returns a scenario's host accesses, and asserts that confined loading rejects exactly those.
    fn access(&self, body: &str) -> Vec<HostAccess> {
        let path = self.scenario(body);
        let loaded = load(&path);
        assert!(loaded.diags.is_empty(), "{body}: {:?}", loaded.diags);
        let found: Vec<_> = host_access(&loaded).into_iter().map(|a| a.value).collect();
        let confined = load_with_model(&path, false, true, NEWEST_MODEL);
        assert_eq!(confined.scenarios.is_empty(), !found.is_empty(), "{body}");
        let diags = confined.diags.into_sorted();
        assert_eq!(diags.len(), found.len(), "{body}: {diags:?}");
        assert!(diags.iter().all(|diag| diag.code == codes::HOST_ACCESS));
        found
    }

    fn read(&self, name: &str) -> [HostAccess; 1] {
        [HostAccess::Read(self.outer.join(name))]
    }
}

#[test]
fn every_key_that_names_a_host_file_is_listed_if_it_leads_outside() {
    let project = LinkedProject::new();
    for form in [
        "kernel path=PATH",
        "kernel tiny initrd=PATH",
        "guest g binary=PATH",
        "guest g initrd=PATH",
        "guest g directory=PATH",
        "guest g image=PATH",
        "guest g binary=b { file \"/a\" from=PATH }",
        "node n2 { disk d image=PATH }",
        "template t { disk d base=PATH }",
        "matrix { axis kernel.path own PATH }",
        "matrix { variant v { node n2 { kernel path=PATH } } }",
    ] {
        assert_eq!(
            project.access(&form.replace("PATH", "\"../x\"")),
            project.read("x"),
            "{form}"
        );
        assert_eq!(
            project.access(&form.replace("PATH", "\"./sub/x\"")),
            [],
            "{form}"
        );
    }
}

#[test]
fn pulls_and_image_builds_are_listed() {
    let project = LinkedProject::new();
    let pull = HostAccess::Pull("db:16".into());
    assert_eq!(project.access("guest g image=db:16"), [pull]);
    let build = HostAccess::BuildImage(project.outer.join("project/sub"));
    assert_eq!(project.access("guest g { build-image sub }"), [build]);
}

#[test]
fn paths_count_by_where_they_lead() {
    let project = LinkedProject::new();
    let access = |path: &str| project.access(&format!("guest g binary={path:?}"));
    for (path, target) in [
        ("up/base.toml", "base.toml"),
        ("dangling", "gone"),
        ("in/../../x", "x"),
        ("up/project-2/x", "project-2/x"),
        ("missing/../up/x", "x"),
    ] {
        assert_eq!(access(path), project.read(target), "{path}");
    }
    assert_eq!(
        access("/nowhere/x"),
        [HostAccess::Read("/nowhere/x".into())]
    );
    assert_eq!(access("loop").len(), 1);
    let absolute = project.outer.join("project/x");
    for inside in [
        "in/x",
        "../project/x",
        "sub/../x",
        ".",
        absolute.to_str().unwrap(),
    ] {
        assert_eq!(access(inside), [], "{inside}");
    }
}

#[test]
fn commands_and_crates_are_listed_also_from_included_files() {
    let project = LinkedProject::new();
    let part = "guest.g.crate = '.'\nnode.n2.file = { path = '/a', build = 'make' }";
    std::fs::write(project.outer.join("project/sub/part.toml"), part).unwrap();
    let wanted = [
        HostAccess::Crate(project.outer.join("project/sub")),
        HostAccess::Command("make".into()),
    ];
    assert_eq!(project.access("include \"sub/part.toml\""), wanted);
}

#[test]
fn a_confined_scenario_reads_no_file_outside() {
    let project = LinkedProject::new();
    let has_outer_text = |path: &Path| {
        let confined = load_with_model(path, true, true, NEWEST_MODEL);
        assert!(confined.diags.any(|diag| diag.code == codes::HOST_ACCESS));
        confined
            .sources
            .all()
            .iter()
            .any(|source| source.text.contains("outside"))
    };
    assert_eq!(
        project.access("include \"up/base.toml\""),
        project.read("base.toml")
    );
    assert!(!has_outer_text(
        &project.scenario("include \"../base.toml\"")
    ));
    let link = project.outer.join("project/link.toml");
    symlink("../base.toml", &link).unwrap();
    assert!(!has_outer_text(&link));
}

#[test]
fn a_command_is_shown_whole_and_on_one_line() {
    let shown = HostAccess::Command("a\r\u{1b}[2K\nb\u{202e}".into()).to_string();
    assert_eq!(shown, r#"runs the command "a\r\u{1b}[2K\nb\u{202e}""#);
}
