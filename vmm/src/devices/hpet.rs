//! The main counter of a high precision event timer (IA-PC HPET specification 1.0a).
//!
//! KVM cannot trap RDTSC, so a guest on that engine needs a clock whose every read is an exit. The counter
//! always runs and no timer can be enabled, so the device has no state and ignores writes.

use crate::time::VirtTime;

/// The address of the registers.
pub(crate) const BASE: u64 = 0xfed0_0000;
/// Their size in bytes.
pub(crate) const SIZE: u64 = 0x400;
/// Revision 1, three timers and a 64-bit counter, without the legacy interrupt routes.
pub(crate) const BLOCK_ID: u32 = 0x8086 << 16 | 1 << 13 | 2 << 8 | 1;

/// The parameter that makes Linux prefer this counter to the TSC.
pub const LINUX_PARAMETER: &str = "tsc=unstable";

/// The longest period that the specification allows. Linux reads only 32 bits, which then last 429 s.
const PERIOD_NS: u64 = 100;
const FEMTOSECONDS_PER_NS: u64 = 1_000_000;

const CAPABILITIES: u64 = 0;
const CONFIGURATION: u64 = 0x10;
const COUNTER: u64 = 0xf0;
const ENABLED: u64 = 1;

/// Reads from `offset` to the end of its 64-bit register.
pub(crate) fn read(offset: u64, now: VirtTime) -> u64 {
    let register = match offset & !7 {
        CAPABILITIES => (PERIOD_NS * FEMTOSECONDS_PER_NS) << 32 | u64::from(BLOCK_ID),
        CONFIGURATION => ENABLED,
        COUNTER => now.as_nanos() / PERIOD_NS,
        _ => 0,
    };
    register >> (8 * (offset & 7))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counter_times_its_period_is_virtual_time() {
        let now = VirtTime(1_000_000_000_000);
        let half = |offset| u128::from(read(offset, now) as u32);
        let femtoseconds = (half(0xf4) << 32 | half(0xf0)) * half(4);
        assert_eq!(femtoseconds, 1_000 * 10u128.pow(15));
    }
}
