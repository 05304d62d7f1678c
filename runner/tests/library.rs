//! The `campaign` API as a program uses it: sweeps, events, cancellation, errors and custom checkers.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use chaosrun::campaign::{
    Campaign, CampaignEvent, CampaignOptions, ErrorClass, OutputError, ReplayMode, RunOptions,
    SeedChoice,
};
use chaosrun::filter::SelectionArgs;
use chaosrun::outcome::{PropertyKind, Verdict};
use chaosrun::property::checker::Checker;
use chaosrun::property::{CheckResult, Observation, ObservationKind, RunEnd, register_checker};
use chaosrun_test_support::ScratchDir;
use miette::Diagnostic;

use crate::program;

/// A temporary directory with a one-node scenario.
struct Project(ScratchDir);

impl Project {
    fn new(properties: &str) -> Self {
        let guest = Path::new(env!("CARGO_MANIFEST_DIR")).join("../guests/misbehave");
        let guest = guest.canonicalize().unwrap();
        let text = format!(
            r#"scenario "library" schema=1 {{
    kernel "tiny"
    guest "calm" crate="{}" {{ args "calm"; }}
    node "n1" {{ guest "calm"; memory "64MiB"; }}
    ready within="10s"
    properties {{ {properties}; }}
    run duration="300ms"
}}"#,
            guest.display()
        );
        let project = Self(ScratchDir::new());
        std::fs::write(project.path("s.kdl"), text).unwrap();
        project
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn options(&self, seeds: &str) -> RunOptions {
        let mut options = RunOptions::default();
        options.seeds = SeedChoice::Many(seeds.parse().unwrap());
        options.out = Some(self.path("out"));
        options
    }
}

fn campaign() -> Campaign {
    let mut options = CampaignOptions::default();
    options.jobs = 1.try_into().ok();
    Campaign::new(options)
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_sweep_emits_events_and_writes_reports() {
    let project = Project::new("no-panic");
    let log = Arc::new(Mutex::new(Vec::new()));
    let sink = Arc::clone(&log);
    let campaign = campaign().with_observer(move |event| {
        let entry = match event {
            CampaignEvent::BatchStarted { seeds, .. } => format!("{seeds:?}"),
            CampaignEvent::RunStarted { run, .. } => format!("+{run}"),
            CampaignEvent::RunFinished { run, .. } => format!("-{run}"),
            CampaignEvent::BatchFinished => "done".to_owned(),
            _ => return,
        };
        sink.lock().unwrap().push(entry);
    });
    let scenarios = campaign.load(&[project.path("s.kdl")]).unwrap();
    assert_eq!(scenarios[0].file(), project.path("s.kdl"));
    let results = campaign.run(&scenarios, &project.options("1..2")).unwrap();

    assert!(results.passed(), "{results:?}");
    let seeds: Vec<&str> = results
        .document
        .reports
        .iter()
        .map(|report| &*report.run.seed)
        .collect();
    assert_eq!(seeds, ["1", "2"]);
    // The first seed runs twice, to check determinism.
    assert_eq!(
        log.lock().unwrap().join(" "),
        "[1, 1, 2] +0 -0 +1 -1 +2 -2 done"
    );
    assert_eq!(results.dirs, [project.path("out")]);
    for name in [
        "out/report.json",
        "out/junit.xml",
        "out/seed-2/events.jsonl",
    ] {
        assert!(project.path(name).is_file(), "{name}");
    }
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_cancelled_sweep_keeps_partial_results_and_does_not_pass() {
    let project = Project::new("no-panic");
    let cancel = Arc::new(AtomicBool::new(false));
    let campaign = campaign()
        .with_cancel_flag(Arc::clone(&cancel))
        .with_observer(move |event| {
            if let CampaignEvent::RunFinished { .. } = event {
                cancel.store(true, Ordering::Relaxed);
            }
        });
    let scenarios = campaign.load(&[project.path("s.kdl")]).unwrap();
    let mut options = project.options("1..5");
    options.replay = ReplayMode::None;
    let results = campaign.run(&scenarios, &options).unwrap();

    assert!(!results.passed());
    let [report] = &results.document.reports[..] else {
        panic!("{results:?}")
    };
    assert_eq!(report.errors[0].code, "chaosrun::run::interrupted");
    assert!(project.path("out/report.json").is_file());
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_failure_is_a_result_and_its_recording_reproduces() {
    let project = Project::new("sometimes \"no guest reports this\"");
    let campaign = campaign();
    let scenarios = campaign.load(&[project.path("s.kdl")]).unwrap();
    let mut options = project.options("1..1");
    options.record = true;
    assert!(!campaign.run(&scenarios, &options).unwrap().passed());

    let mut reproduce = program::command();
    let output = reproduce
        .arg("reproduce")
        .arg(project.path("out"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", program::output_text(&output));
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn errors_have_a_class_a_code_and_their_details() {
    let campaign = campaign();
    let invalid = Project::new("no-such-property");
    let error = campaign.load(&[invalid.path("s.kdl")]).unwrap_err();
    assert_eq!(error.class(), ErrorClass::InvalidScenario);
    assert!(error.to_string().contains("no-such-property"), "{error}");

    let project = Project::new("no-panic");
    let mut options = CampaignOptions::default();
    options.selection = SelectionArgs::new(vec!["tag(slow)".to_owned()], None);
    let none = Campaign::new(options)
        .load(&[project.path("s.kdl")])
        .unwrap();
    let error = campaign.run(&none, &RunOptions::default()).unwrap_err();
    assert_eq!(error.class(), ErrorClass::NothingSelected);

    std::fs::write(project.path("out"), "a file").unwrap();
    let scenarios = campaign.load(&[project.path("s.kdl")]).unwrap();
    let error = campaign
        .run(&scenarios, &project.options("1..1"))
        .unwrap_err();
    assert_eq!(error.class(), ErrorClass::Host);
    assert_eq!(
        error.code().unwrap().to_string(),
        "chaosrun::run::unwritable"
    );
    assert!(error.downcast_ref::<OutputError>().is_some());
}

/// Fails if a guest sends more than `limit` events.
#[derive(Clone)]
struct EventLimit {
    name: String,
    events: u64,
    limit: u64,
}

impl Checker for EventLimit {
    fn observe(&mut self, observation: &Observation<'_>) {
        self.events += u64::from(matches!(observation.kind, ObservationKind::Event { .. }));
    }

    fn has_failed(&self) -> bool {
        self.events > self.limit
    }

    fn finish(&mut self, _: &RunEnd) -> Vec<CheckResult> {
        let verdict = if self.has_failed() {
            Verdict::Fail
        } else {
            Verdict::Pass
        };
        vec![CheckResult::new(
            &self.name,
            PropertyKind::Always,
            verdict,
            "counted",
        )]
    }
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_custom_property_uses_the_registered_checker() {
    for (checker, limit) in [("strict", 1), ("lax", 1000)] {
        register_checker(checker, move |name| EventLimit {
            name: name.to_owned(),
            events: 0,
            limit,
        });
    }
    for (checker, verdict) in [
        ("strict", Verdict::Fail),
        ("lax", Verdict::Pass),
        ("absent", Verdict::Inconclusive),
    ] {
        let project = Project::new(&format!("custom {checker}"));
        let scenarios = campaign().load(&[project.path("s.kdl")]).unwrap();
        let results = campaign()
            .run(&scenarios, &project.options("1..1"))
            .unwrap();
        let mut properties = results.document.reports[0].properties.iter();
        let custom = properties.find(|property| property.name == format!("custom: {checker}"));
        assert_eq!(custom.unwrap().verdict, verdict);
        assert_eq!(results.passed(), verdict == Verdict::Pass);
    }
}
