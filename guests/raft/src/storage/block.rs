//! The on-disk block format. A block is the unit of writing, and its header detects torn and
//! misdirected writes.
//!
//! All numbers are little-endian. A block starts at a sector boundary and is padded to the next
//! one:
//!
//! | bytes | field |
//! |---|---|
//! | 0..4 | magic |
//! | 4..8 | kind |
//! | 8..16 | generation |
//! | 16..24 | sequence number in the generation |
//! | 24..32 | position in the area |
//! | 32..36 | length of the payload |
//! | 36..40 | CRC-32C of the payload |
//! | 40..44 | CRC-32C of bytes 0..40 |
//! | 44.. | payload |

use crc32c::crc32c;

use super::device::SECTOR;

const MAGIC: u32 = u32::from_le_bytes(*b"RFB1");
const HEADER: usize = 44;

/// The type of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockKind {
    /// A block without payload that names the current generation.
    Superblock,
    /// The node's complete durable state, which is the first block of a generation.
    State,
    /// Records that change that state.
    Records,
}

impl BlockKind {
    fn number(self) -> u32 {
        match self {
            BlockKind::Superblock => 1,
            BlockKind::State => 2,
            BlockKind::Records => 3,
        }
    }
}

/// The header fields that identify a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockLabel {
    /// The type of the block.
    pub kind: BlockKind,
    /// The generation that the block belongs to.
    pub generation: u64,
    /// The sequence number of the block within its generation.
    pub sequence: u64,
    /// The byte offset of the block within its area.
    pub position: u64,
}

/// The size on disk of a block with `payload` bytes of payload.
pub fn padded_size(payload: usize) -> usize {
    (HEADER + payload).next_multiple_of(SECTOR)
}

/// Encodes a block, including its padding.
pub fn encode(label: BlockLabel, payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(padded_size(payload.len()));
    bytes.extend(MAGIC.to_le_bytes());
    bytes.extend(label.kind.number().to_le_bytes());
    bytes.extend(label.generation.to_le_bytes());
    bytes.extend(label.sequence.to_le_bytes());
    bytes.extend(label.position.to_le_bytes());
    bytes.extend((payload.len() as u32).to_le_bytes());
    bytes.extend(crc32c(payload).to_le_bytes());
    bytes.extend(crc32c(&bytes).to_le_bytes());
    bytes.extend(payload);
    bytes.resize(padded_size(payload.len()), 0);
    bytes
}

/// A block that was read from disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecodedBlock<'a> {
    /// The identity in its header.
    pub label: BlockLabel,
    /// The payload, which may be corrupt.
    pub payload: &'a [u8],
    /// Whether the payload matches its checksum.
    pub intact: bool,
}

/// Decodes the block at the start of `bytes`. Returns `None` if the header is corrupt or the
/// payload is cut off.
pub fn decode(bytes: &[u8]) -> Option<DecodedBlock<'_>> {
    let header = bytes.get(..HEADER)?;
    let number32 = |at: usize| u32::from_le_bytes(header[at..at + 4].try_into().expect("4 bytes"));
    let number64 = |at: usize| u64::from_le_bytes(header[at..at + 8].try_into().expect("8 bytes"));
    if number32(0) != MAGIC || number32(40) != crc32c(&header[..40]) {
        return None;
    }
    let kind = [BlockKind::Superblock, BlockKind::State, BlockKind::Records]
        .into_iter()
        .find(|kind| kind.number() == number32(4))?;
    let payload = bytes.get(HEADER..HEADER.checked_add(number32(32) as usize)?)?;
    let label = BlockLabel {
        kind,
        generation: number64(8),
        sequence: number64(16),
        position: number64(24),
    };
    Some(DecodedBlock {
        label,
        payload,
        intact: crc32c(payload) == number32(36),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const LABEL: BlockLabel = BlockLabel {
        kind: BlockKind::Records,
        generation: 3,
        sequence: 7,
        position: 1024,
    };

    #[test]
    fn blocks_come_back_as_they_were() {
        for length in [0, 1, SECTOR - HEADER, SECTOR - HEADER + 1, 5000] {
            let payload = vec![0xa5; length];
            let bytes = encode(LABEL, &payload);
            assert_eq!(bytes.len() % SECTOR, 0);
            let found = decode(&bytes).unwrap();
            assert_eq!(
                (found.label, found.payload, found.intact),
                (LABEL, &payload[..], true)
            );
        }
    }

    #[test]
    fn every_flipped_bit_is_noticed() {
        let bytes = encode(LABEL, b"what is remembered");
        for bit in 0..(HEADER + 18) * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(
                !decode(&damaged).is_some_and(|found| found.intact),
                "bit {bit}"
            );
        }
    }

    #[test]
    fn a_block_that_is_cut_is_none() {
        let bytes = encode(LABEL, &[1; 900]);
        assert_eq!(decode(&bytes[..SECTOR]), None);
        assert_eq!(decode(&[]), None);
    }
}
