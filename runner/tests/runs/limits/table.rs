//! A check of every row of the table in docs/LIMITS.md against the product.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::Path;

use super::{MEMORY_CAP, capped};
use crate::runs::harness::{PASSED, Project};

/// A row of the table.
struct Row {
    name: &'static str,
    maximum: u64,
    /// The exit code when the limit is exceeded, if chaosrun refuses such input.
    exit: Option<i32>,
}

fn rows() -> Vec<Row> {
    let lines = include_str!("../../../../docs/LIMITS.md").lines();
    let body = lines.skip_while(|line| !line.starts_with("|---")).skip(1);
    let row = |line: &'static str| {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let (number, unit) = cells[2].split_once(' ').unwrap_or((cells[2], ""));
        let power = ["", "KiB", "MiB", "GiB", "TiB"]
            .iter()
            .position(|known| *known == unit);
        let number: u64 = number.replace(',', "").parse().expect(line);
        let exit = cells[3]
            .strip_prefix("exit ")
            .and_then(|rest| rest.split(';').next());
        Row {
            name: cells[1],
            maximum: number << (10 * power.expect(line)),
            exit: exit.map(|code| code.parse().expect(line)),
        }
    };
    body.take_while(|line| !line.is_empty()).map(row).collect()
}

/// An input that chaosrun refuses when it is too large.
struct Refusal {
    name: &'static str,
    /// Writes the input of a given size, and returns the command line.
    input: fn(&Project, u64) -> Vec<String>,
    /// The smallest valid increment of the size.
    step: u64,
    /// A substring of the expected error.
    error: &'static str,
    /// Whether an input of exactly the maximum size is valid and quick enough to test.
    passes_at_maximum: bool,
}

/// A limit that is tested at its maximum and just beyond it.
const fn exact(
    name: &'static str,
    step: u64,
    error: &'static str,
    input: fn(&Project, u64) -> Vec<String>,
) -> Refusal {
    Refusal {
        name,
        input,
        step,
        error,
        passes_at_maximum: true,
    }
}

/// A limit that is tested only beyond its maximum, because the maximum would take too long or fail
/// for another reason.
const fn beyond(
    name: &'static str,
    error: &'static str,
    input: fn(&Project, u64) -> Vec<String>,
) -> Refusal {
    Refusal {
        passes_at_maximum: false,
        ..exact(name, 1, error, input)
    }
}

const REFUSALS: &[Refusal] = &[
    exact(
        "size of a scenario file",
        1,
        "is larger than",
        |project, bytes| {
            let text = scenario("", "");
            let padding = "x".repeat(bytes as usize - text.len() - "//\n".len());
            check(project, &format!("{text}//{padding}\n"))
        },
    ),
    beyond("size of a lock", "is larger than", |project, bytes| {
        write(project, "test.kdl.lock", &"#".repeat(bytes as usize));
        check(project, &scenario("", ""))
    }),
    beyond("nesting of blocks", "nested more than", |project, depth| {
        check(
            project,
            &(repeated(depth, |_| "a {".into()) + &"}".repeat(depth as usize)),
        )
    }),
    exact(
        "nesting of files by `include`",
        1,
        "too_many_includes",
        |project, depth| {
            for level in 2..depth {
                write(
                    project,
                    &format!("{level}.kdl"),
                    &fragment(&format!("include \"{}.kdl\"", level + 1)),
                );
            }
            write(project, &format!("{depth}.kdl"), &fragment(""));
            check(project, &scenario("", "include \"2.kdl\""))
        },
    ),
    exact(
        "files of a scenario",
        1,
        "too_many_includes",
        |project, files| {
            let includes = repeated(files - 1, |number| {
                write(project, &format!("{number}.kdl"), &fragment(""));
                format!("include \"{number}.kdl\"")
            });
            check(project, &scenario("", &includes))
        },
    ),
    exact(
        "combinations of a `matrix`",
        1,
        "matrix_too_large",
        |project, count| {
            let seeds: Vec<String> = (1..=count).map(|seed| seed.to_string()).collect();
            let matrix = format!("matrix {{ axis \"run.seed\" {}; }}", seeds.join(" "));
            check(project, &scenario("", &matrix))
        },
    ),
    exact("nodes", 1, "too_many_nodes", |project, nodes| {
        let more = format!("node \"m\" replicas={} {{ guest \"g\"; }}", nodes - 1);
        check(project, &scenario("", &more))
    }),
    exact("vCPUs of a node", 1, "`vcpus`", |project, vcpus| {
        check(project, &scenario(&format!("vcpus {vcpus}"), ""))
    }),
    exact(
        "`memory` of a node",
        4096,
        "`memory` must be between",
        |project, bytes| check(project, &scenario(&format!("memory \"{bytes}B\""), "")),
    ),
    exact(
        "disks and networks of a node",
        1,
        "disks and networks",
        |project, count| {
            let disks = repeated(count - 1, |number| {
                format!("disk \"d{number}\" size=\"1MiB\"")
            });
            check(
                project,
                &scenario(&(disks + "network \"lan\""), "network \"lan\""),
            )
        },
    ),
    exact("size of a disk", 512, "the disk size", |project, bytes| {
        check(
            project,
            &scenario(&format!("disk \"d\" size=\"{bytes}B\""), ""),
        )
    }),
    exact(
        "size of a disk with a `filesystem`",
        4096,
        "a disk with ext4",
        |project, bytes| {
            let disk = format!("disk \"d\" size=\"{bytes}B\" filesystem=\"ext4\" mount=\"/d\"");
            check(project, &scenario(&disk, ""))
        },
    ),
    exact(
        "networks without a `subnet`",
        1,
        "no default subnet is left",
        |project, count| {
            let networks = repeated(count, |number| {
                let network = format!("network \"n{number}\"");
                format!("{network}\nnode \"m{number}\" {{ guest \"g\"; {network}; }}")
            });
            check(project, &scenario("", &networks))
        },
    ),
    exact(
        "workloads of a scenario",
        1,
        "more than 16 workloads",
        |project, count| {
            let workloads = repeated(count, |number| {
                format!("workload w{number} generator=set client=etcd")
            });
            check(project, &scenario("", &workloads))
        },
    ),
    exact(
        "`value-size` of a workload",
        1,
        "at most 64 KiB",
        |project, bytes| {
            check(
                project,
                &scenario(
                    "",
                    &format!("workload set client=etcd value-size=\"{bytes}B\""),
                ),
            )
        },
    ),
    exact("`mtu`", 1, "`mtu`", |project, mtu| {
        check(
            project,
            &scenario("network \"lan\"", &format!("network \"lan\" mtu={mtu}")),
        )
    }),
    exact(
        "a duration, in years",
        1,
        "is longer than",
        |project, years| {
            check(
                project,
                &scenario("", &format!("run duration=\"{}h\"", years * 365 * 24)),
            )
        },
    ),
    exact("`seeds` of a scenario", 1, "`seeds`", |project, seeds| {
        check(project, &scenario("", &format!("run seeds=\"1..{seeds}\"")))
    }),
    beyond("`--seeds`", "seeds", |project, seeds| {
        with_scenario(project, "run", ["--seeds", &format!("1..{seeds}")])
    }),
    beyond(
        "`check-determinism --runs`",
        "is not in",
        |project, runs| with_scenario(project, "check-determinism", ["--runs", &runs.to_string()]),
    ),
    beyond("`explore --branches`", "is not in", |project, branches| {
        with_scenario(project, "explore", ["--branches", &branches.to_string()])
    }),
    exact(
        "length of a filter expression",
        1,
        "too_long",
        |project, bytes| {
            with_scenario(
                project,
                "list",
                ["-E", &format!("all(){}", " ".repeat(bytes as usize - 5))],
            )
        },
    ),
    exact(
        "nesting of a filter expression",
        1,
        "too_deep",
        |project, depth| {
            let (open, close) = ("(".repeat(depth as usize), ")".repeat(depth as usize));
            with_scenario(project, "list", ["-E", &format!("{open}all(){close}")])
        },
    ),
    beyond(
        "the initrd of `boot`",
        "is larger than",
        |project, bytes| with_sparse_file(project, bytes, &["boot", "debian", "large"]),
    ),
    beyond("size of a recording", "larger than", |project, bytes| {
        with_sparse_file(project, bytes, &["reproduce", "large"])
    }),
    beyond("size of a snapshot", "larger than", |project, bytes| {
        with_sparse_file(project, bytes, &["run", "--snapshot", "large"])
    }),
];

/// The rows that no input in `REFUSALS` provokes, each with the file and name of its constant.
const CONSTANTS: &[(&str, &str, &str)] = &[
    (
        "earlier kernels tried for a file of 678e370",
        "artifact/src/debian/exact.rs",
        "EARLIER_MAX",
    ),
    (
        "`setting` blocks",
        "language/src/scenario/settings.rs",
        "MAX_SETTINGS",
    ),
    (
        "values of a setting",
        "language/src/scenario/settings.rs",
        "MAX_VALUES",
    ),
    (
        "size of the files that `crash-test` copies from the host",
        "src/crash_test/root.rs",
        "MAX_BYTES",
    ),
    (
        "number of those files",
        "src/crash_test/root.rs",
        "MAX_FILES",
    ),
    (
        "disk for the output of its `--run`",
        "language/src/plan/lower/workload/store.rs",
        "DRIVER_DISK_BYTES",
    ),
    (
        "files that a crash test compares with its traced operations",
        "src/debug/session/untraced.rs",
        "MAX_FILES",
    ),
    (
        "files in a script of `triage`",
        "src/debug/session/store_driver.rs",
        "MAX_BYTES",
    ),
    (
        "contexts of call sites in a crash test",
        "simulator/src/run/call_sites.rs",
        "MAX_SITES",
    ),
    (
        "a console line that patterns see whole",
        "checkers/src/property/lines.rs",
        "MAX_JOINED_BYTES",
    ),
    (
        "details of an SDK message, or a value in a history",
        "../sdk/protocol/src/message.rs",
        "MAX_JSON",
    ),
    (
        "Maelstrom messages held for an unreachable node",
        "../guests/tools/src/maelstrom/relay.rs",
        "MAX_HELD_BYTES",
    ),
    (
        "a program or file that a scenario adds",
        "artifact/src/node_image/content.rs",
        "SIZE_LIMIT",
    ),
    (
        "a path in a layer of a container image",
        "artifact/src/container/layers.rs",
        "RAW_PATH_MAX",
    ),
    (
        "initial RAM disk of a node",
        "artifact/src/initrd/mod.rs",
        "SIZE_LIMIT",
    ),
    (
        "root file system of a node",
        "artifact/src/initrd/mod.rs",
        "DISK_LIMIT",
    ),
    (
        "files in a directory that a scenario adds",
        "artifact/src/tree.rs",
        "MAX_TREE_FILES",
    ),
    (
        "unpacked kernel",
        "../vmm/src/machine/boot/unpack.rs",
        "UNPACKED_MAX",
    ),
    (
        "threads of a sweep",
        "simulator/src/executor/pool.rs",
        "MAX_THREADS",
    ),
    (
        "faults in a run",
        "simulator/src/run/simulation.rs",
        "MAX_FAULTS",
    ),
    (
        "SDK messages of a node, in one burst",
        "simulator/src/run/monitor/rate_limit.rs",
        "BURST_BYTES",
    ),
    (
        "SDK messages of a node, per virtual second",
        "simulator/src/run/monitor/rate_limit.rs",
        "BYTES_PER_SECOND",
    ),
    (
        "distinct assertions",
        "checkers/src/property/assertions.rs",
        "MAX_ASSERTIONS",
    ),
    (
        "operations in a history",
        "checkers/src/property/history.rs",
        "MAX_OPERATIONS",
    ),
    (
        "size of a history",
        "checkers/src/property/history.rs",
        "MAX_BYTES",
    ),
    (
        "steps to order the operations on one key",
        "checkers/src/property/linearizable/mod.rs",
        "MAX_STEPS",
    ),
    (
        "a number in an EDN history",
        "checkers/src/property/history_file/edn.rs",
        "MAX_NUMBER_BYTES",
    ),
    (
        "histories, or kinds of operation in one, that a verdict counts",
        "outcome/src/outcome/exercise.rs",
        "MAX_NAMES",
    ),
    (
        "size of a history file",
        "checkers/src/property/history_file/mod.rs",
        "MAX_FILE_BYTES",
    ),
    (
        "dependencies on writes of unknown order, beyond 8 per step",
        "checkers/src/property/transactions/anomalies.rs",
        "MAX_TAIL_EDGES",
    ),
    (
        "cases of a uniqueness property",
        "checkers/src/property/unique.rs",
        "MAX_GROUPS",
    ),
    (
        "guest events in a run's reports",
        "simulator/src/run/logs/recorder.rs",
        "MAX_EVENTS",
    ),
    (
        "size of those events",
        "simulator/src/run/logs/recorder.rs",
        "MAX_BYTES",
    ),
    (
        "a console line in the events",
        "simulator/src/run/logs/console.rs",
        "MAX_RECORDED_BYTES",
    ),
    (
        "captured traffic of a network",
        "simulator/src/run/logs/captures.rs",
        "MAX_CAPTURE_BYTES",
    ),
    (
        "bytes in flight on a link, each way",
        "../vmm/src/world/fabric/shape.rs",
        "IN_FLIGHT_MAX_BYTES",
    ),
    (
        "files collected from a node",
        "../guests/init/src/collect.rs",
        "BYTES_MAX",
    ),
    (
        "guest output up to a snapshot",
        "simulator/src/run/snapshot/event_log.rs",
        "MAX_BATCH_BYTES",
    ),
    (
        "faults, traps and timers that a recording stores",
        "faults/src/log.rs",
        "MAX_LOGGED_REQUESTS",
    ),
    (
        "what a recording embeds",
        "src/recording/payload.rs",
        "MAX_BLOB_BYTES",
    ),
    (
        "state hashes that name every differing part",
        "simulator/src/run/hash_chain.rs",
        "DETAILED_LINKS",
    ),
];

/// Returns a one-node scenario, with extra keys for the node and for the top level.
fn scenario(node: &str, top: &str) -> String {
    format!(
        "scenario \"test\" schema=1 {{\nguest \"g\" binary=\"/bin/true\"\n\
         node \"n\" {{\nguest \"g\"\n{node}\n}}\n{top}\n}}\n"
    )
}

/// Returns a scenario fragment for `include`.
fn fragment(body: &str) -> String {
    format!("scenario \"part\" schema=1 {{\n{body}\n}}\n")
}

fn repeated(count: u64, line: impl Fn(u64) -> String) -> String {
    (0..count).map(|number| line(number) + "\n").collect()
}

fn write(project: &Project, name: &str, text: &str) {
    fs::write(project.path(name), text).expect("write the file");
}

fn check(project: &Project, text: &str) -> Vec<String> {
    write(project, "test.kdl", text);
    vec!["check".into(), "test.kdl".into()]
}

fn with_scenario(project: &Project, subcommand: &str, [option, value]: [&str; 2]) -> Vec<String> {
    write(project, "test.kdl", &scenario("", ""));
    [subcommand, "test.kdl", option, value]
        .map(str::to_owned)
        .into()
}

fn with_sparse_file(project: &Project, bytes: u64, args: &[&str]) -> Vec<String> {
    let file = File::create(project.path("large")).expect("create the file");
    file.set_len(bytes).expect("create a sparse file");
    args.iter().map(|arg| (*arg).to_owned()).collect()
}

/// Reads the value of a constant from source. It must be a number, a product or a shift.
fn constant(file: &str, name: &str) -> u64 {
    let source = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(file)).expect(file);
    let (_, rest) = source.split_once(&format!("const {name}:")).expect(name);
    let value = rest.split(['=', ';']).nth(1).expect(name).replace('_', "");
    let number = |word: &str| word.parse::<u64>().expect(name);
    match value.split_whitespace().collect::<Vec<_>>()[..] {
        [only] => number(only),
        [left, "*", right] => number(left) * number(right),
        [left, "<<", right] => number(left) << number(right),
        _ => panic!("cannot evaluate {name} in {file}"),
    }
}

/// The rows for input that chaosrun refuses.
fn refused_rows() -> Vec<Row> {
    let mut rows = rows();
    rows.retain(|row| row.exit.is_some() && !has_constant(row));
    rows
}

fn has_constant(row: &Row) -> bool {
    CONSTANTS.iter().any(|(name, ..)| *name == row.name)
}

#[test]
fn every_documented_refusal_has_an_input_that_provokes_it() {
    assert_eq!(
        Vec::from_iter(refused_rows().iter().map(|row| row.name)),
        Vec::from_iter(REFUSALS.iter().map(|refusal| refusal.name))
    );
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn oversized_input_is_refused_just_beyond_its_maximum() {
    let mut wrong = Vec::new();
    for (row, refusal) in refused_rows().iter().zip(REFUSALS) {
        let mut expect = |size, code, error: &str| {
            let project = Project::new("");
            let result = capped(&project, MEMORY_CAP, &(refusal.input)(&project, size));
            if result.code != code || !result.stderr.contains(error) {
                wrong.push(format!(
                    "{} at {size}: {:?}\n{:.600}",
                    row.name, result.code, result.stderr
                ));
            }
        };
        expect(row.maximum + refusal.step, row.exit, refusal.error);
        if refusal.passes_at_maximum {
            expect(row.maximum, PASSED, "");
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_other_limit_is_documented_with_the_value_of_its_constant() {
    let rows = rows()
        .into_iter()
        .filter(|row| row.exit.is_none() || has_constant(row));
    let documented: BTreeSet<_> = rows.map(|row| (row.name, row.maximum)).collect();
    let value = |&(row, file, name)| (row, constant(file, name));
    let actual: BTreeSet<_> = CONSTANTS.iter().map(value).collect();
    let wrong: Vec<_> = documented.symmetric_difference(&actual).collect();
    assert!(wrong.is_empty(), "the table and the code differ: {wrong:?}");
}
