//! A strict priority order of vCPUs, for PCT scheduling.

use serde::{Deserialize, Serialize};

use super::VCPUS_MAX;
use crate::tape::Stream;

/// The rank of each vCPU: the number of vCPUs with a higher priority.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct VcpuPriorities([u8; VCPUS_MAX as usize]);

impl VcpuPriorities {
    /// Draws a uniformly random order.
    pub fn draw(picks: &mut Stream) -> Self {
        let mut ranks = [0; VCPUS_MAX as usize];
        for vcpu in 0..ranks.len() {
            ranks[vcpu] = vcpu as u8;
            ranks.swap(vcpu, picks.below(vcpu as u64 + 1) as usize);
        }
        Self(ranks)
    }

    /// The vCPU with the highest priority in the non-empty bitmask `runnable`.
    pub fn first(&self, runnable: u32) -> u32 {
        let able = (0..VCPUS_MAX).filter(|vcpu| runnable >> vcpu & 1 != 0);
        able.min_by_key(|vcpu| self.0[*vcpu as usize]).unwrap_or(0)
    }

    /// Gives `vcpu` the lowest priority.
    pub fn demote(&mut self, vcpu: u32) {
        let own = self.0[vcpu as usize];
        for rank in &mut self.0 {
            *rank -= u8::from(*rank > own);
        }
        self.0[vcpu as usize] = VCPUS_MAX as u8 - 1;
    }
}
