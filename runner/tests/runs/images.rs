//! Container images as guests, with the root file system in memory or on a disk.

use std::fs;
use std::process::Command;

use serde_json::json;
use tar::{Builder, Header};

use crate::runs::harness::{PASSED, Project};

/// A C program that checks its environment and reports with Antithesis JSON lines. The file that it
/// writes must be gone after a reboot.
const PROGRAM: &str = r#"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
static FILE *out;
static void always(const char *what, int holds) {
    fprintf(out, "{\"antithesis_assert\":{\"hit\":true,\"must_hit\":true,\"assert_type\":\"always\","
        "\"message\":\"%s\",\"condition\":%s,\"id\":\"%s\",\"location\":{\"class\":\"\",\"function\":\"\","
        "\"file\":\"a.c\",\"begin_line\":1,\"begin_column\":1},\"details\":null}}\n",
        what, holds ? "true" : "false", what);
    fflush(out);
}
int main(int count, char **words) {
    char here[99];
    out = fopen(getenv("ANTITHESIS_SDK_LOCAL_OUTPUT"), "w");
    always("the entry point and its arguments are the image's",
        count == 3 && !strcmp(words[1], "serve") && !strcmp(words[2], "--port=1"));
    always("so are the environment", !strcmp(getenv("GREETING"), "hello=world"));
    always("the user", getuid() == 70 && getgid() == 71 && !strcmp(getenv("HOME"), "/srv/app"));
    always("and the directory", !strcmp(getcwd(here, 99), "/srv/app"));
    always("a layer takes away and adds", access("/etc/old", F_OK) && !access("/etc/new", F_OK));
    always("what a node writes is gone when it restarts", access("written", F_OK) != 0);
    FILE *written = fopen("written", "w");
    always("its own directory can be written", written && fputs("x", written) >= 0 && !fclose(written));
    always("nothing else can", fopen("/etc/new", "a") == NULL);
    fprintf(out, "{\"antithesis_setup\":{\"status\":\"complete\",\"details\":null}}\n");
    fflush(out);
    for (;;) pause();
}
"#;

/// Appends an entry to a tar layer. `owner` is the uid and gid.
pub fn entry(
    layer: &mut Builder<Vec<u8>>,
    path: &str,
    mode: u32,
    owner: (u64, u64),
    content: &[u8],
) {
    let mut header = Header::new_gnu();
    if path.ends_with('/') {
        header.set_entry_type(tar::EntryType::Directory);
    }
    header.set_size(content.len() as u64);
    header.set_mode(mode);
    header.set_uid(owner.0);
    header.set_gid(owner.1);
    layer.append_data(&mut header, path, content).unwrap();
}

/// Returns an image in the format of `docker save`, with `program` as its entry point.
fn image(program: &[u8]) -> Vec<u8> {
    let mut below = Builder::new(Vec::new());
    entry(&mut below, "etc/old", 0o644, (0, 0), b"old");
    entry(
        &mut below,
        "etc/passwd",
        0o644,
        (0, 0),
        b"app:x:70:71::/srv/app:/bin/sh\n",
    );
    entry(&mut below, "srv/", 0o755, (0, 0), b"");
    entry(&mut below, "srv/app/", 0o700, (70, 71), b"");
    let mut above = Builder::new(Vec::new());
    entry(&mut above, "entry", 0o755, (0, 0), program);
    entry(&mut above, "etc/new", 0o644, (0, 0), b"new");
    entry(&mut above, "etc/.wh.old", 0o644, (0, 0), b"");
    let config = json!({"architecture": "amd64", "os": "linux", "config": {
        "Entrypoint": ["/entry", "serve"], "Cmd": ["--port=1"], "Env": ["GREETING=hello=world"],
        "User": "app", "WorkingDir": "/srv/app",
    }});
    let manifest = json!([{"Config": "config.json", "Layers": ["1/layer.tar", "2/layer.tar"]}]);
    let mut image = Builder::new(Vec::new());
    for (path, content) in [
        ("1/layer.tar", below.into_inner().unwrap()),
        ("2/layer.tar", above.into_inner().unwrap()),
        ("config.json", config.to_string().into_bytes()),
        ("manifest.json", manifest.to_string().into_bytes()),
    ] {
        entry(&mut image, path, 0o644, (0, 0), &content);
    }
    image.into_inner().unwrap()
}

fn image_project(kernel: &str, root: &str) -> Project {
    let project = Project::new(&format!(
        r#"scenario "test" schema=1 {{
    kernel "{kernel}"
    guest "app" image="app.tar" {{ root "{root}"; }}
    node "a" {{ guest "app"; memory "96MiB"; }}
    ready within="10s"
    faults {{ at "100ms" {{ power-loss "a" restart-after="100ms"; }}; }}
    properties {{ assertions; }}
    run duration="3s"
}}"#
    ));
    let (source, program) = (project.path("entry.c"), project.path("entry"));
    fs::write(&source, PROGRAM).unwrap();
    let mut compiler = Command::new("cc");
    compiler
        .args(["-static", "-O1", "-o"])
        .arg(&program)
        .arg(&source);
    assert!(compiler.status().unwrap().success());
    fs::write(project.path("app.tar"), image(&fs::read(program).unwrap())).unwrap();
    project
}

fn assert_runs_like_a_container(kernel: &str, root: &str) {
    let result = image_project(kernel, root).run(&["--seed", "1"]);
    assert_eq!(result.code, PASSED, "{result:?}");
    let text = result.document.to_string();
    let assertion = "what a node writes is gone when it restarts";
    assert!(text.contains(assertion), "{text}");
}

#[test]
fn an_image_runs_from_a_disk() {
    assert_runs_like_a_container("debian", "auto");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn an_image_runs_in_memory() {
    assert_runs_like_a_container("tiny", "auto");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_kernel_without_the_drivers_is_refused() {
    let result = image_project("tiny", "disk").run(&["--seed", "1"]);
    assert_ne!(result.code, PASSED, "{result:?}");
    assert!(result.stderr.contains("squashfs"), "{result:?}");
}
