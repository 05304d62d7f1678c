//! What an operator does once the faults have ended: reboots a node whose file system has become unusable,
//! restarts the services that gave up, and watches the health checks.

use chaosrun_protocol::control::Action as GuestAction;
use chaosrun_protocol::setup::{CHECK_DISKS, WATCH_HEALTH};

use crate::control::NodeControl;
use crate::{FaultExecutor, RequestSource};
use chaosrun_checkers::property::observation::{InitObservation, ProcessExitStatus};
use chaosrun_language::plan::ModelRule;
use chaosrun_language::plan::model::RestartPolicy;
use chaosrun_outcome::outcome::event::InjectedFault;

/// A service may give up this long after a memory or I/O fault has ended.
const AFTERMATH_NS: u64 = 5_000_000_000;
/// SIGABRT, SIGBUS and SIGKILL, which end a process that lacks memory or cannot read a mapped file.
const STARVED_SIGNALS: [i32; 3] = [6, 7, 9];

fn call_error(fault: &InjectedFault) -> Option<&str> {
    fault.details.named.get("error")?.as_str()
}

/// Checkers excuse a program that aborts after a `disk` fault, so that class must mean damage or I/O errors.
pub fn class_for_checkers(fault: &InjectedFault) -> &str {
    match fault.name.as_str() {
        "disk-slow" => "disk-slow",
        "call-error" if matches!(call_error(fault), Some("EIO" | "ENOSPC" | "short" | "full")) => {
            "disk"
        }
        "file-corrupt" | "file-truncate" => "disk",
        _ => &fault.class,
    }
}

/// Whether stopping is a correct response to the fault on this node.
fn starves(fault: &InjectedFault, node: &String) -> bool {
    let is_shortage = matches!(call_error(fault), Some("EMFILE" | "ENOBUFS" | "ENOLCK"));
    (is_shortage || matches!(class_for_checkers(fault), "disk" | "memory"))
        && fault.affected_nodes.contains(node)
}

impl<'p> FaultExecutor<'p> {
    /// Asks a node's init for the checks of the quiet period, if that has begun and init is listening.
    pub(crate) fn inspect_healed_node(&mut self, now: u64, node: usize) {
        if !self.is_quiet(now)
            || !self.plan.has(ModelRule::RecoveryChecks)
            || !self.control.nodes.accepts_requests(node)
        {
            return;
        }
        if self.control.nodes.get_mut(node).has_suspect_disk {
            let request = self.control.run_built_in(node, CHECK_DISKS, Vec::new());
            self.control.nodes.get_mut(node).disk_check = Some(request);
        }
        // A workload's final reads need every server.
        if self.index.has_workloads() && self.plan.has(ModelRule::DistributedFaults) {
            let status = self.control.nodes.get_mut(node);
            let killed = std::mem::take(&mut status.killed_programs);
            status.casualties.extend(killed.into_keys());
        }
        self.control.restart_casualties(node);
        if self.index.checks_services() {
            self.control.run_built_in(node, WATCH_HEALTH, Vec::new());
        }
    }

    fn is_quiet(&self, now: u64) -> bool {
        (self.control.quiet_from_ns..self.duration_ns()).contains(&now)
    }

    /// Handles init's reply to a request, which may be the check of its disks. ext4 turns read-only after an
    /// I/O error, and stays so until it is mounted again. A node is rebooted for that at most once.
    pub(crate) fn on_disk_check(
        &mut self,
        node: usize,
        request: u64,
        has_failed: bool,
        policy: &mut dyn RequestSource<'p>,
    ) {
        let status = self.control.nodes.get_mut(node);
        if status.disk_check.take_if(|id| *id == request).is_some() {
            status.has_suspect_disk = false;
            match has_failed {
                true => {
                    self.control.nodes.get_mut(node).starved_ns = None;
                    self.start_node(node, policy);
                }
                false => self.control.restart_casualties(node),
            }
        }
    }

    /// Attributes the exit of a service without a restart policy to a recent memory or I/O fault. The service
    /// is restarted once in the quiet period, and must then stay up.
    pub fn excuse_casualty(&mut self, now: u64, node: usize, report: &mut InitObservation) {
        let plan = self.plan;
        let will_recheck = self.plan.has(ModelRule::RecoveryChecks)
            && self.index.checks_services()
            && plan.faults.quiet_from_ns < plan.run.duration_ns;
        let status = self.control.nodes.get_mut(node);
        let (process, exit, by_fault) = match report {
            InitObservation::Started { process, .. } => {
                status.casualties.remove(process);
                status.killed_programs.remove(process);
                return;
            }
            InitObservation::Ended {
                process,
                status,
                by_fault,
                ..
            } => (process, *status, by_fault),
            _ => return,
        };
        let is_starved = status.has_suspect_disk
            || status.is_wrecked
            || status
                .starved_ns
                .is_some_and(|end| now.saturating_sub(end) <= AFTERMATH_NS)
            || self
                .active
                .values()
                .any(|active| starves(&active.event, &plan.nodes[node].name));
        let is_unsupervised = plan.guests.get(process).is_some_and(|guest| {
            guest.ready.is_some() && guest.restart == RestartPolicy::Never && !guest.may_complete()
        });
        let gave_up = match exit {
            ProcessExitStatus::Code(_) => true,
            ProcessExitStatus::Signal(signal) => STARVED_SIGNALS.contains(&signal),
        };
        if will_recheck
            && is_starved
            && is_unsupervised
            && gave_up
            && !*by_fault
            && (status.is_wrecked || !status.revived.contains(process))
        {
            *by_fault = true;
            status.casualties.insert(process.clone());
            self.control.ledger.count_excuse(
                &format!("exit: {process}"),
                "exits after a memory or I/O fault",
            );
            if self.is_quiet(now) {
                self.control.restart_casualties(node);
            }
        }
    }
}

impl NodeControl<'_> {
    pub(crate) fn note_end_of_starvation(&mut self, fault: &InjectedFault) {
        for (index, node) in self.plan.nodes.iter().enumerate() {
            if starves(fault, &node.name) {
                self.nodes.get_mut(index).starved_ns = Some(self.now);
            }
        }
    }

    /// Waits for the check of the disks, after which the node may be rebooted instead.
    fn restart_casualties(&mut self, node: usize) {
        let status = self.nodes.get_mut(node);
        if status.has_suspect_disk {
            return;
        }
        let mut casualties = std::mem::take(&mut status.casualties);
        casualties.retain(|process| status.revived.insert(process.clone()));
        for process in casualties {
            self.restart_program(node, process);
        }
    }

    pub(crate) fn restart_program(&mut self, node: usize, process: String) {
        let restart = GuestAction::ProcessRestart {
            process: Some(process),
            restart_after_ns: 0,
            grace_ns: 0,
            signal: 0,
        };
        self.send_to_init(node, restart);
    }
}
