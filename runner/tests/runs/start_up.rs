//! What a user sees while a cluster starts, and that a start that has failed runs only once.

use std::fs;
use std::process::Stdio;

use crate::runs::harness::{PROPERTY_FAILED, Project};
use crate::runs::signals::{signal, wait_for};

/// `n1` runs `script`, and never becomes ready. `n2` is ready at once.
fn never_ready(script: &str, within: &str) -> Project {
    Project::new(&format!(
        r#"scenario test schema=1 {{
            guest app {{
                packages busybox
                env DB_PASSWORD="hunter2hunter2"
                command sh -c "{script}"
                ready port=1
            }}
            guest calm {{ packages busybox; command sleep "1000000"; ready state=started }}
            network lan
            node n1 {{ guest app; network lan }}
            node n2 {{ guest calm; network lan }}
            ready within="{within}"
            run duration="1s"
        }}"#
    ))
}

#[test]
#[ignore = "merge: takes seconds"]
fn a_start_shows_its_unready_nodes_and_writes_their_consoles_as_it_goes() {
    let project = never_ready("echo joining with $DB_PASSWORD; yes >/dev/null", "100h");
    for command in ["run", "explore"] {
        let out = format!("--out={command}");
        let mut process = project.chaosrun(&[command, "test.kdl", "--jobs=1", "--follow", &out]);
        let process = process.stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = process.spawn().unwrap();
        let stderr = wait_for(&mut child, " s, not ready: n1 \"joining with ***\" (");
        signal(&child, "KILL");
        child.wait().unwrap();
        assert!(stderr.contains("\nn1 | joining with ***\n"), "{stderr}");
        let console = fs::read_to_string(project.path(command).join("consoles/n1.log")).unwrap();
        assert!(console.ends_with("joining with ***\n"), "{console}");
    }
}

#[test]
#[ignore = "merge: takes seconds"]
fn a_start_that_fails_runs_once() {
    for script in ["echo broken; sleep 9", "echo broken; exit 3"] {
        let project = never_ready(script, "2s");
        for command in ["run", "explore"] {
            let mut process =
                project.chaosrun(&[command, "test.kdl", "--jobs=1", "-vv", "--out=out"]);
            let output = process.output().unwrap();
            let log = String::from_utf8_lossy(&output.stderr);
            let ends = Vec::from_iter(log.lines().filter(|line| line.contains("run ended")));
            let executed = ends.iter().filter(|line| !line.contains("at_ns=0 "));
            assert_eq!(executed.count(), 1, "{ends:?}");
            let result = project.collect(&output);
            let errors = result.exits(PROPERTY_FAILED).errors();
            assert!(errors.is_empty(), "{errors:?}");
            assert!(String::from_utf8_lossy(&result.file("consoles/n1.log")).contains("broken"));
            assert!(!result.file("lan.pcapng").is_empty());
            project
                .invoke(&["reproduce", "out"])
                .prints("fails as recorded");
        }
    }
}
