//! Deprecated names that keep programs written against release 678e370 compiling.

#![allow(deprecated, missing_docs)]

use chaosrun_compat::aliases;

use crate::plan::artifacts::ArtifactLookupError;
use crate::plan::disk::{DiskSpec, Filesystem};
use crate::plan::guest::GuestSource;
use crate::plan::kernel::KernelName;
use crate::plan::model::{Artifact, ExploreSpec, GoalDirection};
use crate::plan::placeholder::{PlaceholderError, PlaceholderExpander};
use crate::scenario::tree::{TreeEntry, TreeValue};
use crate::scenario::vocab::{Family, FaultKind};

aliases! {
    mod plan {
        mod human {
        }
        use plan::ArtifactResolver as Artifacts;
        use plan::NameOnlyResolver as NamesOnly;
        type Compiled = plan::CompiledPlan;
        type Location = plan::ScenarioLocation;
        type Origins = plan::PlanOrigins;
        fn explore_by_default() -> ExploreSpec = plan::default_explore;
        mod account {
            use plan::user::GuestUser as Account;
        }
    }
    mod plan_artifacts {
        use plan::ArtifactResolver as Artifacts;
        use plan::NameOnlyResolver as NamesOnly;
        use plan::artifacts::ArtifactLookupError as Problem;
        type Package = plan::artifacts::CargoPackage;
        fn unmade_kernel(name: &str, recipe: Option<String>) -> Result<Artifact, ArtifactLookupError> =
            plan::artifacts::unbuilt_kernel;
    }
    mod plan_disk {
        type Disk = plan::disk::DiskSpec;
    }
    mod plan_fault {
        use plan::fault::FaultEffect as Action;
        use plan::fault::FaultTrigger as Trigger;
        use plan::fault::NodePick as Pick;
        use plan::fault::PartitionLayout as Split;
        use plan::fault::TriggerSignal as Signal;
        type Budget = plan::fault::FaultBudget;
        type DiskOps = plan::fault::DiskOpFilter;
        type Fault = plan::fault::FaultSpec;
        type Faults = plan::fault::FaultPlan;
        type Frames = plan::fault::FrameFilter;
        type Generator = plan::fault::FaultGenerator;
        type Scheduled = plan::fault::ScheduledFaults;
        type Target = plan::fault::FaultTarget;
    }
    mod plan_guest {
        use plan::guest::GuestSource as Program;
        use plan::guest::ReadinessProbe as GuestReady;
        use plan::guest::RootStorage as Root;
        type Guest = plan::guest::GuestSpec;
    }
    mod plan_kernel {
        type KernelChoice = plan::kernel::DebianKernel;
    }
    mod plan_model {
        use plan::guest::GuestSource as Program;
        use plan::guest::ReadinessProbe as GuestReady;
        use plan::guest::RootStorage as Root;
        use plan::model::ConsolePattern as Pattern;
        use plan::model::CoverageSource as Coverage;
        use plan::model::EngineSetting as Engine;
        use plan::model::FaultLayer as Layer;
        use plan::model::GoalDirection as Way;
        use plan::model::InterleaveSpec as Interleave;
        use plan::model::TopologySpec as Topology;
        type Clock = plan::model::ClockSpec;
        type Console = plan::model::ConsoleSpec;
        type Decision = plan::model::DecisionSpec;
        type Disk = plan::disk::DiskSpec;
        type Explore = plan::model::ExploreSpec;
        type Fork = plan::model::ForkSpec;
        type Goal = plan::model::SearchGoal;
        type Guest = plan::guest::GuestSpec;
        type Kernel = plan::model::KernelSpec;
        type LinkRule = plan::model::LinkOverride;
        type LinkShape = plan::model::LinkSpec;
        type Made = plan::model::BuildStep;
        type Network = plan::model::NetworkSpec;
        type Nic = plan::model::NicSpec;
        type Node = plan::model::NodeSpec;
        type Range = plan::model::DurationRange;
        type Rate = plan::model::EventRate;
        type Ready = plan::model::ReadySpec;
        type Redraw = plan::model::RedrawSpec;
        type Run = plan::model::RunSpec;
        type Shard = plan::model::ShardSpec;
        type Workload = plan::model::ProcessSpec;
    }
    mod plan_placeholder {
        use plan::placeholder::PlaceholderError as Problem;
        type Cast<'a> = plan::placeholder::PlaceholderExpander;
        fn has(text: &str) -> bool = plan::placeholder::has_placeholder;
    }
    mod plan_property {
        use plan::property::DeadlineStart as Since;
        use plan::property::PropertyCheck as Check;
        use plan::property::PropertySubject as Subject;
        type Property = plan::property::PropertySpec;
    }
    mod scenario {
        type Loaded = scenario::LoadedFile;
    }
    mod scenario_block {
        use scenario::block::FieldValue as Datum;
        type Block = scenario::block::ScenarioBlock;
        type Field = scenario::block::BlockField;
        const MADE_OF: &[&str] = scenario::block::GUEST_SOURCE_KEYS;
    }
    mod scenario_codes {
        type Code = scenario::codes::DiagCode;
    }
    mod scenario_diag {
        use scenario::diag::DiagFormat as Rendering;
        use scenario::diag::DiagSeverity as Severity;
        type Label = scenario::diag::DiagLabel;
    }
    mod scenario_scalar {
        use scenario::scalar::ScalarErrorKind as Fault;
        type Rate = scenario::scalar::RateValue;
        type Wrong = scenario::scalar::ScalarError;
    }
    mod scenario_source {
        use scenario::source::ScenarioSyntax as Language;
        type Source = scenario::source::SourceFile;
        type Sources = scenario::source::SourceMap;
    }
    mod scenario_tree {
        use scenario::tree::RawValue as Raw;
        type Entry = scenario::tree::TreeEntry;
        type Value = scenario::tree::TreeValue;
    }
    mod scenario_vocab {
        use scenario::vocab::NameKind as Ref;
        use scenario::vocab::ValueType as Kind;
        type Key = scenario::vocab::KeyDef;
        type Section = scenario::vocab::SectionDef;
    }
}

aliases! {
    impl DiskSpec {
        fn keeps_root(&self) -> bool = is_root_overlay;
    }
    impl Family {
        fn drawn(self) -> impl Iterator<Item = FaultKind> = random_kinds;
    }
    impl FaultKind {
        const fn is_drawn(self) -> bool = is_random_candidate;
    }
    impl Filesystem {
        const fn word(self) -> &'static str = name;
    }
    impl GoalDirection {
        const fn is_further(self, value: i64, than: i64) -> bool = is_better;
    }
    impl GuestSource {
        fn is_whole(&self) -> bool = is_root_filesystem;
    }
    impl KernelName {
        fn named(name: &str) -> Option<Self> = from_name;
        const fn word(self) -> &'static str = name;
    }
    impl<'a> PlaceholderExpander<'a> {
        fn fill(&self, text: &str, node: usize, guest: Option<&str>) -> Result<String, PlaceholderError> =
            expand;
    }
    impl TreeEntry {
        fn without_places(&self) -> Self = without_spans;
    }
    impl TreeValue {
        fn without_places(&self) -> Self = without_spans;
    }
}
