//! Writes to a node's root file system, which survive a reboot only on a disk mounted at `/`.

use std::fs;

use crate::runs::harness::{PASSED, Project};

/// Returns the console output of a node that prints some files, appends to them, and loses power
/// once.
fn console(disk: &str) -> String {
    let project = Project::new(&format!(
        r#"scenario "test" schema=1 {{
    guest "writer" {{
        packages "busybox"
        file "/etc/own" content="{{node}}\n"
        file "/etc/all" content="all\n"
        command "sh" "-c" "cat /etc/own /etc/all; grep -c ' b$' /etc/hosts; cat /new; \
            for file in /etc/own /etc/all /new; do echo kept >> $file; done; sync; \
            chaosrun-guest ready; sleep 100"
    }}
    network "lan"
    node "a" "b" {{ guest "writer"; network "lan"; memory "256MiB"; {disk} }}
    ready within="60s"
    faults {{ at "200ms" {{ power-loss "a" restart-after="100ms"; }}; quiet "3s"; }}
    run duration="4s"
}}"#
    ));
    project.run(&["--seed", "1"]).exits(PASSED);
    let console = fs::read_to_string(project.path("out/consoles/a.log")).unwrap();
    // Kernel messages start with a bracketed timestamp.
    let own = console.lines().filter(|line| !line.starts_with('['));
    own.map(|line| format!("{line}\n")).collect()
}

const FIRST: &str = "a\nall\n1\ncat: can't open '/new': No such file or directory\n";

#[test]
fn a_root_disk_keeps_writes_across_a_power_loss() {
    let output = console(r#"disk "root" size="64MiB" filesystem="ext4" mount="/""#);
    assert_eq!(output, format!("{FIRST}a\nkept\nall\nkept\n1\nkept\n"));
}

#[test]
#[ignore = "merge: takes seconds"]
fn without_a_root_disk_writes_are_lost_on_restart() {
    assert_eq!(console(""), FIRST.repeat(2));
}
