//! Every row of the table of limits is checked here, with the number that the table gives.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::Path;

use super::{MEMORY_CAP, capped};
use crate::program::{PASSED, Place};

/// A row of the table.
struct Row {
    name: &'static str,
    maximum: u64,
    /// The exit code of its refusal, if it has one.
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
    input: fn(&Place, u64) -> Vec<String>,
    /// The smallest increase of the size.
    step: u64,
    /// A part of the error.
    error: &'static str,
    /// Whether the input at the maximum is valid and quick, so that it has to pass.
    passes_at_maximum: bool,
}

/// A limit whose maximum is accepted.
const fn exact(
    name: &'static str,
    step: u64,
    error: &'static str,
    input: fn(&Place, u64) -> Vec<String>,
) -> Refusal {
    Refusal {
        name,
        input,
        step,
        error,
        passes_at_maximum: true,
    }
}

/// A limit whose maximum would take too long, or fails for another reason.
const fn beyond(
    name: &'static str,
    error: &'static str,
    input: fn(&Place, u64) -> Vec<String>,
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
        |place, bytes| {
            let text = scenario("", "");
            let padding = "x".repeat(bytes as usize - text.len() - "//\n".len());
            check(place, &format!("{text}//{padding}\n"))
        },
    ),
    beyond("nesting of blocks", "nested more than", |place, depth| {
        check(
            place,
            &(repeated(depth, |_| "a {".into()) + &"}".repeat(depth as usize)),
        )
    }),
    exact(
        "nesting of files by `include`",
        1,
        "too_many_includes",
        |place, depth| {
            for level in 2..depth {
                write(
                    place,
                    &format!("{level}.kdl"),
                    &fragment(&format!("include \"{}.kdl\"", level + 1)),
                );
            }
            write(place, &format!("{depth}.kdl"), &fragment(""));
            check(place, &scenario("", "include \"2.kdl\""))
        },
    ),
    exact(
        "files of a scenario",
        1,
        "too_many_includes",
        |place, files| {
            let includes = repeated(files - 1, |number| {
                write(place, &format!("{number}.kdl"), &fragment(""));
                format!("include \"{number}.kdl\"")
            });
            check(place, &scenario("", &includes))
        },
    ),
    exact(
        "combinations of a `matrix`",
        1,
        "matrix_too_large",
        |place, count| {
            let seeds: Vec<String> = (1..=count).map(|seed| seed.to_string()).collect();
            let matrix = format!("matrix {{ axis \"run.seed\" {}; }}", seeds.join(" "));
            check(place, &scenario("", &matrix))
        },
    ),
    exact("nodes", 1, "too_many_nodes", |place, nodes| {
        let more = format!("node \"m\" replicas={} {{ guest \"g\"; }}", nodes - 1);
        check(place, &scenario("", &more))
    }),
    exact("vCPUs of a node", 1, "`vcpus`", |place, vcpus| {
        check(place, &scenario(&format!("vcpus {vcpus}"), ""))
    }),
    exact(
        "`memory` of a node",
        4096,
        "`memory` must be between",
        |place, bytes| check(place, &scenario(&format!("memory \"{bytes}B\""), "")),
    ),
    exact(
        "disks and networks of a node",
        1,
        "disks and networks",
        |place, count| {
            let disks = repeated(count - 1, |number| {
                format!("disk \"d{number}\" size=\"1MiB\"")
            });
            check(
                place,
                &scenario(&(disks + "network \"lan\""), "network \"lan\""),
            )
        },
    ),
    exact("size of a disk", 512, "a disk has", |place, bytes| {
        check(
            place,
            &scenario(&format!("disk \"d\" size=\"{bytes}B\""), ""),
        )
    }),
    exact(
        "size of a disk with a `filesystem`",
        4096,
        "a disk with ext4",
        |place, bytes| {
            let disk = format!("disk \"d\" size=\"{bytes}B\" filesystem=\"ext4\" mount=\"/d\"");
            check(place, &scenario(&disk, ""))
        },
    ),
    exact(
        "networks without a `subnet`",
        1,
        "no address left",
        |place, count| {
            let networks = repeated(count, |number| {
                let network = format!("network \"n{number}\"");
                format!("{network}\nnode \"m{number}\" {{ guest \"g\"; {network}; }}")
            });
            check(place, &scenario("", &networks))
        },
    ),
    exact("`mtu`", 1, "`mtu`", |place, mtu| {
        check(
            place,
            &scenario("network \"lan\"", &format!("network \"lan\" mtu={mtu}")),
        )
    }),
    exact(
        "a duration, in years",
        1,
        "is longer than",
        |place, years| {
            check(
                place,
                &scenario("", &format!("run duration=\"{}h\"", years * 365 * 24)),
            )
        },
    ),
    exact("`seeds` of a scenario", 1, "`seeds`", |place, seeds| {
        check(place, &scenario("", &format!("run seeds=\"1..{seeds}\"")))
    }),
    beyond("`--seeds`", "seeds", |place, seeds| {
        with_scenario(place, "run", ["--seeds", &format!("1..{seeds}")])
    }),
    beyond("`verify --runs`", "is not in", |place, runs| {
        with_scenario(place, "verify", ["--runs", &runs.to_string()])
    }),
    beyond("`explore --branches`", "is not in", |place, branches| {
        with_scenario(place, "explore", ["--branches", &branches.to_string()])
    }),
    exact(
        "length of a filter expression",
        1,
        "too_long",
        |place, bytes| {
            with_scenario(
                place,
                "list",
                ["-E", &format!("all(){}", " ".repeat(bytes as usize - 5))],
            )
        },
    ),
    exact(
        "nesting of a filter expression",
        1,
        "too_deep",
        |place, depth| {
            let (open, close) = ("(".repeat(depth as usize), ")".repeat(depth as usize));
            with_scenario(place, "list", ["-E", &format!("{open}all(){close}")])
        },
    ),
    beyond("the initrd of `boot`", "has more than", |place, bytes| {
        with_sparse_file(place, bytes, &["boot", "tiny", "large"])
    }),
    beyond("size of a recording", "larger than", |place, bytes| {
        with_sparse_file(place, bytes, &["reproduce", "large"])
    }),
    beyond("size of a snapshot", "larger than", |place, bytes| {
        with_sparse_file(place, bytes, &["run", "--from", "large"])
    }),
];

/// The other rows, each with the file and the name of its constant. Their effects are tested with that code.
const CONSTANTS: &[(&str, &str, &str)] = &[
    (
        "a console line that patterns see whole",
        "judge/src/property/lines.rs",
        "MAX_JOINED_BYTES",
    ),
    (
        "details of an SDK message, or a value in a history",
        "../sdk/protocol/src/message.rs",
        "MAX_JSON",
    ),
    (
        "Maelstrom messages held for an unreachable node",
        "../guests/init/src/maelstrom/relay.rs",
        "MAX_HELD_BYTES",
    ),
    (
        "a program or file that a scenario adds",
        "src/artifact/node_image/content.rs",
        "SIZE_LIMIT",
    ),
    (
        "initial RAM disk of a node",
        "src/artifact/initrd/mod.rs",
        "SIZE_LIMIT",
    ),
    (
        "root file system of a node",
        "src/artifact/initrd/mod.rs",
        "DISK_LIMIT",
    ),
    (
        "files in a folder that a scenario adds",
        "src/artifact/tree.rs",
        "MAX_TREE_FILES",
    ),
    (
        "unpacked kernel",
        "../vmm/src/machine/boot/unpack.rs",
        "UNPACKED_MAX",
    ),
    ("threads of a sweep", "src/run/batch.rs", "MAX_THREADS"),
    ("faults in a run", "src/run/simulation.rs", "MAX_FAULTS"),
    (
        "SDK messages of a node, in one burst",
        "src/run/rate_limit.rs",
        "BURST",
    ),
    (
        "SDK messages of a node, per virtual second",
        "src/run/rate_limit.rs",
        "PER_SECOND",
    ),
    (
        "distinct assertions",
        "judge/src/property/assertions.rs",
        "MAX_ASSERTIONS",
    ),
    (
        "operations in a history",
        "judge/src/property/history.rs",
        "MAX_OPERATIONS",
    ),
    (
        "size of a history",
        "judge/src/property/history.rs",
        "MAX_BYTES",
    ),
    (
        "steps to order the operations on one key",
        "judge/src/property/linearizable/mod.rs",
        "MAX_STEPS",
    ),
    (
        "dependencies on appends that were never read",
        "judge/src/property/append_list/anomalies.rs",
        "MAX_TAIL_EDGES",
    ),
    (
        "cases of a uniqueness property",
        "judge/src/property/unique.rs",
        "MAX_CASES",
    ),
    (
        "guest events in a run's reports",
        "src/run/recorder.rs",
        "MAX_EVENTS",
    ),
    ("size of those events", "src/run/recorder.rs", "MAX_BYTES"),
    (
        "a console line in the events",
        "src/run/console.rs",
        "MAX_RECORDED",
    ),
    (
        "captured traffic of a network",
        "src/run/captures.rs",
        "CAPTURE_MAX",
    ),
    (
        "bytes in flight on a link, each way",
        "../vmm/src/world/fabric/shape.rs",
        "TRAVELLING_MAX_BYTES",
    ),
    (
        "files collected from a node",
        "../guests/init/src/gather.rs",
        "MOST",
    ),
    (
        "guest output up to a snapshot",
        "src/run/stored.rs",
        "SHOWN_MAX",
    ),
    (
        "what a recording embeds",
        "src/recording/payload.rs",
        "BYTES_MAX",
    ),
    (
        "state hashes that name every differing part",
        "src/run/compare.rs",
        "DETAILED_LINKS",
    ),
];

/// A scenario of one node, with more settings of the node and of the scenario.
fn scenario(node: &str, top: &str) -> String {
    format!(
        "scenario \"test\" schema=1 {{\nguest \"g\" binary=\"/bin/true\"\n\
         node \"n\" {{\nguest \"g\"\n{node}\n}}\n{top}\n}}\n"
    )
}

/// A file to include.
fn fragment(body: &str) -> String {
    format!("scenario \"part\" schema=1 {{\n{body}\n}}\n")
}

fn repeated(count: u64, line: impl Fn(u64) -> String) -> String {
    (0..count).map(|number| line(number) + "\n").collect()
}

fn write(place: &Place, name: &str, text: &str) {
    fs::write(place.path(name), text).expect("the file can be written");
}

fn check(place: &Place, text: &str) -> Vec<String> {
    write(place, "test.kdl", text);
    vec!["check".into(), "test.kdl".into()]
}

fn with_scenario(place: &Place, subcommand: &str, [option, value]: [&str; 2]) -> Vec<String> {
    write(place, "test.kdl", &scenario("", ""));
    [subcommand, "test.kdl", option, value]
        .map(str::to_owned)
        .into()
}

fn with_sparse_file(place: &Place, bytes: u64, args: &[&str]) -> Vec<String> {
    let file = File::create(place.path("large")).expect("the file can be made");
    file.set_len(bytes).expect("the file can have a hole");
    args.iter().map(|arg| (*arg).to_owned()).collect()
}

/// The value of a constant that is written as a number, a product or a shift.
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

#[test]
fn every_limit_with_an_exit_code_is_refused_just_beyond_its_maximum() {
    let rows: Vec<Row> = rows()
        .into_iter()
        .filter(|row| row.exit.is_some())
        .collect();
    let documented: Vec<&str> = rows.iter().map(|row| row.name).collect();
    assert_eq!(
        documented,
        Vec::from_iter(REFUSALS.iter().map(|refusal| refusal.name))
    );
    let mut wrong = Vec::new();
    for (row, refusal) in rows.iter().zip(REFUSALS) {
        let mut expect = |size, code, error: &str| {
            let place = Place::new("");
            let ran = capped(&place, MEMORY_CAP, &(refusal.input)(&place, size));
            if ran.code != code || !ran.stderr.contains(error) {
                wrong.push(format!(
                    "{} at {size}: {:?}\n{:.600}",
                    row.name, ran.code, ran.stderr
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
    let rows = rows().into_iter().filter(|row| row.exit.is_none());
    let documented: BTreeSet<_> = rows.map(|row| (row.name, row.maximum)).collect();
    let value = |&(row, file, name)| (row, constant(file, name));
    let actual: BTreeSet<_> = CONSTANTS.iter().map(value).collect();
    let wrong: Vec<_> = documented.symmetric_difference(&actual).collect();
    assert!(wrong.is_empty(), "the table and the code differ: {wrong:?}");
}
