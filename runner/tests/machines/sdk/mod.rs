//! The SDK and init inside a real guest: messages to the host, and commands from it.

mod channel;
mod init;
mod languages;

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use chaosrun_artifact::guest::{self, GuestCrate};
use chaosrun_artifact::initrd::Initrd;
use chaosrun_artifact::{ArtifactProgress, ArtifactStore};
use chaosrun_protocol::control::{Action, Command};
use chaosrun_protocol::node::{NodeConfig, PATH, Restart, Workload};
use chaosrun_protocol::{Envelope, InitReport, Message};
use chaosrun_vmm::machine::{
    Machine, MachineConfig, MachineEvent, MachineInput, MachineOutputKind, MachineStop,
};
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::time::VirtTime;

use super::guest::{MILLI, QUIET, SECOND, pack, tiny};

/// The repository root.
pub const PROJECT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

fn store() -> ArtifactStore {
    ArtifactStore::open(ArtifactProgress::Silent).expect("open the artifact store")
}

/// Builds a crate in `guests/` as a scenario would.
fn program(name: &str) -> Vec<u8> {
    let wanted = GuestCrate {
        dir: Path::new(PROJECT).join("guests").join(name),
        source: None,
        bin: format!("chaosrun-{name}"),
        features: Vec::new(),
        sancov: false,
    };
    guest::build(&store(), &wanted)
        .unwrap_or_else(|error| panic!("{name}: {error:?}"))
        .program
        .to_vec()
}

fn demo() -> &'static [u8] {
    static PROGRAM: OnceLock<Vec<u8>> = OnceLock::new();
    PROGRAM.get_or_init(|| program("demo"))
}

fn net() -> &'static [u8] {
    static PROGRAM: OnceLock<Vec<u8>> = OnceLock::new();
    PROGRAM.get_or_init(|| program("net"))
}

/// Returns a workload that runs `/bin/PROGRAM`.
fn workload(name: &str, program: &str, args: &[&str]) -> Workload {
    Workload {
        name: name.into(),
        program: format!("/bin/{program}"),
        args: args.iter().map(|arg| arg.to_string()).collect(),
        env: Default::default(),
        directory: None,
        user: None,
        restart: Restart::Never,
        ready: None,
        needs: Vec::new(),
        covered: false,
    }
}

/// Builds an initrd with init, its configuration, and `programs` in `/bin`.
fn archive(programs: &[(&str, &[u8])], config: &NodeConfig) -> Vec<u8> {
    let mut initrd = Initrd::new();
    let mut add = || {
        initrd.console()?;
        initrd.file("init", 0o755, guest::INIT)?;
        initrd.file(&PATH[1..], 0o644, config.to_json())?;
        for (name, program) in programs {
            initrd.file(format!("bin/{name}"), 0o755, program.to_vec())?;
        }
        Ok::<_, chaosrun_artifact::initrd::InitrdError>(())
    };
    add().expect("the paths are valid");
    pack(&initrd)
}

/// A machine that runs workloads, with the output that it has produced so far.
struct Node {
    machine: Machine,
    /// The SDK messages, with their times in nanoseconds.
    messages: Vec<(u64, Envelope)>,
    refused: Vec<String>,
    console: String,
    commands: u64,
}

impl Node {
    /// Boots `tiny` with these workloads and this seed.
    fn boot(programs: &[(&str, &[u8])], workloads: Vec<Workload>, seed: u64) -> Self {
        let config = NodeConfig {
            hostname: "n1".into(),
            workloads,
            ..NodeConfig::default()
        };
        Self::with(&archive(programs, &config), |machine| {
            machine.tape = Tape::new(seed);
        })
    }

    /// Boots `tiny` with this initrd, after `change` has adjusted the configuration.
    fn with(initrd: &[u8], change: impl FnOnce(&mut MachineConfig<'_>)) -> Self {
        let mut config = MachineConfig {
            initrd: Some(initrd),
            // Suppress even kernel errors, so that all console output comes from programs.
            cmdline: format!("{QUIET} loglevel=1"),
            control: true,
            external_input: true,
            memory: 128 << 20,
            ..MachineConfig::new(tiny())
        };
        change(&mut config);
        Self {
            machine: Machine::new(&config).expect("create the machine"),
            messages: Vec::new(),
            refused: Vec::new(),
            console: String::new(),
            commands: 0,
        }
    }

    /// Runs for `for_ns` nanoseconds and collects the outputs.
    fn run(&mut self, for_ns: u64) {
        let until = self.machine.now().0 + for_ns;
        let stop = self
            .machine
            .run_until(VirtTime(until))
            .expect("no engine error");
        for output in self.machine.take_outputs() {
            match output.kind {
                MachineOutputKind::Event(MachineEvent::Sdk(bytes)) => {
                    let envelope = Envelope::decode(&bytes).expect("the SDK sends valid messages");
                    self.messages.push((output.time.0, envelope));
                }
                MachineOutputKind::Event(MachineEvent::BadSdkCall(why)) => self.refused.push(why),
                MachineOutputKind::Event(MachineEvent::Console(bytes)) => {
                    self.console += &String::from_utf8_lossy(&bytes)
                }
                _ => {}
            }
        }
        assert_eq!(stop, MachineStop::Reached, "console:\n{}", self.console);
    }

    /// Runs until `wanted` accepts a message, and returns its result. Panics after a virtual
    /// minute.
    fn await_message<T>(&mut self, what: &str, wanted: impl Fn(&Envelope) -> Option<T>) -> T {
        let mut checked = 0;
        for _ in 0..600 {
            if let Some(found) = self.messages[checked..]
                .iter()
                .find_map(|(_, envelope)| wanted(envelope))
            {
                return found;
            }
            checked = self.messages.len();
            self.run(100 * MILLI);
        }
        panic!(
            "timed out waiting for {what}; messages:\n{:#?}\nconsole:\n{}",
            self.messages, self.console
        )
    }

    /// Runs until all workloads have ended.
    fn await_end(&mut self) {
        self.await_message("the end", |envelope| {
            (envelope.message == Message::Init(InitReport::AllEnded)).then_some(())
        });
    }

    /// Sends init a command and waits for the reply. The error is init's reason for failing.
    fn command(&mut self, action: Action) -> Result<(), String> {
        self.commands += 1;
        let id = self.commands;
        let line = Command { id, action }.to_line();
        self.machine.input(MachineInput::Control(line.into_bytes()));
        self.await_message("an answer", move |envelope| match &envelope.message {
            Message::Init(InitReport::CommandDone { id: answered }) if *answered == id => {
                Some(Ok(()))
            }
            Message::Init(InitReport::CommandFailed { id: failed, reason }) if *failed == id => {
                Some(Err(reason.clone()))
            }
            _ => None,
        })
    }

    /// Returns init's reports so far.
    fn reports(&self) -> Vec<&InitReport> {
        self.messages
            .iter()
            .filter_map(|(_, envelope)| match &envelope.message {
                Message::Init(report) => Some(report),
                _ => None,
            })
            .collect()
    }
}
