//! Lowering of the `faults` block: triggers, their faults, and the quiet period.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::enums::variant;
use super::property::wants_service_checks;
use super::{Lowerer, clip};
use crate::plan::ModelRule;
use crate::plan::fault::{
    FaultBudget, FaultEffect, FaultPlan, FaultSpec, FaultTrigger, FaultVariations, ScheduledFaults,
    TriggerSignal, WriteSurge,
};
use crate::plan::model::DurationRange;
use crate::plan::workload::{RECOVERY_NS, SYSTEM_NODES};
use crate::scenario::block::{BlockField, FieldValue, ScenarioBlock};
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::Span;
use crate::scenario::units::duration;
use crate::scenario::vocab::{FaultKind, KINDS};

/// The part of a run in which faults may begin, with the spans of the keys that limit it.
pub(super) struct FaultWindow {
    pub quiet_from_ns: u64,
    /// The span of the `quiet` key, or of the workload that implies it.
    pub quiet: Option<Span>,
    /// The span of the run's `duration` key, if present.
    pub duration: Option<Span>,
}

/// A generator of unique names, which counts how often each name was requested.
#[derive(Default)]
pub(super) struct UniqueNames {
    counts: BTreeMap<String, u32>,
}

impl UniqueNames {
    /// Returns `wanted`, with a suffix such as ` #2` if it was requested before.
    pub(super) fn unique(&mut self, wanted: String) -> String {
        let count = self.counts.entry(wanted.clone()).or_default();
        *count += 1;
        if *count == 1 {
            wanted
        } else {
            format!("{wanted} #{count}")
        }
    }
}

/// A fault that happens once at a fixed time, recorded for the analysis in `conflicts`.
pub(super) struct TimedFault {
    pub at_ns: u64,
    pub span: Span,
    pub fault: usize,
    pub scheduled: usize,
}

/// The trigger blocks inside `faults`.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
enum TriggerKind {
    At,
    Every,
    Between,
    After,
    Before,
}

impl Lowerer<'_> {
    /// Lowers the `faults` block.
    pub(super) fn faults(&mut self, body: &ScenarioBlock, duration_ns: u64) -> FaultPlan {
        let empty = ScenarioBlock::empty(&crate::scenario::vocab::FAULTS, body.span);
        let block = body.block("faults").cloned();
        let block = block.as_deref().unwrap_or(&empty);
        let window = self.fault_window(body, block, duration_ns);
        let mut budget = self.budget(block.block("budget").map(|b| &**b));
        self.limit_to_tolerance(body, &mut budget);
        self.declare_roles(body);
        self.live.are_allowed = true;
        let (mut schedule, timed_faults) = self.schedule(block, &window, &budget);
        let random = self.generators(body, block, &window);
        self.live.are_allowed = false;
        self.check_conflicts(&schedule, &random, timed_faults, window.quiet_from_ns);
        schedule.sort_by(|a, b| {
            (earliest_time(&a.trigger), &a.name).cmp(&(earliest_time(&b.trigger), &b.name))
        });
        FaultPlan {
            schedule,
            random,
            budget,
            vary: block.bool("vary"),
            dense: block.bool("dense"),
            quiet_from_ns: window.quiet_from_ns,
            overtime_ns: self.overtime(body, block, duration_ns - window.quiet_from_ns),
            exhaustive: Self::exhaustive_kinds(block),
            exhaustive_sync_errors: self.has_sync_errors(block),
            actions: self.action_specs(),
            variations: block.block("variations").map(|it| variations(it)),
            roles: std::mem::take(&mut self.live.roles),
            live_sets: std::mem::take(&mut self.live.sets),
            moves_addresses: self.moves_addresses,
            tolerated: self.tolerated_faults(body),
            deployment: self.deployment_faults(body, block),
            canary: None,
        }
    }

    /// Lowers the triggers, and lists the faults among them that have fixed times.
    fn schedule(
        &mut self,
        block: &ScenarioBlock,
        window: &FaultWindow,
        budget: &FaultBudget,
    ) -> (Vec<ScheduledFaults>, Vec<TimedFault>) {
        let mut names = UniqueNames::default();
        let mut schedule = Vec::new();
        let mut timed_faults = Vec::new();
        let mut explicit: BTreeMap<String, Span> = BTreeMap::new();
        for (key, trigger_block) in triggers(block) {
            let Some((trigger, label)) = self.trigger(key, trigger_block, window) else {
                continue;
            };
            self.live.has_firing_node =
                matches!(trigger, FaultTrigger::After { .. } | FaultTrigger::Call(_));
            let faults = self.actions(trigger_block, &label, &mut names, &mut explicit);
            self.live.has_firing_node = false;
            if faults.is_empty() {
                self.report_empty_trigger(key, trigger_block);
                continue;
            }
            if let FaultTrigger::At { at_ns } = trigger {
                timed_faults.extend(faults.iter().enumerate().map(|(fault, (_, span))| {
                    TimedFault {
                        at_ns,
                        span: *span,
                        fault,
                        scheduled: schedule.len(),
                    }
                }));
            }
            let faults: Vec<FaultSpec> = faults
                .into_iter()
                .map(|(fault, span)| {
                    self.check_budget(&fault, budget, span, block);
                    fault
                })
                .collect();
            let joined: Vec<&str> = faults.iter().map(|f| f.name.as_str()).collect();
            let name = joined.join(", ");
            let name = if name.len() > 160 {
                format!("{} +{}", faults[0].name, faults.len() - 1)
            } else {
                name
            };
            let name = names.unique(format!("trigger {name}"));
            let location = self.location(trigger_block.span);
            self.origins.faults.insert(name.clone(), location);
            self.note_optional(trigger_block, &name);
            schedule.push(ScheduledFaults {
                name,
                trigger,
                faults,
                follows: self.fault_reference(trigger_block, "follows"),
            });
        }
        self.check_fault_references(block);
        (schedule, timed_faults)
    }

    fn exhaustive_kinds(faults: &ScenarioBlock) -> Vec<FaultKind> {
        let names = super::sorted(faults.texts("exhaustive"));
        names
            .iter()
            .filter_map(|name| FaultKind::from_name(name))
            .collect()
    }

    fn has_sync_errors(&mut self, faults: &ScenarioBlock) -> bool {
        const NAME: &str = "sync-error";
        let names = faults.texts("exhaustive");
        if names.iter().all(|name| name.value != NAME) {
            return false;
        }
        if names.iter().all(|name| name.value == NAME) {
            self.reject_keys(
                faults,
                &["exhaustive"],
                "needs another fault beside `sync-error`",
            );
        }
        true
    }

    /// The time that the default quiet period of `quiet_ns` lacks for a verdict on recovery.
    fn overtime(&self, body: &ScenarioBlock, faults: &ScenarioBlock, quiet_ns: u64) -> u64 {
        let checks_recovery =
            body.has("workload") || wants_service_checks(body) && self.has_service();
        match checks_recovery && !faults.has("quiet") && self.has(ModelRule::ExtendedQuietPeriod) {
            true => RECOVERY_NS.saturating_sub(quiet_ns),
            false => 0,
        }
    }

    fn surge(&mut self, fault: &ScenarioBlock) -> Option<WriteSurge> {
        if !fault.has("writes") && !fault.bool("surge") {
            return None;
        }
        if !self.sets.contains_key(SYSTEM_NODES) {
            self.reject_keys(fault, &["surge", "writes"], "needs a `workload`");
        }
        Some(WriteSurge {
            writes: fault.unsigned("writes"),
        })
    }

    /// Records the block called `name` if it may stay without effect.
    pub(super) fn note_optional(&mut self, block: &ScenarioBlock, name: &str) {
        if block.bool("optional") {
            self.optional.insert(name.to_owned());
        }
    }

    /// Computes the fault window, and reports a quiet period that leaves no time for faults.
    fn fault_window(
        &mut self,
        body: &ScenarioBlock,
        faults: &ScenarioBlock,
        duration_ns: u64,
    ) -> FaultWindow {
        let (quiet_ns, quiet) = match (faults.has("quiet"), body.block("workload")) {
            (true, _) => (
                faults.amount("quiet").unwrap_or(0),
                Some(faults.span_of("quiet")),
            ),
            // A workload needs a quiet period for its final reads.
            (false, Some(workload)) => {
                let milliseconds = (duration_ns / 3_000_000).min(RECOVERY_NS / 1_000_000);
                (milliseconds * 1_000_000, Some(workload.span))
            }
            (false, None) => (0, None),
        };
        let run = body.block("run").filter(|run| run.has("duration"));
        let window = FaultWindow {
            quiet_from_ns: duration_ns.saturating_sub(quiet_ns),
            quiet,
            duration: run.map(|run| run.span_of("duration")),
        };
        if quiet_ns > 0 && quiet_ns >= duration_ns {
            let diag = Diag::error(codes::OUTSIDE_RUN, "the quiet period covers the whole run")
                .label_opt(window.quiet, "quiet period set here")
                .label_opt(window.duration, "run duration set here");
            self.push(
                diag.help(
                    "make the run longer or the quiet period shorter, to leave time for faults",
                ),
            );
        }
        window
    }

    /// Reports a trigger that lists no faults. Invalid faults have their own errors.
    fn report_empty_trigger(&mut self, kind: &str, trigger: &ScenarioBlock) {
        let mut keys = trigger.fields.iter().map(|field| field.key.name);
        if keys.any(|key| KINDS.iter().any(|kind| kind.name == key)) {
            return;
        }
        self.push(
            Diag::error(
                codes::MISSING_KEY,
                format!("this `{kind}` block contains no faults"),
            )
            .label(trigger.span, "empty trigger")
            .help(format!("add a fault, e.g. `{kind} ... {{ kill any=1 }}`")),
        );
    }

    fn trigger(
        &mut self,
        kind: &str,
        block: &ScenarioBlock,
        window: &FaultWindow,
    ) -> Option<(FaultTrigger, String)> {
        match variant(kind) {
            TriggerKind::At => {
                let at_ns = block.amount("time")?;
                if !self.check_in_window("the fault time", at_ns, block.span_of("time"), window) {
                    return None;
                }
                Some((FaultTrigger::At { at_ns }, format!("@{}", duration(at_ns))))
            }
            TriggerKind::Every => self.every(block, window),
            TriggerKind::Between => self.between(block, window),
            TriggerKind::After if !block.has("syscall") && !block.has("edge") => self.after(block),
            TriggerKind::After | TriggerKind::Before => self.call_trigger(block, window),
        }
    }

    /// Lowers an `every` trigger, and returns it with its label for default fault names.
    fn every(
        &mut self,
        block: &ScenarioBlock,
        window: &FaultWindow,
    ) -> Option<(FaultTrigger, String)> {
        let period_ns = block.amount("period")?;
        if period_ns == 0 {
            self.push(
                Diag::error(codes::OUT_OF_RANGE, "`every` has a period of zero")
                    .label(block.span_of("period"), "must be greater than zero")
                    .help("set a period, e.g. `every \"4s\"`"),
            );
            return None;
        }
        let start_ns = block.amount("start").unwrap_or(period_ns);
        let start_key = if block.has("start") {
            "start"
        } else {
            "period"
        };
        if !self.check_in_window(
            "the first occurrence",
            start_ns,
            block.span_of(start_key),
            window,
        ) {
            return None;
        }
        let until_ns = self.until(block, window);
        if until_ns <= start_ns {
            self.push(
                Diag::error(
                    codes::OUTSIDE_RUN,
                    "`until` is not after the first occurrence",
                )
                .label(block.span_of("until"), "the trigger never fires")
                .help(format!("the first occurrence is at {}", duration(start_ns))),
            );
            return None;
        }
        let trigger = FaultTrigger::Every {
            period_ns,
            jitter_ns: block.amount("jitter").unwrap_or(0),
            start_ns,
            until_ns,
            times: block.unsigned("times"),
        };
        Some((trigger, format!("@every {}", duration(period_ns))))
    }

    /// Lowers a `between` trigger, and returns it with its label for default fault names.
    fn between(
        &mut self,
        block: &ScenarioBlock,
        window: &FaultWindow,
    ) -> Option<(FaultTrigger, String)> {
        let (start_ns, end_ns) = (block.amount("start")?, block.amount("end")?);
        if !self.check_in_window(
            "the start of the interval",
            start_ns,
            block.span_of("start"),
            window,
        ) {
            return None;
        }
        if end_ns <= start_ns {
            self.push(
                Diag::error(
                    codes::OUT_OF_RANGE,
                    "the interval does not end after it starts",
                )
                .label(block.span_of("end"), "ends here")
                .label(block.span_of("start"), "starts here")
                .help("write the earlier time first"),
            );
            return None;
        }
        if end_ns > window.quiet_from_ns {
            self.report_too_late(
                "the end of the interval",
                end_ns,
                block.span_of("end"),
                window,
            );
            return None;
        }
        Some((
            FaultTrigger::Between {
                start_ns,
                end_ns,
                times: block.unsigned("times").unwrap_or(1),
            },
            format!("@{}..{}", duration(start_ns), duration(end_ns)),
        ))
    }

    fn after(&mut self, block: &ScenarioBlock) -> Option<(FaultTrigger, String)> {
        self.reject_keys(
            block,
            &["program", "file", "port", "site", "nth", "start"],
            "needs `syscall`",
        );
        let (signal, label) = self.signal(block)?;
        let on = self.nodes_of(block, "on")?;
        let delay = block.range("delay").unwrap_or((0, 0)).into();
        Some((
            FaultTrigger::After {
                signal,
                on,
                delay,
                times: block.unsigned("times").unwrap_or(1),
            },
            label,
        ))
    }

    /// What an `after` trigger waits for, with its label for default fault names.
    fn signal(&mut self, block: &ScenarioBlock) -> Option<(TriggerSignal, String)> {
        Some(match (block.spanned_text("event"), block.has("console")) {
            _ if block.has("role") => self.role_signal(block)?,
            (event, console) if block.has("fault") => {
                if event.is_some() || console {
                    let other = block.span_of(if console { "console" } else { "event" });
                    let title =
                        "`after` can't wait for both a fault and an event or console pattern";
                    let diag = Diag::error(codes::CONFLICTING_KEYS, title)
                        .label(block.span_of("fault"), "waits for a fault")
                        .label(other, "also waits for this");
                    self.push(diag.help("write two `after` blocks"));
                    return None;
                }
                let words = block.texts("fault");
                let label = words
                    .iter()
                    .map(|word| word.value.as_str())
                    .collect::<Vec<_>>();
                let label = format!("@after {}", clip(&label.join(",")));
                let kinds = self.parse_kinds(&words)?;
                (TriggerSignal::FaultEnded { kinds }, label)
            }
            (Some(event), true) => {
                self.push(
                    Diag::error(
                        codes::CONFLICTING_KEYS,
                        "`after` can't wait for both an event and a console pattern",
                    )
                    .label(block.span_of("console"), "waits for a console pattern")
                    .label(event.span, "also waits for this event")
                    .help("write two `after` blocks"),
                );
                return None;
            }
            (Some(event), false) => (
                TriggerSignal::Event {
                    name: event.value.to_owned(),
                },
                format!("@after {}", clip(event.value)),
            ),
            (None, true) => {
                let pattern = self.pattern(block, "console")?;
                let label = format!("@after {}", clip(block.text("console").unwrap_or_default()));
                (TriggerSignal::Console { pattern }, label)
            }
            (None, false) if let Some(name) = block.text("follows") => {
                (TriggerSignal::Followed, format!("@after {}", clip(name)))
            }
            (None, false) => {
                self.push(
                    Diag::error(codes::MISSING_KEY, "`after` has nothing to wait for")
                        .label(
                            block.span,
                            "missing an event, `console`, `fault` or `syscall`",
                        )
                        .help(
                            "write `after \"event-name\" { ... }` or `after console=\"text\" { \
                             ... }`",
                        ),
                );
                return None;
            }
        })
    }

    /// Checks that `at_ns` is before the quiet period and the end of the run, and reports an error
    /// otherwise.
    pub(super) fn check_in_window(
        &mut self,
        what: &str,
        at_ns: u64,
        span: Span,
        window: &FaultWindow,
    ) -> bool {
        if at_ns < window.quiet_from_ns {
            return true;
        }
        // An empty fault window has already been reported.
        if window.quiet_from_ns > 0 {
            self.report_too_late(what, at_ns, span, window);
        }
        false
    }

    fn report_too_late(&mut self, what: &str, at_ns: u64, span: Span, window: &FaultWindow) {
        let end = duration(window.quiet_from_ns);
        let diag = match window.quiet {
            Some(quiet) => Diag::error(
                codes::OUTSIDE_RUN,
                format!(
                    "{what} ({}) is too late: the quiet period begins at {end}",
                    duration(at_ns)
                ),
            )
            .label(span, "too late")
            .label(quiet, "quiet period set here"),
            None => Diag::error(
                codes::OUTSIDE_RUN,
                format!(
                    "{what} ({}) is too late: the run ends at {end}",
                    duration(at_ns)
                ),
            )
            .label(span, "too late"),
        };
        self.push(
            diag.label_opt(window.duration, "run duration set here")
                .help(format!(
                    "choose a time before {end}, or make the run longer"
                )),
        );
    }

    /// Returns the `until` key, which defaults to the start of the quiet period and may not exceed
    /// it.
    pub(super) fn until(&mut self, block: &ScenarioBlock, window: &FaultWindow) -> u64 {
        match block.amount("until") {
            Some(until) if until > window.quiet_from_ns => {
                self.report_too_late("`until`", until, block.span_of("until"), window);
                window.quiet_from_ns
            }
            Some(until) => until,
            None => window.quiet_from_ns,
        }
    }

    /// Lowers the faults of a trigger. They are ordered by kind, in vocabulary order, and then by
    /// position in the file, because the keys of a TOML table are unordered.
    fn actions(
        &mut self,
        block: &ScenarioBlock,
        label: &str,
        names: &mut UniqueNames,
        explicit: &mut BTreeMap<String, Span>,
    ) -> Vec<(FaultSpec, Span)> {
        let mut out = Vec::new();
        for kind in FaultKind::ALL {
            let fields: Vec<&BlockField> = block.all(kind.name()).collect();
            for field in fields {
                let FieldValue::Block(fault) = &field.value.value else {
                    continue;
                };
                let Some(action) = FaultEffect::lower(*kind, self, fault) else {
                    continue;
                };
                let name = match fault.spanned_text("name") {
                    Some(name) => {
                        if let Some(first) = explicit.insert(name.value.to_owned(), name.span) {
                            self.push(
                                Diag::error(
                                    codes::DUPLICATE_NAME,
                                    format!("two faults are named `{}`", clip(name.value)),
                                )
                                .label(name.span, "second use of the name")
                                .label(first, "first use of the name")
                                .help("rename one of them, or remove its `name`"),
                            );
                        }
                        name.value.to_owned()
                    }
                    None => names.unique(format!("{} {label}", action.describe())),
                };
                out.push((
                    FaultSpec {
                        name,
                        action,
                        duration: fault.range("for").map(DurationRange::from),
                        surge: self.surge(fault),
                    },
                    fault.span,
                ));
            }
        }
        out
    }
}

/// The triggers of a `faults` block, with their keys.
pub(super) fn triggers(faults: &ScenarioBlock) -> impl Iterator<Item = (&str, &ScenarioBlock)> {
    let fields = faults.fields.iter();
    fields.filter_map(|field| match (field.key.name, &field.value.value) {
        ("budget" | "random" | "variations", _) => None,
        (key, FieldValue::Block(trigger)) => Some((key, &**trigger)),
        _ => None,
    })
}

/// The earliest time at which a trigger can fire.
fn earliest_time(trigger: &FaultTrigger) -> u64 {
    match trigger {
        FaultTrigger::At { at_ns } => *at_ns,
        FaultTrigger::Every { start_ns, .. } | FaultTrigger::Between { start_ns, .. } => *start_ns,
        FaultTrigger::After { delay, .. } => delay.min_ns,
        FaultTrigger::Call(call) => call.start_ns,
    }
}

fn variations(block: &ScenarioBlock) -> FaultVariations {
    FaultVariations {
        property: block.text("property").unwrap_or_default().to_owned(),
        seed: block.unsigned("seed").unwrap_or(0),
        failures: block.unsigned("failures").unwrap_or(0),
        follows_writes: block.bool("after-writes"),
        canary: block.text("canary").map(str::to_owned),
        aimed_from: block.unsigned("aimed-from"),
    }
}
