//! Which processors nodes have.

use std::fs;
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
    fs::write(place.path("sum.c"), PROGRAM).unwrap();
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
    let hash = |options: &[&str]| place.run(options).report()["run"]["state_hash"].to_string();
    let compiled = hash(&[]);
    assert!(compiled.len() > 32 && compiled == hash(&["--interpret"]));
    node(r#"cpu "v2""#)
        .run(&[])
        .exits(PROPERTY_FAILED)
        .says("signal 4");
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

/// Whether the host can tell what programs for x86-64-v3 compute.
pub fn host_is_v3() -> bool {
    use std::arch::is_x86_feature_detected as has;
    let is = has!("avx2") && has!("fma") && has!("bmi2");
    if !is {
        println!("NOT CHECKED: this host is no x86-64-v3");
    }
    is
}

/// Holds the line `result ...` that the node `a` of a place shows against that of a command of the host.
fn computes_as(place: &Place, here: &mut Command) {
    let here = here.current_dir(place.path(".")).output().unwrap();
    let line = String::from_utf8(here.stdout).unwrap();
    assert!(
        line.starts_with("result "),
        "{}",
        String::from_utf8_lossy(&here.stderr)
    );
    place.run(&[]).exits(PASSED);
    let console = fs::read_to_string(place.path("out/consoles/a.log")).unwrap();
    assert!(console.contains(line.trim()), "{console} {line}");
}

#[test]
fn programs_of_cpp_and_rust_for_x86_64_v3_compute_what_they_compute_here() {
    let rustc = "rustc -O -Ctarget-cpu=x86-64-v3 -Ctarget-feature=+crt-static";
    let cxx = format!("{} -O3 -march=x86-64-v3 -static", crate::cxx::compiler());
    let programs = [("a.cc", CPP, &*cxx), ("a.rs", RUST, rustc)];
    for (file, source, build) in programs.into_iter().filter(|_| host_is_v3()) {
        let place = Place::new(
            r#"scenario "v3" schema=1 {
    kernel "tiny"
    guest "g" binary="program"
    node "a" { guest "g"; memory "64MiB"; }
    ready console="result " within="2s"
    run duration="10ms"
}"#,
        );
        fs::write(place.path(file), source).unwrap();
        let script = format!("{build} -o program {file} && ./program");
        computes_as(&place, Command::new("sh").args(["-c", &script]));
    }
}

/// Products of whole numbers are exact, whichever kernels OpenBLAS chooses.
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
#[ignore = "fetches 400 MB from Python's package index, for the Python 3.11 of Debian 12"]
fn numpy_polars_and_duckdb_compute_what_they_compute_here() {
    let place = Place::new(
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
    fs::write(place.path("work.py"), WHEELS).unwrap();
    let script = "python3 -m pip install --quiet --target site numpy polars duckdb && \
                  PYTHONPATH=site python3 work.py";
    if host_is_v3() {
        computes_as(&place, Command::new("sh").args(["-c", script]));
    }
}
