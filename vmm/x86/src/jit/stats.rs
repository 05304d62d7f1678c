//! JIT statistics, for tests and performance analysis.

/// One machine's JIT statistics. They also depend on the machines that share its code store, and
/// never influence execution.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JitStats {
    /// Blocks compiled by this machine.
    pub compiled: u64,
    /// Traces built by this machine.
    pub traces: u64,
    /// Traces rebuilt because one of their guards failed too often.
    pub traces_rebuilt: u64,
    /// Decoded blocks to which JIT code was attached, whichever machine compiled it.
    pub adopted: u64,
    /// Guest pages bound to store pages.
    pub bound: u64,
    /// Guest pages unbound because they were written.
    pub unbound: u64,
    /// Flushes of the code store that this machine observed.
    pub store_flushes: u64,
    /// Returns that reached the landing pad of a different call.
    pub foreign_returns: u64,
    /// Fast TLB code entries cleared because their pages were unbound.
    pub fast_entries_cleared: u64,
}
