//! System calls are recognized by what they do, whichever of Linux's calls a program uses for that.

use std::process::Command;

use crate::runs::harness::{PASSED, Project};

#[test]
fn unusual_calls_match_their_kind_and_file() {
    let project = Project::new(
        r#"scenario test schema=1 {
            guest app binary=app
            node n1 { guest app; disk data size="16MiB" filesystem=ext4 mount="/data" }
            ready console=started
            faults {
                before syscall="write,sync" file="/data/log" times=9 { call-hold for="20ms" }
                before syscall=write file="/data/source" flush=1 { pause n1 for="1ms" }
            }
            run duration="500ms"
        }"#,
    );
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/runs/call_table.c");
    chaosrun_testkit::packages::run(
        Command::new("cc")
            .args(["-static", source, "-o"])
            .arg(project.path("app")),
    );
    let result = project.run(&[]);
    let console = String::from_utf8(result.exits(PASSED).file("consoles/n1.log")).unwrap();
    let hits = Vec::from_iter(
        console
            .lines()
            .filter_map(|line| line.trim().strip_suffix(": hit")),
    );
    assert_eq!(
        hits,
        ["copy_file_range", "splice", "fsync", "msync"],
        "{console}"
    );
    result.has_note("cannot reach the I/O of app (Linux AIO)");
}
