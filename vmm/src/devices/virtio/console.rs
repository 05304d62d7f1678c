//! The control console (virtio 1.2, 5.3): a single-port channel between the host and guest init.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::mmio::MmioTransport;
use super::queue::{BATCH_MAX, VirtqueueError, gather, scatter, total_len};
use super::{ID_CONSOLE, VirtioContext};
use crate::devices::DeviceEffect;
use crate::invariant::invariant;
use crate::validate::{Validity, require, require_counters};

const RECEIVE: usize = 0;
const TRANSMIT: usize = 1;
/// The maximum bytes queued for the guest.
const WAITING_MAX: usize = 1 << 20;
/// The maximum bytes read from one transmit request.
const REQUEST_MAX: u64 = 1 << 20;

/// The transport after reset.
pub(super) fn transport() -> MmioTransport {
    MmioTransport::new(ID_CONSOLE, 0, 2)
}

/// The state of the control console.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsoleState {
    waiting: VecDeque<u8>,
    dropped: u64,
}

impl ConsoleState {
    /// The number of host bytes dropped because the queue was full.
    pub fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Queues bytes from the host until the guest provides buffers.
    pub fn receive(&mut self, bytes: &[u8]) {
        let room = WAITING_MAX.saturating_sub(self.waiting.len());
        let (kept, lost) = bytes.split_at(bytes.len().min(room));
        self.waiting.extend(kept);
        self.dropped += lost.len() as u64;
        invariant!(
            self.waiting.len() <= WAITING_MAX,
            "the control console's queue exceeds its limit"
        );
    }

    /// Processes the transmit and receive queues.
    ///
    /// # Errors
    /// If a queue is malformed.
    pub(super) fn service(
        &mut self,
        transport: &mut MmioTransport,
        env: &mut VirtioContext<'_>,
        effects: &mut Vec<DeviceEffect>,
    ) -> Result<(), VirtqueueError> {
        for _ in 0..BATCH_MAX {
            let Some(chain) = transport.pop(env.memory, TRANSMIT)? else {
                break;
            };
            let bytes = gather(env.memory, &chain.readable, REQUEST_MAX)?;
            if !bytes.is_empty() {
                effects.push(DeviceEffect::Control(bytes));
            }
            transport.push(env.memory, TRANSMIT, chain.head, 0)?;
        }
        for _ in 0..BATCH_MAX {
            if self.waiting.is_empty() {
                break;
            }
            let Some(chain) = transport.pop(env.memory, RECEIVE)? else {
                break;
            };
            let room = total_len(&chain.writable).min(self.waiting.len() as u64) as usize;
            let bytes: Vec<u8> = self.waiting.drain(..room).collect();
            let written = scatter(env.memory, &chain.writable, &bytes)?;
            transport.push(env.memory, RECEIVE, chain.head, written)?;
        }
        Ok(())
    }

    pub(super) fn validate(&self) -> Validity {
        require(
            self.waiting.len() <= WAITING_MAX,
            "the control console's queue is too long",
        )?;
        require_counters(&[self.dropped])
    }
}
