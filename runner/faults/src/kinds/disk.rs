//! Disk faults: I/O errors, corruption, lost flushes, slow disks and full disks.

use chaosrun_chance::Chance;
use chaosrun_vmm::disk::{DiskFault, DiskFaultKind};
use chaosrun_vmm::world::WorldCommand;
use serde::{Deserialize, Serialize};

use super::{DrawContext, MS};
use crate::control::NodeControl;
use crate::executor::effect::{ResolvedEffect, UndoStep};
use crate::resolver::details::{FaultDetail, range, ratio};
use crate::resolver::{FaultResolver, PreparedFault};
use chaosrun_language::plan::fault::{DiskAction, DiskOpFilter};
use chaosrun_language::plan::model::DurationRange;
use chaosrun_language::plan::workload::DRIVER_DISK;
use chaosrun_language::scenario::vocab::DiskKind;

/// The effect of a fault on a disk.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum DiskEffect {
    Arm {
        node: usize,
        disk: usize,
        fault: DiskFault,
    },
    /// Init makes the disk's file system full.
    Full { node: usize, disk: usize },
}

/// The undo step of a disk fault.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum DiskUndo {
    Disarm { node: usize, disk: usize, id: u64 },
    Full { node: usize, disk: usize },
}

/// Draws the parameters of a disk fault.
pub(super) fn draw(kind: DiskKind, draw: &mut DrawContext<'_>) -> DiskAction {
    let all = DiskOpFilter {
        target: draw.target.clone(),
        disk: None,
        chance: Chance::ALWAYS,
        times: None,
        offset_bytes: 0,
        length_bytes: None,
    };
    let some = |draw: &mut DrawContext<'_>, max: u64| DiskOpFilter {
        chance: draw.percent(5, 100),
        times: Some(draw.range(1, max)),
        ..all.clone()
    };
    match kind {
        DiskKind::DiskReadError => DiskAction::DiskReadError {
            disks: some(draw, 5),
        },
        DiskKind::DiskWriteError => DiskAction::DiskWriteError {
            disks: some(draw, 5),
        },
        DiskKind::TornWrite => DiskAction::TornWrite {
            disks: some(draw, 3),
        },
        DiskKind::MisdirectedWrite => DiskAction::MisdirectedWrite {
            disks: some(draw, 3),
        },
        DiskKind::BitFlip => DiskAction::BitFlip {
            disks: some(draw, 3),
            bits: draw.range(1, 8),
        },
        DiskKind::LostFlush => DiskAction::LostFlush { disks: all },
        DiskKind::DiskFull => DiskAction::DiskFull { disks: all },
        DiskKind::DiskSlow => {
            let slowest = draw.range(2 * MS, 200 * MS);
            DiskAction::DiskSlow {
                disks: all,
                by: DurationRange::from((slowest / 4, slowest)),
            }
        }
    }
}

/// Returns the device-level fault, whether it can corrupt data, and the parameters for its event.
fn disk_fault(action: &DiskAction) -> (DiskFaultKind, bool, Vec<FaultDetail>) {
    match action {
        DiskAction::DiskReadError { .. } => (DiskFaultKind::ReadError, false, Vec::new()),
        DiskAction::DiskWriteError { .. } => (DiskFaultKind::WriteError, false, Vec::new()),
        DiskAction::TornWrite { .. } => (DiskFaultKind::Torn, true, Vec::new()),
        DiskAction::MisdirectedWrite { .. } => (DiskFaultKind::Misdirected, true, Vec::new()),
        DiskAction::BitFlip { bits, .. } => {
            let details = vec![("bits", (*bits).into())];
            (DiskFaultKind::BitFlip { bits: *bits }, true, details)
        }
        DiskAction::LostFlush { .. } => (DiskFaultKind::LostFlush, true, Vec::new()),
        DiskAction::DiskFull { .. } => (DiskFaultKind::Full, false, Vec::new()),
        DiskAction::DiskSlow { by, .. } => {
            let kind = DiskFaultKind::Slow {
                min: by.min_ns,
                max: by.max_ns,
            };
            (kind, false, vec![("by", range(by).into())])
        }
    }
}

impl FaultResolver<'_> {
    pub(super) fn prepare_disk(
        &mut self,
        name: &str,
        action: &DiskAction,
    ) -> Option<PreparedFault> {
        let (kind, damages, details) = disk_fault(action);
        let ops = action.ops();
        let has = |this: &Self, node: usize| !this.disks_of(node, ops).is_empty();
        let nodes = self.pick_targets(name, &ops.target, has)?;
        let fault = DiskFault {
            kind,
            chance: ops.chance,
            times: ops.times,
            offset: ops.offset_bytes,
            length: ops.length_bytes,
        };
        let mut prepared = PreparedFault::default();
        for node in nodes {
            for disk in self.disks_of(node, ops) {
                let is_filled =
                    kind == DiskFaultKind::Full && self.fills_filesystem(node, disk, ops);
                prepared.effects.push(ResolvedEffect::Disk(if is_filled {
                    DiskEffect::Full { node, disk }
                } else {
                    DiskEffect::Arm { node, disk, fault }
                }));
            }
            prepared.targets.insert(node);
        }
        if damages {
            prepared.cost.disks = prepared.targets.clone();
        }
        prepared.cost.lasts = true;
        prepared.details.push(("chance", ratio(ops.chance).into()));
        let times = ops.times.map(|times| ("times", times.into()));
        let disk = ops.disk.clone().map(|disk| ("disk", disk.into()));
        let size = |key, bytes: Option<u64>| bytes.map(|bytes| (key, format!("{bytes}B").into()));
        let place = [
            size("offset", Some(ops.offset_bytes).filter(|at| *at > 0)),
            size("length", ops.length_bytes),
        ];
        let rest = times.into_iter().chain(disk).chain(details);
        prepared
            .details
            .extend(rest.chain(place.into_iter().flatten()));
        Some(prepared)
    }

    fn disks_of(&self, node: usize, ops: &DiskOpFilter) -> Vec<usize> {
        let all = self.plan.nodes[node].disks.iter().enumerate();
        let wanted = |name: &str| {
            name != DRIVER_DISK
                && ops
                    .disk
                    .as_deref()
                    .is_none_or(|wanted| self.index.disk_on(node, wanted) == name)
        };
        all.filter(|(_, disk)| wanted(&disk.name))
            .map(|(i, _)| i)
            .collect()
    }
}

impl NodeControl<'_> {
    pub(crate) fn perform_on_disk(&mut self, id: u64, effect: DiskEffect) -> UndoStep {
        UndoStep::Disk(match effect {
            DiskEffect::Arm { node, disk, fault } => {
                let id = self.fresh_id();
                self.nodes.get_mut(node).has_suspect_disk |=
                    !matches!(fault.kind, DiskFaultKind::Slow { .. });
                self.nodes.get_mut(node).has_damaged_disk |= matches!(
                    fault.kind,
                    DiskFaultKind::Torn
                        | DiskFaultKind::Misdirected
                        | DiskFaultKind::BitFlip { .. }
                        | DiskFaultKind::LostFlush
                );
                self.command_world(WorldCommand::ArmDisk {
                    node,
                    disk,
                    id,
                    fault,
                });
                DiskUndo::Disarm { node, disk, id }
            }
            DiskEffect::Full { node, disk } => {
                self.begin_disk_full(id, node, disk);
                DiskUndo::Full { node, disk }
            }
        })
    }

    pub(crate) fn undo_on_disk(&mut self, id: u64, undo: DiskUndo) {
        match undo {
            DiskUndo::Disarm { node, disk, id } => {
                self.command_world(WorldCommand::DisarmDisk { node, disk, id });
            }
            DiskUndo::Full { node, disk } => self.end_disk_full(id, node, disk),
        }
    }
}
