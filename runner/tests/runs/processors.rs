//! Which processors nodes have.

use std::process::Command;

use crate::program::{PASSED, PROPERTY_FAILED, Place};

/// Multiplies and adds, often enough to be compiled.
const PROGRAM: &str = r#"
#include <stdio.h>
#include <unistd.h>
int main(void) {
    double sum = 0;
    for (int i = 1; i < 5000; i++) sum = __builtin_fma(sum, 0.3, __builtin_clz(i));
    printf("the sum is %a\n", sum);
    fflush(stdout);
    pause();
}
"#;

/// A node with these keys and that program, built for x86-64-v3 and with SanitizerCoverage.
fn node(keys: &str) -> Place {
    let place = Place::new(&format!(
        r#"scenario "sum" schema=1 {{
    kernel "tiny"
    guest "sum" binary="sum"
    node "n1" {{ guest "sum"; memory "64MiB"; {keys} }}
    ready console="the sum is"
    properties {{ no-panic; }}
    run duration="200ms"
}}"#
    ));
    std::fs::write(place.path("sum.c"), PROGRAM).unwrap();
    let built = Command::new("cc")
        .args([
            "-O2",
            "-static",
            "-march=x86-64-v3",
            "-fsanitize-coverage=trace-pc",
        ])
        .args([
            "-o",
            "sum",
            "sum.c",
            concat!(env!("CARGO_MANIFEST_DIR"), "/../sdk/sancov.s"),
        ])
        .current_dir(place.path("."))
        .status();
    assert!(built.unwrap().success());
    place
}

#[test]
fn nodes_have_x86_64_v3_whatever_the_host_has_unless_they_say_otherwise() {
    let place = node("");
    place.run(&["--record"]).exits(PASSED);
    let mut again = Command::new(env!("CARGO_BIN_EXE_chaosrun"));
    again
        .args(["reproduce", "--boot", "fresh"])
        .arg(place.path("out"));
    place
        .ran(again.env("CHAOSRUN_HOST_CPU", "v2"))
        .exits(PASSED);
    node(r#"cpu "v2""#)
        .run(&[])
        .exits(PROPERTY_FAILED)
        .says("signal 4");
}
