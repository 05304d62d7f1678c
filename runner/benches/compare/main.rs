//! What the exact engine costs, kind of work by kind of work, next to QEMU and to the processor itself:
//! `cargo bench -p chaosrun --bench compare [-- WORK... WAY...]`. It prints the table of docs/SPEED.md.
//!
//! All run the same programs, and the machines the same kernel. A time is that between two lines on the
//! console, so that no boot is in it; the median of several, taken in turn.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use chaosrun_vmm::CpuModel;
use chaosrun_vmm::engine::EngineOptions;
use chaosrun_vmm::machine::{Machine, MachineConfig, Stop};

#[path = "../../tests/machines/guest.rs"]
#[allow(dead_code, reason = "shared with the tests")]
mod guest;
#[path = "../../tests/machines/packages.rs"]
#[allow(dead_code, reason = "shared with the tests")]
mod packages;
mod programs;

/// How often everything is measured.
const RUNS: usize = 3;

/// Names of works, and their commands in a folder that has `work` and `busybox`.
const WORKS: [(&str, &str); 13] = [
    ("integer loop", "./work loop"),
    ("pointer chase over 8 MiB", "./work chase"),
    ("matrix product, doubles", "./work matrix"),
    ("a million system calls", "./work syscalls"),
    ("pipe between two processes", "./work pipes"),
    ("page faults", "./work faults"),
    ("fork, exit, wait", "./work forks"),
    ("qsort with callbacks", "./work sort"),
    ("short strings", "./work strings"),
    (
        "SHA-256 of 16 MiB",
        "./busybox head -c 16777216 /dev/zero | ./busybox sha256sum",
    ),
    (
        "gzip of 4 MiB",
        "./busybox cat busybox busybox | ./busybox gzip -c",
    ),
    (
        "awk over 100,000 lines",
        "./busybox seq 100000 | ./busybox awk '{ n[$1 % 100] += $1 % 7 } END { print n[3] }'",
    ),
    (
        "200 programs of a shell",
        "for i in $(./busybox seq 200); do ./busybox true $i; done",
    ),
];

/// A word that has everything done by an x86-64-v3 processor, with a program that makes use of it.
const V3: &str = "v3";

/// A word that has the works of large programs done instead.
const PROGRAMS: &str = "programs";

/// The memory of machines in MiB.
const MEMORY: u64 = 1536;

/// What is measured. `TCG` is QEMU without its deterministic mode.
const WAYS: [&str; 5] = ["chaosrun", "interpreted", "QEMU", "native", "TCG"];

/// What the kernel does against flaws of processors depends on their model, and is left out in all machines.
const CMDLINE: &str = "console=ttyS0 panic=-1 quiet mitigations=off";

/// Where the folder is in a guest.
const FOLDER: &str = "works";

/// A name and a command.
type Work = (&'static str, &'static str);
/// Wall times by works.
type Times = BTreeMap<&'static str, Duration>;

fn main() {
    // Cargo passes `--bench`.
    let words: Vec<String> = std::env::args()
        .skip(1)
        .filter(|word| !word.starts_with('-'))
        .collect();
    let v3 = words.iter().any(|word| word == V3);
    let large = words.iter().any(|word| word == PROGRAMS);
    let words = words
        .into_iter()
        .filter(|word| word != V3 && word != PROGRAMS);
    let (ways, wanted): (Vec<String>, Vec<String>) =
        words.partition(|word| WAYS.contains(&word.as_str()));
    let is_wanted = |name: &str| wanted.is_empty() || wanted.iter().any(|word| name.contains(word));
    let works: Vec<Work> = if large { &programs::WORKS[..] } else { &WORKS }
        .iter()
        .copied()
        .filter(|(name, _)| is_wanted(name))
        .collect();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let folder = folder.path();
    let inner = folder.join(FOLDER);
    std::fs::create_dir(&inner).expect("a temporary folder");
    build(&inner, v3);
    if large {
        programs::build(&inner);
    }
    let (kernel, initrd) = (guest::kernel("debian"), initrd(folder, &works));
    for (name, content) in [("kernel", &kernel), ("initrd", &initrd)] {
        std::fs::write(folder.join(name), content).expect("a temporary file");
    }
    let ours = |compile_after| ours(&kernel, &initrd, (compile_after, v3), &works);
    let measure = |way: usize| match way {
        0 => Some(ours(EngineOptions::default().compile_after)),
        1 => Some(ours(0)),
        2 => qemu(folder, v3, &["-icount", "shift=0,sleep=off"], &works),
        3 => Some(native(&inner, large, &works)),
        _ => qemu(folder, v3, &[], &works),
    };
    let mut all: [Vec<Times>; 5] = Default::default();
    for _ in 0..RUNS {
        for (way, times) in all.iter_mut().enumerate() {
            if ways.is_empty() || ways.iter().any(|name| name == WAYS[way]) {
                times.extend(measure(way));
            }
        }
    }
    table(&works, &all);
}

/// Prints seconds, and ratios to what is first; below them the geometric means of these.
fn table(works: &[Work], all: &[Vec<Times>; 5]) {
    println!("| work | {} | to QEMU | to native |", WAYS.join(" | "));
    println!("|---|---|---|---|---|---|---|---|");
    let (mut to_qemu, mut to_native) = (Vec::new(), Vec::new());
    for (name, _) in works {
        let seconds = all.each_ref().map(|runs| median(runs, name));
        let ratio = |to: usize| Some(seconds[0]? / seconds[to]?);
        to_qemu.extend(ratio(2));
        to_native.extend(ratio(3));
        let cells = seconds.map(|time| time.map_or("-".to_owned(), |time| format!("{time:.2}")));
        let ratios = [ratio(2), ratio(3)].map(shown);
        println!(
            "| {name} | {} | {} |",
            cells.join(" | "),
            ratios.join(" | ")
        );
    }
    let means = [to_qemu, to_native].map(|ratios| {
        let logarithms = ratios.iter().map(|ratio| ratio.ln()).sum::<f64>();
        shown((!ratios.is_empty()).then(|| (logarithms / ratios.len() as f64).exp()))
    });
    println!("| geometric mean | | | | | | {} |", means.join(" | "));
}

fn shown(ratio: Option<f64>) -> String {
    ratio.map_or("-".to_owned(), |ratio| format!("{ratio:.2}"))
}

fn median(runs: &[Times], name: &str) -> Option<f64> {
    let mut times: Vec<_> = runs.iter().filter_map(|run| run.get(name)).collect();
    times.sort();
    times.get(times.len() / 2).map(|time| time.as_secs_f64())
}

/// Puts the programs into the folder.
fn build(folder: &Path, v3: bool) {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/compare/work.c");
    let mut compiler = Command::new("cc");
    compiler
        .args(v3.then_some("-march=x86-64-v3"))
        .args(["-O2", "-static", "-o"])
        .arg(folder.join("work"))
        .arg(source);
    assert!(
        compiler.status().is_ok_and(|status| status.success()),
        "cc compiles the works"
    );
    std::fs::copy(packages::busybox(), folder.join("busybox")).expect("there is a busybox");
}

/// A line in front of a work, by which it is found on a console.
fn mark(name: &str) -> String {
    format!("[begins] {name}")
}

/// Does all works, each between two marks, up to the first one that fails.
fn script(works: &[Work]) -> String {
    let each = works.iter().map(|(name, command)| {
        format!(
            "echo '{}'\n{{ {command}; }} > /dev/null || exit\n",
            mark(name)
        )
    });
    format!("{}echo '{}'\n", each.collect::<String>(), mark("end"))
}

/// Has all of a folder, does the works when it boots, and restarts the machine.
fn initrd(folder: &Path, works: &[Work]) -> Vec<u8> {
    let script = format!(
        "ip link set lo up\ncd /{FOLDER}\n({})\nreboot -f\n",
        script(works)
    );
    let mut root = guest::busybox_root(&script);
    root.tree(folder).expect("it was built");
    guest::pack(&root)
}

/// The times between marks, whenever one is seen.
struct Stopwatch<'a> {
    works: &'a [Work],
    under_way: Option<(&'static str, Instant)>,
    times: Times,
}

impl<'a> Stopwatch<'a> {
    fn new(works: &'a [Work]) -> Self {
        Self {
            works,
            under_way: None,
            times: Times::new(),
        }
    }

    /// A line was seen on the console.
    fn line(&mut self, line: &str) {
        if !line.starts_with(&mark("")) {
            return;
        }
        #[allow(
            clippy::disallowed_methods,
            reason = "wall time is what a benchmark measures"
        )]
        let now = Instant::now();
        if let Some((name, since)) = self.under_way.take() {
            self.times.insert(name, now - since);
        }
        let works = self.works.iter();
        let mut next = works.filter(|(name, _)| mark(name) == line.trim_end());
        self.under_way = next.next().map(|(name, _)| (*name, now));
    }

    fn finish(self) -> Times {
        assert_eq!(self.times.len(), self.works.len(), "all works were done");
        self.times
    }
}

fn ours(kernel: &[u8], initrd: &[u8], (compile_after, v3): (u8, bool), works: &[Work]) -> Times {
    let mut config = MachineConfig {
        initrd: Some(initrd),
        memory: MEMORY << 20,
        cmdline: CMDLINE.to_owned(),
        engine_options: EngineOptions {
            compile_after,
            ..EngineOptions::default()
        },
        ..MachineConfig::new(kernel)
    };
    if v3 {
        config.model = CpuModel::v3();
    }
    let mut machine = Machine::new(&config).expect("the machine can be made");
    let (mut watch, mut console) = (Stopwatch::new(works), String::new());
    loop {
        let until = machine.now().after(guest::MILLI);
        let stop = machine.run_until(until).expect("the engine works");
        console += &String::from_utf8_lossy(&machine.take_console());
        while let Some((line, rest)) = console.split_once('\n') {
            watch.line(line);
            console = rest.to_owned();
        }
        match stop {
            Stop::Reached => {}
            Stop::Reset => return watch.finish(),
            other => panic!("the guest ended badly: {other}"),
        }
    }
}

/// With these options besides. None if it is not installed, or stands still, as it does now and then.
fn qemu(folder: &Path, v3: bool, more: &[&str], works: &[Work]) -> Option<Times> {
    let mut command = Command::new("timeout");
    command
        .args(["--foreground", "--signal=KILL", "120", "qemu-system-x86_64"])
        .args([
            "-M",
            "microvm,acpi=on",
            "-m",
            &MEMORY.to_string(),
            "-accel",
            "tcg",
        ])
        .args(["-cpu", if v3 { "max" } else { "Nehalem" }])
        .args([
            "-nographic",
            "-no-reboot",
            "-nodefaults",
            "-serial",
            "stdio",
        ])
        .args(["-append", CMDLINE])
        .args(more)
        .arg("-kernel")
        .arg(folder.join("kernel"))
        .arg("-initrd")
        .arg(folder.join("initrd"));
    let times = timed(&mut command, works);
    if times.is_none() {
        eprintln!(
            "QEMU is missing, or was not done in two minutes; name fewer works on a slow host"
        );
    }
    times
}

fn native(folder: &Path, as_root: bool, works: &[Work]) -> Times {
    let mut command = Command::new("./busybox");
    if as_root {
        command.args(["unshare", "-r", "./busybox"]);
    }
    command
        .args(["sh", "-c", &script(works)])
        .current_dir(folder);
    timed(&mut command, works).expect("busybox is there")
}

/// Reads what a program says until it ends. None if it is not there, or fails.
fn timed(command: &mut Command, works: &[Work]) -> Option<Times> {
    let command = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit());
    let mut child = command.spawn().ok()?;
    let mut watch = Stopwatch::new(works);
    let output = BufReader::new(child.stdout.take().expect("it is a pipe").take(1 << 20));
    for line in output.lines().map_while(Result::ok) {
        watch.line(&line);
    }
    let status = child.wait().expect("it is a child of ours");
    status.success().then(|| watch.finish())
}
