//! Histories, SDK messages and plans: the inputs of the checkers and the fault injector.

use std::sync::LazyLock;

use chaosrun::campaign::fuzz::write_outputs;
use chaosrun_checkers::property::history_file::{HistoryFile, write_json};
use chaosrun_checkers::property::sample::{simulated, simulated_txns};
use chaosrun_judge::report::terminal::{self, TerminalStyle};
use chaosrun_language::plan::Plan;
use chaosrun_language::plan::history::HistoryCheck;
use chaosrun_language::plan::property::HistoryModel;
use chaosrun_language::scenario::vocab::{HISTORY_MODELS, ISOLATION_LEVELS};
use chaosrun_protocol::{Envelope, InitReport, Message};
use chaosrun_simulator::run::RunOutcome;
use chaosrun_simulator::run::fuzz::run_without_machines;
use chaosrun_vmm::machine::MachineEvent;
use serde_json::{from_value, json};

use super::cluster::{report, require_few_faults};
use super::document::SampleDocument;
use super::text::{RUN_EXAMPLES, plan_of};
use super::{FuzzResult, SEPARATOR, pick, split_parts};

/// The input is a byte for the model, one for the isolation level, and the file.
pub fn history(input: &[u8]) -> FuzzResult {
    let ([model, level], text) = input.split_first_chunk().ok_or("too short")?;
    let mut check = HistoryCheck::new(from_value(json!(pick(HISTORY_MODELS, *model)))?);
    check.level = from_value(json!(pick(ISOLATION_LEVELS, *level)))?;
    let result = HistoryFile::parse(str::from_utf8(text)?, None)?.check(&check, false);
    let _ = terminal::property(&result.to_property(None), TerminalStyle::PLAIN);
    Ok(write_json(
        &result.history.ok_or(result.reason)?.operations,
        std::io::sink(),
    )?)
}

/// Operations for each model in EDN, as `FUNCTION/ARGUMENT/RESULT`.
const OPERATIONS: &[(&str, &[&str])] = &[
    (
        "list-append",
        &[
            "txn/[[:append 1 1]]/[[:append 1 1]]",
            "txn/[[:r 1 nil]]/[[:r 1 [1]]]",
        ],
    ),
    (
        "rw-register",
        &[
            "txn/[[:w 1 1] [:r 2 nil]]/[[:w 1 1] [:r 2 2]]",
            "txn/[[:w 2 2] [:r 1 nil]]/[[:w 2 2] [:r 1 1]]",
        ],
    ),
    (
        "register",
        &["write/[1 1.5e3]/[1 1.5e3]", "read/[1 nil]/[1 15e2M]"],
    ),
    ("mutex", &["acquire/nil/nil", "release/nil/nil"]),
    (
        "set",
        &["add/1/1", "add/\"a\"/\"a\"", "read/nil/#{1 \"a\"}"],
    ),
    (
        "counter",
        &["add/9223372036854775807/1", "add/-2N/-2N", "read/nil/3"],
    ),
    (
        "bank",
        &[
            "transfer/{:from 0 :to 1 :amount 2}/nil",
            "read/nil/{0 3, 1 9223372036854775807}",
            "read/nil/[1 2]",
        ],
    ),
    (
        "queue",
        &[
            "enqueue/1/1",
            "enqueue/2/2",
            "dequeue/nil/1",
            "drain/nil/[2]",
        ],
    ),
    (
        "stream",
        &[
            "send/7/0",
            "send/8/1",
            "poll/nil/[[0 7] [1 8]]",
            "drain/nil/[[1 8]]",
        ],
    ),
    (
        "long-fork",
        &[
            "write/[[:w 1 1]]/[[:w 1 1]]",
            "read/[[:r 1 nil] [:r 2 nil]]/[[:r 1 1] [:r 2 nil]]",
        ],
    ),
    ("unique-ids", &["generate/nil/1", "generate/nil/#tag (2)"]),
    (
        "fencing-tokens",
        &["acquire/nil/1", "release/nil/nil", "acquire/nil/2"],
    ),
];

pub fn history_seeds() -> Vec<Vec<u8>> {
    let prefix = |model| {
        vec![
            HISTORY_MODELS
                .iter()
                .position(|name| *name == model)
                .expect("a model") as u8,
            3,
        ]
    };
    let mut seeds = Vec::new();
    for (model, operations) in [
        (
            "cas-register",
            simulated(HistoryModel::CasRegister, 10, 3, 1),
        ),
        ("kv", simulated(HistoryModel::Kv, 10, 3, 1)),
        ("list-append", simulated_txns(8, 3, 2, 1)),
    ] {
        write_json(&operations, seeds.push_mut(prefix(model))).expect("write to memory");
    }
    for (model, operations) in OPERATIONS {
        let (mut edn, mut log) = (prefix(model), prefix(model));
        for (process, operation) in operations.iter().enumerate() {
            let (f, values) = operation.split_once('/').expect("three fields");
            for (kind, value) in ["invoke", "ok"].iter().zip(values.split('/')) {
                edn.extend(
                    format!("{{:process {process} :type :{kind} :f :{f} :value {value}}}\n")
                        .bytes(),
                );
                log.extend(format!("{process} :{kind} :{f} {value}\n").bytes());
            }
        }
        seeds.extend([edn, log]);
    }
    seeds
}

static CHECKED_PLAN: LazyLock<Plan> = LazyLock::new(|| {
    let mut plan = plan_of(include_str!(
        "../../../language/tests/reference/properties.kdl"
    ));
    plan.run.stop_on_failure = false;
    plan
});

fn encoded(pid: u32, message: Message) -> Vec<u8> {
    Envelope { pid, message }.encode()
}

/// Each part of the input is a byte for the node, and then a JSON line, console output after `>`, or a
/// binary message.
pub(super) fn run_with_output(plan: &Plan, input: &[u8]) -> RunOutcome {
    let mut events = Vec::new();
    for (node, body) in split_parts(input)
        .iter()
        .filter_map(|part| part.split_first())
    {
        let mut emit = |event| events.push((usize::from(*node) % plan.nodes.len(), event));
        match body {
            [b'>', text @ ..] => emit(MachineEvent::Console(text.to_vec())),
            [b'{', ..] => {
                // This is the parser that init uses.
                let messages = chaosrun_sdk::__private::messages(&String::from_utf8_lossy(body));
                for message in messages.into_iter().flatten() {
                    emit(MachineEvent::Sdk(encoded(70, message)));
                }
            }
            _ => emit(MachineEvent::Sdk(body.to_vec())),
        }
    }
    let stage = |name: &str| encoded(1, Message::Init(InitReport::Stage { name: name.into() }));
    let on_boot = [
        stage("mounted"),
        stage("workloads"),
        encoded(
            70,
            Message::SetupComplete {
                details: String::new(),
            },
        ),
    ];
    run_without_machines(plan, &on_boot.map(MachineEvent::Sdk), events)
}

pub fn sdk_lines(input: &[u8]) -> FuzzResult {
    let outcome = run_with_output(&CHECKED_PLAN, input);
    let (report, unread) = (
        report(&CHECKED_PLAN, &outcome),
        outcome.inconclusive_reason(&CHECKED_PLAN),
    );
    // Writing the files takes far longer than the run.
    if input.len().is_multiple_of(8) {
        write_outputs(&CHECKED_PLAN, |_| Ok((outcome, report)))?;
    }
    unread.map_or(Ok(()), |why| Err(why.into()))
}

pub fn sdk_seeds() -> Vec<Vec<u8>> {
    let assertion = |kind, message, hit| {
        json!({"antithesis_assert": {
            "assert_type": kind, "message": message, "hit": hit, "must_hit": true, "condition": false,
            "location": {"file": "a.go", "begin_line": 1}, "details": {"a": [1.5, "é"]},
        }})
    };
    let publish = |key, value: i64| json!({"chaosrun_publish": {"key": key, "value": value}});
    let step = |op, f, value| {
        json!({"chaosrun_history":
            {"history": "kv", "process": 1, "op": op, "f": f, "key": "k", "value": value}})
    };
    let guidance = json!({"antithesis_guidance": {
        "guidance_type": "numeric", "message": "m", "hit": true, "maximize": true,
        "guidance_data": {"left": 1, "right": 2.5},
    }});
    let lines = [
        [
            assertion("always", "election safety", true),
            assertion("sometimes", "s", false),
            assertion("reachability", "leader elected", true),
            guidance,
        ],
        [
            publish("term", i64::MAX),
            publish("leader", 1),
            publish("term", i64::MIN),
            publish("commit_index", 3),
        ],
        [
            step("invoke", "put", 1),
            step("ok", "put", 1),
            step("invoke", "get", 0),
            step("ok", "get", 2),
        ],
        [
            json!({"antithesis_setup": {"status": "complete"}}),
            json!({"compaction-started": {"a": 1}}),
            json!({"chaosrun_fault_point": {"name": "p", "taken": true}}),
            json!({"chaosrun.stop-faults": {"ns": 1000}}),
        ],
    ];
    let reports = [
        InitReport::ProcessStarted {
            process: "app".into(),
            pid: 70,
            attempt: 1,
        },
        InitReport::CommandFailed {
            id: 1,
            reason: "why".into(),
        },
        InitReport::ProcessExited {
            process: "app".into(),
            pid: 70,
            code: Some(1),
            signal: None,
            asked: false,
            restarts: true,
        },
    ];
    let mut seeds = Vec::from(lines.map(|lines| {
        lines
            .map(|line| format!("0{line}").into_bytes())
            .join(SEPARATOR)
    }));
    seeds.push(
        reports
            .map(|report| [vec![3], encoded(1, Message::Init(report))].concat())
            .join(SEPARATOR),
    );
    seeds.push("1>app: became leader\r\n\x1b[1mERROR é panicked at a.rs:1\n  frame\n".into());
    seeds
}

pub static PLANS: LazyLock<Vec<SampleDocument>> = LazyLock::new(|| {
    let sample = |text: &&str| {
        let mut plan = plan_of(text);
        plan.run.stop_on_failure = false;
        SampleDocument::new(json!(plan).to_string(), Vec::new(), run_plan)
    };
    RUN_EXAMPLES.iter().map(sample).collect()
});

fn run_plan(json: &str, _: &[u8]) -> FuzzResult {
    static OUTPUT: LazyLock<Vec<u8>> = LazyLock::new(|| sdk_seeds().join(SEPARATOR));
    let plan: Plan = serde_json::from_str(json)?;
    plan.validate()?;
    require_few_faults(&plan)?;
    let outcome = run_with_output(&plan, &OUTPUT);
    report(&plan, &outcome);
    Ok(outcome.ready_ns.map(drop).ok_or("never ready")?)
}
