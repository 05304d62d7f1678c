//! The virtio entropy device (virtio 1.2, 5.4). Its bytes are drawn from the tape, the run's seeded
//! source of random decisions.

use super::mmio::MmioTransport;
use super::queue::{BATCH_MAX, VirtqueueError, scatter, total_len};
use super::{ID_ENTROPY, VirtioContext};

/// The maximum bytes returned per request.
const REQUEST_MAX: u64 = 4096;

/// The transport after reset.
pub(super) fn transport() -> MmioTransport {
    MmioTransport::new(ID_ENTROPY, 0, 1)
}

/// Fills all available buffers.
///
/// # Errors
/// If the queue is malformed.
pub(super) fn service(
    transport: &mut MmioTransport,
    env: &mut VirtioContext<'_>,
) -> Result<(), VirtqueueError> {
    for _ in 0..BATCH_MAX {
        let Some(chain) = transport.pop(env.memory, 0)? else {
            break;
        };
        let len = total_len(&chain.writable).min(REQUEST_MAX) as usize;
        let mut bytes = Vec::with_capacity(len + 8);
        while bytes.len() < len {
            bytes.extend_from_slice(&env.entropy.any().to_le_bytes());
        }
        let written = scatter(env.memory, &chain.writable, &bytes[..len])?;
        transport.push(env.memory, 0, chain.head, written)?;
    }
    Ok(())
}
