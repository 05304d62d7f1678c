//! Operation faults, which hit one system call, connection or file.

use chaosrun_protocol::control::{Action as GuestAction, DAMAGE_FILE};
use chaosrun_vmm::world::{
    ConnectionFault, ConnectionFaultKind, HttpErrors, OperationCommand, SqlConflict,
};
use serde::{Deserialize, Serialize};

use super::{DrawContext, MS};
use crate::FaultExecutor;
use crate::control::NodeControl;
use crate::executor::effect::{ResolvedEffect, UndoStep};
use crate::executor::init_requests::RequestPurpose;
use crate::resolver::details::FaultDetail;
use crate::resolver::{FaultResolver, FaultTraits, PreparedFault, TargetRequirement};
use chaosrun_language::plan::ModelRule;
use chaosrun_language::plan::fault::{
    ConnectionFilter, FaultTarget, InjectableError, OperationAction,
};
use chaosrun_language::scenario::units::duration;
use chaosrun_language::scenario::vocab::OperationFaultKind;

/// The effect of an operation fault.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum OperationFault {
    /// Holds the trapped call for the fault's duration.
    Hold,
    /// Fails the trapped call with this error number.
    Fail(u16),
    /// Lets the trapped call transfer about half of its data.
    Shorten,
    /// Makes the disk of the trapped call's file full.
    FillDisk,
    Connection(ConnectionFault),
    DamageFile {
        node: usize,
        request: GuestAction,
    },
}

/// Draws the parameters of an operation fault, unless it is never random.
pub(super) fn draw(
    kind: OperationFaultKind,
    draw: &mut DrawContext<'_>,
) -> Option<OperationAction> {
    let target = draw.target.clone();
    let connection = ConnectionFilter {
        target: target.clone(),
        to: "all".to_owned(),
        port: None,
    };
    Some(match kind {
        OperationFaultKind::CallHold => OperationAction::CallHold { target },
        OperationFaultKind::CallError => {
            let errors = Vec::from_iter(InjectableError::drawable(draw.model));
            let error = errors[draw.stream.below(errors.len() as u64) as usize]
                .name
                .to_owned();
            OperationAction::CallError { target, error }
        }
        OperationFaultKind::ConnectionDelay => OperationAction::ConnectionDelay {
            connection,
            by_ns: draw.range(5 * MS, 1_000 * MS),
        },
        OperationFaultKind::ConnectionStall => OperationAction::ConnectionStall { connection },
        OperationFaultKind::ConnectionReset => OperationAction::ConnectionReset { connection },
        OperationFaultKind::ConnectionHold => OperationAction::ConnectionHold { connection },
        OperationFaultKind::ConnectionSplit
        | OperationFaultKind::HttpError
        | OperationFaultKind::SqlError
        | OperationFaultKind::FileCorrupt
        | OperationFaultKind::FileTruncate => return None,
    })
}

impl FaultResolver<'_> {
    pub(super) fn prepare_operation(
        &mut self,
        name: &str,
        action: &OperationAction,
    ) -> Option<PreparedFault> {
        let size = |bytes: &u64| format!("{bytes}B").into();
        let (mut prepared, details): (_, Vec<FaultDetail>) = match action {
            OperationAction::CallHold { target } => {
                (self.prepare_call(target, OperationFault::Hold)?, Vec::new())
            }
            OperationAction::CallError { target, error } => {
                let effect = match InjectableError::from_name(error)? {
                    InjectableError::SHORT => OperationFault::Shorten,
                    InjectableError::FULL => OperationFault::FillDisk,
                    error => OperationFault::Fail(error.number),
                };
                (
                    self.prepare_call(target, effect)?,
                    vec![("error", error.as_str().into())],
                )
            }
            OperationAction::ConnectionDelay { connection, by_ns } => (
                self.prepare_connection(name, connection, ConnectionFaultKind::Delay(*by_ns))?,
                vec![("by", duration(*by_ns).into())],
            ),
            OperationAction::ConnectionStall { connection } => {
                return self.prepare_connection(name, connection, ConnectionFaultKind::Stall);
            }
            OperationAction::ConnectionHold { connection } => {
                return self.prepare_connection(name, connection, ConnectionFaultKind::Hold);
            }
            OperationAction::ConnectionReset { connection } => {
                return self.prepare_connection(name, connection, ConnectionFaultKind::Reset);
            }
            OperationAction::ConnectionSplit { connection, at } => (
                self.prepare_connection(name, connection, ConnectionFaultKind::Split(*at))?,
                Vec::from_iter(at.map(|at| ("at", at.into()))),
            ),
            &OperationAction::HttpError {
                ref connection,
                status,
                handled,
                times,
            } => {
                let kind = ConnectionFaultKind::HttpErrors(HttpErrors::new(status, handled, times));
                let mut details = vec![("status", status.into()), ("handled", handled.into())];
                details.extend((times > 1).then(|| ("times", times.into())));
                (self.prepare_connection(name, connection, kind)?, details)
            }
            OperationAction::SqlError {
                connection,
                deadlock,
            } => {
                let kind = ConnectionFaultKind::SqlConflict(SqlConflict::new(*deadlock));
                (
                    self.prepare_connection(name, connection, kind)?,
                    vec![("deadlock", (*deadlock).into())],
                )
            }
            OperationAction::FileCorrupt {
                target,
                path,
                offset_bytes,
                bytes,
            } => (
                self.prepare_file(name, target, path, &[*bytes, *offset_bytes])?,
                vec![("offset", size(offset_bytes)), ("bytes", (*bytes).into())],
            ),
            OperationAction::FileTruncate {
                target,
                path,
                by_bytes,
            } => (
                self.prepare_file(name, target, path, &[*by_bytes])?,
                vec![("by", size(by_bytes))],
            ),
        };
        prepared.details.extend(details);
        Some(prepared)
    }

    fn prepare_call(&self, target: &FaultTarget, effect: OperationFault) -> Option<PreparedFault> {
        let node = self.trapped?.node;
        let mut prepared = PreparedFault::default();
        prepared.cost.lasts = effect == OperationFault::Hold;
        prepared.effects.push(ResolvedEffect::Operation(effect));
        prepared.targets.insert(node);
        self.members(&target.from)
            .contains(&node)
            .then_some(prepared)
    }

    /// The other end of the trapped call's connection, if the only sender is one of its ends. The services of
    /// a stack often all have the same port.
    fn other_end(&self, senders: &[usize]) -> Option<usize> {
        let call = self.trapped.filter(|_| self.index.is_stack)?;
        let peer = crate::peer_of(self.plan, call)?;
        match *senders {
            [sender] if sender == call.node => Some(peer),
            [sender] if sender == peer => Some(call.node),
            _ => None,
        }
    }

    fn prepare_connection(
        &mut self,
        name: &str,
        filter: &ConnectionFilter,
        kind: ConnectionFaultKind,
    ) -> Option<PreparedFault> {
        let mut from = self.pick_targets(name, &filter.target, |_, _| true)?;
        let mut prepared = PreparedFault::default();
        let mut receivers = self.members(&filter.to);
        if let Some(other) = self.other_end(&from).filter(|it| receivers.contains(it)) {
            receivers = vec![other];
        }
        let receivers = receivers.into_iter().map(|node| &self.plan.nodes[node]);
        // Connections to shared volumes are never affected.
        let to = (filter.to != "all" || receivers.len() < self.plan.nodes.len()).then(|| {
            let names = Vec::from_iter(receivers.clone().map(|node| node.name.as_str()));
            prepared.details.push(("to", names.join(",").into()));
            receivers
                .flat_map(|node| &node.nics)
                .flat_map(|nic| nic.address.parse())
                .collect()
        });
        let port = filter
            .port
            .or(self.trapped.and_then(|event| event.call.port));
        prepared
            .details
            .extend(port.map(|port| ("port", port.into())));
        prepared.targets.extend(&from);
        prepared.cost.lasts = true;
        // No fault can name the node of a load.
        if matches!(kind, ConnectionFaultKind::Split(_)) && from == self.members("all") {
            from.extend(self.index.suite_nodes());
        }
        let fault = ConnectionFault {
            from,
            to,
            port,
            kind,
        };
        prepared
            .effects
            .push(ResolvedEffect::Operation(OperationFault::Connection(fault)));
        Some(prepared)
    }

    fn prepare_file(
        &mut self,
        name: &str,
        target: &FaultTarget,
        path: &str,
        numbers: &[u64],
    ) -> Option<PreparedFault> {
        let traits = FaultTraits {
            needs: TargetRequirement::Nothing,
            impairs: false,
            lasts: false,
        };
        let mut prepared = self.prepare_on_nodes(name, target, traits, |_, node| {
            let request = GuestAction::Run {
                process: String::new(),
                program: DAMAGE_FILE.to_owned(),
                args: [path.to_owned()]
                    .into_iter()
                    .chain(numbers.iter().map(u64::to_string))
                    .collect(),
                like: None,
            };
            ResolvedEffect::Operation(OperationFault::DamageFile { node, request })
        })?;
        prepared.cost.disks = prepared.targets.clone();
        prepared.details.push(("path", path.into()));
        Some(prepared)
    }
}

impl FaultExecutor<'_> {
    pub(crate) fn perform_operation(
        &mut self,
        id: u64,
        effect: OperationFault,
    ) -> Option<UndoStep> {
        match effect {
            OperationFault::Hold => {
                self.hold_trapped_call(self.active.get(&id)?.event.max_duration_ns.unwrap_or(0));
                Some(UndoStep::Operation)
            }
            OperationFault::Fail(errno) => {
                self.calls.fate.errno = Some(errno);
                self.calls.fate.drops_pages = self.drops_pages_of_failed_sync(errno);
                None
            }
            OperationFault::Shorten => {
                self.calls.fate.is_short = true;
                None
            }
            OperationFault::FillDisk => {
                self.calls.fate.fills_disk = true;
                None
            }
            OperationFault::Connection(fault) => {
                self.control
                    .operations
                    .push(OperationCommand::ArmConnection { id, fault });
                Some(UndoStep::Operation)
            }
            OperationFault::DamageFile { node, request } => {
                self.control
                    .nodes
                    .get_mut(node)
                    .file_damage
                    .push((id, request));
                self.control.send_file_damage(node);
                None
            }
        }
    }

    /// Whether the trapped call is a sync whose failure loses its pages. With `data=journal`, it would abort
    /// the journal instead.
    fn drops_pages_of_failed_sync(&mut self, errno: u16) -> bool {
        // A synchronous write runs out of space before it reaches the cache.
        let fails_write = i32::from(errno) == libc::EIO && self.plan.has(ModelRule::PageErrors);
        let Some(event) =
            self.calls.trapped.as_ref().filter(|event| {
                event.call.kind.is_sync() || fails_write && event.traits.syncs_write
            })
        else {
            return false;
        };
        let node = event.node;
        let disk = crate::mounted_disk(self.plan, event);
        let drops = self.plan.has(ModelRule::LossyFailedSyncs)
            && disk.is_some_and(|disk| !disk.options.contains("data=journal"));
        self.control.nodes.get_mut(node).has_suspect_disk |= drops;
        drops
    }
}

impl NodeControl<'_> {
    /// Sends the waiting file faults to a node's init, if it has mounted its disks.
    pub(crate) fn send_file_damage(&mut self, node: usize) {
        let status = self.nodes.get_mut(node);
        if status.mounted == Some(status.boot) && self.nodes.is_up(node) {
            for (id, request) in std::mem::take(&mut self.nodes.get_mut(node).file_damage) {
                self.send_fault_request(id, node, RequestPurpose::Begin, request);
            }
        }
    }
}
