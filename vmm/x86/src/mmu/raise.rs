//! Raising exceptions: the result type of instructions and memory accesses, and the exception
//! vectors.

use crate::cpu::{Cpu, PendingFault};

/// Marks a failed access or instruction. On the fast path it means "retry on the slow path". On the
/// slow path, `Cpu::fault` describes the exception.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FaultRaised;

/// The result of something that can raise an exception.
pub(crate) type ExecResult<T> = Result<T, FaultRaised>;

/// Exception vectors (Intel SDM vol. 3, table 6-1).
pub(crate) mod vector {
    pub(crate) const DE: u8 = 0;
    pub(crate) const DB: u8 = 1;
    pub(crate) const BP: u8 = 3;
    pub(crate) const OF: u8 = 4;
    pub(crate) const BR: u8 = 5;
    pub(crate) const UD: u8 = 6;
    pub(crate) const NM: u8 = 7;
    pub(crate) const DF: u8 = 8;
    pub(crate) const TS: u8 = 10;
    pub(crate) const NP: u8 = 11;
    pub(crate) const SS: u8 = 12;
    pub(crate) const GP: u8 = 13;
    pub(crate) const PF: u8 = 14;
    pub(crate) const MF: u8 = 16;
    pub(crate) const AC: u8 = 17;
    pub(crate) const XM: u8 = 19;
}

impl Cpu {
    /// Turns a pending non-canonical address fault into #SS, for a stack access.
    #[cold]
    pub(crate) fn convert_to_stack_fault(&mut self) {
        if self.fault == PendingFault::NotCanonical {
            self.fault = PendingFault::Exception {
                vector: vector::SS,
                error: Some(0),
            };
        }
    }

    /// Raises an exception without an error code.
    #[cold]
    pub(crate) fn raise(&mut self, vector: u8) -> FaultRaised {
        self.fault = PendingFault::Exception {
            vector,
            error: None,
        };
        FaultRaised
    }

    /// Raises an exception with an error code.
    #[cold]
    pub(crate) fn raise_error(&mut self, vector: u8, error: u32) -> FaultRaised {
        self.fault = PendingFault::Exception {
            vector,
            error: Some(error),
        };
        FaultRaised
    }

    /// Raises #GP(0).
    #[cold]
    pub(crate) fn raise_gp(&mut self) -> FaultRaised {
        self.raise_error(vector::GP, 0)
    }

    /// Ends the run because the CPU lacks something that the guest needs.
    #[cold]
    pub(crate) fn raise_unimplemented(&mut self, what: impl Into<String>) -> FaultRaised {
        self.fault = PendingFault::Unimplemented(what.into());
        FaultRaised
    }
}
