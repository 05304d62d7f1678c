//! Actions. Each is a command: the scenario's own, or one that asks a workload to send requests.
//! It has had an effect if that command succeeds.

use chaosrun_protocol::control::Action as GuestAction;
use chaosrun_protocol::node::BIN;
use chaosrun_vmm::tape::Stream;
use serde::{Deserialize, Serialize};

use super::DrawContext;
use super::process::run_request;
use crate::control::NodeControl;
use crate::executor::effect::ResolvedEffect;
use crate::resolver::plan_index::PlanIndex;
use crate::resolver::{FaultResolver, PreparedFault};
use crate::{CommandResult, FaultExecutor};
use chaosrun_language::plan::fault::{ActionMethod, ActionUse};

/// Choices stay short enough to read in a finding.
const CHOICES: u32 = 1000;

/// An action with its resolved command.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ActionEffect {
    id: String,
    pub target: usize,
    /// The node that runs the command.
    pub runner: usize,
    request: GuestAction,
}

/// An action whose command has not ended.
#[derive(Debug, Clone)]
pub(crate) struct RunningAction {
    pub fault: u64,
    source: String,
    id: String,
    target: usize,
}

pub(super) fn draw(draw: &mut DrawContext<'_>) -> Option<ActionUse> {
    let index = draw.stream.below(draw.actions.len() as u64);
    let id = draw.actions.get(index as usize)?.clone();
    Some(ActionUse::Action {
        target: draw.target.clone(),
        id,
        choice: None,
    })
}

/// Draws the number from which an action makes its choices.
pub fn draw_action_choice(stream: &mut Stream) -> u32 {
    stream.below(CHOICES.into()) as u32
}

impl PlanIndex<'_> {
    /// The names of the actions that can be aimed at a node of `set`.
    pub fn actions_on(&self, set: &str) -> Vec<String> {
        let nodes = self.node_set(set);
        let all = self.plan.faults.actions.iter();
        let possible = all.filter(|(_, action)| {
            self.node_set(&action.on)
                .iter()
                .any(|node| nodes.contains(node))
        });
        possible.map(|(name, _)| name.clone()).collect()
    }
}

impl FaultExecutor<'_> {
    pub(crate) fn perform_action(&mut self, fault: u64, effect: ActionEffect) {
        let ActionEffect {
            id,
            target,
            runner,
            request,
        } = effect;
        let source = self
            .active
            .get(&fault)
            .map(|it| it.source.clone())
            .unwrap_or_default();
        let process = format!("action {id}");
        self.control.ledger.count_action(&source, &id, false);
        self.driver
            .track_command(runner, &process, None, None)
            .action = Some(RunningAction {
            fault,
            source,
            id,
            target,
        });
        let request = self.control.send_to_init(runner, request);
        self.driver.assign_request_id(runner, &process, request);
    }
}

impl FaultResolver<'_> {
    pub(super) fn prepare_action(
        &mut self,
        name: &str,
        action: &ActionUse,
    ) -> Option<PreparedFault> {
        let plan = self.plan;
        let ActionUse::Action { target, id, choice } = action;
        let action = plan.faults.actions.get(id)?;
        let on = self.index.node_set(&action.on);
        let targets = self.pick_targets(name, target, |this, node| {
            on.contains(&node) && this.nodes.accepts_requests(node)
        })?;
        let mut prepared = PreparedFault {
            details: vec![("id", id.as_str().into())],
            ..PreparedFault::default()
        };
        let choice =
            u64::from(choice.unwrap_or_else(|| draw_action_choice(self.random.stream(name))));
        if matches!(action.method, ActionMethod::Request { .. }) {
            prepared.details.push(("choice", choice.into()));
        }
        for target in targets {
            let process = format!("action {id}");
            let (runner, request) = match &action.method {
                ActionMethod::Command { guest, command } => (
                    target,
                    run_request(process, command, guest.clone(), &plan.nodes, target),
                ),
                ActionMethod::Request { workload, request } => {
                    let args = vec![
                        request.clone(),
                        plan.nodes[target].name.clone(),
                        choice.to_string(),
                    ];
                    let program = format!("{BIN}/workload-{workload}");
                    (
                        self.index.workload_node(),
                        GuestAction::Run {
                            process,
                            program,
                            args,
                            like: None,
                        },
                    )
                }
            };
            prepared.targets.insert(target);
            prepared.effects.push(ResolvedEffect::Action(ActionEffect {
                id: id.clone(),
                target,
                runner,
                request,
            }));
        }
        Some(prepared)
    }
}

impl NodeControl<'_> {
    /// Handles the end of an action's command, which has no result if a fault ended it. If it `is_disturbed`,
    /// another fault was in effect while it ran.
    pub(crate) fn end_action(
        &mut self,
        action: &RunningAction,
        result: Option<&CommandResult>,
        is_disturbed: bool,
    ) {
        let why = match result {
            Some(result) if result.succeeded => {
                return self.ledger.count_action(&action.source, &action.id, true);
            }
            Some(result) => result.details["error"]
                .as_str()
                .unwrap_or("see the console"),
            None => "a fault interrupted it",
        };
        if result.is_none() || is_disturbed {
            self.ledger.count_interruption(&action.source, &action.id);
        } else if result.is_some_and(CommandResult::could_not_start) {
            self.ledger.count_failed_start(&action.source, &action.id);
        }
        self.record_ineffective(action.fault, action.target, why, false);
    }
}
