//! Helpers that build a busybox initrd, boot one Linux machine until it stops, and collect the
//! result.

use std::sync::OnceLock;

use chaosrun_artifact::initrd::Initrd;
use chaosrun_artifact::{ArtifactProgress, ArtifactStore};
use chaosrun_vmm::engine::EngineOptions;
use chaosrun_vmm::machine::{Interleaving, Machine, MachineConfig, MachineStop, StateHash};
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::time::VirtTime;

use super::packages;

/// A millisecond in nanoseconds.
pub const MILLI: u64 = 1_000_000;
pub const SECOND: u64 = 1_000 * MILLI;

/// A kernel command line that leaves only program output and kernel panics on the console.
pub const QUIET: &str = "console=ttyS0 panic=-1 quiet";

/// Debian's kernel, read once.
pub fn debian() -> &'static [u8] {
    static KERNEL: OnceLock<Vec<u8>> = OnceLock::new();
    KERNEL.get_or_init(|| kernel("debian"))
}

/// The minimal kernel, read once.
pub fn tiny() -> &'static [u8] {
    static KERNEL: OnceLock<Vec<u8>> = OnceLock::new();
    KERNEL.get_or_init(|| kernel("tiny"))
}

/// Reads the named kernel from the artifact store.
pub fn kernel(name: &str) -> Vec<u8> {
    let store = ArtifactStore::open(ArtifactProgress::Silent).expect("open the artifact store");
    store
        .kernel(name)
        .and_then(|kernel| kernel.read())
        .unwrap_or_else(|error| panic!("cannot get the kernel `{name}`: {error:?}"))
}

/// The configuration of a test machine and of its run loop.
#[derive(Clone)]
pub struct Setup<'a> {
    pub kernel: &'a [u8],
    pub initrd: &'a [u8],
    pub vcpus: u32,
    pub cmdline: &'a str,
    pub tape: Tape,
    /// The JIT threshold in executions; 0 disables the JIT.
    pub compile_after: u8,
    pub interleaving: Interleaving,
    /// The interval between state hashes, in nanoseconds of virtual time.
    pub hash_every: u64,
    /// The maximum virtual time per `run_until` call, in nanoseconds.
    pub step: u64,
    /// Whether a determinism log is written.
    pub log: bool,
    /// The virtual time limit in nanoseconds.
    pub limit: u64,
}

impl<'a> Setup<'a> {
    /// Returns the defaults for booting `kernel` with `initrd` on one vCPU.
    pub fn new(kernel: &'a [u8], initrd: &'a [u8]) -> Self {
        Self {
            kernel,
            initrd,
            vcpus: 1,
            cmdline: QUIET,
            tape: Tape::default(),
            compile_after: EngineOptions::default().compile_after,
            interleaving: Interleaving::default(),
            hash_every: 100 * MILLI,
            step: u64::MAX,
            log: false,
            limit: 300 * SECOND,
        }
    }

    /// Runs the machine until it stops by itself or reaches the time limit.
    pub fn boot(&self) -> Outcome {
        chaosrun_test_support::limit_time();
        let config = MachineConfig {
            vcpus: self.vcpus,
            initrd: Some(self.initrd),
            cmdline: self.cmdline.to_owned(),
            tape: self.tape.clone(),
            engine_options: EngineOptions {
                compile_after: self.compile_after,
                ..EngineOptions::default()
            },
            interleaving: self.interleaving,
            ..MachineConfig::new(self.kernel)
        };
        let mut machine = Machine::new(&config).expect("create the machine");
        if self.log {
            machine
                .start_log(Box::new(std::io::sink()), "test")
                .unwrap();
        }
        let mut hashes = Vec::new();
        let mut console = Vec::new();
        let stop = loop {
            let now = machine.now().0;
            // Hashes are taken at multiples of `hash_every`, independently of `step`.
            let next_hash = (now / self.hash_every + 1) * self.hash_every;
            let until = next_hash.min(now.saturating_add(self.step)).min(self.limit);
            let stop = machine.run_until(VirtTime(until)).expect("no engine error");
            console.extend(machine.take_console());
            if machine.now().0 >= next_hash || stop != MachineStop::Reached {
                hashes.push(machine.state_hash().expect("no engine error"));
            }
            if stop != MachineStop::Reached || machine.now().0 >= self.limit {
                break stop;
            }
        };
        Outcome {
            stop,
            console: String::from_utf8_lossy(&console).replace('\r', ""),
            now: machine.now(),
            retired: machine.retired(),
            switches: machine.switches(),
            tsc_reads: machine.tsc_reads(),
            hashes,
        }
    }
}

/// The result of [`Setup::boot`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    pub stop: MachineStop,
    /// The whole console output, without carriage returns.
    pub console: String,
    pub now: VirtTime,
    pub retired: u64,
    pub switches: u64,
    /// The number of TSC reads.
    pub tsc_reads: u64,
    pub hashes: Vec<StateHash>,
}

impl Outcome {
    /// The final chained state hash, which covers all earlier ones.
    pub fn chain(&self) -> u128 {
        self.hashes.last().expect("the final state is hashed").chain
    }

    /// Returns the command's output between the markers of [`init_script`]. Panics unless the
    /// command succeeded and the machine powered off.
    pub fn output(&self) -> &str {
        let Self { stop, console, .. } = self;
        assert_eq!(*stop, MachineStop::PowerOff, "console:\n{console}");
        let (_, rest) = console
            .split_once(BEGIN)
            .unwrap_or_else(|| panic!("the program did not start; console:\n{console}"));
        let (output, status) = rest
            .split_once(END)
            .unwrap_or_else(|| panic!("the program did not end; console:\n{console}"));
        assert!(
            status.starts_with("0\n"),
            "the program failed; console:\n{console}"
        );
        output
    }
}

const BEGIN: &str = "[program begins]\n";
const END: &str = "[program ends] ";

/// Returns an `/init` script that mounts the usual file systems, runs `command` and powers off.
pub fn init_script(command: &str) -> String {
    format!(
        "#!/bin/busybox sh\n\
         /bin/busybox --install -s /bin\n\
         export PATH=/bin HOME=/ LC_ALL=C\n\
         mount -t devtmpfs dev /dev\n\
         mount -t proc proc /proc\n\
         mount -t sysfs sys /sys\n\
         mount -t tmpfs tmp /tmp\n\
         echo '{}'\n\
         {command}\n\
         echo \"{END}$?\"\n\
         poweroff -f\n",
        BEGIN.trim_end(),
    )
}

/// Returns a busybox root file system whose `/init` runs `command`.
pub fn busybox_root(command: &str) -> Initrd {
    let mut initrd = Initrd::new();
    let mut add = || {
        initrd.console()?;
        for directory in ["dev", "proc", "sys", "tmp"] {
            initrd.add(
                directory,
                0o755,
                chaosrun_artifact::initrd::FsNode::Directory,
            )?;
        }
        initrd.file(
            "bin/busybox",
            0o755,
            std::fs::read(packages::busybox()).unwrap(),
        )?;
        initrd.file("init", 0o755, init_script(command))
    };
    add().expect("the paths are valid");
    initrd
}

/// Builds the cpio archive without compression, which boots fastest.
pub fn pack(initrd: &Initrd) -> Vec<u8> {
    initrd.build()
}
