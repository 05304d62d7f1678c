//! Deprecated names that keep programs written against release 678e370 compiling.
//!
//! Each module here is re-exported by the module that it is named after. Enums, tuple structs and traits
//! are re-exports, because a type alias cannot replace them everywhere.

#![allow(deprecated, missing_docs)]

use crate::plan::disk::{DiskSpec, Filesystem};
use crate::plan::guest::GuestSource;
use crate::plan::kernel::KernelName;
use crate::plan::model::GoalDirection;
use crate::plan::placeholder::{PlaceholderError, PlaceholderExpander};
use crate::scenario::tree::{TreeEntry, TreeValue};
use crate::scenario::vocab::{Family, FaultKind};

pub(crate) mod plan {
    #[deprecated]
    pub mod human {}

    #[deprecated(note = "use `plan::ArtifactResolver`")]
    pub use crate::plan::ArtifactResolver as Artifacts;
    #[deprecated(note = "use `plan::NameOnlyResolver`")]
    pub use crate::plan::NameOnlyResolver as NamesOnly;

    #[deprecated(note = "use `plan::CompiledPlan`")]
    pub type Compiled = crate::plan::CompiledPlan;
    #[deprecated(note = "use `plan::ScenarioLocation`")]
    pub type Location = crate::plan::ScenarioLocation;
    #[deprecated(note = "use `plan::PlanOrigins`")]
    pub type Origins = crate::plan::PlanOrigins;

    #[deprecated(note = "use `plan::default_explore`")]
    pub fn explore_by_default() -> crate::plan::model::ExploreSpec {
        crate::plan::default_explore()
    }

    #[deprecated]
    pub mod account {
        #[deprecated(note = "use `plan::user::GuestUser`")]
        pub use crate::plan::user::GuestUser as Account;
    }
}

pub(crate) mod plan_artifacts {
    #[deprecated(note = "use `plan::ArtifactResolver`")]
    pub use crate::plan::ArtifactResolver as Artifacts;
    #[deprecated(note = "use `plan::NameOnlyResolver`")]
    pub use crate::plan::NameOnlyResolver as NamesOnly;
    #[deprecated(note = "use `plan::artifacts::ArtifactLookupError`")]
    pub use crate::plan::artifacts::ArtifactLookupError as Problem;

    #[deprecated(note = "use `plan::artifacts::CargoPackage`")]
    pub type Package = crate::plan::artifacts::CargoPackage;

    #[deprecated(note = "use `plan::artifacts::unbuilt_kernel`")]
    pub fn unmade_kernel(
        name: &str,
        recipe: Option<String>,
    ) -> Result<crate::plan::model::Artifact, crate::plan::artifacts::ArtifactLookupError> {
        crate::plan::artifacts::unbuilt_kernel(name, recipe)
    }
}

pub(crate) mod plan_disk {
    #[deprecated(note = "use `plan::disk::DiskSpec`")]
    pub type Disk = crate::plan::disk::DiskSpec;
}

pub(crate) mod plan_fault {
    #[deprecated(note = "use `plan::fault::FaultEffect`")]
    pub use crate::plan::fault::FaultEffect as Action;
    #[deprecated(note = "use `plan::fault::FaultTrigger`")]
    pub use crate::plan::fault::FaultTrigger as Trigger;
    #[deprecated(note = "use `plan::fault::NodePick`")]
    pub use crate::plan::fault::NodePick as Pick;
    #[deprecated(note = "use `plan::fault::PartitionLayout`")]
    pub use crate::plan::fault::PartitionLayout as Split;
    #[deprecated(note = "use `plan::fault::TriggerSignal`")]
    pub use crate::plan::fault::TriggerSignal as Signal;

    #[deprecated(note = "use `plan::fault::FaultBudget`")]
    pub type Budget = crate::plan::fault::FaultBudget;
    #[deprecated(note = "use `plan::fault::DiskOpFilter`")]
    pub type DiskOps = crate::plan::fault::DiskOpFilter;
    #[deprecated(note = "use `plan::fault::FaultSpec`")]
    pub type Fault = crate::plan::fault::FaultSpec;
    #[deprecated(note = "use `plan::fault::FaultPlan`")]
    pub type Faults = crate::plan::fault::FaultPlan;
    #[deprecated(note = "use `plan::fault::FrameFilter`")]
    pub type Frames = crate::plan::fault::FrameFilter;
    #[deprecated(note = "use `plan::fault::FaultGenerator`")]
    pub type Generator = crate::plan::fault::FaultGenerator;
    #[deprecated(note = "use `plan::fault::ScheduledFaults`")]
    pub type Scheduled = crate::plan::fault::ScheduledFaults;
    #[deprecated(note = "use `plan::fault::FaultTarget`")]
    pub type Target = crate::plan::fault::FaultTarget;
}

pub(crate) mod plan_guest {
    #[deprecated(note = "use `plan::guest::GuestSource`")]
    pub use crate::plan::guest::GuestSource as Program;
    #[deprecated(note = "use `plan::guest::ReadinessProbe`")]
    pub use crate::plan::guest::ReadinessProbe as GuestReady;
    #[deprecated(note = "use `plan::guest::RootStorage`")]
    pub use crate::plan::guest::RootStorage as Root;

    #[deprecated(note = "use `plan::guest::GuestSpec`")]
    pub type Guest = crate::plan::guest::GuestSpec;
}

pub(crate) mod plan_kernel {
    #[deprecated(note = "use `plan::kernel::DebianKernel`")]
    pub type KernelChoice = crate::plan::kernel::DebianKernel;
}

pub(crate) mod plan_model {
    #[deprecated(note = "use `plan::guest::GuestSource`")]
    pub use crate::plan::guest::GuestSource as Program;
    #[deprecated(note = "use `plan::guest::ReadinessProbe`")]
    pub use crate::plan::guest::ReadinessProbe as GuestReady;
    #[deprecated(note = "use `plan::guest::RootStorage`")]
    pub use crate::plan::guest::RootStorage as Root;
    #[deprecated(note = "use `plan::model::ConsolePattern`")]
    pub use crate::plan::model::ConsolePattern as Pattern;
    #[deprecated(note = "use `plan::model::CoverageSource`")]
    pub use crate::plan::model::CoverageSource as Coverage;
    #[deprecated(note = "use `plan::model::EngineSetting`")]
    pub use crate::plan::model::EngineSetting as Engine;
    #[deprecated(note = "use `plan::model::FaultLayer`")]
    pub use crate::plan::model::FaultLayer as Layer;
    #[deprecated(note = "use `plan::model::GoalDirection`")]
    pub use crate::plan::model::GoalDirection as Way;
    #[deprecated(note = "use `plan::model::InterleaveSpec`")]
    pub use crate::plan::model::InterleaveSpec as Interleave;
    #[deprecated(note = "use `plan::model::TopologySpec`")]
    pub use crate::plan::model::TopologySpec as Topology;

    #[deprecated(note = "use `plan::model::ClockSpec`")]
    pub type Clock = crate::plan::model::ClockSpec;
    #[deprecated(note = "use `plan::model::ConsoleSpec`")]
    pub type Console = crate::plan::model::ConsoleSpec;
    #[deprecated(note = "use `plan::model::DecisionSpec`")]
    pub type Decision = crate::plan::model::DecisionSpec;
    #[deprecated(note = "use `plan::disk::DiskSpec`")]
    pub type Disk = crate::plan::disk::DiskSpec;
    #[deprecated(note = "use `plan::model::ExploreSpec`")]
    pub type Explore = crate::plan::model::ExploreSpec;
    #[deprecated(note = "use `plan::model::ForkSpec`")]
    pub type Fork = crate::plan::model::ForkSpec;
    #[deprecated(note = "use `plan::model::SearchGoal`")]
    pub type Goal = crate::plan::model::SearchGoal;
    #[deprecated(note = "use `plan::guest::GuestSpec`")]
    pub type Guest = crate::plan::guest::GuestSpec;
    #[deprecated(note = "use `plan::model::KernelSpec`")]
    pub type Kernel = crate::plan::model::KernelSpec;
    #[deprecated(note = "use `plan::model::LinkOverride`")]
    pub type LinkRule = crate::plan::model::LinkOverride;
    #[deprecated(note = "use `plan::model::LinkSpec`")]
    pub type LinkShape = crate::plan::model::LinkSpec;
    #[deprecated(note = "use `plan::model::BuildStep`")]
    pub type Made = crate::plan::model::BuildStep;
    #[deprecated(note = "use `plan::model::NetworkSpec`")]
    pub type Network = crate::plan::model::NetworkSpec;
    #[deprecated(note = "use `plan::model::NicSpec`")]
    pub type Nic = crate::plan::model::NicSpec;
    #[deprecated(note = "use `plan::model::NodeSpec`")]
    pub type Node = crate::plan::model::NodeSpec;
    #[deprecated(note = "use `plan::model::DurationRange`")]
    pub type Range = crate::plan::model::DurationRange;
    #[deprecated(note = "use `plan::model::EventRate`")]
    pub type Rate = crate::plan::model::EventRate;
    #[deprecated(note = "use `plan::model::ReadySpec`")]
    pub type Ready = crate::plan::model::ReadySpec;
    #[deprecated(note = "use `plan::model::RedrawSpec`")]
    pub type Redraw = crate::plan::model::RedrawSpec;
    #[deprecated(note = "use `plan::model::RunSpec`")]
    pub type Run = crate::plan::model::RunSpec;
    #[deprecated(note = "use `plan::model::ShardSpec`")]
    pub type Shard = crate::plan::model::ShardSpec;
    #[deprecated(note = "use `plan::model::ProcessSpec`")]
    pub type Workload = crate::plan::model::ProcessSpec;
}

pub(crate) mod plan_placeholder {
    #[deprecated(note = "use `plan::placeholder::PlaceholderError`")]
    pub use crate::plan::placeholder::PlaceholderError as Problem;

    #[deprecated(note = "use `plan::placeholder::PlaceholderExpander`")]
    pub type Cast<'a> = crate::plan::placeholder::PlaceholderExpander<'a>;

    #[deprecated(note = "use `plan::placeholder::has_placeholder`")]
    pub fn has(text: &str) -> bool {
        crate::plan::placeholder::has_placeholder(text)
    }
}

pub(crate) mod plan_property {
    #[deprecated(note = "use `plan::property::DeadlineStart`")]
    pub use crate::plan::property::DeadlineStart as Since;
    #[deprecated(note = "use `plan::property::PropertyCheck`")]
    pub use crate::plan::property::PropertyCheck as Check;
    #[deprecated(note = "use `plan::property::PropertySubject`")]
    pub use crate::plan::property::PropertySubject as Subject;

    #[deprecated(note = "use `plan::property::PropertySpec`")]
    pub type Property = crate::plan::property::PropertySpec;
}

pub(crate) mod scenario {
    #[deprecated(note = "use `scenario::LoadedFile`")]
    pub type Loaded = crate::scenario::LoadedFile;
}

pub(crate) mod scenario_block {
    #[deprecated(note = "use `scenario::block::FieldValue`")]
    pub use crate::scenario::block::FieldValue as Datum;

    #[deprecated(note = "use `scenario::block::ScenarioBlock`")]
    pub type Block = crate::scenario::block::ScenarioBlock;
    #[deprecated(note = "use `scenario::block::BlockField`")]
    pub type Field = crate::scenario::block::BlockField;

    #[deprecated(note = "use `scenario::block::GUEST_SOURCE_KEYS`")]
    pub const MADE_OF: &[&str] = crate::scenario::block::GUEST_SOURCE_KEYS;
}

pub(crate) mod scenario_codes {
    #[deprecated(note = "use `scenario::codes::DiagCode`")]
    pub type Code = crate::scenario::codes::DiagCode;
}

pub(crate) mod scenario_diag {
    #[deprecated(note = "use `scenario::diag::DiagFormat`")]
    pub use crate::scenario::diag::DiagFormat as Rendering;
    #[deprecated(note = "use `scenario::diag::DiagSeverity`")]
    pub use crate::scenario::diag::DiagSeverity as Severity;

    #[deprecated(note = "use `scenario::diag::DiagLabel`")]
    pub type Label = crate::scenario::diag::DiagLabel;
}

pub(crate) mod scenario_scalar {
    #[deprecated(note = "use `scenario::scalar::ScalarErrorKind`")]
    pub use crate::scenario::scalar::ScalarErrorKind as Fault;

    #[deprecated(note = "use `scenario::scalar::RateValue`")]
    pub type Rate = crate::scenario::scalar::RateValue;
    #[deprecated(note = "use `scenario::scalar::ScalarError`")]
    pub type Wrong = crate::scenario::scalar::ScalarError;
}

pub(crate) mod scenario_source {
    #[deprecated(note = "use `scenario::source::ScenarioSyntax`")]
    pub use crate::scenario::source::ScenarioSyntax as Language;

    #[deprecated(note = "use `scenario::source::SourceFile`")]
    pub type Source = crate::scenario::source::SourceFile;
    #[deprecated(note = "use `scenario::source::SourceMap`")]
    pub type Sources = crate::scenario::source::SourceMap;
}

pub(crate) mod scenario_tree {
    #[deprecated(note = "use `scenario::tree::RawValue`")]
    pub use crate::scenario::tree::RawValue as Raw;

    #[deprecated(note = "use `scenario::tree::TreeEntry`")]
    pub type Entry = crate::scenario::tree::TreeEntry;
    #[deprecated(note = "use `scenario::tree::TreeValue`")]
    pub type Value = crate::scenario::tree::TreeValue;
}

pub(crate) mod scenario_vocab {
    #[deprecated(note = "use `scenario::vocab::NameKind`")]
    pub use crate::scenario::vocab::NameKind as Ref;
    #[deprecated(note = "use `scenario::vocab::ValueType`")]
    pub use crate::scenario::vocab::ValueType as Kind;

    #[deprecated(note = "use `scenario::vocab::KeyDef`")]
    pub type Key = crate::scenario::vocab::KeyDef;
    #[deprecated(note = "use `scenario::vocab::SectionDef`")]
    pub type Section = crate::scenario::vocab::SectionDef;
}

impl DiskSpec {
    #[doc(hidden)]
    #[deprecated(note = "use `is_root_overlay`")]
    pub fn keeps_root(&self) -> bool {
        self.is_root_overlay()
    }
}

impl Family {
    #[doc(hidden)]
    #[deprecated(note = "use `random_kinds`")]
    pub fn drawn(self) -> impl Iterator<Item = FaultKind> {
        self.random_kinds()
    }
}

impl FaultKind {
    #[doc(hidden)]
    #[deprecated(note = "use `is_random_candidate`")]
    pub const fn is_drawn(self) -> bool {
        self.is_random_candidate()
    }
}

impl Filesystem {
    #[doc(hidden)]
    #[deprecated(note = "use `name`")]
    pub const fn word(self) -> &'static str {
        self.name()
    }
}

impl GoalDirection {
    #[doc(hidden)]
    #[deprecated(note = "use `is_better`")]
    pub const fn is_further(self, value: i64, than: i64) -> bool {
        self.is_better(value, than)
    }
}

impl GuestSource {
    #[doc(hidden)]
    #[deprecated(note = "use `is_root_filesystem`")]
    pub fn is_whole(&self) -> bool {
        self.is_root_filesystem()
    }
}

impl KernelName {
    #[doc(hidden)]
    #[deprecated(note = "use `from_name`")]
    pub fn named(name: &str) -> Option<Self> {
        Self::from_name(name)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `name`")]
    pub const fn word(self) -> &'static str {
        self.name()
    }
}

impl<'a> PlaceholderExpander<'a> {
    #[doc(hidden)]
    #[deprecated(note = "use `expand`")]
    pub fn fill(
        &self,
        text: &str,
        node: usize,
        guest: Option<&str>,
    ) -> Result<String, PlaceholderError> {
        self.expand(text, node, guest)
    }
}

impl TreeEntry {
    #[doc(hidden)]
    #[deprecated(note = "use `without_spans`")]
    pub fn without_places(&self) -> Self {
        self.without_spans()
    }
}

impl TreeValue {
    #[doc(hidden)]
    #[deprecated(note = "use `without_spans`")]
    pub fn without_places(&self) -> Self {
        self.without_spans()
    }
}
