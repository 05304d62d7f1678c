//! Helpers for checking deserialized values. A checksum only shows that the bytes are as someone wrote them,
//! so indices, divisors and the order of times are checked once, where a file or message is decoded.

use std::io;

/// Beyond any count of branches or draws, and low enough that sums of such counts do not overflow.
const MAX_COUNT: u64 = 1 << 48;

/// Fails with `problem` unless the condition holds.
pub fn require(condition: bool, problem: &str) -> io::Result<()> {
    match condition {
        true => Ok(()),
        false => Err(io::Error::new(io::ErrorKind::InvalidData, problem)),
    }
}

/// Fails if the sum of `counts` is one that no search reaches. `unit` names what they count.
pub fn require_plausible(unit: &str, counts: impl IntoIterator<Item = u64>) -> io::Result<()> {
    let total = counts.into_iter().fold(0, u64::saturating_add);
    require(
        total <= MAX_COUNT,
        &format!("it counts {total} {unit}, which is impossible"),
    )
}
