//! Test harness: runs the `chaosrun` binary on a scenario and makes assertions about its output and
//! reports.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use chaosrun_test_support::ScratchDir;
use serde_json::Value;

use crate::cli::bare;
use crate::program;

/// Exit codes, see `chaosrun --help`.
pub const PASSED: Option<i32> = Some(0);
pub const PROPERTY_FAILED: Option<i32> = Some(1);
pub const INVALID_SCENARIO: Option<i32> = Some(3);
pub const NOTHING_SELECTED: Option<i32> = Some(4);
pub const INCONCLUSIVE: Option<i32> = Some(5);
pub const HOST_ERROR: Option<i32> = Some(69);

/// Returns the source directory of a crate in `guests/`.
pub fn guest(name: &str) -> String {
    let guests = Path::new(env!("CARGO_MANIFEST_DIR")).join("../guests");
    let path = guests.join(name).canonicalize().expect("the path exists");
    path.display().to_string()
}

/// Returns a two-node scenario: `bad` runs `misbehave` with `args`, and `calm` runs it in its
/// well-behaved mode. `settings` adds keys to the node `bad`. `more` adds keys to the scenario, and
/// must include a `run`.
pub fn cluster(args: &str, settings: &str, more: &str) -> String {
    let words: Vec<String> = args.split(' ').map(|word| format!("\"{word}\"")).collect();
    let (words, guest) = (words.join(" "), guest("misbehave"));
    let ready = match more.contains("ready ") {
        true => "",
        false => "ready within=\"10s\"",
    };
    format!(
        r#"scenario "test" schema=1 {{
    kernel "tiny"
    guest "bad" crate="{guest}" {{ args {words}; }}
    guest "calm" crate="{guest}" {{ args "calm"; }}
    network "lan" latency="1ms"
    node "bad" {{ guest "bad"; memory "64MiB"; network "lan"
        {settings}
    }}
    node "calm" {{ guest "calm"; memory "64MiB"; network "lan"; }}
    {ready}
    {DEFAULT_PROPERTIES}
    {more}
}}"#
    )
}

/// The properties of [`cluster`] besides the built-in ones.
const DEFAULT_PROPERTIES: &str = "properties { sometimes \"the calm node goes on\"; }";

/// Adds properties to a scenario from [`cluster`].
pub fn with_properties(scenario: &str, more: &str) -> String {
    let with = DEFAULT_PROPERTIES.replace("; }", &format!("; {more}; }}"));
    scenario.replace(DEFAULT_PROPERTIES, &with)
}

/// Leaves only the built-in properties in a scenario from [`cluster`], for runs that are too short
/// to satisfy more.
pub fn without_properties(scenario: &str) -> String {
    scenario.replace(DEFAULT_PROPERTIES, "")
}

/// A temporary directory with the scenario `test.kdl`. chaosrun runs in it and writes its reports
/// to `out`.
pub struct Project {
    dir: ScratchDir,
}

impl Project {
    /// Returns the names of the last run's guest events, in order.
    pub fn event_names(&self) -> Vec<String> {
        let events = fs::read_to_string(self.path("out/events.jsonl")).expect("read events.jsonl");
        let names = events.lines().filter_map(|line| {
            let event: Value = serde_json::from_str(line).expect("valid JSON");
            event["name"].as_str().map(str::to_owned)
        });
        names.collect()
    }

    /// Creates a directory with this scenario.
    pub fn new(scenario: &str) -> Self {
        let dir = ScratchDir::new();
        fs::write(dir.path().join("test.kdl"), scenario).expect("write the file");
        Self { dir }
    }

    /// Creates a project like [`cluster`] whose nodes only print `ready`, without Linux.
    pub fn bare(more: &str) -> Self {
        let project = Self::new(&format!(
            r#"scenario "test" schema=1 {{
    kernel path="guest"
    guest "none" initrd="guest"
    network "lan" latency="1ms"
    node "bad" "calm" {{ guest "none"; memory "32MiB"; speed 10; network "lan"; }}
    ready console="ready"
    {more}
}}"#
        ));
        let guest = bare::elf(&[bare::print("ready\n"), bare::spin()].concat());
        fs::write(project.path("guest"), guest).expect("write the file");
        project
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns a command that runs chaosrun in the project with exactly these arguments.
    pub fn chaosrun(&self, args: &[&str]) -> Command {
        let mut command = program::command();
        command.current_dir(self.dir.path()).args(args);
        command
    }

    /// Runs [`Self::chaosrun`].
    pub fn invoke(&self, args: &[&str]) -> RunResult {
        self.execute(&mut self.chaosrun(args))
    }

    /// Returns `chaosrun run test.kdl` with `options`, which default to
    /// `--jobs 1 --check-determinism none --out out`.
    pub fn command(&self, options: &[&str]) -> Command {
        let mut command = self.chaosrun(&["run", "test.kdl"]);
        for (name, value) in [
            ("--jobs", "1"),
            ("--check-determinism", "none"),
            ("--out", "out"),
        ] {
            if !options.contains(&name) {
                command.args([name, value]);
            }
        }
        command.args(options);
        command
    }

    /// Like [`Self::command`], but after a shell command such as `ulimit`.
    pub fn limited(&self, limit: &str, options: &[&str]) -> Command {
        let inner = self.command(options);
        let mut command = program::command_of("sh");
        command.current_dir(self.dir.path());
        let script = format!("{limit}; exec \"$0\" \"$@\"");
        command.args(["-c", &script]).arg(inner.get_program());
        command.args(inner.get_args());
        command
    }

    /// Runs [`Self::command`].
    pub fn run(&self, options: &[&str]) -> RunResult {
        self.execute(&mut self.command(options))
    }

    /// Returns the first seed with which a plain run exits with `code`. About every second seed
    /// should.
    pub fn seed_that_exits(&self, code: Option<i32>) -> String {
        let does = |seed: &String| self.run(&["--seeds", &format!("{seed}..{seed}")]).code == code;
        let mut seeds = (1..30).map(|seed| seed.to_string());
        seeds
            .find(does)
            .expect("one of the seeds gives the exit code")
    }

    /// Runs a command and collects its result.
    pub fn execute(&self, command: &mut Command) -> RunResult {
        let output = command.output().expect("start the command");
        self.collect(&output)
    }

    /// Combines a finished process's output with the report in `out`.
    pub fn collect(&self, output: &Output) -> RunResult {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let report = fs::read(self.path("out/report.json")).unwrap_or_default();
        RunResult {
            code: output.status.code(),
            stdout: text(&output.stdout),
            stderr: text(&output.stderr),
            document: serde_json::from_slice(&report).unwrap_or_default(),
            out: self.path("out"),
        }
    }
}

/// Runs a scenario in a new project.
pub fn run(scenario: &str, options: &[&str]) -> (Project, RunResult) {
    let project = Project::new(scenario);
    let result = project.run(options);
    (project, result)
}

/// The exit code, output and report of one invocation of chaosrun.
#[derive(Debug)]
pub struct RunResult {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
    /// `report.json`, or null if there is none.
    pub document: Value,
    pub out: PathBuf,
}

impl RunResult {
    /// Asserts the exit code.
    #[track_caller]
    pub fn exits(&self, code: Option<i32>) -> &Self {
        assert_eq!(self.code, code, "{}\n{}", self.stdout, self.stderr);
        self
    }

    /// Asserts that stdout or stderr contains `text`.
    #[track_caller]
    pub fn prints(&self, text: &str) -> &Self {
        let printed = self.stdout.contains(text) || self.stderr.contains(text);
        assert!(printed, "no `{text}` in:\n{}\n{}", self.stdout, self.stderr);
        self
    }

    /// Asserts that there is exactly one report, and returns it.
    #[track_caller]
    pub fn report(&self) -> &Value {
        let reports = self.reports();
        assert_eq!(reports.len(), 1, "{}\n{}", self.stdout, self.stderr);
        &reports[0]
    }

    #[track_caller]
    pub fn reports(&self) -> &[Value] {
        let reports = self.document["reports"].as_array();
        reports.unwrap_or_else(|| panic!("no report: {}\n{}", self.stdout, self.stderr))
    }

    /// Asserts the verdict of the first property whose name contains `property`, and returns its
    /// reason.
    #[track_caller]
    pub fn has_verdict(&self, property: &str, verdict: &str) -> &str {
        let all = self.report()["properties"]
            .as_array()
            .expect("a JSON array");
        let of_name = |p: &&Value| {
            p["name"]
                .as_str()
                .is_some_and(|name| name.contains(property))
        };
        let found = all.iter().find(of_name);
        let found = found.unwrap_or_else(|| panic!("no {property} in {all:#?}"));
        assert_eq!(found["verdict"], verdict, "{found:#}");
        found["reason"].as_str().expect("a JSON string")
    }

    /// Returns the code and message of each error in the report.
    pub fn errors(&self) -> Vec<(String, String)> {
        let errors = self.report()["errors"].as_array().expect("a JSON array");
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let errors = errors.iter();
        errors
            .map(|error| (text(&error["code"]), text(&error["message"])))
            .collect()
    }

    /// Asserts that the report has an error with this code, and returns its message.
    #[track_caller]
    pub fn error(&self, code: &str) -> String {
        let errors = self.errors();
        let found = errors.iter().find(|(own, _)| own == code);
        found
            .unwrap_or_else(|| panic!("no {code} in {errors:?}"))
            .1
            .clone()
    }

    /// Asserts that one of the report's notes contains `text`.
    #[track_caller]
    pub fn has_note(&self, text: &str) -> &Self {
        let notes = &self.report()["notes"];
        let found = notes.as_array().expect("a JSON array").iter();
        let mut found = found.filter_map(Value::as_str);
        assert!(
            found.any(|note| note.contains(text)),
            "no `{text}` in {notes}"
        );
        self
    }

    /// Asserts that the report has one note, which contains `text`.
    #[track_caller]
    pub fn has_only_note(&self, text: &str) -> &Self {
        assert_eq!(
            self.report()["notes"].as_array().map(Vec::len),
            Some(1),
            "{}",
            self.report()["notes"]
        );
        self.has_note(text)
    }

    /// Reads a file in the output directory.
    #[track_caller]
    pub fn file(&self, name: &str) -> Vec<u8> {
        let path = self.out.join(name);
        fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    }

    /// Returns the total size of the output directory, in bytes.
    pub fn size(&self) -> u64 {
        fn of(dir: &Path) -> u64 {
            let entries = fs::read_dir(dir).expect("list the directory");
            let size = |entry: std::io::Result<fs::DirEntry>| {
                let entry = entry.expect("list the directory");
                let meta = entry.metadata().expect("the path exists");
                if meta.is_dir() {
                    of(&entry.path())
                } else {
                    meta.len()
                }
            };
            entries.map(size).sum()
        }
        of(&self.out)
    }

    /// Returns the time in nanoseconds and the details of each SDK event called `name` from `node`.
    pub fn events(&self, node: &str, name: &str) -> Vec<(u64, Value)> {
        let text = String::from_utf8(self.file("events.jsonl")).expect("the text is UTF-8");
        let events = text
            .lines()
            .map(|line| serde_json::from_str(line).expect("a JSON object"));
        let of = |event: Value| {
            let own = event["node"] == node && event["name"] == name;
            own.then(|| {
                (
                    event["vtime_ns"].as_u64().unwrap_or(0),
                    event["details"].clone(),
                )
            })
        };
        events.filter_map(of).collect()
    }

    /// Asserts that the node `calm` kept running until the end, and that all output files exist.
    #[track_caller]
    pub fn others_unaffected(&self) -> &Self {
        self.has_verdict("the calm node goes on", "pass");
        let end = self.report()["run"]["virtual_time_ns"]
            .as_u64()
            .expect("a JSON number");
        let calm = self.events("calm", "calm");
        let last = calm.last().map_or(0, |(time, _)| *time);
        assert!(
            last + 100_000_000 > end,
            "the calm node's last event is at {last} of {end} ns"
        );
        let junit = String::from_utf8(self.file("junit.xml")).expect("the text is UTF-8");
        assert!(junit.contains("the calm node goes on"), "{junit}");
        for node in ["bad", "calm"] {
            self.file(&format!("consoles/{node}.log"));
        }
        self.file("assertions.json");
        self.file("lan.pcapng");
        self
    }
}
