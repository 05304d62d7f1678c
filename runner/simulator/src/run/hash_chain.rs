//! Storage of a run's chain of state hashes. Long chains keep the per-component hashes of only some
//! links, which bounds their memory.

use chaosrun_vmm::machine::StateHash;

/// How many links at the start of a chain keep their component hashes, which take kilobytes per
/// node.
pub(crate) const DETAILED_LINKS: usize = 512;

/// Whether link `index` keeps its component hashes: the first ones do, and then 64 for each
/// doubling of the chain's length. This depends only on the index, so any two chains keep them at
/// the same links.
fn keeps_components(index: usize) -> bool {
    index < DETAILED_LINKS || index.is_multiple_of(1 << (index.ilog2() - 6))
}

/// Appends a link to a chain. The link's hash covers its components, which are needed only to name
/// the parts in which runs differ. Most links of a long chain therefore drop them.
pub fn push_link(chain: &mut Vec<StateHash>, mut hash: StateHash) {
    if !keeps_components(chain.len()) {
        hash.components = Vec::new();
    }
    chain.push(hash);
}

/// Whether two links are equal, ignoring their component hashes.
pub fn same_link(first: &StateHash, second: &StateHash) -> bool {
    (first.time, first.chain) == (second.time, second.chain)
}
