//! Crash recovery: reads the durable state back, and distinguishes an interrupted write from disk
//! damage.

use super::block::{self, BlockKind};
use super::{Device, DiskFaultCounts, DiskLayout, SECTOR, Storage, StorageError};
use crate::bugs::{Bug, Bugs};
use crate::protocol::{DurableState, Record};

/// A summary of what recovery found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Whether the disk was blank, as on a node's first start.
    pub blank: bool,
    /// The number of blocks that were read.
    pub blocks: u64,
    /// The number of blocks with a damaged copy that was repaired.
    pub repaired: u64,
    /// Whether a partially written last block was dropped.
    pub dropped: bool,
}

/// One generation, with both copies of its area in memory.
struct Area {
    generation: u64,
    copies: [Vec<u8>; 2],
}

impl Area {
    /// Returns the payload of the block at `position`, and the index of its damaged copy if there
    /// is one.
    fn block(
        &self,
        kind: BlockKind,
        sequence: u64,
        position: usize,
        bugs: Bugs,
    ) -> Option<(&[u8], Option<usize>)> {
        let intact = |copy: usize| {
            let found = block::decode(self.copies[copy].get(position..)?)?;
            let label = found.label;
            let right = label.kind == kind
                && label.generation == self.generation
                && label.sequence == sequence
                && label.position == position as u64;
            // The state block is verified even with the planted bug, because it was acknowledged
            // before the superblock.
            let trusted = bugs.has(Bug::TornTailAccepted) && kind == BlockKind::Records;
            (right && (found.intact || trusted)).then_some(found.payload)
        };
        match (intact(0), intact(1)) {
            (Some(payload), Some(_)) => Some((payload, None)),
            (Some(payload), None) => Some((payload, Some(1))),
            (None, Some(payload)) => Some((payload, Some(0))),
            (None, None) => None,
        }
    }

    /// Whether an intact block of this generation with a higher sequence number lies at or after
    /// `position`.
    fn has_later_block(&self, sequence: u64, position: usize) -> bool {
        self.copies.iter().any(|copy| {
            (position..copy.len()).step_by(SECTOR).any(|at| {
                block::decode(&copy[at..]).is_some_and(|found| {
                    found.intact
                        && found.label.generation == self.generation
                        && found.label.sequence > sequence
                        && found.label.position == at as u64
                })
            })
        })
    }
}

impl<D: Device> Storage<D> {
    /// Recovers the state from the disk, or formats the disk if it is blank.
    ///
    /// # Errors
    /// If the disk is damaged, keeps failing, or is too small.
    pub fn open(device: D, bugs: Bugs) -> Result<(Storage<D>, RecoveryReport), StorageError> {
        let layout = DiskLayout::new(device.size())?;
        let mut storage = Storage {
            device,
            layout,
            bugs,
            durable: DurableState::default(),
            generation: 0,
            sequence: 0,
            position: 0,
            dirty: false,
            troubles: DiskFaultCounts::default(),
        };
        let recovered = storage.recover()?;
        Ok((storage, recovered))
    }

    fn recover(&mut self) -> Result<RecoveryReport, StorageError> {
        let named = self.read_superblocks()?;
        let mut newest: Option<Area> = None;
        for parity in 0..2 {
            let area = self.read_area(parity)?;
            if let Some(area) = area
                && newest
                    .as_ref()
                    .is_none_or(|other| other.generation < area.generation)
            {
                newest = Some(area);
            }
        }
        match (newest, named) {
            (Some(area), named) if area.generation >= named.unwrap_or(0) => self.replay(&area),
            (_, Some(named)) => Err(StorageError::Damaged(format!(
                "generation {named} has no intact first block"
            ))),
            (_, None) => {
                self.start_generation()?;
                Ok(RecoveryReport {
                    blank: true,
                    ..RecoveryReport::default()
                })
            }
        }
    }

    /// Returns the highest generation that an intact superblock names.
    fn read_superblocks(&mut self) -> Result<Option<u64>, StorageError> {
        let mut named = None;
        for place in [0, 1].map(DiskLayout::superblocks).as_flattened() {
            let mut bytes = [0; SECTOR];
            self.retry("reading", *place, |device| device.read(*place, &mut bytes))?;
            let found = block::decode(&bytes).filter(|found| {
                found.intact
                    && found.label.kind == BlockKind::Superblock
                    && DiskLayout::superblocks(found.label.generation).contains(place)
            });
            named = named.max(found.map(|found| found.label.generation));
        }
        Ok(named)
    }

    /// Reads the area of the even or odd generations. Returns `None` unless it starts with an
    /// intact state block.
    fn read_area(&mut self, parity: u64) -> Result<Option<Area>, StorageError> {
        let mut copies = [Vec::new(), Vec::new()];
        for (copy, at) in copies.iter_mut().zip(self.layout.areas(parity)) {
            copy.resize(self.layout.area as usize, 0);
            self.retry("reading", at, |device| device.read(at, copy))?;
        }
        let begins = |copy: &Vec<u8>| {
            block::decode(copy)
                .filter(|found| found.intact && found.label.kind == BlockKind::State)
                .map(|found| found.label.generation)
                .filter(|generation| generation % 2 == parity)
        };
        let generation = copies.iter().filter_map(begins).max();
        Ok(generation.map(|generation| Area { generation, copies }))
    }

    fn replay(&mut self, area: &Area) -> Result<RecoveryReport, StorageError> {
        let damaged =
            |what: &str, sequence: u64| StorageError::Damaged(format!("block {sequence}: {what}"));
        let mut recovered = RecoveryReport::default();
        let mut repairs = Vec::new();
        self.generation = area.generation;
        let (mut sequence, mut position) = (0, 0);
        let mut kind = BlockKind::State;
        while let Some((payload, bad)) = area.block(kind, sequence, position, self.bugs) {
            if !self
                .load(kind, payload)
                .ok_or_else(|| damaged("unreadable", sequence))?
            {
                return Err(damaged("inconsistent with the previous block", sequence));
            }
            let end = position + block::padded_size(payload.len());
            if let Some(copy) = bad {
                repairs.push((copy, position..end));
            }
            (sequence, position, kind) = (sequence + 1, end, BlockKind::Records);
        }
        if area.has_later_block(sequence, position) {
            return Err(damaged("no copy is intact, and others follow it", sequence));
        }
        let in_flight = |copy: &Vec<u8>| {
            copy.get(position..)
                .and_then(block::decode)
                .is_some_and(|found| {
                    found.label.generation == area.generation && found.label.sequence == sequence
                })
        };
        recovered.dropped = area.copies.iter().any(in_flight);
        recovered.blocks = sequence;
        recovered.repaired = repairs.len() as u64;
        self.sequence = sequence;
        self.position = position as u64;
        for (copy, range) in repairs {
            let at = self.layout.areas(area.generation)[copy] + range.start as u64;
            self.write_checked(at, &area.copies[1 - copy][range])?;
        }
        // This also flushes blocks that were recovered but never acknowledged, which makes them
        // durable.
        self.write_superblock()?;
        Ok(recovered)
    }

    /// Applies a block's payload. Returns `None` if it cannot be decoded, and false if it is
    /// inconsistent with the state.
    fn load(&mut self, kind: BlockKind, payload: &[u8]) -> Option<bool> {
        if kind == BlockKind::State {
            self.durable = postcard::from_bytes(payload).ok()?;
            return Some(true);
        }
        let records: Vec<Record> = postcard::from_bytes(payload).ok()?;
        Some(records.iter().all(|record| self.durable.apply(record)))
    }
}
