//! `--on` and `chaosrun worker`, with a NATS server on loopback. `.ci/nightly` injects random faults.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use chaosrun_distributed::{
    BuildIdentity, Coordinator, CoordinatorOptions, ServerOptions, WorkerClient,
    WorkerClientOptions,
};
use chaosrun_test_support::ScratchDir;
use serde_json::Value;

use crate::program;
use crate::runs::comparing::{OutputFiles, invoke};
use crate::runs::exploring::maze;
use crate::runs::harness::{HOST_ERROR, INCONCLUSIVE, PASSED, PROPERTY_FAILED, Project, RunResult};
use crate::runs::independence::scenario;
use crate::runs::shards::coin;
use crate::runs::techniques::store;

/// A process in a directory of its own. Dropping it is `kill -9`.
pub struct Daemon(Child, ScratchDir);

impl Daemon {
    fn start(command: impl FnOnce(&ScratchDir) -> Command) -> Self {
        let dir = ScratchDir::new();
        let log = fs::File::create(dir.path().join("log")).unwrap();
        Self(
            command(&dir)
                .stdout(Stdio::null())
                .stderr(log)
                .spawn()
                .unwrap(),
            dir,
        )
    }

    fn log(&self) -> String {
        fs::read_to_string(self.1.path().join("log")).unwrap()
    }

    #[track_caller]
    fn wait_until(&self, condition: impl Fn() -> bool) {
        let poll = |_| {
            std::thread::sleep(Duration::from_millis(10));
            condition()
        };
        assert!((0..30_000).any(poll), "{}", self.log());
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// A server with an empty store.
pub struct LoopbackNats {
    _process: Daemon,
    port: u16,
    pub url: String,
}

impl LoopbackNats {
    pub fn new(config: &str) -> Self {
        let port = TcpListener::bind("127.0.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap()
            .port();
        Self::on_port(port, config)
    }

    fn on_port(port: u16, config: &str) -> Self {
        let process = Daemon::start(|dir| {
            fs::write(
                dir.path().join("config"),
                format!("listen: 127.0.0.1:{port}\n{config}"),
            )
            .unwrap();
            let mut command = Command::new(chaosrun_testkit::packages::nats_server());
            command
                .current_dir(dir)
                .args(["-c", "config", "-js", "-sd", "."]);
            command
        });
        process.wait_until(|| TcpStream::connect(("127.0.0.1", port)).is_ok());
        Self {
            _process: process,
            port,
            url: format!("nats://127.0.0.1:{port}"),
        }
    }

    /// Starts a worker with an empty cache, no project and no programs on its `PATH`.
    pub fn worker(&self, jobs: &str) -> Daemon {
        let worker = Daemon::start(|dir| {
            let mut command = program::command();
            command
                .current_dir(dir)
                .env_clear()
                .envs([("HOME", dir.path()), ("PATH", dir.path())]);
            command.args(["worker", &self.url, "--jobs", jobs]);
            command
        });
        worker.wait_until(|| worker.log().contains("is connected"));
        worker
    }

    /// Connects a worker of this build whose answers the test chooses.
    fn faulty_worker(&self) -> WorkerClient {
        let build = BuildIdentity {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            sources: env!("CHAOSRUN_PROGRAM").to_owned(),
            machine_model: chaosrun_language::scenario::vocab::NEWEST_MODEL,
        };
        let options = WorkerClientOptions {
            name: "faulty".to_owned(),
            build,
            slots: 1,
        };
        WorkerClient::connect(&self.options(), options, Arc::new(|_| {})).unwrap()
    }

    fn options(&self) -> ServerOptions {
        ServerOptions {
            url: self.url.clone(),
            ..ServerOptions::default()
        }
    }

    /// Runs a command on the workers, and asserts that they did the work without a dispute.
    fn coordinate(&self, project: &Project, command: &str) -> RunResult {
        let result = invoke(project, &format!("{command} --out out --on {}", self.url));
        let status: Value = serde_json::from_slice(&result.file("workers.json")).unwrap();
        assert!(status["completed"] != 0, "{status} {}", result.stderr);
        assert!(
            status["workers"]
                .as_array()
                .unwrap()
                .iter()
                .all(|it| it["excluded"].is_null()),
            "{status}"
        );
        assert!(
            !result.stderr.contains("runs here") && !result.stderr.contains("locally"),
            "{}",
            result.stderr
        );
        result
    }
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn one_to_eight_workers_give_the_files_of_a_search_in_one_process() {
    let project = store(
        "early",
        "islands=8 epoch-instructions=60000000 stop-after=0",
    );
    let local = invoke(&project, "test.kdl --out out");
    let expected = OutputFiles::take(local.exits(PROPERTY_FAILED).prints("runs tried"));
    let (server, mut workers) = (LoopbackNats::new(""), Vec::new());
    for count in [1, 2, 4, 8] {
        workers.resize_with(count, || server.worker("1"));
        expected.assert_same(
            server
                .coordinate(&project, "test.kdl")
                .exits(PROPERTY_FAILED),
        );
    }
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn sweeps_plain_searches_minimizing_and_verifying_are_jobs_too() {
    let server = LoopbackNats::new("max_payload: 64KB");
    let _workers = [server.worker("2"), server.worker("1")];
    for (project, command) in [
        (Project::new(&scenario()), "test.kdl --seeds 1..4 --record"),
        (coin(), "test.kdl --seeds 1..6"),
        (maze("rounds=5"), "test.kdl"),
    ] {
        let expected =
            OutputFiles::take(invoke(&project, &format!("{command} --out out")).exits(PASSED));
        expected.assert_same(&server.coordinate(&project, &format!("{command} --audit 100")));
    }
    let project = store("early", "techniques=call-sites minimize=#false");
    invoke(&project, "test.kdl --out found").exits(PROPERTY_FAILED);
    let expected = OutputFiles::take(&invoke(&project, "minimize found/findings/001 --out out"));
    expected.assert_same(&server.coordinate(&project, "minimize found/findings/001"));
    let verify = "check-determinism test.kdl --runs 3 --restore";
    let remote = invoke(&project, &format!("{verify} --on {}", server.url));
    assert_eq!(remote.exits(PASSED).stdout, invoke(&project, verify).stdout);
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_search_survives_the_loss_of_a_worker_the_store_and_the_coordinator() {
    let project = maze("islands=4 epoch-instructions=50000000 rounds=300");
    let expected = OutputFiles::take(project.run(&[]).exits(PROPERTY_FAILED));
    let server = LoopbackNats::new("");
    let (first, _second, port) = (server.worker("1"), server.worker("1"), server.port);
    let coordinator = Daemon::start(|_| project.command(&["--lease=2s", "--on", &server.url]));
    let reach = |epoch| {
        coordinator.wait_until(|| {
            (epoch..99).any(|it| project.path(&format!("out/islands/{it}-0.state")).exists())
        });
    };
    reach(2);
    drop(first);
    reach(6);
    drop(server);
    let server = LoopbackNats::on_port(port, "");
    reach(10);
    drop(coordinator);
    expected.assert_same(&invoke(
        &project,
        &format!("resume out --lease 2s --on {}", server.url),
    ));
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_worker_with_wrong_results_is_named_and_excluded() {
    let project = maze("islands=4 epoch-instructions=20000000 rounds=20");
    let expected = project.run(&[]).report()["exploration"].clone();
    let server = LoopbackNats::new("");
    let honest = server.worker("1");
    let args = ["test.kdl", "--out=out", "--on", &server.url];
    fs::remove_dir_all(project.path("out")).unwrap();
    let faulty = server.faulty_worker();
    let mut coordinator = Daemon::start(|_| project.chaosrun(&args));
    // A lone worker is not audited.
    honest.wait_until(|| honest.log().contains("working on"));
    while let (Ok(lease), Ok(None)) = (
        faulty.next(Duration::from_millis(100)),
        coordinator.0.try_wait(),
    ) {
        lease
            .into_iter()
            .for_each(|lease| lease.complete(b"wrong".to_vec()));
    }
    assert_eq!(
        coordinator.0.wait().unwrap().code(),
        PASSED,
        "{}",
        coordinator.log()
    );
    let log = coordinator.log();
    assert!(
        log.lines()
            .any(|line| line.contains("faulty") && line.contains("exclud")),
        "{log}"
    );
    let report: Value =
        serde_json::from_slice(&fs::read(project.path("out/report.json")).unwrap()).unwrap();
    assert_eq!(report["reports"][0]["exploration"], expected);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn unchecked_results_of_an_excluded_worker_keep_a_search_from_passing() {
    let project = maze("islands=2 epoch-instructions=1 rounds=6");
    let server = LoopbackNats::new("");
    let faulty = server.faulty_worker();
    let mut coordinator =
        Daemon::start(|_| project.chaosrun(&["test.kdl", "--out=out", "--on", &server.url]));
    let mut is_first = true;
    while let Ok(lease) = faulty.next(Duration::from_secs(300)) {
        match std::mem::take(&mut is_first) {
            true => lease.unwrap().complete(b"wrong".to_vec()),
            false => lease.unwrap().fail("out of order"),
        }
    }
    let _honest = server.worker("1");
    assert_eq!(
        coordinator.0.wait().unwrap().code(),
        INCONCLUSIVE,
        "{}",
        coordinator.log()
    );
    let resumed = invoke(&project, "resume out --rounds 7");
    assert!(
        resumed
            .exits(INCONCLUSIVE)
            .error("chaosrun::distributed::unchecked")
            .contains("faulty")
    );
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn waiting_for_workers_can_be_interrupted_and_is_no_pass() {
    let (project, server) = (maze("islands=2"), LoopbackNats::new(""));
    for seeds in ["--seed=1", "--seeds=1..50"] {
        let mut coordinator =
            Daemon::start(|_| project.chaosrun(&["test.kdl", seeds, "--on", &server.url]));
        coordinator.wait_until(|| coordinator.log().contains("chaosrun worker"));
        let pid = rustix::process::Pid::from_child(&coordinator.0);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
        assert_eq!(
            coordinator.0.wait().unwrap().code(),
            INCONCLUSIVE,
            "{}",
            coordinator.log()
        );
    }
    invoke(
        &project,
        &format!("worker {} --exit-when-idle 1ms", server.url),
    )
    .exits(PASSED)
    .prints("0 jobs");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn each_problem_with_the_server_gives_one_message() {
    let project = maze("islands=2");
    let fails = |command: &str, url: &str, code: &str| {
        let result = invoke(&project, &format!("{command} {url}"));
        result
            .exits(HOST_ERROR)
            .prints(&format!("chaosrun::distributed::{code}"));
        assert_eq!(
            result.stderr.matches("chaosrun::").count(),
            1,
            "{}",
            result.stderr
        );
        assert!(!result.stderr.contains("secret"), "{}", result.stderr);
    };
    let closed = LoopbackNats::new("").url;
    let guarded = LoopbackNats::new("authorization { user: a, password: b }");
    for command in ["test.kdl --on", "worker"] {
        fails(command, &closed, "unreachable");
        fails(
            command,
            &guarded.url.replace("//", "//a:secret@"),
            "credentials",
        );
    }
    let small = LoopbackNats::new("jetstream { max_file_store: 200KB }");
    let _worker = small.worker("1");
    for command in [
        "test.kdl --on",
        "test.kdl --seeds 1..50 --on",
        "check-determinism test.kdl --on",
    ] {
        fails(command, &small.url, "store_full");
    }
    let server = LoopbackNats::new("");
    let options = CoordinatorOptions {
        name: "future".to_owned(),
        build: BuildIdentity {
            version: "9.0.0".to_owned(),
            sources: "0".to_owned(),
            machine_model: 9,
        },
        lease: Duration::from_secs(2),
        audit_percent: 0,
    };
    let _other = Coordinator::connect(&server.options(), options, Arc::new(|_| {})).unwrap();
    fails("worker", &server.url, "mismatch");
}
