//! Guest CPU levels: nodes are x86-64-v3 by default, whatever the host is, and compute what real
//! hardware does.

use std::fs;
use std::process::Command;

use chaosrun_test_support::{HostFeature, not_checked};

use crate::program;
use crate::runs::harness::{PASSED, PROPERTY_FAILED, Project};

/// A C program that uses FMA and LZCNT often enough to reach the JIT.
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

/// Returns a project whose node has these keys and runs [`PROGRAM`], built for x86-64-v3 with
/// SanitizerCoverage.
fn node(keys: &str) -> Project {
    let project = Project::new(&format!(
        r#"scenario "sum" schema=1 {{
    kernel "tiny"
    guest "sum" binary="sum"
    node "n1" {{ guest "sum"; memory "64MiB"; {keys} }}
    ready console="the sum is"
    properties {{ no-panic; }}
    run duration="200ms"
}}"#
    ));
    fs::write(project.path("sum.c"), PROGRAM).unwrap();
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
        .current_dir(project.path("."))
        .status();
    assert!(built.unwrap().success());
    project
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn nodes_have_x86_64_v3_whatever_the_host_has_unless_they_say_otherwise() {
    let project = node("");
    project.run(&["--record"]).exits(PASSED);
    let mut again = program::command();
    again
        .args(["reproduce", "--boot", "fresh"])
        .arg(project.path("out"));
    project
        .execute(again.env("CHAOSRUN_HOST_CPU", "v2"))
        .exits(PASSED);
    let hash = |options: &[&str]| project.run(options).report()["run"]["state_hash"].to_string();
    let compiled = hash(&[]);
    assert!(compiled.len() > 32 && compiled == hash(&["--interpret"]));
    node(r#"cpu "v2""#)
        .run(&[])
        .exits(PROPERTY_FAILED)
        .prints("signal 4");
}

const CPP: &str = r#"
#include <algorithm>
#include <cmath>
#include <iostream>
#include <numeric>
#include <random>
int main() {
    std::mt19937_64 random(7);
    std::vector<double> all(20000);
    for (auto &x : all) x = std::fma(double(random() >> 40), 0.3, 1.0);
    std::sort(all.begin(), all.end());
    try { all.at(all.size()); } catch (const std::out_of_range &) { all[0] = 0; }
    std::cout << "result " << std::hexfloat << std::accumulate(all.begin(), all.end(), 0.0) << std::endl;
}
"#;

const RUST: &str = r#"
fn main() {
    let numbers = (1..20_000_u64).map(|n| std::hint::black_box(n).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let mut all: Vec<u64> = numbers.map(|n| n.rotate_left(n.leading_zeros()) >> 20).collect();
    all.sort_unstable();
    let sum = all.iter().fold(0.0, |sum: f64, n| sum.mul_add(0.99, *n as f64));
    println!("result {:x} {}", sum.to_bits(), all.iter().map(|n| n.count_ones()).sum::<u32>());
}
"#;

/// Whether the host can run x86-64-v3 programs to provide the reference result.
pub fn host_is_v3() -> bool {
    use std::arch::is_x86_feature_detected as has;
    let is = has!("avx2") && has!("fma") && has!("bmi2");
    if !is {
        not_checked(HostFeature::Cpu, "this host is not x86-64-v3");
    }
    is
}

/// Asserts that node `a` prints the same `result ...` line as the host command `here`.
fn assert_same_result(project: &Project, here: &mut Command) {
    let here = here.current_dir(project.path(".")).output().unwrap();
    let line = String::from_utf8(here.stdout).unwrap();
    assert!(
        line.starts_with("result "),
        "{}",
        String::from_utf8_lossy(&here.stderr)
    );
    project.run(&[]).exits(PASSED);
    let console = fs::read_to_string(project.path("out/consoles/a.log")).unwrap();
    assert!(console.contains(line.trim()), "{console} {line}");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn cpp_and_rust_programs_for_x86_64_v3_compute_the_same_as_on_the_host() {
    let rustc = "rustc -O -Ctarget-cpu=x86-64-v3 -Ctarget-feature=+crt-static";
    let cxx = format!(
        "{} -O3 -march=x86-64-v3 -static",
        crate::runs::cxx::compiler()
    );
    let programs = [("a.cc", CPP, &*cxx), ("a.rs", RUST, rustc)];
    for (file, source, build) in programs.into_iter().filter(|_| host_is_v3()) {
        let project = Project::new(
            r#"scenario "v3" schema=1 {
    kernel "tiny"
    guest "g" binary="program"
    node "a" { guest "g"; memory "64MiB"; }
    ready console="result " within="2s"
    run duration="10ms"
}"#,
        );
        fs::write(project.path(file), source).unwrap();
        let script = format!("{build} -o program {file} && ./program");
        assert_same_result(&project, Command::new("sh").args(["-c", &script]));
    }
}

/// The matrix holds integers, so its product is exact whichever kernels OpenBLAS selects.
const WHEELS: &str = r#"
import duckdb, numpy, polars, zlib
random = numpy.random.default_rng(7)
matrix = random.integers(0, 1000, (200, 200)).astype(float)
frame = polars.DataFrame({"k": random.integers(0, 50, 40000), "v": (matrix @ matrix).ravel()})
groups = frame.group_by("k").agg(polars.col("v").sum(), polars.col("v").median().alias("m")).sort("k")
rows = duckdb.sql("select i % 7, sum(hash(i) % 1000), max(sqrt(i)) from range(99999) t(i) group by 1")
texts = [numpy.sort(numpy.sqrt(matrix / 7)).tolist(), groups.rows(), sorted(rows.fetchall())]
print("result", *(zlib.crc32(repr(text).encode()) for text in texts))
"#;

#[test]
#[ignore = "downloads 400 MB from PyPI, for the Python 3.11 of Debian 12"]
fn numpy_polars_and_duckdb_compute_the_same_as_on_the_host() {
    let project = Project::new(
        r#"scenario "wheels" schema=1 {
    guest "g" {
        packages "python3" "libstdc++6"
        file "/opt/site" from="site"
        file "/work.py" from="work.py"
        env PYTHONPATH="/opt/site"
        command "python3" "/work.py"
    }
    node "a" { guest "g"; memory "1GiB"; }
    ready console="/result .*$/" within="60s"
    run duration="10ms"
}"#,
    );
    fs::write(project.path("work.py"), WHEELS).unwrap();
    let script = "python3 -m pip install --quiet --target site numpy polars duckdb && \
                  PYTHONPATH=site python3 work.py";
    if host_is_v3() {
        assert_same_result(&project, Command::new("sh").args(["-c", script]));
    }
}
