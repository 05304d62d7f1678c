//! Process faults, which the node's init applies: kill, pause, restart and `exec`.

use std::path::Path;

use chaosrun_protocol::control::Action as GuestAction;

use super::{DrawContext, NodeEffect};
use crate::executor::effect::{ResolvedEffect, UndoStep};
use crate::resolver::{FaultResolver, FaultTraits, PreparedFault, TargetRequirement};
use crate::{Cue, FaultExecutor, RequestSource};
use chaosrun_language::plan::ModelRule;
use chaosrun_language::plan::fault::ProcessAction;
use chaosrun_language::plan::model::NodeSpec;
use chaosrun_language::plan::placeholder::PlaceholderExpander;
use chaosrun_language::scenario::units::duration;
use chaosrun_language::scenario::vocab::ProcessKind;

/// Draws the parameters of a process fault. Returns `None` for `exec`, which is never random.
pub(super) fn draw(kind: ProcessKind, draw: &mut DrawContext<'_>) -> Option<ProcessAction> {
    let target = draw.target.clone();
    let process = None;
    Some(match kind {
        ProcessKind::ProcessKill => ProcessAction::ProcessKill {
            target,
            process,
            restart_after: Some(draw.duration),
        },
        ProcessKind::ProcessPause => ProcessAction::ProcessPause { target, process },
        ProcessKind::ProcessRestart => ProcessAction::ProcessRestart {
            target,
            process,
            grace_ns: match ModelRule::DistributedFaults.applies_to(draw.model)
                && draw.stream.below(4) != 0
            {
                true => draw.grace_ns,
                false => 0,
            },
            signal: if ModelRule::DistributedFaults.applies_to(draw.model) && draw.has_containers {
                "auto"
            } else {
                "TERM"
            }
            .to_owned(),
        },
        ProcessKind::Join => ProcessAction::Join { target },
        ProcessKind::Exec => return None,
    })
}

impl FaultResolver<'_> {
    pub(super) fn prepare_process(
        &mut self,
        name: &str,
        action: &ProcessAction,
    ) -> Option<PreparedFault> {
        if let ProcessAction::Join { target } = action {
            let traits = FaultTraits {
                needs: TargetRequirement::Spare,
                impairs: false,
                lasts: false,
            };
            return self.prepare_on_nodes(name, target, traits, |_, node| {
                ResolvedEffect::Node(NodeEffect::Join { node })
            });
        }
        let traits = FaultTraits {
            needs: TargetRequirement::Init,
            impairs: !matches!(action, ProcessAction::Exec { .. }),
            lasts: match action {
                ProcessAction::ProcessKill { restart_after, .. } => restart_after.is_some(),
                ProcessAction::ProcessPause { .. } => true,
                ProcessAction::ProcessRestart { .. }
                | ProcessAction::Join { .. }
                | ProcessAction::Exec { .. } => false,
            },
        };
        let mut prepared = self.prepare_on_nodes(name, action.target(), traits, |this, node| {
            let after = action.restart_after();
            let after = after.map(|range| this.draw_duration(name, range));
            let process = action
                .process()
                .map(|name| this.index.guest_on(node, name).to_owned());
            let action = guest_action(action, process, after, &this.plan.nodes, node);
            ResolvedEffect::Guest { node, action }
        })?;
        let process = action.process().cloned();
        let key = match action {
            ProcessAction::Exec { .. } => "guest",
            _ => "process",
        };
        let process = process.map(|process| (key, process.into()));
        prepared.details = process.into_iter().collect();
        match action {
            ProcessAction::Exec {
                command, may_fail, ..
            } => {
                let more = [
                    ("command", command.clone().into()),
                    ("may-fail", (*may_fail).into()),
                ];
                prepared.details.extend(more);
            }
            ProcessAction::ProcessRestart {
                grace_ns, signal, ..
            } if *grace_ns > 0 => {
                let more = [
                    ("grace", duration(*grace_ns).into()),
                    ("signal", signal.clone().into()),
                ];
                prepared.details.extend(more);
            }
            _ => {}
        }
        if let Some(ResolvedEffect::Guest {
            action:
                GuestAction::ProcessKill {
                    restart_after_ns: Some(after),
                    ..
                },
            ..
        }) = prepared.effects.first()
        {
            let after = duration(*after);
            prepared.details.push(("restart-after", after.into()));
        }
        Some(prepared)
    }
}

impl<'p> FaultExecutor<'p> {
    /// Ends a `process-kill` fault on one node, whose init restarts the process now.
    pub(crate) fn on_process_restarted(
        &mut self,
        at: u64,
        id: u64,
        node: usize,
        policy: &mut dyn RequestSource<'p>,
    ) {
        self.discard_undo(
            id,
            |undo| {
                let of_node = |of: usize, action: &GuestAction| {
                    of == node && matches!(action, GuestAction::ProcessStart { .. })
                };
                matches!(undo, UndoStep::Guest { node, action } if of_node(*node, action))
            },
            policy,
        );
        self.control.last_fault = Some(at);
        self.cue(Cue::Retry, policy);
    }
}

/// The request that makes a node's init apply the fault.
fn guest_action(
    action: &ProcessAction,
    process: Option<String>,
    restart_after_ns: Option<u64>,
    nodes: &[NodeSpec],
    node: usize,
) -> GuestAction {
    match action {
        ProcessAction::ProcessKill { .. } => GuestAction::ProcessKill {
            process,
            restart_after_ns,
        },
        ProcessAction::ProcessPause { .. } => GuestAction::ProcessPause { process },
        ProcessAction::ProcessRestart {
            grace_ns, signal, ..
        } => GuestAction::ProcessRestart {
            process,
            restart_after_ns: 0,
            grace_ns: *grace_ns,
            // Signal numbers of Linux on x86-64; see signal(7).
            signal: match signal.as_str() {
                "auto" => 0,
                "HUP" => 1,
                "INT" => 2,
                "QUIT" => 3,
                _ => 15,
            },
        },
        ProcessAction::Join { .. } => unreachable!("the host holds a spare back, not its init"),
        ProcessAction::Exec { command, .. } => {
            run_request(process_name(command), command, process, nodes, node)
        }
    }
}

/// The request to run a command as `process`, with the user and environment of `guest` or the first one.
pub(super) fn run_request(
    process: String,
    command: &[String],
    guest: Option<String>,
    nodes: &[NodeSpec],
    node: usize,
) -> GuestAction {
    let first = nodes[node].workloads.first();
    let like = guest.or_else(|| Some(first?.guest.clone()));
    let fill = |word: &String| {
        let filled = PlaceholderExpander::new(nodes).expand(word, node, like.as_deref());
        filled.expect("placeholders were validated when the plan was compiled")
    };
    let mut words: Vec<String> = command.iter().map(fill).collect();
    GuestAction::Run {
        process,
        program: words.remove(0),
        args: words,
        like,
    }
}

/// The process name under which init runs the command of an `exec` fault.
pub(crate) fn process_name(command: &[String]) -> String {
    let program = Path::new(&command[0]);
    let name = program.file_name().unwrap_or(program.as_os_str());
    format!("exec {}", name.to_string_lossy())
}
