//! Harness for fault tests: runs a scenario with a fault and a control without it, and collects the
//! guests' SDK events.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, LazyLock, Mutex, OnceLock};

use chaosrun_artifact::node_image::{NodeImage, node_images};
use chaosrun_artifact::{ArtifactProgress, ArtifactStore, HostFiles};
use chaosrun_checkers::property::CheckResult;
use chaosrun_language::plan::{CompiledPlan, compile_all};
use chaosrun_language::scenario::diag::{DiagFormat, render};
use chaosrun_language::scenario::load_text;
use chaosrun_language::scenario::source::ScenarioSyntax;
use chaosrun_outcome::outcome::event::RunEventKind;
use chaosrun_simulator::run::cluster::{self, HostResources};
use chaosrun_simulator::run::{NoopObserver, RunEndReason, RunOutcome, RunSetup, run};
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::{BootCache, World, WorldSnapshot};
use serde_json::Value;

/// A millisecond in nanoseconds.
pub const MILLI: u64 = 1_000_000;

/// Defines one test per entry, and `TESTED`, the list of their fault kinds. In each block, `$with`
/// and `$without` are the [`Observed`] results of the run with the faults and of the control.
///
/// ```text
/// faults! { BASE;
///     "kind" => name_of_the_test, faults, |with, without| { assert!(..) }
///     "kind" => name_of_the_test, faults - control, |with, without| { assert!(..) }
/// }
/// ```
///
/// The tests are in the merge tier. If `default_tier` precedes a base that does not boot `tiny`, the first
/// of them is in the default tier. With `nightly`, all are in that tier.
macro_rules! faults {
    (@tiers $first:meta, $others:meta, $base:expr; $($kind:literal => $name:ident,
        $faults:literal $(- $control:literal)?, |$with:ident, $without:ident| $body:block)+) => {
        /// The fault kinds that this module tests.
        pub const TESTED: &[&str] = &[$($kind),+];
        faults!(@tests $first, $others, $($name {
            let control = concat!("" $(, $control)?);
            let ($with, $without) = crate::faults::pair::pair($base, $kind, $faults, control);
            $body
        })+);
    };
    (@tests $first:meta, $others:meta, $name:ident $body:block $($other:ident $other_body:block)*) => {
        #[test]
        #[$first]
        fn $name() $body
        $(
            #[test]
            #[$others]
            fn $other() $other_body
        )*
    };
    (nightly $($rest:tt)+) => {
        faults!(@tiers ignore = "takes over 10 CPU seconds", ignore = "takes over 10 CPU seconds", $($rest)+);
    };
    (default_tier $($rest:tt)+) => {
        faults!(@tiers cfg(test), ignore = "merge: takes seconds", $($rest)+);
    };
    ($($rest:tt)+) => {
        faults!(
            @tiers ignore = "merge: needs the tiny kernel", ignore = "merge: needs the tiny kernel", $($rest)+
        );
    };
}
pub(crate) use faults;

/// A finished run, with accessors for what its guests reported.
pub struct Observed {
    outcome: RunOutcome,
}

/// An SDK event of a guest.
#[derive(Debug, Clone)]
pub struct GuestEvent {
    /// World time since all nodes were ready, in milliseconds.
    pub at_ms: u64,
    pub details: Value,
}

impl GuestEvent {
    pub fn number(&self, key: &str) -> i64 {
        let value = &self.details[key];
        value
            .as_i64()
            .unwrap_or_else(|| panic!("{key} is not a number in {}", self.details))
    }

    pub fn text(&self, key: &str) -> &str {
        self.details[key].as_str().unwrap_or_default()
    }
}

impl Observed {
    /// Returns the events called `name` since all nodes were ready, in order.
    pub fn events(&self, name: &str) -> Vec<GuestEvent> {
        let ready = self.outcome.ready_ns.unwrap_or(0);
        let events = self.outcome.events.iter();
        events
            .filter_map(|event| match &event.kind {
                RunEventKind::Guest {
                    name: other,
                    details,
                } if other == name => Some(GuestEvent {
                    at_ms: event.vtime_ns.checked_sub(ready)? / MILLI,
                    details: details.clone(),
                }),
                _ => None,
            })
            .collect()
    }

    /// Returns the events called `name` during `from_ms..to_ms`. Panics if there are none.
    pub fn between(&self, name: &str, from_ms: u64, to_ms: u64) -> Vec<GuestEvent> {
        let mut events = self.events(name);
        events.retain(|event| (from_ms..to_ms).contains(&event.at_ms));
        assert!(
            !events.is_empty(),
            "no `{name}` in {from_ms}..{to_ms} ms; consoles:\n{}",
            self.consoles()
        );
        events
    }

    /// Formats the failed properties and the consoles for an assertion message.
    fn problems(&self) -> String {
        let judgements = self.outcome.results.iter();
        let failed = judgements.filter(|judgement| judgement.failure.is_some());
        let reasons: Vec<&str> = failed.map(|judgement| judgement.reason.as_str()).collect();
        format!("{reasons:?}, consoles:\n{}", self.consoles())
    }

    /// Asserts that no property failed.
    pub fn assert_no_failures(&self) {
        let failed = |judgement: &CheckResult| judgement.failure.is_some();
        assert!(
            !self.outcome.results.iter().any(failed),
            "{}",
            self.problems()
        );
    }

    /// Returns the console output of all nodes.
    pub fn consoles(&self) -> String {
        let all = self.outcome.consoles.iter();
        all.map(|bytes| String::from_utf8_lossy(bytes).into_owned())
            .collect()
    }
}

/// Runs `base` twice, with its `FAULTS` placeholder replaced by `faults` and by `control`, and
/// asserts that only the first run injected a fault of this kind.
pub fn pair(base: &str, kind: &str, faults: &str, control: &str) -> (Arc<Observed>, Arc<Observed>) {
    let (with, without) = (observe(base, faults), observe(base, control));
    let injected = |observed: &Observed| match kind {
        // Actions do not count as faults.
        "action" => observed
            .outcome
            .events
            .iter()
            .filter(|event| event.summary().starts_with(kind))
            .count() as u64,
        _ => observed.outcome.faults.get(kind).copied().unwrap_or(0),
    };
    assert!(injected(&with) > 0, "no {kind} was injected");
    assert_eq!(injected(&without), 0, "the control has a {kind}, too");
    (with, without)
}

/// Runs `base` without faults.
pub fn without_faults(base: &str) -> Arc<Observed> {
    observe(base, "")
}

/// Runs `base` with `faults`. Results are memoized, because several tests share a control.
fn observe(base: &str, faults: &str) -> Arc<Observed> {
    type Slot = Arc<OnceLock<Arc<Observed>>>;
    static RUNS: Mutex<BTreeMap<String, Slot>> = Mutex::new(BTreeMap::new());
    let text = base.replace("FAULTS", &format!("faults {{ {faults} }}"));
    let slot = RUNS
        .lock()
        .unwrap_or_else(|poisoned| poisoned.into_inner())
        .entry(text.clone())
        .or_default()
        .clone();
    slot.get_or_init(|| Arc::new(run_text(base, &text))).clone()
}

/// Runs `base` with its `FAULTS` placeholder replaced by `faults`, without checking the outcome.
pub fn outcome(base: &str, faults: &str) -> RunOutcome {
    let text = base.replace("FAULTS", &format!("faults {{ {faults} }}"));
    let compiled = compiled(&text);
    run_on(&compiled, &images(base, &compiled))
}

/// Returns a node's SDK events called `name`, with their times in nanoseconds since power-on.
pub fn guest_events(outcome: &RunOutcome, node: &str, name: &str) -> Vec<(u64, Value)> {
    let of_node = outcome.events.iter();
    let of_node = of_node.filter(|event| event.node.as_deref() == Some(node));
    of_node
        .filter_map(|event| match &event.kind {
            RunEventKind::Guest {
                name: other,
                details,
            } if other == name => Some((event.vtime_ns, details.clone())),
            _ => None,
        })
        .collect()
}

fn run_text(base: &str, text: &str) -> Observed {
    let compiled = compiled(text);
    let images = images(base, &compiled);
    let outcome = run_on(&compiled, &images);
    let observed = Observed { outcome };
    let end = &observed.outcome.end;
    assert_eq!(*end, RunEndReason::Complete, "{}", observed.problems());
    let failed = observed.events("command failed");
    assert!(
        failed.is_empty(),
        "init failed to carry out a fault: {failed:?}"
    );
    observed
}

/// Runs a plan whose nodes boot `images`.
pub fn run_on(compiled: &CompiledPlan, images: &[NodeImage]) -> RunOutcome {
    static BOOTS: LazyLock<BootCache> = LazyLock::new(|| BootCache::enabled(None));
    run_with(compiled, images, &BOOTS)
}

/// Like [`run_on`], with an explicit boot cache.
pub fn run_with(compiled: &CompiledPlan, images: &[NodeImage], boots: &BootCache) -> RunOutcome {
    let tape = Tape::new(compiled.plan.run.seed_first);
    let world = world(compiled, images, &tape, boots);
    let setup = RunSetup {
        plan: &compiled.plan,
        tape: &tape,
        recorded: None,
        world,
    };
    run(setup, &mut NoopObserver).expect("no simulation error")
}

/// Builds the world of a plan.
pub fn world(
    compiled: &CompiledPlan,
    images: &[NodeImage],
    tape: &Tape,
    boots: &BootCache,
) -> World {
    let resources = HostResources {
        boots: boots.clone(),
        ..HostResources::default()
    };
    cluster::world(&compiled.plan, images, tape, resources).expect("build the world")
}

/// Builds a new world of the plan from a snapshot.
pub fn forked(
    compiled: &CompiledPlan,
    images: &[NodeImage],
    tape: &Tape,
    boots: &BootCache,
    from: &WorldSnapshot,
) -> World {
    let resources = HostResources {
        boots: boots.clone(),
        ..HostResources::default()
    };
    cluster::fork(&compiled.plan, images, tape, resources, from).expect("build the world")
}

/// Compiles a scenario that has exactly one plan.
pub fn compiled(text: &str) -> CompiledPlan {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../guests");
    let mut loaded = load_text(text, ScenarioSyntax::Kdl, "fault.kdl", &dir);
    let files = HostFiles {
        kernels: BTreeMap::new(),
        presence_only: false,
    };
    let mut plans = compile_all(&mut loaded, &files);
    let diags = std::mem::take(&mut loaded.diags).into_sorted();
    let problems = render(&loaded.sources, &diags, DiagFormat::Json);
    assert_eq!(plans.len(), 1, "{problems}");
    plans.remove(0)
}

/// Returns the node images, memoized by `base` because they do not depend on the faults.
pub fn images(base: &str, compiled: &CompiledPlan) -> Arc<Vec<NodeImage>> {
    static IMAGES: Mutex<BTreeMap<String, Arc<Vec<NodeImage>>>> = Mutex::new(BTreeMap::new());
    let mut all = IMAGES
        .lock()
        .unwrap_or_else(|poisoned| poisoned.into_inner());
    let images = all.entry(base.to_owned()).or_insert_with(|| {
        let store = ArtifactStore::open(ArtifactProgress::Silent).expect("open the artifact store");
        let images = node_images(&store, &compiled.plan, &compiled.origins);
        Arc::new(images.unwrap_or_else(|error| panic!("cannot build the node images: {error:?}")))
    });
    images.clone()
}
