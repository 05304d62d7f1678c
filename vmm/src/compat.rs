//! Deprecated names that keep programs written against release 678e370 compiling.
//!
//! Each module here is re-exported by the module that it is named after. Enums, tuple structs and traits
//! are re-exports, because a type alias cannot replace them everywhere.

#![allow(deprecated, missing_docs)]

use std::sync::Arc;

use chaosrun_x86::{CodeStore, CpuState, PageBytes};

use crate::devices::lapic::LapicState;
use crate::devices::sdk::{RealtimeClock, SdkState};
use crate::devices::virtio::VirtioState;
use crate::devices::virtio::queue::Virtqueue;
use crate::disk::VirtualDisk;
use crate::engine::EngineError;
use crate::engine::doctor::HostDiagnosis;
use crate::envelope::{EnvelopeError, EnvelopeFormat};
use crate::machine::sched::{Timeslice, VcpuScheduler};
use crate::machine::{
    Interleaving, Machine, ReplayedBoot, ReplayedBootState, RestoreConstraints, StateHash,
};
use crate::page_store::{PageList, PageStore};
use crate::ram::{GuestRam, GuestRamError, RamSnapshot, WarmCaches};
use crate::tape::{StreamState, StreamTopic, Tape, TapeHints};
use crate::time::VirtTime;
use crate::world::fabric::{DropCause, Fabric, InFlightFrame};
use crate::world::pcap::FrameAnnotations;
use crate::world::{
    BootCache, BootFileStore, InFlightInfo, SnapshotReadError, ThreadPool, World, WorldConfig,
    WorldError, WorldSnapshot,
};

pub(crate) mod root {
    #[deprecated(note = "use `chaosrun_x86::ActivityState`")]
    pub use chaosrun_x86::ActivityState as Activity;

    #[deprecated(note = "use `chaosrun_x86::WatchSet`")]
    pub type Watched = chaosrun_x86::WatchSet;
    #[deprecated(note = "use `chaosrun_x86::Watchpoint`")]
    pub type WatchedData = chaosrun_x86::Watchpoint;

    #[deprecated]
    pub mod last_words {
        #[deprecated(note = "use `panic_context::set_listener`")]
        pub fn listen(listener: fn(&str)) {
            crate::panic_context::set_listener(listener);
        }
    }

    #[deprecated]
    pub mod sealed {
        #[deprecated(note = "use `envelope::EnvelopeError`")]
        pub use crate::envelope::EnvelopeError as SealError;

        #[deprecated(note = "use `envelope::EnvelopeFormat`")]
        pub type Kind = crate::envelope::EnvelopeFormat;
    }
}

pub(crate) mod affinity {
    #[deprecated(note = "use `affinity::AffinityError`")]
    pub type NoProcessor = crate::affinity::AffinityError;
}

pub(crate) mod devices {
    #[deprecated(note = "use `devices::DeviceEffect`")]
    pub use crate::devices::DeviceEffect as Effect;
    #[deprecated(note = "use `devices::IpiDestination`")]
    pub use crate::devices::IpiDestination as Destination;

    #[deprecated(note = "use `devices::DeviceDeadline`")]
    pub type Deadline = crate::devices::DeviceDeadline;
}

pub(crate) mod devices_lapic {
    #[deprecated(note = "use `devices::lapic::IpiOutcome`")]
    pub use crate::devices::lapic::IpiOutcome as Accepted;
}

pub(crate) mod devices_sdk {
    #[deprecated(note = "use `devices::sdk::SdkContext`")]
    pub type Surroundings<'a> = crate::devices::sdk::SdkContext<'a>;
    #[deprecated(note = "use `devices::sdk::RealtimeClock`")]
    pub type WallClock = crate::devices::sdk::RealtimeClock;
}

pub(crate) mod devices_virtio {
    #[deprecated(note = "use `devices::virtio::VirtioContext`")]
    pub type Environment<'a> = crate::devices::virtio::VirtioContext<'a>;
    #[deprecated(note = "use `devices::virtio::VirtioDeviceSet`")]
    pub type Parts<'a> = crate::devices::virtio::VirtioDeviceSet<'a>;
}

pub(crate) mod devices_virtio_queue {
    #[deprecated(note = "use `devices::virtio::queue::VirtqueueError`")]
    pub use crate::devices::virtio::queue::VirtqueueError as Broken;

    #[deprecated(note = "use `devices::virtio::queue::DescriptorChain`")]
    pub type Chain = crate::devices::virtio::queue::DescriptorChain;
    #[deprecated(note = "use `devices::virtio::queue::Virtqueue`")]
    pub type Queue = crate::devices::virtio::queue::Virtqueue;
    #[deprecated(note = "use `devices::virtio::queue::BufferSegment`")]
    pub type Segment = crate::devices::virtio::queue::BufferSegment;

    #[deprecated(note = "use `devices::virtio::queue::subrange`")]
    pub fn part(
        segments: &[crate::devices::virtio::queue::BufferSegment],
        skip: u64,
        len: u64,
    ) -> Vec<crate::devices::virtio::queue::BufferSegment> {
        crate::devices::virtio::queue::subrange(segments, skip, len)
    }

    #[deprecated(note = "use `devices::virtio::queue::total_len`")]
    pub fn total(segments: &[crate::devices::virtio::queue::BufferSegment]) -> u64 {
        crate::devices::virtio::queue::total_len(segments)
    }
}

pub(crate) mod disk {
    #[deprecated(note = "use `disk::DiskBacking`")]
    pub use crate::disk::DiskBacking as Content;
    #[deprecated(note = "use `disk::DiskBase`")]
    pub use crate::disk::DiskBase as Base;
    #[deprecated(note = "use `disk::DiskIoError`")]
    pub use crate::disk::DiskIoError as IoError;
    #[deprecated(note = "use `disk::DiskOperation`")]
    pub use crate::disk::DiskOperation as Operation;

    #[deprecated(note = "use `disk::VirtualDisk`")]
    pub type Disk = crate::disk::VirtualDisk;
    #[deprecated(note = "use `disk::SerializedDisk`")]
    pub type PackedDisk = crate::disk::SerializedDisk;
}

pub(crate) mod dlog {
    #[deprecated(note = "use `dlog::DlogEvent`")]
    pub use crate::dlog::DlogEvent as Event;

    #[deprecated(note = "use `dlog::DlogDivergence`")]
    pub type Divergence = crate::dlog::DlogDivergence;
    #[deprecated(note = "use `dlog::DlogIgnore`")]
    pub type Ignore = crate::dlog::DlogIgnore;
    #[deprecated(note = "use `dlog::DlogReader`")]
    pub type Reader<R> = crate::dlog::DlogReader<R>;
    #[deprecated(note = "use `dlog::DlogRecord`")]
    pub type Record = crate::dlog::DlogRecord;
    #[deprecated(note = "use `dlog::DlogStats`")]
    pub type Stats = crate::dlog::DlogStats;
    #[deprecated(note = "use `dlog::BusTransfer`")]
    pub type Transfer = crate::dlog::BusTransfer;
    #[deprecated(note = "use `dlog::DlogWriter`")]
    pub type Writer<W> = crate::dlog::DlogWriter<W>;
}

pub(crate) mod engine {
    #[deprecated(note = "use `engine::PreemptionPoint`")]
    pub use crate::engine::PreemptionPoint as Contact;
    #[deprecated(note = "use `engine::VcpuSnapshot`")]
    pub use crate::engine::VcpuSnapshot as SavedVcpu;
    #[deprecated(note = "use `chaosrun_x86::CoverageScope`")]
    pub use chaosrun_x86::CoverageScope as Covered;

    #[deprecated(note = "use `chaosrun_x86::EdgeHit`")]
    pub type Gone = chaosrun_x86::EdgeHit;
}

pub(crate) mod engine_doctor {
    #[deprecated(note = "use `engine::doctor::BlockedFeature`")]
    pub use crate::engine::doctor::BlockedFeature as Blocks;
    #[deprecated(note = "use `engine::doctor::ProbeGrade`")]
    pub use crate::engine::doctor::ProbeGrade as Grade;

    #[deprecated(note = "use `engine::doctor::HostDiagnosis`")]
    pub type Diagnosis = crate::engine::doctor::HostDiagnosis;
    #[deprecated(note = "use `engine::doctor::ProbeMeasurement`")]
    pub type Measurement = crate::engine::doctor::ProbeMeasurement;

    #[deprecated(note = "use `engine::doctor::failed_measurement`")]
    pub fn lost(name: &str, why: &str) -> Option<crate::engine::doctor::ProbeMeasurement> {
        crate::engine::doctor::failed_measurement(name, why)
    }
}

pub(crate) mod machine {
    #[deprecated(note = "use `machine::BootSnapshotError`")]
    pub use crate::machine::BootSnapshotError as FileError;
    #[deprecated(note = "use `machine::MachineInput`")]
    pub use crate::machine::MachineInput as Input;
    #[deprecated(note = "use `machine::MachineOutputKind`")]
    pub use crate::machine::MachineOutputKind as OutputKind;
    #[deprecated(note = "use `machine::MachineStop`")]
    pub use crate::machine::MachineStop as Stop;
    #[deprecated(note = "use `machine::ShutdownRequest`")]
    pub use crate::machine::ShutdownRequest as Shutdown;

    #[deprecated(note = "use `machine::LockupWatchdog`")]
    pub type AttentionState = crate::machine::LockupWatchdog;
    #[deprecated(note = "use `machine::BreakpointSet`")]
    pub type Awaited = crate::machine::BreakpointSet;
    #[deprecated(note = "use `machine::BootSnapshot`")]
    pub type Beginning = crate::machine::BootSnapshot;
    #[deprecated(note = "use `machine::ReplayedBoot`")]
    pub type Begun = crate::machine::ReplayedBoot;
    #[deprecated(note = "use `machine::ReplayedBootState`")]
    pub type BegunState = crate::machine::ReplayedBootState;
    #[deprecated(note = "use `machine::HashComponent`")]
    pub type Component = crate::machine::HashComponent;
    #[deprecated(note = "use `machine::BreakpointCondition`")]
    pub type Counts = crate::machine::BreakpointCondition;
    #[deprecated(note = "use `machine::RestoreConstraints`")]
    pub type Fitting<'a> = crate::machine::RestoreConstraints<'a>;
    #[deprecated(note = "use `machine::BreakpointHit`")]
    pub type Hit = crate::machine::BreakpointHit;
    #[deprecated(note = "use `machine::MachineOutput`")]
    pub type Output = crate::machine::MachineOutput;
    #[deprecated(note = "use `machine::SerializedReplayedBoot`")]
    pub type PackedBegun = crate::machine::SerializedReplayedBoot;
    #[deprecated(note = "use `machine::SerializedMachine`")]
    pub type PackedMachine = crate::machine::SerializedMachine;
    #[deprecated(note = "use `machine::VmSnapshot`")]
    pub type SavedMachine = crate::machine::VmSnapshot;
    #[deprecated(note = "use `machine::VcpuSignals`")]
    pub type Signals = crate::machine::VcpuSignals;
    #[deprecated(note = "use `machine::VcpuPosition`")]
    pub type VcpuAt = crate::machine::VcpuPosition;

    #[deprecated(note = "use `machine::LOCKUP_CHECK_INTERVAL_NS`")]
    pub const PATIENCE_NS: u64 = crate::machine::LOCKUP_CHECK_INTERVAL_NS;
}

pub(crate) mod machine_boot {
    #[deprecated(note = "use `machine::boot::DecompressError`")]
    pub use crate::machine::boot::DecompressError as UnpackError;

    #[deprecated(note = "use `machine::boot::BootLayout`")]
    pub type Booted = crate::machine::boot::BootLayout;
}

pub(crate) mod machine_boot_elf {
    #[deprecated(note = "use `machine::boot::elf::LoadedKernel`")]
    pub type Loaded = crate::machine::boot::elf::LoadedKernel;
}

pub(crate) mod machine_boot_unpack {
    #[deprecated(note = "use `machine::boot::DecompressError`")]
    pub use crate::machine::boot::DecompressError as UnpackError;
}

pub(crate) mod machine_clock {
    #[deprecated(note = "use `machine::clock::MachineClock`")]
    pub type Clock = crate::machine::clock::MachineClock;
}

pub(crate) mod machine_sched {
    #[deprecated(note = "use `machine::sched::VcpuScheduler`")]
    pub type Scheduler = crate::machine::sched::VcpuScheduler;
    #[deprecated(note = "use `machine::sched::Timeslice`")]
    pub type Turn = crate::machine::sched::Timeslice;
}

pub(crate) mod ram {
    #[deprecated(note = "use `ram::GuestRamError`")]
    pub use crate::ram::GuestRamError as MemoryError;

    #[deprecated(note = "use `ram::RamImageBuilder`")]
    pub type Draft = crate::ram::RamImageBuilder;
    #[deprecated(note = "use `ram::WarmCaches`")]
    pub type Heritage = crate::ram::WarmCaches;
    #[deprecated(note = "use `ram::RamSnapshot`")]
    pub type Pages = crate::ram::RamSnapshot;

    #[deprecated(note = "use `ram::ignore_sigxfsz`")]
    pub fn survive_file_size_limit() {
        crate::ram::ignore_sigxfsz();
    }
}

pub(crate) mod tape {
    #[deprecated(note = "use `tape::StreamTopic`")]
    pub use crate::tape::StreamTopic as Topic;

    #[deprecated(note = "use `tape::TapeRedraw`")]
    pub type Redraw = crate::tape::TapeRedraw;
}

pub(crate) mod world {
    #[deprecated(note = "use `world::BootCache`")]
    pub use crate::world::BootCache as Boots;
    #[deprecated(note = "use `world::BootFileStore`")]
    pub use crate::world::BootFileStore as BootFiles;
    #[deprecated(note = "use `world::LinkFaultLayer`")]
    pub use crate::world::LinkFaultLayer as Layer;
    #[deprecated(note = "use `world::PowerState`")]
    pub use crate::world::PowerState as Status;
    #[deprecated(note = "use `world::Reachability`")]
    pub use crate::world::Reachability as Reach;
    #[deprecated(note = "use `world::SnapshotReadError`")]
    pub use crate::world::SnapshotReadError as UnpackError;
    #[deprecated(note = "use `world::ThreadPool`")]
    pub use crate::world::ThreadPool as Crew;
    #[deprecated(note = "use `world::WorldCommand`")]
    pub use crate::world::WorldCommand as Command;
    #[deprecated(note = "use `world::WorldSnapshot`")]
    pub use crate::world::WorldSnapshot as Checkpoint;

    #[deprecated(note = "use `world::BootCacheStats`")]
    pub type BootsCounters = crate::world::BootCacheStats;
    #[deprecated(note = "use `world::WorldCounters`")]
    pub type Counters = crate::world::WorldCounters;
    #[deprecated(note = "use `world::InFlightInfo`")]
    pub type Underway = crate::world::InFlightInfo;
}

pub(crate) mod world_config {
    #[deprecated(note = "use `world::LinkFaultLayer`")]
    pub use crate::world::LinkFaultLayer as Layer;
    #[deprecated(note = "use `world::Reachability`")]
    pub use crate::world::Reachability as Reach;

    #[deprecated(note = "use `world::config::MacAddress`")]
    pub type Mac = crate::world::config::MacAddress;
}

pub(crate) mod world_fabric {
    #[deprecated(note = "use `world::LinkFaultLayer`")]
    pub use crate::world::LinkFaultLayer as Layer;
    #[deprecated(note = "use `world::Reachability`")]
    pub use crate::world::Reachability as Reach;
    #[deprecated(note = "use `world::fabric::FramePayload`")]
    pub use crate::world::fabric::FramePayload as Payload;

    #[deprecated(note = "use `world::fabric::ArmedLinkFaultState`")]
    pub type ArmedState = crate::world::fabric::ArmedLinkFaultState;
    #[deprecated(note = "use `world::fabric::FrameArrival`")]
    pub type Arrival = crate::world::fabric::FrameArrival;
    #[deprecated(note = "use `world::fabric::InFlightQueue`")]
    pub type Flight = crate::world::fabric::InFlightQueue;
    #[deprecated(note = "use `world::config::MacAddress`")]
    pub type Mac = crate::world::config::MacAddress;
    #[deprecated(note = "use `world::fabric::FabricMember`")]
    pub type Member = crate::world::fabric::FabricMember;
    #[deprecated(note = "use `world::fabric::InFlightFrame`")]
    pub type Travelling = crate::world::fabric::InFlightFrame;
    #[deprecated(note = "use `world::InFlightInfo`")]
    pub type Underway = crate::world::InFlightInfo;

    #[deprecated(note = "use `world::fabric::IN_FLIGHT_MAX_BYTES`")]
    pub const TRAVELLING_MAX_BYTES: u64 = crate::world::fabric::IN_FLIGHT_MAX_BYTES;
}

pub(crate) mod world_pcap {
    #[deprecated(note = "use `world::pcap::PcapWriter`")]
    pub type Capture = crate::world::pcap::PcapWriter;
    #[deprecated(note = "use `world::pcap::FrameAnnotations`")]
    pub type Fate = crate::world::pcap::FrameAnnotations;
}

impl BootCache {
    #[doc(hidden)]
    #[deprecated(note = "use `disabled`")]
    pub fn fresh() -> Self {
        Self::disabled()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `enabled`")]
    pub fn once(files: Option<Box<dyn BootFileStore>>) -> Self {
        Self::enabled(files)
    }
}

impl DropCause {
    #[doc(hidden)]
    #[deprecated(note = "use `description`")]
    pub fn word(self) -> &'static str {
        self.description()
    }
}

impl EnvelopeFormat {
    #[doc(hidden)]
    #[deprecated(note = "use `encode`")]
    pub fn seal(&self, content: &[u8]) -> Vec<u8> {
        self.encode(content)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `decode`")]
    pub fn open<'a>(&self, file: &'a [u8]) -> Result<&'a [u8], EnvelopeError> {
        self.decode(file)
    }
}

impl Fabric {
    #[doc(hidden)]
    #[deprecated(note = "use `record_delivery`")]
    pub fn settle(&mut self, frame: &InFlightFrame, taken: bool) {
        self.record_delivery(frame, taken);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `frames_in_flight`")]
    pub fn underway(&self) -> Vec<InFlightInfo> {
        self.frames_in_flight()
    }
}

impl FrameAnnotations {
    #[doc(hidden)]
    #[deprecated(note = "use `add_comment`")]
    pub fn remark(&mut self, remark: &str) {
        self.add_comment(remark);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `add_copy`")]
    pub fn copy(&mut self, interface: usize, arrival: Option<VirtTime>) {
        self.add_copy(interface, arrival);
    }
}

impl GuestRam {
    #[doc(hidden)]
    #[deprecated(note = "use `from_pages`")]
    pub fn of(pages: &RamSnapshot, store: &CodeStore) -> Result<Self, GuestRamError> {
        Self::from_pages(pages, store)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `recycle_on_drop`")]
    pub fn retire(&mut self, caches: Option<WarmCaches>) {
        self.recycle_on_drop(caches);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `take_warm_caches`")]
    pub fn take_heritage(&mut self) -> Option<WarmCaches> {
        self.take_warm_caches()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `dirty_pages`")]
    pub fn unsaved(&mut self) -> usize {
        self.dirty_pages()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `share`")]
    pub fn settle(&mut self) {
        self.share();
    }
}

impl HostDiagnosis {
    #[doc(hidden)]
    #[deprecated(note = "use `bare_metal_blocker`")]
    pub fn against_bare(&self) -> Option<String> {
        self.bare_metal_blocker()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `linux_blocker`")]
    pub fn against_linux(&self) -> Option<String> {
        self.linux_blocker()
    }
}

impl Interleaving {
    #[doc(hidden)]
    #[deprecated(note = "use `uses_preemption_points`")]
    pub fn has_contacts(self) -> bool {
        self.uses_preemption_points()
    }
}

impl LapicState {
    #[doc(hidden)]
    #[deprecated(note = "use `enable_virtual_wire`")]
    pub fn wire_virtual(&mut self) {
        self.enable_virtual_wire();
    }
}

impl Machine {
    #[doc(hidden)]
    #[deprecated(note = "use `set_realtime_offset`")]
    pub fn move_wall(&mut self, moved_ns: i64) {
        self.set_realtime_offset(moved_ns);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `track_page_writes`")]
    pub fn glance(&mut self, addresses: &[u64]) {
        self.track_page_writes(addresses);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `take_pages_written`")]
    pub fn glimpsed(&mut self) -> bool {
        self.take_pages_written()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `cpu_states`")]
    pub fn processors(&self) -> Result<Vec<CpuState>, EngineError> {
        self.cpu_states()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `stream_positions`")]
    pub fn drawn(&self) -> Vec<StreamState> {
        self.stream_positions()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `set_cpu_state`")]
    pub fn set_processor(&mut self, vcpu: u32, state: &CpuState) -> Result<(), EngineError> {
        self.set_cpu_state(vcpu, state)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `boot_instructions`")]
    pub fn introduced_at(&self) -> Option<u64> {
        self.boot_instructions()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `set_pct_pass`")]
    pub fn set_pass(&mut self, steps: Option<u32>) {
        self.set_pct_pass(steps);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `pct_steps`")]
    pub fn steps(&self) -> u32 {
        self.pct_steps()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `share_ram`")]
    pub fn settle(&mut self) -> Result<(), EngineError> {
        self.share_ram()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `dirty_pages`")]
    pub fn pages_unsaved(&mut self) -> Result<usize, EngineError> {
        self.dirty_pages()
    }
}

impl PageList {
    #[doc(hidden)]
    #[deprecated(note = "use `for_each`")]
    pub fn each(
        &self,
        count: u64,
        store: &PageStore,
        put: impl FnMut(u64, Arc<PageBytes>),
    ) -> Result<(), SnapshotReadError> {
        self.for_each(count, store, put)
    }
}

impl RamSnapshot {
    #[doc(hidden)]
    #[deprecated(note = "use `share`")]
    pub fn settle(&mut self) {
        self.share();
    }

    #[doc(hidden)]
    #[deprecated(note = "use `for_each`")]
    pub fn each(&self, page: &mut impl FnMut(u32, &PageBytes)) {
        self.for_each(page);
    }
}

impl RealtimeClock {
    #[doc(hidden)]
    #[deprecated(note = "use `offset_ns`")]
    pub fn moved_ns(&self) -> i64 {
        self.offset_ns()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `set_offset`")]
    pub fn set_moved(&mut self, moved_ns: i64) -> i64 {
        self.set_offset(moved_ns)
    }
}

impl ReplayedBoot {
    #[doc(hidden)]
    #[deprecated(note = "use `state`")]
    pub fn own(&self) -> &ReplayedBootState {
        self.state()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `set_realtime_offset`")]
    pub fn move_wall(&mut self, moved_ns: i64) {
        self.set_realtime_offset(moved_ns);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `set_tape`")]
    pub fn decide_by(&mut self, tape: &Tape) {
        self.set_tape(tape);
    }
}

impl RestoreConstraints<'_> {
    #[doc(hidden)]
    #[deprecated(note = "use `max_pages`")]
    pub fn most_pages(&self) -> u64 {
        self.max_pages()
    }
}

impl SdkState {
    #[doc(hidden)]
    #[deprecated(note = "use `with_pending_call_from`")]
    pub fn with_call_of(self, other: &Self) -> Self {
        self.with_pending_call_from(other)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `stream_positions`")]
    pub fn drawn(&self) -> Vec<StreamState> {
        self.stream_positions()
    }
}

impl StateHash {
    #[doc(hidden)]
    #[deprecated(note = "use `unchained`")]
    pub fn alone(&self) -> u128 {
        self.unchained()
    }
}

impl Tape {
    #[doc(hidden)]
    #[deprecated(note = "use `set_boot_seed`")]
    pub fn begin_by(&mut self, seed: u64) {
        self.set_boot_seed(seed);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `has_boot_seed`")]
    pub fn begins_otherwise(&self) -> bool {
        self.has_boot_seed()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `without_boot_seed`")]
    pub fn later(&self) -> Self {
        self.without_boot_seed()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `boot_tape`")]
    pub fn at_first(&self) -> Self {
        self.boot_tape()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `override_at`")]
    pub fn decided(&self, stream: &str, decision: u64) -> Option<u64> {
        self.override_at(stream, decision)
    }
}

impl ThreadPool {
    #[doc(hidden)]
    #[deprecated(note = "use `run_worker`")]
    pub fn serve(&self) {
        self.run_worker();
    }

    #[doc(hidden)]
    #[deprecated(note = "use `shut_down`")]
    pub fn dismiss(&self) {
        self.shut_down();
    }

    #[doc(hidden)]
    #[deprecated(note = "use `workers`")]
    pub fn serving(&self) -> usize {
        self.workers()
    }
}

impl VcpuScheduler {
    #[doc(hidden)]
    #[deprecated(note = "use `switch_streams`")]
    pub fn draw_from(&mut self, tape: &Tape, name: &str) {
        self.switch_streams(tape, name);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `stream_position`")]
    pub fn drawn(&self) -> Option<StreamState> {
        self.stream_position()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `uses_preemption_points`")]
    pub fn has_contacts(&self) -> bool {
        self.uses_preemption_points()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `set_pct_pass`")]
    pub fn set_pass(&mut self, steps: Option<u32>) {
        self.set_pct_pass(steps);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `pct_steps`")]
    pub fn steps(&self) -> u32 {
        self.pct_steps()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `next_timeslice`")]
    pub fn turn(&mut self, runnable: u32) -> Option<Timeslice> {
        self.next_timeslice(runnable)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `charge`")]
    pub fn ran(&mut self, instructions: u64) {
        self.charge(instructions);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `preempt`")]
    pub fn pause(&mut self) {
        self.preempt();
    }
}

impl VirtioState {
    #[doc(hidden)]
    #[deprecated(note = "use `drop_frame`")]
    pub fn lose_frame(&mut self, nic: usize) {
        self.drop_frame(nic);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `queue_control`")]
    pub fn keep_control(&mut self, bytes: &[u8]) {
        self.queue_control(bytes);
    }
}

impl Virtqueue {
    #[doc(hidden)]
    #[deprecated(note = "use `is_valid`")]
    pub fn is_possible(&self) -> bool {
        self.is_valid()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `position`")]
    pub fn taken(&self) -> u16 {
        self.position()
    }
}

impl VirtualDisk {
    #[doc(hidden)]
    #[deprecated(note = "use `set_tape`")]
    pub fn decide_by(&mut self, tape: &Tape) {
        self.set_tape(tape);
    }
}

impl World {
    #[doc(hidden)]
    #[deprecated(note = "use `snapshot`")]
    pub fn checkpoint(&mut self) -> Result<WorldSnapshot, WorldError> {
        self.snapshot()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `with_thread_pool`")]
    pub fn with_crew(config: WorldConfig, pool: &ThreadPool) -> Result<Self, WorldError> {
        Self::with_thread_pool(config, pool)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `set_thread_pool`")]
    pub fn set_crew(&mut self, pool: &ThreadPool) {
        self.set_thread_pool(pool);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `report_unflushed`")]
    pub fn tell_unflushed(&mut self) {
        self.report_unflushed();
    }

    #[doc(hidden)]
    #[deprecated(note = "use `set_pct_pass`")]
    pub fn set_pass(&mut self, steps: Option<u32>) {
        self.set_pct_pass(steps);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `pct_steps`")]
    pub fn steps(&mut self) -> u32 {
        self.pct_steps()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `inspect`")]
    pub fn look<R>(
        &mut self,
        node: usize,
        read: impl FnOnce(&Machine) -> R,
    ) -> Result<Option<R>, WorldError> {
        self.inspect(node, read)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `modify`")]
    pub fn alter<R>(
        &mut self,
        node: usize,
        change: impl FnOnce(&mut Machine) -> R,
    ) -> Result<Option<R>, WorldError> {
        self.modify(node, change)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `track_page_writes`")]
    pub fn glance(&mut self, node: usize, addresses: &[u64]) {
        self.track_page_writes(node, addresses);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `take_pages_written`")]
    pub fn glimpsed(&mut self, node: usize) -> bool {
        self.take_pages_written(node)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `stream_positions`")]
    pub fn drawn(&mut self, node: usize) -> Vec<StreamState> {
        self.stream_positions(node)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `frames_in_flight`")]
    pub fn underway(&self) -> Vec<InFlightInfo> {
        self.frames_in_flight()
    }
}

impl Tape {
    #[doc(hidden)]
    #[deprecated(note = "use `Tape::reseed` and `Tape::set_hints`")]
    pub fn sow(&mut self, topic: StreamTopic, seed: u64) {
        self.reseed(topic, seed);
        if topic == StreamTopic::Schedule {
            self.set_hints(TapeHints {
                steps: None,
                ..self.hints()
            });
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "use `Tape::set_hints`")]
    pub fn set_steps(&mut self, steps: u32) {
        self.set_hints(TapeHints {
            steps: Some(steps),
            ..self.hints()
        });
    }

    #[doc(hidden)]
    #[deprecated(note = "use `Tape::seed_of` and `Tape::hints`")]
    pub fn turns(&self) -> (u64, Option<u32>) {
        (self.seed_of(StreamTopic::Schedule), self.hints().steps)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `Tape::set_hints`")]
    pub fn set_storms(&mut self, storms: bool) {
        self.set_hints(TapeHints {
            storms,
            ..self.hints()
        });
    }

    #[doc(hidden)]
    #[deprecated(note = "use `Tape::hints`")]
    pub fn has_storms(&self) -> bool {
        self.hints().storms
    }

    #[doc(hidden)]
    #[deprecated(note = "use `Tape::set_hints`")]
    pub fn set_ambushes(&mut self, ambushes: bool) {
        self.set_hints(TapeHints {
            ambushes,
            ..self.hints()
        });
    }

    #[doc(hidden)]
    #[deprecated(note = "use `Tape::hints`")]
    pub fn has_ambushes(&self) -> bool {
        self.hints().ambushes
    }
}
