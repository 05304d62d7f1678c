//! A cluster of bare-metal guests, for the targets that need machines.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use chaosrun::campaign::report::{ReportContext, build_report};
use chaosrun_artifact::node_image::{DiskContent, DiskImage, NodeImage};
use chaosrun_artifact::sparse::SparseContent;
use chaosrun_judge::report::terminal::{self, TerminalStyle};
use chaosrun_judge::report::{ctrf, github};
use chaosrun_language::plan::fault::FaultTrigger;
use chaosrun_language::plan::model::{EngineSetting, NodeSpec};
use chaosrun_language::plan::{ModelRule, Plan, PlanOrigins};
use chaosrun_outcome::outcome::model::{HostTiming, ReportDocument, RunReport};
use chaosrun_simulator::executor::{
    ClusterSpec, RunExecutor, RunRange, RunRequest, RunTask, execute_all,
};
use chaosrun_simulator::run::RunOutcome;
use chaosrun_testkit::elf;
use chaosrun_vmm::engine::EngineOptions;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::BootCache;

use super::FuzzResult;
use super::text::plan_of;

const SCENARIO: &str = r#"scenario "bare" schema=1 {
    kernel path="guest.elf"
    guest "none" initrd="guest.elf"
    network "lan" latency="1ms" jitter="100us" pcap=#true
    node "a" "b" { guest "none"; memory "4MiB"; speed 1; disk "data" size="1MiB"; network "lan" }
    ready console="ready"
    faults {
        at "1ms" { power-loss "b" restart-after="1ms"; clock-drift "a" by="1%" for="1ms" }
        every "2ms" { throttle "a" to="50%" for="1ms"; clock-jump "a" by="1s"; flap for="1ms" }
        between "1ms" "4ms" times=2 { partition groups=2 for="1ms"; disk-slow by="1ms" for="1ms" }
        random rate="1/2ms" from="network,disk"
        quiet "2ms"
    }
    properties { never "prints z" console="z"; sometimes "prints q" console="q" }
    run duration="8ms" hash-every="2ms" stop-on-failure=#false
}"#;

/// The number of simulation windows after which an input's runs are stopped.
const MAX_WINDOWS: usize = 300;

pub static PLAN: LazyLock<Plan> = LazyLock::new(|| plan_of(SCENARIO));
static TAPE: LazyLock<Tape> = LazyLock::new(|| chaosrun_simulator::run::tape(&PLAN, 1));
static IMAGES: LazyLock<Vec<NodeImage>> = LazyLock::new(|| PLAN.nodes.iter().map(image).collect());
static BOOTS: LazyLock<BootCache> = LazyLock::new(BootCache::disabled);

/// A kernel that prints `ready` and a few random letters, and then idles.
pub fn kernel() -> Vec<u8> {
    let print = |text: &str| Vec::from_iter(text.bytes().flat_map(|byte| elf::out(0x3f8, byte)));
    // mov ecx, 600; dec ecx; jnz -4
    let delay = b"\xb9\x58\x02\0\0\xff\xc9\x75\xfc";
    // rdrand eax; and al, 15; add al, 'k'; out dx, al; mov [0x200000], al
    let letter = b"\x0f\xc7\xf0\x24\x0f\x04k\xee\x88\x04\x25\0\0\x20\0";
    // sti; hlt; jmp -4
    let idle = b"\xfb\xf4\xeb\xfc";
    let lines = [&delay[..], letter, &print("\n")].concat().repeat(5);
    elf::executable(&[&print("ready\n"), &lines, &idle[..]].concat())
}

fn image(node: &NodeSpec) -> NodeImage {
    let hash = |bytes: &[u8]| blake3::hash(bytes).to_string();
    let first_page = [&[0; 8][..], &[1; 4096]].concat();
    NodeImage {
        node: node.name.clone(),
        kernel: kernel().into(),
        kernel_hash: hash(&kernel()),
        initrd: [0].into(),
        initrd_hash: hash(&[0]),
        identity: None,
        cmdline: String::new(),
        disks: vec![DiskImage {
            name: "data".to_owned(),
            size_bytes: 1 << 20,
            content: DiskContent::Sparse(SparseContent::from_bytes(first_page.into())),
            read_only: false,
            writeback: true,
        }],
    }
}

pub fn sample_cluster() -> ClusterSpec<'static> {
    ClusterSpec {
        plan: &PLAN,
        images: &IMAGES,
        tape: &TAPE,
        recorded: None,
        engine_options: EngineOptions::default(),
        boots: &BOOTS,
        ready: None,
    }
}

/// Refuses valid plans that need more of the host than a fuzzer should use.
pub fn require_small(plan: &Plan) -> FuzzResult {
    let is_small = |node: &NodeSpec| {
        node.memory_bytes <= 64 << 20 && node.engine != EngineSetting::Kvm && node.pin.is_empty()
    };
    require_few_faults(plan)?;
    if !plan.nodes.iter().all(is_small) {
        return Err("too costly".into());
    }
    Ok(())
}

/// Refuses valid plans whose faults take a bounded, but long, time within one window.
pub fn require_few_faults(plan: &Plan) -> FuzzResult {
    let mut triggers = plan
        .faults
        .schedule
        .iter()
        .map(|scheduled| &scheduled.trigger);
    let repeats =
        triggers.any(|trigger| matches!(trigger, FaultTrigger::Between { times: 256.., .. }));
    match repeats || !plan.has(ModelRule::BoundedGapRetries) && plan.faults.budget.gap_ns > 0 {
        true => Err("too costly".into()),
        false => Ok(()),
    }
}

/// A stop check that stands in for the `wall-limit`.
pub fn window_limit() -> impl Fn() -> Option<String> + Sync {
    let windows = AtomicUsize::new(0);
    move || {
        (windows.fetch_add(1, Ordering::Relaxed) > MAX_WINDOWS)
            .then(|| "too many windows".to_owned())
    }
}

/// Runs a cluster. Returns the outcome and the packet capture.
pub fn run(spec: ClusterSpec<'_>, range: RunRange<'_>) -> FuzzResult<(RunOutcome, Vec<u8>)> {
    let ClusterSpec {
        plan,
        images,
        tape,
        engine_options,
        boots,
        ..
    } = spec;
    require_small(plan)?;
    let task = RunTask {
        plan,
        images,
        tape,
        recorded: None,
        engine_options,
        boots,
        captures: None,
        jumps: None,
        range,
    };
    let dir = tempfile::tempdir()?;
    let request = RunRequest {
        capture_dir: Some(dir.path().to_owned()),
        ..RunRequest::new(tape.clone())
    };
    let mut outcomes = execute_all(
        &mut RunExecutor::new(task, 1),
        &[request],
        &window_limit(),
        &|outcome| outcome,
    )?;
    Ok((
        outcomes.remove(0),
        std::fs::read(dir.path().join("lan.pcapng")).unwrap_or_default(),
    ))
}

/// Builds the report of a run, and renders the formats that an output directory lacks.
pub fn report(plan: &Plan, outcome: &RunOutcome) -> RunReport {
    let context = ReportContext {
        scenario_file: "fuzz.kdl".to_owned(),
        scenario_hash: String::new(),
        seed: 1,
        command: String::new(),
        wall: HostTiming::default(),
        replay: Err(String::new()),
    };
    let mut document = ReportDocument::new(
        "1",
        vec![build_report(
            plan,
            &PlanOrigins::default(),
            outcome,
            &context,
        )],
    );
    let _ = (
        terminal::render(&document, TerminalStyle::PLAIN, None),
        github::summary(&document),
        github::annotations(&document),
        ctrf::write(&document, std::io::sink()),
    );
    document.reports.remove(0)
}
