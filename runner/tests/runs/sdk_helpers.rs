//! The single-file SDKs for Python and C, inside a guest and on the host.

use std::fs;
use std::process::Command;

use chaosrun_testkit::packages::run as output_of;

use crate::program;
use crate::runs::harness::{PASSED, PROPERTY_FAILED, Project};

/// Each program writes 300, and then claims to read its argument.
const PYTHON: &str = r#"
import chaosrun, sys
seen = int(sys.argv[1])
chaosrun.setup_complete()
chaosrun.send_event("drawn", chaosrun.random.randrange(10**9))
for key in "é", None:
    chaosrun.Operation("h", 1, "write", key, 300).ok()
    with chaosrun.Operation("h", 1, "read", key) as read:
        read.ok(seen)
for value in -200, -1, seen:
    chaosrun.publish("value", value)
chaosrun.always(seen == 300, "as written", {"seen": float("nan")})
chaosrun.sometimes(True, "reached")
"#;

const C: &str = r#"
#include <stdio.h>
#include "chaosrun_lite.h"
int main(int count, char **words) {
    const char *seen = words[count - 1], *keys[] = {"é", NULL};
    char drawn[24];
    chaosrun_setup_complete(NULL);
    sprintf(drawn, "%d", (int)chaosrun_random_below(1000000000));
    chaosrun_send_event("drawn", drawn);
    for (int i = 0; i < 2; i++) {
        chaosrun_history("h", 1, CHAOSRUN_INVOKE, "write", keys[i], "300");
        chaosrun_history("h", 1, CHAOSRUN_OK, "write", keys[i], NULL);
        chaosrun_history("h", 1, CHAOSRUN_INVOKE, "read", keys[i], NULL);
        chaosrun_history("h", 1, CHAOSRUN_OK, "read", keys[i], seen);
    }
    chaosrun_publish_int("value", -200);
    chaosrun_publish_int("value", -1);
    chaosrun_publish_int("value", atoi(seen));
    CHAOSRUN_ALWAYS(atoi(seen) == 300, "as written", seen);
    CHAOSRUN_SOMETIMES(count, "reached", NULL);
}
"#;

/// A project with `source` as `program`, and the output of `chaosrun sdk` as `helper`.
fn project(language: &str, helper: &str, program: &str, source: &str) -> Project {
    let project = Project::new("");
    let printed = output_of(program::command().args(["sdk", language]));
    fs::write(project.path(helper), printed + "\n").unwrap();
    fs::write(project.path(program), source).unwrap();
    project
}

fn assert_reports_to_the_host(project: &Project, guest: &str) {
    let drawn = |seen, seed, code, verdict| {
        let scenario = format!(
            r#"scenario test schema=1 {{
    guest app {{ {guest}; args "{seen}" }}
    node n1 {{ guest app }}
    properties {{ assertions; monotonic value; history h model=register }}
    run duration="1s" stop-on-failure=#false
}}"#
        );
        fs::write(project.path("test.kdl"), scenario).unwrap();
        let result = project.run(&["--seed", seed]);
        result.exits(code).has_verdict("reached", "pass");
        for property in ["as written", "monotonic", "history"] {
            result.has_verdict(property, verdict);
        }
        result.events("n1", "drawn").remove(0).1
    };
    let first = drawn(300, "1", PASSED, "pass");
    assert_eq!(first, drawn(-2, "1", PROPERTY_FAILED, "fail"));
    assert_ne!(first, drawn(300, "2", PASSED, "pass"));
}

#[test]
#[ignore = "merge: takes seconds"]
fn python_imports_the_helper_on_a_node_and_on_the_host() {
    let project = project("python", "chaosrun.py", "main.py", PYTHON);
    output_of(
        Command::new("python3")
            .arg(project.path("main.py"))
            .arg("1"),
    );
    let guest = r#"packages python3; file "/main.py" from="main.py"; command python3 "/main.py""#;
    assert_reports_to_the_host(&project, guest);
}

#[test]
fn the_header_works_in_c_and_cxx() {
    let project = project("c", "chaosrun_lite.h", "main.c", C);
    let cxx = format!("{} -x c++ -c", chaosrun_testkit::cxx::compiler());
    for compiler in [&cxx, "cc -std=c99 -static"] {
        let line = format!("{compiler} -O2 -Wall -Wextra -pedantic -Werror -o main main.c");
        output_of(
            Command::new("sh")
                .args(["-c", &line])
                .current_dir(project.path("")),
        );
    }
    output_of(Command::new(project.path("main")).arg("1"));
    assert_reports_to_the_host(&project, "binary main");
}
