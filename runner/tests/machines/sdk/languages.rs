//! The C SDK, the SDK without chaosrun's init, and programs that misuse the protocol.

use std::process::Command;

use chaosrun_test_support::ScratchDir;

use super::*;
use chaosrun_protocol::Value;

fn run(command: &mut Command) {
    let output = command.output().expect("a C compiler is needed");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {errors}");
}

/// Builds the C SDK's static library the way its users do.
fn library() -> PathBuf {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT
        .get_or_init(|| {
            let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("cargo");
            run(Command::new(env!("CARGO"))
                .args([
                    "build",
                    "--profile=chaosrun",
                    "--package",
                    "chaosrun-sdk-c",
                    "--target-dir",
                ])
                .arg(&target)
                .current_dir(PROJECT));
            target.join("chaosrun/libchaosrun_sdk_c.a")
        })
        .clone()
}

/// Builds a static program from sources given relative to the repository root.
fn compile(sources: &[&str]) -> Vec<u8> {
    let directory = ScratchDir::new();
    let program = directory.path().join("program");
    run(Command::new("cc")
        .args(["-static", "-O1", "-Isdk/include"])
        .args(sources)
        .arg(library())
        .args(["-lpthread", "-ldl", "-lm", "-o"])
        .arg(&program)
        .current_dir(PROJECT));
    std::fs::read(program).unwrap()
}

#[test]
fn the_header_works_from_cpp() {
    let directory = ScratchDir::new();
    let script = format!(
        "{} -Wall -Wextra -Werror -O2 -I\"$0\"/include -x c++ -c \"$0\"/c/tests/other.c && \
         cc -I\"$0\"/include \"$0\"/c/tests/program.c other.o \"$1\" -lpthread -ldl -lm && \
         CHAOSRUN_SDK_LOCAL_OUTPUT=out.jsonl ./a.out",
        crate::machines::cxx::compiler()
    );
    run(Command::new("sh")
        .args(["-c", &script])
        .args([Path::new(PROJECT).join("sdk"), library()])
        .current_dir(&directory));
    let lines = std::fs::read_to_string(directory.path().join("out.jsonl")).unwrap();
    let hits = lines.lines().filter(|line| line.contains(r#""hit":true"#));
    let reached = hits.filter(|line| line.contains("c: the other file is reached"));
    assert_eq!(reached.count(), 1, "{lines}");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn messages_of_a_c_program_arrive() {
    let program = compile(&["sdk/c/tests/program.c", "sdk/c/tests/other.c"]);
    let c = Workload {
        user: Some((1000, 1000)),
        ..workload("c", "c", &[])
    };
    let mut node = Node::boot(&[("c", &program)], vec![c], 1);
    node.await_end();
    let published: Vec<(&str, &Value)> = node
        .messages
        .iter()
        .filter_map(|(_, envelope)| match &envelope.message {
            Message::Publish { key, value } => Some((key.as_str(), value)),
            _ => None,
        })
        .collect();
    let expected = [
        ("c-int", &Value::Int(-3)),
        ("c-uint", &Value::Uint(u64::MAX)),
        ("c-text", &Value::Text("x\u{fffd}".into())),
    ];
    assert_eq!(published, expected);
    let failures = node.messages.iter().filter(|(_, envelope)| {
        matches!(&envelope.message, Message::Assert(assert)
            if assert.site.message == "c: holds ten times" && !assert.condition)
    });
    assert_eq!(failures.count(), 8);
    assert_eq!(node.console.trim_end(), "2");
}

/// Without chaosrun's init, nothing has granted port access or created the file that announces it.
#[test]
#[ignore = "merge: needs the tiny kernel"]
fn the_sdk_works_as_pid_1_of_a_custom_initrd() {
    let mut initrd = Initrd::new();
    initrd.console().expect("the path is valid");
    initrd
        .file("init", 0o755, demo().to_vec())
        .expect("the path is valid");
    let mut node = Node::with(&pack(&initrd), |_| ());
    let (pid, iterations) = node.await_message("the end", |envelope| match &envelope.message {
        Message::Publish { key, value } if key == "iterations" => {
            Some((envelope.pid, value.clone()))
        }
        _ => None,
    });
    assert_eq!((pid, iterations), (1, Value::Uint(100)));
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn bad_calls_are_refused_and_the_program_continues() {
    let program = compile(&["guests/software/sdk_misuse.c"]);
    let misuse = Workload {
        user: Some((1000, 1000)),
        ..workload("misuse", "misuse", &[])
    };
    let mut node = Node::boot(&[("misuse", &program)], vec![misuse], 1);
    node.await_end();
    let expected = [
        "hello: status 1, reply 1",
        "wrong magic: status 2",
        "wrong version: status 2",
        "unknown operation: status 2",
        "too long: status 2",
        "long name: status 2",
        "misaligned: status 0",
        "not there: goes on",
        "kernel memory: goes on",
        "after all: status 1, reply 1",
    ];
    let lines: Vec<&str> = node.console.lines().map(str::trim_end).collect();
    assert_eq!(lines, expected);
    assert!(node.refused.len() >= 6, "{:?}", node.refused);
}

/// The machine passes payloads through unparsed; only decoding rejects them.
#[test]
#[ignore = "merge: needs the tiny kernel"]
fn garbage_payloads_reach_the_host_and_fail_to_decode() {
    let program = compile(&["guests/software/sdk_misuse.c"]);
    let args = &["garbage"];
    let config = NodeConfig {
        workloads: vec![workload("misuse", "misuse", args)],
        ..NodeConfig::default()
    };
    let mut node = Node::with(&archive(&[("misuse", &program)], &config), |_| ());
    let until = VirtTime(5 * SECOND);
    node.machine.run_until(until).expect("no engine error");
    let payloads: Vec<Vec<u8>> = node
        .machine
        .take_outputs()
        .into_iter()
        .filter_map(|output| match output.kind {
            MachineOutputKind::Event(MachineEvent::Sdk(bytes)) => Some(bytes),
            _ => None,
        })
        .collect();
    let garbage: Vec<&Vec<u8>> = payloads
        .iter()
        .filter(|bytes| Envelope::decode(bytes).is_err())
        .collect();
    assert_eq!(garbage.len(), 3, "{payloads:?}");
    assert_eq!(garbage[0].len(), 0);
    assert_eq!(garbage[1], b"garbage");
    assert_eq!(garbage[2].len(), 65_536);
}
