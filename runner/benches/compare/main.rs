//! Benchmark of the exact engine against QEMU and native execution, one workload at a time: `cargo
//! bench -p chaosrun --bench compare [-- WORKLOAD... BACKEND...]`. It prints the table of
//! docs/SPEED.md.
//!
//! All backends run the same programs, and all VMs the same kernel. A workload is timed between two
//! marker lines on the console, which excludes the boot. Each figure is the median of its runs,
//! interleaved across the backends.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use chaosrun_vmm::CpuModel;
use chaosrun_vmm::engine::EngineOptions;
use chaosrun_vmm::machine::{Machine, MachineConfig, MachineStop};

mod programs;

use chaosrun_testkit::{bench, guest, packages};

// The allocator of the chaosrun binary, so that the figures apply to the binary.
use chaosrun_allocator as _;

/// Repetitions of each measurement.
const RUNS: usize = 3;

/// Workload names and shell commands. The commands run in a directory that holds `work` and
/// `busybox`.
const WORKLOADS: [(&str, &str); 14] = [
    ("integer loop", "./work loop"),
    ("loop with R12 and CMOV", "./work select"),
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

/// The arguments that select the guest CPU, for which `work.c` is compiled. Nodes have v3 by default.
const CPUS: [&str; 2] = ["v2", "v3"];

/// The table row for a boot up to init, followed by an immediate reboot.
const BOOT: &str = "boot and restart";

/// QEMU counts as hung if one workload takes longer than this.
const QEMU_TIMEOUT: Duration = Duration::from_secs(40);

/// The measured backends. `QEMU` uses `-icount`; `TCG` is QEMU without it.
const BACKENDS: [&str; 5] = ["chaosrun", "interpreted", "QEMU", "native", "TCG"];

/// The backends that run [`RUNS`] times. The others take minutes, and run once.
const FAST_BACKENDS: [&str; 2] = ["chaosrun", "native"];

/// The workload directory's name in the guest.
const GUEST_DIR: &str = "works";

/// A workload's name and shell command.
type Workload = (&'static str, &'static str);
/// Wall time by workload name.
type Times = BTreeMap<&'static str, Duration>;

fn main() {
    // Cargo passes `--bench`.
    let words = std::env::args()
        .skip(1)
        .filter(|word| !word.starts_with('-'));
    let (cpus, words): (Vec<String>, Vec<String>) =
        words.partition(|word| CPUS.contains(&word.as_str()));
    let v3 = cpus.last().is_none_or(|cpu| cpu == CPUS[1]);
    let (backends, wanted): (Vec<String>, Vec<String>) =
        (words.into_iter()).partition(|word| BACKENDS.contains(&word.as_str()));
    let is_wanted = |name: &str| wanted.is_empty() || wanted.iter().any(|word| name.contains(word));
    let workloads = WORKLOADS.into_iter().chain(programs::WORKLOADS);
    let workloads: Vec<Workload> = workloads.filter(|(name, _)| is_wanted(name)).collect();
    let (setup, bare) = (Suite::new(workloads, v3), Suite::new(Vec::new(), v3));
    let mut all: [Vec<Times>; BACKENDS.len()] = Default::default();
    for run in 0..RUNS {
        for (backend, runs) in BACKENDS.into_iter().zip(&mut all) {
            let is_selected = backends.is_empty() || backends.iter().any(|name| name == backend);
            if is_selected && (run == 0 || FAST_BACKENDS.contains(&backend)) {
                let mut times = setup.measure(backend).unwrap_or_default();
                if is_wanted(BOOT) && backend != "native" {
                    let start = now();
                    times.extend(bare.measure(backend).map(|_| (BOOT, now() - start)));
                }
                runs.push(times);
            }
        }
    }
    let boot = is_wanted(BOOT).then_some(BOOT);
    let rows = boot
        .into_iter()
        .chain(setup.workloads.iter().map(|workload| workload.0));
    table(rows, &all);
}

/// The selected workloads, and a directory with the programs, kernel and initrd that they need.
struct Suite {
    workloads: Vec<Workload>,
    v3: bool,
    dir: tempfile::TempDir,
    kernel: Vec<u8>,
    initrd: Vec<u8>,
}

impl Suite {
    fn new(workloads: Vec<Workload>, v3: bool) -> Self {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let inner = dir.path().join(GUEST_DIR);
        std::fs::create_dir(&inner).expect("create a temporary directory");
        if !workloads.is_empty() {
            build(&inner, v3);
        }
        if has_programs(&workloads) {
            programs::build(&inner);
        }
        let (kernel, initrd) = (guest::kernel("debian"), initrd(dir.path(), &workloads));
        for (name, content) in [("kernel", &kernel), ("initrd", &initrd)] {
            std::fs::write(dir.path().join(name), content).expect("write a temporary file");
        }
        Self {
            workloads,
            v3,
            dir,
            kernel,
            initrd,
        }
    }

    /// Runs the workloads on `backend`. Returns `None` if QEMU is not installed or does not finish.
    fn measure(&self, backend: &str) -> Option<Times> {
        match backend {
            "chaosrun" => Some(self.chaosrun(EngineOptions::default().compile_after)),
            "interpreted" => Some(self.chaosrun(0)),
            "QEMU" => self.qemu(&bench::ICOUNT),
            "native" => Some(self.native()),
            _ => self.qemu(&[]),
        }
    }

    fn chaosrun(&self, compile_after: u8) -> Times {
        let mut config = MachineConfig {
            initrd: Some(&self.initrd),
            memory: self.memory() << 20,
            cmdline: bench::CMDLINE.to_owned(),
            engine_options: EngineOptions {
                compile_after,
                ..EngineOptions::default()
            },
            ..MachineConfig::new(&self.kernel)
        };
        if self.v3 {
            config.model = CpuModel::v3();
        }
        let mut machine = Machine::new(&config).expect("create the machine");
        let (mut watch, mut console) = (Stopwatch::new(&self.workloads), String::new());
        loop {
            let until = machine.now().after(guest::MILLI);
            let stop = machine.run_until(until).expect("no engine error");
            console += &String::from_utf8_lossy(&machine.take_console());
            while let Some((line, rest)) = console.split_once('\n') {
                watch.line(line);
                console = rest.to_owned();
            }
            match stop {
                MachineStop::Reached => {}
                MachineStop::Reset => return watch.finish(),
                other => panic!("the guest stopped unexpectedly: {other}"),
            }
        }
    }

    /// Guest RAM in MiB.
    fn memory(&self) -> u64 {
        if self.workloads.is_empty() { 256 } else { 1536 }
    }

    /// Runs QEMU with extra options. QEMU hangs occasionally; a new process then continues with the
    /// next workload.
    fn qemu(&self, more: &[&str]) -> Option<Times> {
        let (mut watch, mut first) = (Stopwatch::new(&self.workloads), 0);
        // Without `-icount`, the boot can hang on a busy host unless Linux is told a TSC frequency.
        let clock = if more.is_empty() {
            "tsc_early_khz=2000000"
        } else {
            ""
        };
        loop {
            let mut command =
                bench::qemu(self.memory(), self.v3, &format!("FIRST={first} {clock}"));
            command.args(more).current_dir(&self.dir);
            if watch.follow(&mut command)? {
                // QEMU also exits with 0 after a failed workload or a kernel panic.
                assert!(watch.has_ended, "QEMU exited before the last workload");
                return Some(watch.times);
            }
            let Some((name, _)) = watch.running.take() else {
                eprintln!("QEMU hung outside of a workload");
                return Some(watch.times).filter(|times| !times.is_empty());
            };
            eprintln!("QEMU did not finish `{name}` in {QEMU_TIMEOUT:?}");
            first = 1 + self
                .workloads
                .iter()
                .position(|workload| workload.0 == name)?;
        }
    }

    fn native(&self) -> Times {
        let mut command = Command::new("./busybox");
        if has_programs(&self.workloads) {
            command.args(["unshare", "-r", "./busybox"]);
        }
        command
            .args(["sh", "-c", &script(&self.workloads)])
            .current_dir(self.dir.path().join(GUEST_DIR));
        let mut watch = Stopwatch::new(&self.workloads);
        watch.follow(&mut command);
        watch.finish()
    }
}

fn has_programs(workloads: &[Workload]) -> bool {
    workloads
        .iter()
        .any(|workload| programs::WORKLOADS.contains(workload))
}

#[allow(
    clippy::disallowed_methods,
    reason = "wall time is what a benchmark measures"
)]
fn now() -> Instant {
    Instant::now()
}

/// Prints seconds per backend and chaosrun's ratios to QEMU and native, followed by the geometric
/// means of the available ratios.
fn table<'a>(rows: impl Iterator<Item = &'a str>, all: &[Vec<Times>; BACKENDS.len()]) {
    println!(
        "| workload | {} | ÷ QEMU | ÷ native |",
        BACKENDS.join(" | ")
    );
    println!("|---|---|---|---|---|---|---|---|");
    let (mut to_qemu, mut to_native) = (Vec::new(), Vec::new());
    for name in rows {
        let seconds = all.each_ref().map(|runs| median(runs, name));
        let ratio = |to: usize| Some(seconds[0]? / seconds[to]?);
        to_qemu.extend(ratio(2));
        to_native.extend(ratio(3));
        let cells = seconds.map(format_cell).join(" | ");
        let ratios = [ratio(2), ratio(3)].map(format_cell).join(" | ");
        println!("| {name} | {cells} | {ratios} |");
    }
    let means = [to_qemu, to_native].map(|ratios| {
        let logarithms = ratios.iter().map(|ratio| ratio.ln()).sum::<f64>();
        format_cell((!ratios.is_empty()).then(|| (logarithms / ratios.len() as f64).exp()))
    });
    println!("| **geometric mean** | | | | | | {} |", means.join(" | "));
}

fn format_cell(ratio: Option<f64>) -> String {
    ratio.map_or("-".to_owned(), |ratio| format!("{ratio:.2}"))
}

fn median(runs: &[Times], name: &str) -> Option<f64> {
    let mut times: Vec<_> = runs.iter().filter_map(|run| run.get(name)).collect();
    times.sort();
    times.get(times.len() / 2).map(|time| time.as_secs_f64())
}

/// Builds `work` and copies busybox into `dir`.
fn build(dir: &Path, v3: bool) {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/compare/work.c");
    let mut compiler = Command::new("cc");
    compiler
        .args(v3.then_some("-march=x86-64-v3"))
        .args(["-O2", "-static", "-o"])
        .arg(dir.join("work"))
        .arg(source);
    assert!(
        compiler.status().is_ok_and(|status| status.success()),
        "cc failed to compile work.c"
    );
    std::fs::copy(packages::busybox(), dir.join("busybox")).expect("copy busybox");
}

/// The console line that is printed before a workload starts.
fn mark(name: &str) -> String {
    format!("[begins] {name}")
}

/// A shell script that runs the workloads from index `$FIRST`, each between two markers, and stops
/// at the first failure.
fn script(workloads: &[Workload]) -> String {
    let each = workloads
        .iter()
        .enumerate()
        .map(|(number, (name, command))| {
            let workload = format!(
                "echo '{}'\n{{ {command}; }} > /dev/null || exit",
                mark(name)
            );
            format!("if [ ${{FIRST:-0}} -le {number} ]; then\n{workload}\nfi\n")
        });
    format!("{}echo '{}'\n", each.collect::<String>(), mark("end"))
}

/// An initrd that contains `dir`, runs the workloads and reboots.
fn initrd(dir: &Path, workloads: &[Workload]) -> Vec<u8> {
    let script = format!(
        "ip link set lo up\ncd /{GUEST_DIR}\n({})\nreboot -f\n",
        script(workloads)
    );
    let mut root = guest::busybox_root(&script);
    root.tree(dir).expect("add the workloads to the initrd");
    guest::pack(&root)
}

/// Measures the wall time between marker lines.
struct Stopwatch<'a> {
    workloads: &'a [Workload],
    running: Option<(&'static str, Instant)>,
    times: Times,
    has_ended: bool,
}

impl<'a> Stopwatch<'a> {
    fn new(workloads: &'a [Workload]) -> Self {
        Self {
            workloads,
            running: None,
            times: Times::new(),
            has_ended: false,
        }
    }

    /// Handles one console line.
    fn line(&mut self, line: &str) {
        if !line.starts_with(&mark("")) {
            return;
        }
        let now = now();
        self.has_ended |= line.trim_end() == mark("end");
        if let Some((name, since)) = self.running.take() {
            self.times.insert(name, now - since);
        }
        let workloads = self.workloads.iter();
        let mut next = workloads.filter(|(name, _)| mark(name) == line.trim_end());
        self.running = next.next().map(|(name, _)| (*name, now));
    }

    /// Reads the command's stdout until it exits, and returns whether it succeeded within the
    /// timeout. Returns `None` if the command cannot be started.
    fn follow(&mut self, command: &mut Command) -> Option<bool> {
        bench::follow(command, QEMU_TIMEOUT, |_, line| self.line(line))
    }

    fn finish(self) -> Times {
        assert!(
            self.has_ended,
            "a workload did not finish: {:?}",
            self.running
        );
        self.times
    }
}
