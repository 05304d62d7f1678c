//! Crash tests on a simulated file. `.ci/benchmark` keeps the mutants that fail only with faults.

use super::block::SECTOR_BYTES;
use super::*;

struct CrashingFile {
    durable: Vec<[u8; BLOCK_BYTES]>,
    unsynced: Vec<(usize, [u8; BLOCK_BYTES])>,
    /// The number of syncs that succeed before the power fails.
    syncs_left: u64,
}

impl BlockFile for &mut CrashingFile {
    // The engine reads only before its first write.
    fn read_bytes(&mut self, block: usize) -> io::Result<[u8; BLOCK_BYTES]> {
        Ok(self.durable[block])
    }

    fn write_bytes(&mut self, block: usize, bytes: &[u8; BLOCK_BYTES]) -> io::Result<()> {
        self.unsynced.push((block, *bytes));
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        self.syncs_left = self.syncs_left.checked_sub(1).ok_or(io::ErrorKind::Other)?;
        for (block, bytes) in self.unsynced.drain(..) {
            self.durable[block] = bytes;
        }
        Ok(())
    }
}

/// Restarts the engine repeatedly, after a power loss or after a clean stop.
fn restart_often(restarts: u32, loses_power: bool) {
    let mut state = 1_u64;
    let mut draw = || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        state.rotate_left(29)
    };
    let mut file = CrashingFile {
        durable: vec![[0; BLOCK_BYTES]; BLOCKS],
        unsynced: Vec::new(),
        syncs_left: 0,
    };
    let mut acknowledged = 0;
    for _ in 0..restarts {
        file.syncs_left = if loses_power {
            draw() % (4 << (draw() % 6))
        } else {
            u64::MAX
        };
        if let Ok(mut engine) = PageEngine::open(&mut file) {
            assert!(is_balanced(engine.pages) && engine.pages[COMMITS] >= acknowledged);
            for _ in 0..draw() % 200 {
                acknowledged = engine.pages[COMMITS];
                if transfer(&mut engine, draw()).is_err() {
                    break;
                }
            }
        }
        for (block, bytes) in file.unsynced.drain(..) {
            let kept = [u64::MAX, 0, draw()][if loses_power { draw() as usize % 3 } else { 0 }];
            let sectors = file.durable[block]
                .chunks_mut(SECTOR_BYTES)
                .zip(bytes.chunks(SECTOR_BYTES));
            for (index, (old, new)) in sectors.enumerate() {
                if kept >> index & 1 != 0 {
                    old.copy_from_slice(new);
                }
            }
        }
    }
    assert!(acknowledged > 1_000);
}

#[test]
fn without_faults_a_restart_loses_nothing() {
    restart_often(100, false);
}

#[test]
fn safety_holds_under_faults() {
    restart_often(10_000, true);
}
