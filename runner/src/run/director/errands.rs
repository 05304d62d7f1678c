//! Programs that nodes were told to run once, and how they end.

use std::collections::BTreeSet;

use chaosrun_protocol::control::Role;
use serde_json::{Value, json};

use super::kinds::{in_words, process_name};
use super::{Deed, Director};
use crate::plan::fault::{Action, ProcessAction};
use crate::property::observation::{ExitStatus, InitReport};
use crate::scenario::vocab::Family;

/// Linux's number of the signal (signal(7)).
const SIGKILL: i32 = 9;

/// A program that runs, or is about to.
#[derive(Debug, Clone)]
pub(super) struct Errand {
    pub node: usize,
    /// What the node's init calls it, and maybe others.
    pub process: String,
    /// The number of the command to the node's init, once it is given.
    pub command: Option<u64>,
    /// Its number, once it has started.
    pid: Option<u32>,
    /// When it started.
    pub started_ns: Option<u64>,
    /// What is asserted when it ends, if it has to end well.
    message: Option<String>,
    /// What it is for, if it is a test command.
    pub role: Option<Role>,
}

/// How a program has ended.
#[derive(Debug, Clone, PartialEq)]
pub struct Ended {
    /// Whether that is as it has to be.
    pub well: bool,
    /// More about it.
    pub details: Value,
}

impl Director<'_> {
    /// A node has been told to run a program.
    pub(super) fn send(
        &mut self,
        node: usize,
        process: &str,
        message: Option<String>,
        role: Option<Role>,
    ) {
        self.errands.push(Errand {
            node,
            process: process.to_owned(),
            command: None,
            pid: None,
            started_ns: None,
            message,
            role,
        });
    }

    /// A fault begins; if it is a command that has to end well, it is waited for.
    pub(super) fn send_all(&mut self, action: &Action, nodes: &BTreeSet<usize>) {
        if let Action::Process(ProcessAction::Exec {
            command,
            may_fail: false,
            ..
        }) = action
        {
            // As it is written, so that it is one property on all nodes.
            let message = format!("`{}` ends with code 0", in_words(command));
            for node in nodes {
                self.send(*node, &process_name(command), Some(message.clone()), None);
            }
        }
    }

    /// A node is about to be told to run this program by the command of this number.
    pub(super) fn commanded(&mut self, node: usize, process: &str, command: u64) {
        let mut errands = self.errands.iter_mut();
        let new = |errand: &&mut Errand| errand.command.is_none() && errand.is(node, process);
        if let Some(errand) = errands.find(new) {
            errand.command = Some(command);
        }
    }

    /// A node's init could not do what the command of this number asks.
    pub(super) fn not_commanded(&mut self, now: u64, node: usize, command: u64, why: &str) {
        let mut errands = self.errands.iter();
        let of = |errand: &Errand| errand.node == node && errand.command == Some(command);
        if let Some(process) = errands.find(|errand| of(errand)).map(|e| e.process.clone()) {
            let reason = why.to_owned();
            self.program(now, node, &InitReport::NotStarted { process, reason });
        }
    }

    /// What a node's init says about a program.
    pub fn program(&mut self, now: u64, node: usize, report: &InitReport) {
        // Those of one name start in the order in which they were sent.
        let (process, pid) = match report {
            InitReport::Started { process, pid } => {
                let mut errands = self.errands.iter_mut();
                let new = |errand: &&mut Errand| errand.pid.is_none() && errand.is(node, process);
                if let Some(errand) = errands.find(new) {
                    (errand.pid, errand.started_ns) = (Some(*pid), Some(now));
                }
                return;
            }
            InitReport::Ended { process, pid, .. } => (process, Some(*pid)),
            InitReport::NotStarted { process, .. } => (process, None),
            _ => return,
        };
        let mut errands = self.errands.iter();
        let ended = errands.position(|errand| errand.is(node, process) && errand.pid == pid);
        let Some(errand) = ended.map(|index| self.errands.remove(index)) else {
            return;
        };
        let ended = ended_by_itself(report).filter(|_| !self.is_killed_for_memory(node, report));
        self.composer.count_end(&errand, ended.is_some());
        if let (Some(message), Some(ended)) = (errand.message, ended) {
            self.deeds.push(Deed::Assert {
                node,
                message,
                ended: Some(ended),
            });
        }
        if errand.role.is_some() {
            self.step_ended(now);
        }
    }

    /// A node's machine is no more, and with it all that ran there.
    pub(super) fn lose_errands(&mut self, node: usize) {
        let lost = self.errands.extract_if(.., |errand| errand.node == node);
        let lost: Vec<Errand> = lost.filter(|errand| errand.role.is_some()).collect();
        for errand in &lost {
            self.composer.count_end(errand, false);
        }
        if !lost.is_empty() {
            self.step_ended(self.now);
        }
    }

    /// Whether the kernel killed a program while a fault took the node's memory.
    fn is_killed_for_memory(&self, node: usize, report: &InitReport) -> bool {
        let name = &self.plan.nodes[node].name;
        let mut faults = self.active.values().map(|active| &active.event);
        matches!(
            report,
            InitReport::Ended {
                status: ExitStatus::Signal(SIGKILL),
                ..
            }
        ) && faults.any(|fault| {
            fault.class == Family::Memory.name() && fault.affected_nodes.contains(name)
        })
    }
}

impl Errand {
    fn is(&self, node: usize, process: &str) -> bool {
        self.node == node && self.process == process
    }
}

/// How a program ended, unless a fault did that.
fn ended_by_itself(report: &InitReport) -> Option<Ended> {
    let (well, details) = match report {
        InitReport::Ended { by_fault: true, .. } => return None,
        InitReport::Ended { status, .. } => match status {
            ExitStatus::Code(code) => (*code == 0, json!({ "code": code })),
            ExitStatus::Signal(signal) => (false, json!({ "signal": signal })),
        },
        InitReport::NotStarted { reason, .. } => (false, json!({ "error": reason })),
        _ => return None,
    };
    Some(Ended { well, details })
}
