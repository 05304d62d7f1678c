//! Deprecated names that keep programs written against release 678e370 compiling.

#![allow(deprecated, missing_docs)]

use chaosrun_artifact::node_image::NodeImage;
use chaosrun_compat::aliases;
use chaosrun_judge::outcome::event::InjectedFault;
use chaosrun_judge::property::CheckResult;
use chaosrun_judge::property::observation::InitObservation;
use chaosrun_language::plan::Plan;
use chaosrun_language::scenario::vocab::FaultKind;
use chaosrun_protocol::control::TestCommands;
use chaosrun_vmm::machine::{BreakpointHit, BreakpointSet, Machine, StateHash};
use chaosrun_vmm::tape::{Stream, StreamState, Tape};
use chaosrun_vmm::world::{InFlightInfo, World, WorldError, WorldSnapshot};

use crate::crash_report::ActiveRunGuard;
use crate::executor::{AssertionCounts, BatchObserver, RunTask};
use crate::guest_exec::{AddressSpaceMarker, CommandOutput};
use crate::replay::ReplayTimeline;
use crate::replay::compare::{MachineRunDifference, ReplayResult};
use crate::run::cluster::{ClusterError, HostResources};
use crate::run::injector::FaultInjector;
use crate::run::observed::ObservedState;
use crate::run::{
    BranchOutcome, BranchRunner, BranchSnapshot, RandomDecision, ReadyCache, ReadySnapshot,
    RunEndReason, RunError, RunObserver, RunOutcome, RunSetup,
};

aliases! {
    mod run {
        use run::DecisionKind as Decided;
        use run::NoopObserver as Unwatched;
        use run::ReadyCache as ReadyRuns;
        use run::RunEndReason as End;
        use run::RunObserver as Watch;
        type Collected = run::CollectedFile;
        type Decision = run::RandomDecision;
        type Drawn = run::DrawRanges;
        type Halt = run::SnapshotRequest;
        type Kept = run::StoredRun;
        type Lost = run::FailedToStart;
        type Moment<'a> = run::BranchSnapshot;
        type Outcome = run::RunOutcome;
        type Progress = run::RunProgress;
        type Setup<'a> = run::RunSetup;
        type Start = run::ReadySnapshot;
        type Traveller<'a> = replay::ReplayTimeline;
        type Walked<'a> = run::BranchOutcome;
        type Walker<'a> = run::BranchRunner;
        const OWN_EVENTS: [&str; 8] = run::BUILT_IN_EVENTS;
        fn build() -> String = run::build_id;
        fn kept_start(
            cache: &dyn ReadyCache,
            plan: &Plan,
            images: &[NodeImage],
            tape: &Tape,
            resources: HostResources<'_>,
        ) -> Option<(World, ReadySnapshot)> = run::load_ready_snapshot;
        fn run_with_jumps(
            setup: RunSetup<'_>,
            fork_world: &dyn Fn(&WorldSnapshot) -> Result<World, ClusterError>,
            choices: &mut Stream,
            observer: &mut dyn RunObserver,
        ) -> Result<(RunOutcome, u32), RunError> = replay::run_with_restores;
        mod campaign {
            use executor::BatchObserver as Board;
            use executor::RunRange as Leg;
            use executor::TaskError as TaskError;
            type Task<'a> = executor::RunTask;
            fn campaign<T: Send>(
                tasks: &[RunTask<'_>],
                jobs: usize,
                observer: &dyn BatchObserver,
                reduce: &(dyn Fn(usize, Result<RunOutcome, TaskError>) -> T + Sync),
            ) -> Vec<Option<T>> = executor::run_batch;
        }
        mod compare {
            use replay::compare::MachineRunDifference as Difference;
            use replay::compare::ReplayResult as Replay;
            type Boot<E> = replay::compare::MachineRun;
            type Unequal = replay::compare::HashDivergence;
            fn compare(first: &[StateHash], second: &[StateHash]) -> ReplayResult = replay::compare::compare;
            fn difference(first: &RunOutcome, second: &RunOutcome) -> Option<String> =
                replay::compare::difference;
        }
        mod director {
            use run::injector::FaultAction as Deed;
            use run::injector::FaultTransition as Stage;
            use run::injector::GuestActivity as Happening;
            type Director<'p> = run::injector::FaultInjector;
            type Ended = run::injector::CommandResult;
            fn happens(fault: &str) -> String = run::injector::occurrence_stream;
            fn is_crash(kind: FaultKind) -> bool = run::injector::is_crash;
            fn kdl(fault: &InjectedFault) -> String = run::injector::fault_to_kdl;
        }
        mod errand {
            type Mark = guest_exec::AddressSpaceMarker;
            type Said = guest_exec::CommandOutput;
            fn fetch(
                world: &mut World, node: usize, argv: &[String], within_ns: u64,
            ) -> Result<Option<Vec<u8>>, WorldError> = guest_exec::fetch;
            fn order(command: &[String]) -> Vec<u8> = guest_exec::encode_request;
            fn run(
                world: &mut World,
                node: usize,
                bytes: Vec<u8>,
                within_ns: u64,
                is_done: &dyn Fn(&CommandOutput) -> bool,
            ) -> Result<CommandOutput, WorldError> = guest_exec::run;
            fn spaces(machine: &Machine, marks: &[Option<AddressSpaceMarker>]) -> Vec<Option<u64>> =
                guest_exec::find_address_spaces;
        }
        mod room {
            fn memory_to_take() -> u64 = host_memory::snapshot_budget;
            fn resident() -> u64 = host_memory::resident_bytes;
        }
        mod sights {
            use run::observed::ObservedValue as Value;
            type Sights = run::observed::ObservedState;
        }
    }
    mod run_cluster {
        type Means<'a> = run::cluster::HostResources;
    }
}

aliases! {
    impl ActiveRunGuard {
        fn is_at(&self, now_ns: u64) = set_time;
    }
    impl AssertionCounts {
        fn of(results: &[CheckResult]) -> Self = from_results;
    }
    impl<'a> BranchRunner<'a> {
        fn start_for_others(
            &mut self, observer: &mut dyn RunObserver,
        ) -> Result<Result<ReadySnapshot, RunEndReason>, RunError> = start_shared;
        fn walk(
            &mut self, from: &BranchSnapshot<'a>, tape: &Tape, until_ns: u64, observer: &mut dyn RunObserver,
        ) -> Result<BranchOutcome<'a>, RunError> = run_branch;
        fn walk_as_planned(
            &mut self, from: &BranchSnapshot<'a>, tape: &Tape, until_ns: u64, observer: &mut dyn RunObserver,
        ) -> Result<BranchOutcome<'a>, RunError> = run_branch_with_forks;
        fn sights(&self) -> ObservedState = observed_state;
    }
    impl FaultInjector<'_> {
        fn unflushed(&mut self, now: u64, node: usize, unflushed: u64) = on_unflushed;
        fn news(&mut self, now: u64, node: usize, name: &str) = on_activity;
        fn crashes_at_hand(&self, now: u64) -> u64 = available_crashes;
        fn offers(&mut self, node: usize, commands: TestCommands) = on_test_commands;
        fn program(&mut self, now: u64, node: usize, report: &InitObservation) = on_process_report;
        fn mounted(&mut self, node: usize) = on_disks_mounted;
        fn listens(&mut self, now: u64, node: usize) = on_init_listening;
        fn answered(&mut self, now: u64, node: usize, command: u64, failure: Option<&str>) = on_init_reply;
        fn decide_by(&mut self, now: u64, tape: &Tape) = switch_tape;
    }
    impl<'p> FaultInjector<'p> {
        fn next(&self) -> Option<u64> = next_deadline;
        fn drawn(&self) -> impl Iterator<Item = &StreamState> = stream_states;
        fn is_disturbed(&self) -> bool = has_active_faults;
        fn ended(&mut self, node: usize) = on_node_exit;
        fn rebooted(&mut self, now: u64, node: usize) -> bool = on_node_reboot;
    }
    impl<E> MachineRunDifference<E> {
        fn clause(&self, ending: impl Fn(&E) -> String) -> String = describe;
    }
    impl RandomDecision {
        const fn instead(&self, other: u64) -> u64 = alternative;
        fn change(&self, tape: &mut Tape, other: u64) = apply_alternative;
    }
    impl<'a> ReplayTimeline<'a> {
        fn saved(&self) -> usize = snapshot_count;
        fn change<R>(
            &mut self, work: impl FnOnce(&mut World) -> Result<R, WorldError>,
        ) -> Result<R, RunError> = divert;
        fn is_beside(&self) -> bool = is_diverted;
        fn go(&mut self, to_ns: u64) -> Result<(), RunError> = go_to;
        fn seek(
            &mut self,
            node: usize,
            breakpoints: &BreakpointSet,
            forward: bool,
            keep_going: &mut dyn FnMut() -> bool,
        ) -> Result<Option<BreakpointHit>, RunError> = find_hit;
        fn arrival(&mut self, forward: bool) -> Result<Option<InFlightInfo>, RunError> = find_arrival;
        fn aside<R>(
            &mut self, work: impl FnOnce(&mut World) -> Result<R, WorldError>,
        ) -> Result<R, RunError> = with_scratch_world;
        fn look<R>(
            &mut self, node: usize, inspect: impl FnOnce(&Machine) -> R,
        ) -> Result<Option<R>, RunError> = inspect;
        fn state(&mut self) -> Result<StateHash, RunError> = state_hash;
    }
    impl RunEndReason {
        fn missing(&self) -> Vec<usize> = unready_nodes;
    }
    impl RunOutcome {
        fn unjudged(&self, plan: &Plan) -> Option<String> = inconclusive_reason;
    }
}

impl<'a> BranchRunner<'a> {
    #[doc(hidden)]
    #[deprecated(note = "use `BranchRunner::replay`")]
    pub fn follow(
        &mut self,
        from: &BranchSnapshot<'a>,
        moments: &[u64],
        watch: &mut dyn RunObserver,
    ) -> Result<Vec<BranchSnapshot<'a>>, RunError> {
        let mut snapshots = Vec::new();
        for until_ns in moments {
            let outcome = self.replay(snapshots.last().unwrap_or(from), *until_ns, None, watch)?;
            if outcome.end.is_some() {
                break;
            }
            snapshots.push(outcome.moment);
        }
        Ok(snapshots)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `BranchRunner::replay`")]
    pub fn decisions(
        &mut self,
        from: &BranchSnapshot<'a>,
        until_ns: u64,
        watch: &mut dyn RunObserver,
    ) -> Result<Vec<RandomDecision>, RunError> {
        let mut decisions = Vec::new();
        self.replay(from, until_ns, Some(&mut decisions), watch)?;
        Ok(decisions)
    }
}
