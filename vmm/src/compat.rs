//! Deprecated names that keep programs written against earlier releases compiling.

#![allow(deprecated, missing_docs)]

use std::sync::Arc;

use chaosrun_compat::aliases;
use chaosrun_model::ModelRule;
use chaosrun_x86::{CodeStore, CpuState, PageBytes};

use crate::devices::lapic::LapicState;
use crate::devices::sdk::{RealtimeClock, SdkState};
use crate::devices::virtio::VirtioState;
use crate::devices::virtio::queue::{BufferSegment, Virtqueue};
use crate::disk::VirtualDisk;
use crate::engine::EngineError;
use crate::engine::doctor::{HostDiagnosis, ProbeMeasurement};
use crate::envelope::{EnvelopeError, EnvelopeFormat};
use crate::machine::sched::{Timeslice, VcpuScheduler};
use crate::machine::{
    Interleaving, Machine, ReplayedBoot, ReplayedBootState, RestoreConstraints, StateHash,
};
use crate::model::MachineModel;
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

aliases! {
    mod root {
        use ::chaosrun_x86::ActivityState as Activity;
        type Watched = ::chaosrun_x86::WatchSet;
        type WatchedData = ::chaosrun_x86::Watchpoint;
        mod last_words {
            fn listen(listener: fn(&str)) = panic_context::set_listener;
        }
        mod sealed {
            use envelope::EnvelopeError as SealError;
            type Kind = envelope::EnvelopeFormat;
        }
    }
    mod affinity {
        type NoProcessor = affinity::AffinityError;
    }
    mod devices {
        use devices::DeviceEffect as Effect;
        use devices::IpiDestination as Destination;
        type Deadline = devices::DeviceDeadline;
    }
    mod devices_lapic {
        use devices::lapic::IpiOutcome as Accepted;
    }
    mod devices_sdk {
        type Surroundings<'a> = devices::sdk::SdkContext;
        type WallClock = devices::sdk::RealtimeClock;
    }
    mod devices_virtio {
        type Environment<'a> = devices::virtio::VirtioContext;
        type Parts<'a> = devices::virtio::VirtioDeviceSet;
    }
    mod devices_virtio_queue {
        use devices::virtio::queue::VirtqueueError as Broken;
        type Chain = devices::virtio::queue::DescriptorChain;
        type Queue = devices::virtio::queue::Virtqueue;
        type Segment = devices::virtio::queue::BufferSegment;
        fn part(segments: &[BufferSegment], skip: u64, len: u64) -> Vec<BufferSegment> =
            devices::virtio::queue::subrange;
        fn total(segments: &[BufferSegment]) -> u64 = devices::virtio::queue::total_len;
    }
    mod disk {
        use disk::DiskBacking as Content;
        use disk::DiskBase as Base;
        use disk::DiskIoError as IoError;
        use disk::DiskOperation as Operation;
        type Disk = disk::VirtualDisk;
        type PackedDisk = disk::SerializedDisk;
    }
    mod dlog {
        use dlog::DlogEvent as Event;
        type Divergence = dlog::DlogDivergence;
        type Ignore = dlog::DlogIgnore;
        type Reader<R> = dlog::DlogReader;
        type Record = dlog::DlogRecord;
        type Stats = dlog::DlogStats;
        type Transfer = dlog::BusTransfer;
        type Writer<W> = dlog::DlogWriter;
    }
    mod engine {
        use engine::PreemptionPoint as Contact;
        use engine::VcpuSnapshot as SavedVcpu;
        use ::chaosrun_x86::CoverageScope as Covered;
        type Gone = ::chaosrun_x86::EdgeHit;
    }
    mod engine_doctor {
        use engine::doctor::BlockedFeature as Blocks;
        use engine::doctor::ProbeGrade as Grade;
        type Diagnosis = engine::doctor::HostDiagnosis;
        type Measurement = engine::doctor::ProbeMeasurement;
        fn lost(name: &str, why: &str) -> Option<ProbeMeasurement> = engine::doctor::failed_measurement;
    }
    mod machine {
        use machine::BootSnapshotError as FileError;
        use machine::MachineInput as Input;
        use machine::MachineOutputKind as OutputKind;
        use machine::MachineStop as Stop;
        use machine::ShutdownRequest as Shutdown;
        type AttentionState = machine::LockupWatchdog;
        type Awaited = machine::BreakpointSet;
        type Beginning = machine::BootSnapshot;
        type Begun = machine::ReplayedBoot;
        type BegunState = machine::ReplayedBootState;
        type Component = machine::HashComponent;
        type Counts = machine::BreakpointCondition;
        type Fitting<'a> = machine::RestoreConstraints;
        type Hit = machine::BreakpointHit;
        type Output = machine::MachineOutput;
        type PackedBegun = machine::SerializedReplayedBoot;
        type PackedMachine = machine::SerializedMachine;
        type SavedMachine = machine::VmSnapshot;
        type Signals = machine::VcpuSignals;
        type VcpuAt = machine::VcpuPosition;
        const PATIENCE_NS: u64 = machine::LOCKUP_CHECK_INTERVAL_NS;
    }
    mod machine_boot {
        use machine::boot::DecompressError as UnpackError;
        type Booted = machine::boot::BootLayout;
    }
    mod machine_boot_elf {
        type Loaded = machine::boot::elf::LoadedKernel;
    }
    mod machine_boot_unpack {
        use machine::boot::DecompressError as UnpackError;
    }
    mod machine_clock {
        type Clock = machine::clock::MachineClock;
    }
    mod machine_sched {
        type Scheduler = machine::sched::VcpuScheduler;
        type Turn = machine::sched::Timeslice;
    }
    mod ram {
        use ram::GuestRamError as MemoryError;
        type Draft = ram::RamImageBuilder;
        type Heritage = ram::WarmCaches;
        type Pages = ram::RamSnapshot;
        fn survive_file_size_limit() = ram::ignore_sigxfsz;
    }
    mod tape {
        use tape::StreamTopic as Topic;
        type Redraw = tape::TapeRedraw;
    }
    mod world {
        use world::BootCache as Boots;
        use world::BootFileStore as BootFiles;
        use world::LinkFaultLayer as Layer;
        use world::PowerState as Status;
        use world::Reachability as Reach;
        use world::SnapshotReadError as UnpackError;
        use world::ThreadPool as Crew;
        use world::WorldCommand as Command;
        use world::WorldSnapshot as Checkpoint;
        type BootsCounters = world::BootCacheStats;
        type Counters = world::WorldCounters;
        type Underway = world::InFlightInfo;
    }
    mod world_config {
        use world::LinkFaultLayer as Layer;
        use world::Reachability as Reach;
        type Mac = world::config::MacAddress;
    }
    mod world_fabric {
        use world::LinkFaultLayer as Layer;
        use world::Reachability as Reach;
        use world::fabric::FramePayload as Payload;
        type ArmedState = world::fabric::ArmedLinkFaultState;
        type Arrival = world::fabric::FrameArrival;
        type Flight = world::fabric::InFlightQueue;
        type Mac = world::config::MacAddress;
        type Member = world::fabric::FabricMember;
        type Travelling = world::fabric::InFlightFrame;
        type Underway = world::InFlightInfo;
        const TRAVELLING_MAX_BYTES: u64 = world::fabric::IN_FLIGHT_MAX_BYTES;
    }
    mod world_pcap {
        type Capture = world::pcap::PcapWriter;
        type Fate = world::pcap::FrameAnnotations;
    }
}

aliases! {
    impl BootCache {
        fn fresh() -> Self = disabled;
        fn once(files: Option<Box<dyn BootFileStore>>) -> Self = enabled;
    }
    impl DropCause {
        fn word(self) -> &'static str = description;
    }
    impl EnvelopeFormat {
        fn seal(&self, content: &[u8]) -> Vec<u8> = encode;
        fn open<'a>(&self, file: &'a [u8]) -> Result<&'a [u8], EnvelopeError> = decode;
    }
    impl Fabric {
        fn settle(&mut self, frame: &InFlightFrame, taken: bool) = record_delivery;
        fn underway(&self) -> Vec<InFlightInfo> = frames_in_flight;
    }
    impl FrameAnnotations {
        fn remark(&mut self, remark: &str) = add_comment;
        fn copy(&mut self, interface: usize, arrival: Option<VirtTime>) = add_copy;
    }
    impl GuestRam {
        fn of(pages: &RamSnapshot, store: &CodeStore) -> Result<Self, GuestRamError> = from_pages;
        fn retire(&mut self, caches: Option<WarmCaches>) = recycle_on_drop;
        fn take_heritage(&mut self) -> Option<WarmCaches> = take_warm_caches;
        fn unsaved(&mut self) -> usize = dirty_pages;
        fn settle(&mut self) = share;
    }
    impl HostDiagnosis {
        fn against_bare(&self) -> Option<String> = bare_metal_blocker;
        fn against_linux(&self) -> Option<String> = linux_blocker;
    }
    impl Interleaving {
        fn has_contacts(self) -> bool = uses_preemption_points;
    }
    impl LapicState {
        fn wire_virtual(&mut self) = enable_virtual_wire;
    }
    impl Machine {
        fn move_wall(&mut self, moved_ns: i64) = set_realtime_offset;
        fn glance(&mut self, addresses: &[u64]) = track_page_writes;
        fn glimpsed(&mut self) -> bool = take_pages_written;
        fn processors(&self) -> Result<Vec<CpuState>, EngineError> = cpu_states;
        fn drawn(&self) -> Vec<StreamState> = stream_positions;
        fn set_processor(&mut self, vcpu: u32, state: &CpuState) -> Result<(), EngineError> = set_cpu_state;
        fn introduced_at(&self) -> Option<u64> = boot_instructions;
        fn set_pass(&mut self, steps: Option<u32>) = set_pct_pass;
        fn steps(&self) -> u32 = pct_steps;
        fn settle(&mut self) -> Result<(), EngineError> = share_ram;
        fn pages_unsaved(&mut self) -> Result<usize, EngineError> = dirty_pages;
    }
    impl PageList {
        fn each(
            &self, count: u64, store: &PageStore, put: impl FnMut(u64, Arc<PageBytes>),
        ) -> Result<(), SnapshotReadError> = for_each;
    }
    impl RamSnapshot {
        fn settle(&mut self) = share;
        fn each(&self, page: &mut impl FnMut(u32, &PageBytes)) = for_each;
    }
    impl RealtimeClock {
        fn moved_ns(&self) -> i64 = offset_ns;
        fn set_moved(&mut self, moved_ns: i64) -> i64 = set_offset;
    }
    impl ReplayedBoot {
        fn own(&self) -> &ReplayedBootState = state;
        fn move_wall(&mut self, moved_ns: i64) = set_realtime_offset;
        fn decide_by(&mut self, tape: &Tape) = set_tape;
    }
    impl RestoreConstraints<'_> {
        fn most_pages(&self) -> u64 = max_pages;
    }
    impl SdkState {
        fn with_call_of(self, other: &Self) -> Self = with_pending_call_from;
        fn drawn(&self) -> Vec<StreamState> = stream_positions;
    }
    impl StateHash {
        fn alone(&self) -> u128 = unchained;
    }
    impl Tape {
        fn begin_by(&mut self, seed: u64) = set_boot_seed;
        fn begins_otherwise(&self) -> bool = has_boot_seed;
        fn later(&self) -> Self = without_boot_seed;
        fn at_first(&self) -> Self = boot_tape;
        fn decided(&self, stream: &str, decision: u64) -> Option<u64> = override_at;
    }
    impl ThreadPool {
        fn serve(&self) = run_worker;
        fn dismiss(&self) = shut_down;
        fn serving(&self) -> usize = workers;
    }
    impl VcpuScheduler {
        fn draw_from(&mut self, tape: &Tape, name: &str) = switch_streams;
        fn drawn(&self) -> Option<StreamState> = stream_position;
        fn has_contacts(&self) -> bool = uses_preemption_points;
        fn set_pass(&mut self, steps: Option<u32>) = set_pct_pass;
        fn steps(&self) -> u32 = pct_steps;
        fn turn(&mut self, runnable: u32) -> Option<Timeslice> = next_timeslice;
        fn ran(&mut self, instructions: u64) = charge;
        fn pause(&mut self) = preempt;
    }
    impl VirtioState {
        fn lose_frame(&mut self, nic: usize) = drop_frame;
        fn keep_control(&mut self, bytes: &[u8]) = queue_control;
    }
    impl Virtqueue {
        fn is_possible(&self) -> bool = is_valid;
        fn taken(&self) -> u16 = position;
    }
    impl VirtualDisk {
        fn decide_by(&mut self, tape: &Tape) = set_tape;
    }
    impl World {
        fn checkpoint(&mut self) -> Result<WorldSnapshot, WorldError> = snapshot;
        fn with_crew(config: WorldConfig, pool: &ThreadPool) -> Result<Self, WorldError> = with_thread_pool;
        fn set_crew(&mut self, pool: &ThreadPool) = set_thread_pool;
        fn tell_unflushed(&mut self) = report_unflushed;
        fn set_pass(&mut self, steps: Option<u32>) = set_pct_pass;
        fn steps(&mut self) -> u32 = pct_steps;
        fn look<R>(
            &mut self, node: usize, read: impl FnOnce(&Machine) -> R,
        ) -> Result<Option<R>, WorldError> = inspect;
        fn alter<R>(
            &mut self, node: usize, change: impl FnOnce(&mut Machine) -> R,
        ) -> Result<Option<R>, WorldError> = modify;
        fn glance(&mut self, node: usize, addresses: &[u64]) = track_page_writes;
        fn glimpsed(&mut self, node: usize) -> bool = take_pages_written;
        fn drawn(&mut self, node: usize) -> Vec<StreamState> = stream_positions;
        fn underway(&self) -> Vec<InFlightInfo> = frames_in_flight;
    }
}

impl MachineModel {
    #[doc(hidden)]
    #[deprecated(note = "compare the model with `MachineModel::V2`")]
    pub const fn reseeds_guest_kernels(self) -> bool {
        self.has(ModelRule::KernelReseeding)
    }

    #[doc(hidden)]
    #[deprecated(note = "compare the model with `MachineModel::V2`")]
    pub const fn normalizes_scripts(self) -> bool {
        self.has(ModelRule::NormalizedLineEnds)
    }

    #[doc(hidden)]
    #[deprecated(note = "compare the model with `MachineModel::V2`")]
    pub const fn has_separate_guest_tool(self) -> bool {
        self.has(ModelRule::SeparateGuestTool)
    }

    #[doc(hidden)]
    #[deprecated(note = "compare the model with `MachineModel::V3`")]
    pub const fn has_hpet(self) -> bool {
        self.has(ModelRule::KvmPlatform)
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
