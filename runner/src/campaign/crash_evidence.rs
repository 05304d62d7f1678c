//! Adds to a finding what its crash did to the files, and where a sync would have prevented the failure.

use std::collections::BTreeSet;

use chaosrun_artifact::node_image::NodeImage;
use chaosrun_checkers::property::CheckResult;
use chaosrun_judge::report::terminal::TerminalStyle;
use chaosrun_language::plan::fault::{FaultEffect, FaultTrigger, ProcessAction};
use chaosrun_language::plan::model::{EngineSetting, Filesystem};
use chaosrun_language::plan::{ModelRule, Plan};
use chaosrun_outcome::outcome::model::{Evidence, RunReport};
use chaosrun_outcome::outcome::{Finding, Verdict};
use chaosrun_policies::RecordedFaults;
use chaosrun_simulator::run::cluster::{self, HostResources};
use chaosrun_simulator::run::probes::SharedProbe;
use chaosrun_simulator::run::{CachedStart, RunOutcome, RunSetup};
use chaosrun_vmm::engine::EngineOptions;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::BootCache;

use super::Campaign;
use super::callers::name_callers;
use super::monitor::ReplayInterrupter;
use super::sweep::Sweep;
use crate::crash_test::uncopied::{UNCOPIED_FILES, has_host_programs, is_uncopied};
use crate::debug::crash::SyncAdvice;
use crate::debug::file_use::FileUse;
use crate::debug::session::{DebugSession, ExplainedCrash, SyncInjector, UntracedChange};
use crate::explore::search::Search;

/// The plan without faults. Scheduled commands stay, because they are usually the workload.
pub(super) fn without_faults(plan: &Plan) -> Plan {
    let mut plan = plan.clone();
    plan.faults.random.clear();
    plan.faults.schedule.retain_mut(|scheduled| {
        scheduled.faults.retain(|fault| {
            matches!(
                fault.action,
                FaultEffect::Process(ProcessAction::Exec { .. })
            )
        });
        !scheduled.faults.is_empty()
    });
    plan
}

/// A run that can be repeated, also with other triggers.
pub(super) struct CrashReplayer<'a> {
    pub campaign: &'a Campaign,
    pub plan: &'a Plan,
    pub tape: Tape,
    /// The faults of `plan`, if they come from a recording.
    pub recorded: Option<RecordedFaults<'a>>,
    pub images: &'a [NodeImage],
    pub engine_options: EngineOptions,
    pub boots: &'a BootCache,
}

impl CrashReplayer<'_> {
    fn resources(&self) -> HostResources<'static> {
        HostResources {
            engine_options: self.engine_options,
            boots: self.boots.clone(),
            ..HostResources::default()
        }
    }

    /// The ready cluster, if it is in the cache.
    pub fn cached_start(&self, jobs: usize) -> Option<CachedStart> {
        let cache = self.campaign.ready_cache().ok()??;
        let mut start =
            CachedStart::load(&cache, self.plan, self.images, &self.tape, self.resources())?;
        start.world.set_jobs(jobs);
        Some(start)
    }

    fn setup<'p>(&'p self, plan: &'p Plan) -> Option<RunSetup<'p>> {
        let is_exact = plan
            .nodes
            .iter()
            .all(|node| node.engine != EngineSetting::Kvm);
        let world = (is_exact && !self.campaign.is_cancelled())
            .then(|| cluster::world(plan, self.images, &self.tape, self.resources()));
        Some(RunSetup {
            plan,
            tape: &self.tape,
            recorded: self.recorded.filter(|_| plan == self.plan),
            world: world?.ok()?,
        })
    }

    fn session(&self) -> Option<DebugSession<'_>> {
        let mut observer = ReplayInterrupter(self.campaign.start_running());
        DebugSession::new(
            self.setup(self.plan)?,
            self.cached_start(1),
            TerminalStyle::PLAIN,
            Box::new(|_| None),
            &mut observer,
        )
        .ok()
    }

    fn run_probed(&self, plan: &Plan, probe: &SharedProbe<FileUse>) -> Option<RunOutcome> {
        let mut setup = self.setup(plan)?;
        (0..plan.nodes.len()).for_each(|node| setup.world.set_probe(node, probe.handle()));
        chaosrun_simulator::run::run(setup, &mut ReplayInterrupter(self.campaign.start_running()))
            .ok()
    }

    /// Notes the files that the run uses. A crash test's script also runs its commands without a fault.
    pub fn add_file_use(&self, probe: &SharedProbe<FileUse>) {
        self.run_probed(self.plan, probe);
        if self.plan.ends_with_workload() {
            self.run_probed(&without_faults(self.plan), probe);
        }
    }

    /// The host's files that a crash test's programs look for only after a fault, as evidence.
    fn uncopied_files(&self, session: &mut DebugSession<'_>) -> Option<Evidence> {
        let faulty = session.file_use(0).ok()?;
        let mut paths = Vec::from_iter(faulty.missing().filter(|it| is_uncopied(self.plan, it)));
        paths.first()?;
        // The programs have shown that they can do without the others.
        let calm = SharedProbe::new(FileUse::default());
        self.run_probed(&without_faults(self.plan), &calm)?;
        let calm = calm.get();
        paths.retain(|path| calm.missing().all(|other| other != *path));
        let lines = Vec::from_iter(paths.iter().filter_map(|it| it.to_str()));
        (!lines.is_empty()).then(|| Evidence::new(UNCOPIED_FILES, lines.join("\n")))
    }

    fn can_explain(&self, finding: &Finding) -> bool {
        let kinds = finding.observed().faults;
        let mut disks = self.plan.nodes.iter().flat_map(|node| &node.disks);
        let has_crash = ["kill", "power-loss", "process-kill", "call-error"]
            .iter()
            .any(|kind| kinds.contains(*kind));

        has_crash && self.plan.has(ModelRule::CrashTests) && disks.any(|disk| disk.mount.is_some())
    }

    /// Explains a finding of the run that `session` has replayed. Nothing is added if a replay fails.
    pub fn explain(&self, session: &mut DebugSession<'_>, finding: &mut Finding) -> Option<()> {
        if !self.can_explain(finding) {
            return None;
        }
        let evidence = finding.evidence.iter().map(|evidence| &*evidence.text);
        let failure = Vec::from_iter([&*finding.summary].into_iter().chain(evidence)).join("\n");
        let mut crash = session
            .explain_crash(&failure)
            .inspect_err(|error| tracing::warn!(%error, "no explanation"))
            .ok()??;
        let advice =
            crash.story.missing_syncs().into_iter().find(|it| {
                self.is_cured_by_sync(&crash, it, finding, session.outcome()) == Some(true)
            });
        crash.story.culprits = advice.as_ref().map(|it| it.culprits.clone());
        let mut cause = crash.story.explanation();
        if let Some(advice) = advice {
            cause = format!("{cause}\n{}", advice.text);
        }
        let evidence = [
            Evidence::new("cause", cause),
            Evidence::new("file operations", crash.story.picture()),
        ];
        finding.evidence.splice(..0, evidence);
        Some(())
    }

    /// Whether the same faults cause the failure without the syncs of the `advice`, and none with them.
    /// Returns `None` if the faults could not be repeated.
    fn is_cured_by_sync(
        &self,
        crash: &ExplainedCrash,
        advice: &SyncAdvice,
        finding: &Finding,
        original: &RunOutcome,
    ) -> Option<bool> {
        let ((at_ns, thread), mut trigger) = crash.trigger_after(advice.after)?;
        let mut plan = self.plan.clone();
        let node = plan.nodes[crash.node].name.clone();
        trigger.on = format!("the node {node}");
        plan.node_sets.insert(trigger.on.clone(), vec![node]);
        let block = plan
            .faults
            .schedule
            .iter_mut()
            .find(|it| it.faults.iter().any(|fault| fault.name == crash.source))?;
        block.trigger = FaultTrigger::Call(trigger);
        let run = |probe: Option<&SharedProbe<SyncInjector>>| {
            let probe = probe.and_then(SharedProbe::handle);
            let observer = &mut ReplayInterrupter(self.campaign.start_running());
            let outcome = if let Some(mut start) = self.cached_start(1) {
                start.world.set_probe(crash.node, probe);
                start.run(&plan, &self.tape, observer)
            } else {
                let mut setup = self.setup(&plan)?;
                setup.world.set_probe(crash.node, probe);
                chaosrun_simulator::run::run(setup, observer)
            };
            let outcome = outcome.ok()?;
            (outcome.faults == original.faults).then_some(outcome.results)
        };
        let probe = SharedProbe::new(SyncInjector::new(at_ns, thread, &advice.paths));
        let results = run(Some(&probe))?;
        let passes = results
            .iter()
            .any(|it| it.name == finding.property && it.verdict == Verdict::Pass);
        if !passes || !probe.get().has_synced() || results.iter().any(CheckResult::is_violated) {
            return Some(false);
        }
        let without_syncs = run(None)?;
        Some(CheckResult::violated(&without_syncs, &finding.property).is_some())
    }
}

impl Sweep<'_> {
    fn replayer(&self) -> CrashReplayer<'_> {
        CrashReplayer {
            campaign: self.campaign,
            plan: self.selected.plan(),
            tape: chaosrun_simulator::run::tape(self.selected.plan(), self.seeds[0]),
            recorded: self.recorded,
            images: self.images,
            engine_options: self.engine_options,
            boots: self.boots,
        }
    }

    /// Explains the first finding of this sweep's only run.
    pub(super) fn explain_crash(&self, report: &mut RunReport) {
        let replayer = self.replayer();
        let Some(finding) = report.findings.first_mut() else {
            return;
        };
        // A replay of a stack costs as much as its whole search. `triage` has the explanation.
        if replayer.plan.is_tested_stack() {
            return;
        }
        // A crash test's explanation has its own source lines.
        let names_callers = replayer.plan.faults.exhaustive.is_empty()
            && finding.faults.steps.iter().any(|step| step.call.is_some());
        if !names_callers && !replayer.can_explain(finding) {
            return;
        }
        let Some(mut session) = replayer.session() else {
            return;
        };
        if names_callers {
            let is_own = |file: &str| self.selected.source_text(file).is_some();
            name_callers(&mut session, &mut finding.faults.steps, is_own);
        }
        replayer.explain(&mut session, finding);
        if has_host_programs(replayer.plan) {
            finding
                .evidence
                .extend(replayer.uncopied_files(&mut session));
        }
    }

    /// Examines the run without faults, and a timeline of each further route. The outer `None` means that a
    /// replay failed.
    fn first_untraced_change(&self, search: &Search) -> Option<Option<UntracedChange>> {
        let mut routes = BTreeSet::new();
        if let Some(change) = self
            .replayer()
            .session()?
            .untraced_change(&mut routes)
            .ok()?
        {
            return Some(Some(change));
        }
        for (route, witness) in &search.outside_routes {
            if !routes.insert(*route) {
                continue;
            }
            tracing::debug!(route, "looking for untraced changes");
            let mut plan = self.selected.plan().clone();
            plan.run.forks = witness.forks.clone();
            plan.run.redraws = witness.redraws.clone();
            let replayer = CrashReplayer {
                plan: &plan,
                tape: chaosrun_simulator::run::tape(&plan, self.seeds[0]),
                ..self.replayer()
            };
            if let Some(change) = replayer.session()?.untraced_change(&mut routes).ok()? {
                return Some(Some(change));
            }
        }
        Some(None)
    }

    /// The changes to a disk that an exhaustive search cannot see, as a message with its help.
    pub(super) fn untraced_changes(&self, search: &Search) -> Option<(String, &'static str)> {
        Some(match self.first_untraced_change(search) {
            Some(None) => return None,
            Some(Some(UntracedChange::Async(programs))) => (
                format!("no fault was tried at the asynchronous I/O of {programs}"),
                "configure the program to use ordinary system calls for its files",
            ),
            Some(Some(UntracedChange::Unexplained(change))) => (
                format!(
                    "{change}, although chaosrun saw no call that did this, and so tried no fault there"
                ),
                "use a 64-bit program that changes its files with ordinary system calls",
            ),
            Some(Some(UntracedChange::TooManyFiles)) => (
                "the disks have too many files to check that every change was traced".to_owned(),
                "use fewer than 20,000",
            ),
            Some(Some(UntracedChange::HostFile(name))) => (
                format!(
                    "`{name}` was taken for a program of this host, but the commands use it as data"
                ),
                "remove it from the working directory, or write absolute paths for both files",
            ),
            None => (
                "the replay that looks for untraced changes did not finish".to_owned(),
                "continue with `chaosrun resume` and the output directory",
            ),
        })
    }

    /// Adds notes about what ext4 forgives, if this is a crash test on its defaults.
    pub(super) fn warn_of_unsynced_names(&self, report: &mut RunReport) {
        let plan = self.selected.plan();
        let mut disks = plan
            .nodes
            .iter()
            .flat_map(|node| &node.disks)
            .filter(|disk| disk.mount.is_some());
        let is_ext4 =
            disks.any(|disk| disk.filesystem() == Filesystem::Ext4 && disk.options.is_empty());
        if !is_ext4 || plan.faults.exhaustive.is_empty() {
            return;
        }
        let replayer = self.replayer();
        if let Some(mut session) = replayer.session()
            && let Ok(warnings) = session.durability_warnings()
        {
            report.notes.extend(warnings);
        }
    }
}
