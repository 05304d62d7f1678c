//! What the exact engine costs, kind of work by kind of work, next to QEMU and to the processor itself:
//! `cargo bench -p chaosrun --bench compare [-- WORK... WAY...]`. It prints the table of docs/SPEED.md.
//!
//! All run the same programs, and the machines the same kernel. A work's time is that between two lines
//! on the console, so that no boot is in it; the median of several, taken in turn.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use chaosrun_vmm::CpuModel;
use chaosrun_vmm::engine::EngineOptions;
use chaosrun_vmm::machine::{Machine, MachineConfig, MachineStop};

mod programs;

use chaosrun_testkit::{guest, packages};

/// The allocator of the chaosrun binary, so that figures apply to it.
#[global_allocator]
static ALLOCATOR: chaosrun::allocator::ReserveAllocator = chaosrun::allocator::ReserveAllocator;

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

/// The row of a boot up to init and the restart that follows at once.
const BOOT: &str = "boot and restart";

/// The boot and the first eight works have a mean of their own, for which the compiler has its targets.
const FIRST_ROWS: usize = 9;

/// QEMU is taken to stand still if a work takes longer.
const PATIENCE: Duration = Duration::from_secs(40);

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
    let words = std::env::args()
        .skip(1)
        .filter(|word| !word.starts_with('-'));
    let (v3, words): (Vec<String>, Vec<String>) = words.partition(|word| word == V3);
    let (ways, wanted): (Vec<String>, Vec<String>) =
        (words.into_iter()).partition(|word| WAYS.contains(&word.as_str()));
    let is_wanted = |name: &str| wanted.is_empty() || wanted.iter().any(|word| name.contains(word));
    let works = WORKS.into_iter().chain(programs::WORKS);
    let works: Vec<Work> = works.filter(|(name, _)| is_wanted(name)).collect();
    let (setup, bare) = (
        Setup::new(works, !v3.is_empty()),
        Setup::new(Vec::new(), !v3.is_empty()),
    );
    let mut all: [Vec<Times>; WAYS.len()] = Default::default();
    for _ in 0..RUNS {
        for (way, runs) in WAYS.into_iter().zip(&mut all) {
            if ways.is_empty() || ways.iter().any(|name| name == way) {
                let mut times = setup.measure(way).unwrap_or_default();
                if is_wanted(BOOT) && way != "native" {
                    let began = now();
                    times.extend(bare.measure(way).map(|_| (BOOT, now() - began)));
                }
                runs.push(times);
            }
        }
    }
    let boot = is_wanted(BOOT).then_some(BOOT);
    let rows = boot
        .into_iter()
        .chain(setup.works.iter().map(|work| work.0));
    table(rows, wanted.is_empty(), &all);
}

/// Works, and a folder with all that they need.
struct Setup {
    works: Vec<Work>,
    v3: bool,
    folder: tempfile::TempDir,
    kernel: Vec<u8>,
    initrd: Vec<u8>,
}

impl Setup {
    fn new(works: Vec<Work>, v3: bool) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let inner = folder.path().join(FOLDER);
        std::fs::create_dir(&inner).expect("a temporary folder");
        if !works.is_empty() {
            build(&inner, v3);
        }
        if has_programs(&works) {
            programs::build(&inner);
        }
        let (kernel, initrd) = (guest::kernel("debian"), initrd(folder.path(), &works));
        for (name, content) in [("kernel", &kernel), ("initrd", &initrd)] {
            std::fs::write(folder.path().join(name), content).expect("a temporary file");
        }
        Self {
            works,
            v3,
            folder,
            kernel,
            initrd,
        }
    }

    /// None if QEMU is not installed, or does not get to the end.
    fn measure(&self, way: &str) -> Option<Times> {
        match way {
            "chaosrun" => Some(self.ours(EngineOptions::default().compile_after)),
            "interpreted" => Some(self.ours(0)),
            "QEMU" => self.qemu(&["-icount", "shift=0,sleep=off"]),
            "native" => Some(self.native()),
            _ => self.qemu(&[]),
        }
    }

    fn ours(&self, compile_after: u8) -> Times {
        let mut config = MachineConfig {
            initrd: Some(&self.initrd),
            memory: self.memory() << 20,
            cmdline: CMDLINE.to_owned(),
            engine_options: EngineOptions {
                compile_after,
                ..EngineOptions::default()
            },
            ..MachineConfig::new(&self.kernel)
        };
        if self.v3 {
            config.model = CpuModel::v3();
        }
        let mut machine = Machine::new(&config).expect("the machine can be made");
        let (mut watch, mut console) = (Stopwatch::new(&self.works), String::new());
        loop {
            let until = machine.now().after(guest::MILLI);
            let stop = machine.run_until(until).expect("the engine works");
            console += &String::from_utf8_lossy(&machine.take_console());
            while let Some((line, rest)) = console.split_once('\n') {
                watch.line(line);
                console = rest.to_owned();
            }
            match stop {
                MachineStop::Reached => {}
                MachineStop::Reset => return watch.finish(),
                other => panic!("the guest ended badly: {other}"),
            }
        }
    }

    /// That of machines, in MiB.
    fn memory(&self) -> u64 {
        if self.works.is_empty() { 256 } else { 1536 }
    }

    /// With these options besides. Where it stands still, as it does now and then, another one goes on with
    /// the next work.
    fn qemu(&self, more: &[&str]) -> Option<Times> {
        let (mut watch, mut first) = (Stopwatch::new(&self.works), 0);
        loop {
            let mut command = Command::new("qemu-system-x86_64");
            command
                .args(["-M", "microvm,acpi=on", "-accel", "tcg"])
                .args(["-m", &self.memory().to_string()])
                .args(["-cpu", if self.v3 { "max" } else { "Nehalem" }])
                .args(["-nographic", "-no-reboot", "-nodefaults"])
                .args(["-serial", "stdio", "-kernel", "kernel", "-initrd", "initrd"])
                .args(["-append", &format!("{CMDLINE} FIRST={first}")])
                .args(more)
                .current_dir(&self.folder);
            if watch.follow(&mut command)? {
                // It also ends well behind a work that has failed, and behind a panic.
                assert!(watch.has_ended, "QEMU got to the end of the works");
                return Some(watch.times);
            }
            let Some((name, _)) = watch.under_way.take() else {
                eprintln!("QEMU stood still outside of the works");
                return Some(watch.times).filter(|times| !times.is_empty());
            };
            eprintln!("QEMU was not done with `{name}` in {PATIENCE:?}");
            first = 1 + self.works.iter().position(|work| work.0 == name)?;
        }
    }

    fn native(&self) -> Times {
        let mut command = Command::new("./busybox");
        if has_programs(&self.works) {
            command.args(["unshare", "-r", "./busybox"]);
        }
        command
            .args(["sh", "-c", &script(&self.works)])
            .current_dir(self.folder.path().join(FOLDER));
        let mut watch = Stopwatch::new(&self.works);
        watch.follow(&mut command);
        watch.finish()
    }
}

fn has_programs(works: &[Work]) -> bool {
    works.iter().any(|work| programs::WORKS.contains(work))
}

#[allow(
    clippy::disallowed_methods,
    reason = "wall time is what a benchmark measures"
)]
fn now() -> Instant {
    Instant::now()
}

/// Prints seconds, and ratios to what is first; below them the geometric means of those that there are.
fn table<'a>(rows: impl Iterator<Item = &'a str>, are_all: bool, all: &[Vec<Times>; WAYS.len()]) {
    println!("| work | {} | to QEMU | to native |", WAYS.join(" | "));
    println!("|---|---|---|---|---|---|---|---|");
    let (mut to_qemu, mut to_native) = (Vec::new(), Vec::new());
    let print_means = |of: &str, both: [&Vec<f64>; 2]| {
        let means = both.map(|ratios| {
            let logarithms = ratios.iter().map(|ratio| ratio.ln()).sum::<f64>();
            shown((!ratios.is_empty()).then(|| (logarithms / ratios.len() as f64).exp()))
        });
        println!("| geometric mean {of} | | | | | | {} |", means.join(" | "));
    };
    for (number, name) in (1..).zip(rows) {
        let seconds = all.each_ref().map(|runs| median(runs, name));
        let ratio = |to: usize| Some(seconds[0]? / seconds[to]?);
        to_qemu.extend(ratio(2));
        to_native.extend(ratio(3));
        let cells = seconds.map(shown).join(" | ");
        let ratios = [ratio(2), ratio(3)].map(shown).join(" | ");
        println!("| {name} | {cells} | {ratios} |");
        if are_all && number == FIRST_ROWS {
            print_means("so far", [&to_qemu, &to_native]);
        }
    }
    print_means("of all", [&to_qemu, &to_native]);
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

/// Does the works from number `$FIRST` on, each between two marks, up to the first one that fails.
fn script(works: &[Work]) -> String {
    let each = works.iter().enumerate().map(|(number, (name, command))| {
        let work = format!(
            "echo '{}'\n{{ {command}; }} > /dev/null || exit",
            mark(name)
        );
        format!("if [ ${{FIRST:-0}} -le {number} ]; then\n{work}\nfi\n")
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
    has_ended: bool,
}

impl<'a> Stopwatch<'a> {
    fn new(works: &'a [Work]) -> Self {
        Self {
            works,
            under_way: None,
            times: Times::new(),
            has_ended: false,
        }
    }

    /// A line was seen on the console.
    fn line(&mut self, line: &str) {
        if !line.starts_with(&mark("")) {
            return;
        }
        let now = now();
        self.has_ended |= line.trim_end() == mark("end");
        if let Some((name, since)) = self.under_way.take() {
            self.times.insert(name, now - since);
        }
        let works = self.works.iter();
        let mut next = works.filter(|(name, _)| mark(name) == line.trim_end());
        self.under_way = next.next().map(|(name, _)| (*name, now));
    }

    /// Reads what a program says until it ends, and tells whether it did so well and in time. None if it is
    /// not there.
    fn follow(&mut self, command: &mut Command) -> Option<bool> {
        let command = command.stdin(Stdio::null()).stdout(Stdio::piped());
        let mut child = command.spawn().ok()?;
        let output = BufReader::new(child.stdout.take().expect("it is a pipe").take(1 << 20));
        let (sender, lines) = mpsc::channel();
        let pass_on = move |line| sender.send(line);
        std::thread::spawn(|| output.lines().map_while(Result::ok).try_for_each(pass_on));
        loop {
            match lines.recv_timeout(PATIENCE) {
                Ok(line) => self.line(&line),
                Err(RecvTimeoutError::Timeout) => child.kill().expect("it is a child of ours"),
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        Some(child.wait().expect("it is a child of ours").success())
    }

    fn finish(self) -> Times {
        assert!(self.has_ended, "all works were done: {:?}", self.under_way);
        self.times
    }
}
