//! What a container sees from inside, and start order, shared volumes and upgrades.

use std::fs;
use std::process::Command;

use serde_json::json;
use tar::{Builder, EntryType, Header};

use crate::runs::harness::{PASSED, Project};
use crate::runs::images::entry;

/// Prints the name and result of each check, and how it was asked to stop.
const PROBE: &str = r#"
#define _GNU_SOURCE
#include <fcntl.h>
#include <netinet/in.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>
#define CHECK(what) dprintf(1, "%s: %s\n", (what) ? "right" : "wrong", #what)
static void stop(int signal) { _exit(dprintf(1, "stopped by %d\n", signal) < 0); }
int main(int count, char **words) {
    if (count > 1) return access("/tmp/up", F_OK) || kill(1, 0);
    struct stat a, b;
    struct sockaddr_in http = { AF_INET, htons(80) };
    signal(SIGQUIT, stop);
    CHECK(getpid() == 1 && getuid() == 70 && group_member(80));
    CHECK(!stat("/probe", &a) && !stat("/link", &b) && a.st_ino == b.st_ino && a.st_mtime == 1234);
    CHECK(getxattr("/probe", "user.note", 0, 0) == 2);
    CHECK(!stat("/data", &a) && a.st_uid == 70 && (a.st_mode & 0777) == 0750);
    CHECK(!access("/data/seed", R_OK) && access("/data/lost+found", F_OK));
    CHECK(!bind(socket(AF_INET, SOCK_STREAM, 0), (void *)&http, sizeof http));
    CHECK(open("/dev/stdout", O_WRONLY) >= 0 && !strcmp(getenv("HOSTNAME"), "box"));
    CHECK(!access("/sys/fs/cgroup/memory.max", R_OK));
    CHECK(open("/tmp/up", O_CREAT | O_RDWR | O_DIRECT, 0644) >= 0);
    for (;;) pause();
}
"#;

fn image(program: &[u8]) -> Vec<u8> {
    let mut layer = Builder::new(Vec::new());
    layer
        .append_pax_extensions([("SCHILY.xattr.user.note", &b"hi"[..])])
        .unwrap();
    let mut header = Header::new_ustar();
    header.set_mode(0o755);
    header.set_mtime(1234);
    header.set_size(program.len() as u64);
    layer.append_data(&mut header, "probe", program).unwrap();
    header.set_size(0);
    header.set_entry_type(EntryType::Link);
    layer.append_link(&mut header, "link", "probe").unwrap();
    entry(
        &mut layer,
        "etc/passwd",
        0o644,
        (0, 0),
        b"app:x:70:71::/:\n",
    );
    entry(
        &mut layer,
        "etc/group",
        0o644,
        (0, 0),
        b"more:x:80:other,app\n",
    );
    entry(&mut layer, "data/", 0o750, (70, 71), b"");
    entry(&mut layer, "data/seed", 0o600, (70, 71), b"x");
    let config = json!({"architecture": "amd64", "os": "linux", "config": {
        "Entrypoint": ["/probe"], "User": "app", "StopSignal": "SIGQUIT", "Volumes": {"/data": {}},
        "Healthcheck": {"Test": ["CMD", "/probe", "health"]},
    }});
    let manifest = json!([{"Config": "config.json", "Layers": ["layer.tar"]}]);
    let mut image = Builder::new(Vec::new());
    entry(
        &mut image,
        "layer.tar",
        0o644,
        (0, 0),
        &layer.into_inner().unwrap(),
    );
    for (name, json) in [("config.json", config), ("manifest.json", manifest)] {
        entry(&mut image, name, 0o644, (0, 0), json.to_string().as_bytes());
    }
    image.into_inner().unwrap()
}

fn consoles<const N: usize>(project: &Project, nodes: [&str; N]) -> [String; N] {
    let result = project.run(&[]);
    result.exits(PASSED);
    nodes.map(|node| {
        String::from_utf8_lossy(&result.file(&format!("consoles/{node}.log"))).into_owned()
    })
}

#[test]
fn a_container_sees_what_it_would_under_docker() {
    let project = Project::new(
        r#"scenario "test" schema=1 {
    guest "app" image="app.tar" image-volumes="16MiB"
    node "a" { guest "app"; hostname "box" }
    ready within="10s"
    faults { at "100ms" { process-restart "a" grace="200ms" } }
    run duration="1s"
}"#,
    );
    fs::write(project.path("probe.c"), PROBE).unwrap();
    let mut compiler = Command::new("cc");
    compiler
        .current_dir(project.path(""))
        .args(["-static", "-o", "probe", "probe.c"]);
    assert!(compiler.status().unwrap().success());
    fs::write(
        project.path("app.tar"),
        image(&fs::read(project.path("probe")).unwrap()),
    )
    .unwrap();
    let [console] = consoles(&project, ["a"]);
    assert_eq!(console.matches("right: ").count(), 2 * 9, "{console}");
    assert!(console.contains("stopped by 3"), "{console}");
}

#[test]
#[ignore = "merge: takes seconds"]
fn a_job_runs_once_before_a_node_that_is_upgraded_and_reads_its_volume_in_a_partition() {
    let project = Project::new(
        r#"scenario "test" schema=1 {
    guest "job" { packages "busybox"; ready state="completed"; command "sh" "-c" "sleep 1; echo x >>/v/f" }
    guest "v1" { packages "busybox"; ready state="started"; command "sh" "-c" "echo v1 $(cat /v/f).; sleep 99"
    }
    guest "v2" { packages "busybox"; ready state="started"; command "sh" "-c" "echo v2 $(cat /v/f).; sleep 99"
    }
    network "lan"
    node "job" { guest "job"; network "lan"; volume "v" mount="/v" }
    node "a" { guest "v1"; network "lan"; volume "v" mount="/v"; depends-on "job" condition="completed" }
    faults {
        at "100ms" { partition { side "a"; side "job" }; restart "job" }
        at "1s" { restart "a" guest="v2" }
        at "5s" { kill "a" restart-after="10ms" }
        at "9s" { restart "a" guest="v1" }
    }
    ready within="30s"
    properties { service-checks }
    run duration="13s"
}"#,
    );
    let [console] = consoles(&project, ["a"]);
    let starts = console
        .lines()
        .filter(|line| line.starts_with('v'))
        .map(str::trim);
    assert_eq!(
        Vec::from_iter(starts),
        ["v1 x.", "v2 x.", "v2 x.", "v1 x."],
        "{console}"
    );
}
