//! What the host and the driver of a store agree on, besides the driver's events.

use alloc::vec::Vec;

/// The mode of the pipe that is the standard output of the command `run`. Any user may open it again as
/// `/dev/stdout`, and the host tells it from the pipes of a pipeline, which have the mode `0o600`.
pub const OUTPUT_PIPE_MODE: u32 = 0o666;

/// The directories whose files no program may expect to survive a reboot.
pub const VOLATILE_DIRECTORIES: [&str; 7] = [
    "/tmp",
    "/run",
    "/var/run",
    "/var/lock",
    "/dev",
    "/proc",
    "/sys",
];

/// A write that the machine applies to a disk before the guest's next instruction. It is the payload of an
/// [`Op::Send`](crate::port::Op::Send).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectWrite<'a> {
    /// The disk's serial number.
    pub disk: &'a str,
    /// The position on the disk, at the start of a sector.
    pub offset: u64,
    /// Whole sectors.
    pub data: &'a [u8],
}

impl<'a> DirectWrite<'a> {
    /// No envelope starts like this, because its process ID would overflow.
    const PREFIX: [u8; 8] = [0xff; 8];

    /// The prefix, the offset, the serial number with a NUL, and the data.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let offset = self.offset.to_le_bytes();
        [
            &Self::PREFIX,
            &offset,
            self.disk.as_bytes(),
            &[0],
            self.data,
        ]
        .concat()
    }

    /// Returns `None` for any other payload.
    #[must_use]
    pub fn decode(payload: &'a [u8]) -> Option<Self> {
        let (offset, rest) = payload.strip_prefix(&Self::PREFIX)?.split_first_chunk()?;
        let end = rest.iter().position(|byte| *byte == 0)?;
        Some(Self {
            disk: str::from_utf8(&rest[..end]).ok()?,
            offset: u64::from_le_bytes(*offset),
            data: &rest[end + 1..],
        })
    }
}

/// What the driver does to a store's files before its last check, to show that the check can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreCanary {
    /// They return to their state before the load.
    Rollback,
    /// They are overwritten.
    Damage,
    /// They are all removed.
    Removal,
    /// They all become empty.
    Truncation,
    /// They stay, but the temporary files of the commands are removed as by a reboot. The check must not need
    /// them, so this is not among [`Self::ALL`].
    Reboot,
    /// Like [`Self::Reboot`], but only the temporary files that have changed since the setup are removed. No
    /// fault was tried at their changes.
    UntestedFiles,
}

impl StoreCanary {
    /// The random stream whose first number selects the canary.
    pub const STREAM: &str = "chaosrun-canary";

    /// All of them, from the hardest to notice.
    pub const ALL: [Self; 4] = [
        Self::Rollback,
        Self::Damage,
        Self::Removal,
        Self::Truncation,
    ];

    /// The number that selects it. No seed draws one of these, so only an override of the tape does.
    #[must_use]
    pub const fn number(self) -> u64 {
        0xca4a_7100_0000_0000 + self as u64
    }

    /// The canary that a number selects, if any.
    #[must_use]
    pub fn from_number(number: u64) -> Option<Self> {
        Self::ALL
            .into_iter()
            .chain([Self::Reboot, Self::UntestedFiles])
            .find(|canary| canary.number() == number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_direct_write_round_trips_and_is_no_envelope() {
        let write = DirectWrite {
            disk: "driver",
            offset: 4096,
            data: &[0, 7],
        };
        let payload = write.encode();
        assert_eq!(DirectWrite::decode(&payload), Some(write));
        assert!(crate::Envelope::decode(&payload).is_err());
        for length in 0..payload.len() - 2 {
            assert_eq!(DirectWrite::decode(&payload[..length]), None);
        }
    }
}
