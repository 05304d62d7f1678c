//! The hypercall interface through which a guest program calls the VMM.
//!
//! A call is one instruction, `out dx, eax`, with DX = [`PORT`], EAX = 0 and RDI = the virtual
//! address of a call block that the program has just written. The VMM reads the block, handles the
//! call, and writes [`Header::status`] and [`Header::reply`] before the next instruction. If a page
//! of the block is not mapped, the VMM leaves the block unchanged, and the program touches its
//! pages and retries.
//!
//! The block is little-endian and aligned to [`ALIGNMENT`] bytes:
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 4 | magic, [`MAGIC`] |
//! | 4 | 2 | op, see [`Op`] |
//! | 6 | 2 | version, [`VERSION`] |
//! | 8 | 4 | status, initially [`STATUS_NONE`] |
//! | 12 | 4 | length of the payload, at most [`MAX_PAYLOAD`] |
//! | 16 | 8 | reply |
//! | 24 | length | payload |

/// The I/O port for calls.
pub const PORT: u16 = 0x150;
/// The number of I/O ports, starting at [`PORT`], that belong to the SDK. Init grants programs
/// access to them.
pub const PORT_COUNT: u16 = 8;
/// The I/O port to which instrumented code reports coverage. A 32-bit write holds a location ID in
/// bits 0 to 15, [`COVERAGE_KERNEL`], and the hit count in bits 24 to 31. It does not affect the
/// machine's state.
pub const COVERAGE_PORT: u16 = PORT + 4;
/// The flag in a write to [`COVERAGE_PORT`] that marks a location in the kernel.
pub const COVERAGE_KERNEL: u32 = 1 << 16;
/// The first four bytes of a call block: "CRK1".
pub const MAGIC: u32 = 0x314b_5243;
/// The version of the block's layout.
pub const VERSION: u16 = 1;
/// The size of the header that precedes the payload, in bytes.
pub const HEADER_SIZE: usize = 24;
/// The maximum length of a payload, in bytes.
pub const MAX_PAYLOAD: usize = 65_536;
/// The required alignment of a block, which ensures that no header field crosses a page boundary.
pub const ALIGNMENT: usize = 8;
/// The offset of the status field.
pub const STATUS_OFFSET: usize = 8;
/// The offset of the reply field.
pub const REPLY_OFFSET: usize = 16;
/// The maximum length of the name of a random stream, in bytes.
pub const MAX_STREAM_NAME: usize = 64;
/// The maximum number of distinct random streams per machine. Further names share one stream.
pub const MAX_STREAMS: usize = 256;
/// The number of attempts after which a program concludes that no VMM is listening.
pub const MAX_TRIES: u32 = 8;

/// The status before a call. It remains if a page of the block was not mapped.
pub const STATUS_NONE: u32 = 0;
/// The status of a successful call.
pub const STATUS_DONE: u32 = 1;
/// The status of a call with an invalid magic number, operation, version, length or payload.
pub const STATUS_REFUSED: u32 = 2;

/// The signature in EBX, ECX and EDX of CPUID leaf 0x4000_0000 when every program may use the port,
/// regardless of the kernel's I/O permissions.
pub const SIGNATURE: &str = "chaosrun SDK";
/// The file that init creates once programs may use the port. If both this file and the
/// [`SIGNATURE`] are missing, the OUT instruction faults.
pub const MARKER: &str = "/run/chaosrun/sdk";

/// The operation of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
pub enum Op {
    /// Probes for the VMM. The reply is the protocol version, [`VERSION`].
    Hello = 1,
    /// Sends a message. The payload is a postcard-encoded [`Envelope`](crate::Envelope).
    Send = 2,
    /// Draws a random number. The payload is the UTF-8 name of a stream, and the reply is its next
    /// number.
    Random = 3,
    /// Reads the correct value of CLOCK_REALTIME, as signed nanoseconds since 1970 UTC. The value
    /// refers to the time of the call or, with the payload [`AT_TSC`], to the last read of the TSC.
    Date = 4,
    /// Reads the total offset that faults have applied to the real-time clock, as signed
    /// nanoseconds.
    DateMoved = 5,
    /// Reads the node's configuration ([`NodeConfig`](crate::node::NodeConfig) as JSON). The
    /// payload starts with a little-endian offset of [`OFFSET_SIZE`] bytes. The VMM overwrites the
    /// payload with as much of the JSON from that offset as fits. The reply is the total length, or
    /// 0 if there is no configuration.
    Node = 6,
}

/// The size of the offset at the start of an [`Op::Node`] payload, in bytes.
pub const OFFSET_SIZE: usize = 8;

/// The [`Op::Date`] payload that asks for the real time at the last read of the TSC. A program that
/// reads a TSC-based clock and then makes this call learns that clock's error to the nanosecond.
pub const AT_TSC: &[u8] = b"tsc";

impl Op {
    /// The operation with this number, if there is one.
    #[must_use]
    pub const fn from_number(number: u16) -> Option<Self> {
        match number {
            1 => Some(Self::Hello),
            2 => Some(Self::Send),
            3 => Some(Self::Random),
            4 => Some(Self::Date),
            5 => Some(Self::DateMoved),
            6 => Some(Self::Node),
            _ => None,
        }
    }

    /// Whether the reply depends on which node this is, or on when and how often it booted. Until a
    /// guest makes such a call, its execution cannot depend on its identity.
    #[must_use]
    pub const fn needs_identity(self) -> bool {
        match self {
            Self::Hello | Self::Send => false,
            Self::Random | Self::Date | Self::DateMoved | Self::Node => true,
        }
    }
}

/// The header of a call block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// [`MAGIC`].
    pub magic: u32,
    /// The number of an [`Op`].
    pub op: u16,
    /// [`VERSION`].
    pub version: u16,
    /// One of the `STATUS_` constants.
    pub status: u32,
    /// The length of the payload in bytes.
    pub len: u32,
    /// The result, valid if the status is [`STATUS_DONE`].
    pub reply: u64,
}

impl Header {
    /// Creates the header of a call with `len` bytes of payload.
    #[must_use]
    pub const fn new(op: Op, len: u32) -> Self {
        Self {
            magic: MAGIC,
            op: op as u16,
            version: VERSION,
            status: STATUS_NONE,
            len,
            reply: 0,
        }
    }

    /// Encodes the header in its memory layout.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; HEADER_SIZE] {
        let mut bytes = [0; HEADER_SIZE];
        bytes[0..4].copy_from_slice(&self.magic.to_le_bytes());
        bytes[4..6].copy_from_slice(&self.op.to_le_bytes());
        bytes[6..8].copy_from_slice(&self.version.to_le_bytes());
        bytes[8..12].copy_from_slice(&self.status.to_le_bytes());
        bytes[12..16].copy_from_slice(&self.len.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.reply.to_le_bytes());
        bytes
    }

    /// Decodes a header without validating it; see [`Header::check`].
    #[must_use]
    pub fn from_bytes(bytes: &[u8; HEADER_SIZE]) -> Self {
        let [
            m0,
            m1,
            m2,
            m3,
            o0,
            o1,
            v0,
            v1,
            s0,
            s1,
            s2,
            s3,
            l0,
            l1,
            l2,
            l3,
            reply @ ..,
        ] = *bytes;
        Self {
            magic: u32::from_le_bytes([m0, m1, m2, m3]),
            op: u16::from_le_bytes([o0, o1]),
            version: u16::from_le_bytes([v0, v1]),
            status: u32::from_le_bytes([s0, s1, s2, s3]),
            len: u32::from_le_bytes([l0, l1, l2, l3]),
            reply: u64::from_le_bytes(reply),
        }
    }

    /// Validates the header, and returns the operation and the length of the payload.
    ///
    /// # Errors
    /// A short description of the invalid field.
    pub fn check(&self) -> Result<(Op, usize), &'static str> {
        if self.magic != MAGIC {
            return Err("wrong magic number");
        }
        if self.version != VERSION {
            return Err("unknown version");
        }
        let op = Op::from_number(self.op).ok_or("unknown operation")?;
        let len = self.len as usize;
        match op {
            _ if len > MAX_PAYLOAD => Err("payload too long"),
            Op::Random if len > MAX_STREAM_NAME => Err("name of a stream too long"),
            Op::Node if len < OFFSET_SIZE => Err("payload too short"),
            Op::Date | Op::DateMoved if len > MAX_STREAM_NAME => Err("payload too long"),
            _ => Ok((op, len)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_has_the_documented_layout() {
        let header = Header {
            reply: 0x1122_3344_5566_7788,
            ..Header::new(Op::Random, 5)
        };
        let expected = [
            b'C', b'R', b'K', b'1', 3, 0, 1, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0x88, 0x77, 0x66, 0x55,
            0x44, 0x33, 0x22, 0x11,
        ];
        assert_eq!(header.to_bytes(), expected);
        assert_eq!(Header::from_bytes(&expected), header);
    }

    #[test]
    fn wrong_headers_are_refused_with_the_reason() {
        let good = Header::new(Op::Send, MAX_PAYLOAD as u32);
        assert_eq!(good.check(), Ok((Op::Send, MAX_PAYLOAD)));
        let wrong = [
            (Header { magic: 1, ..good }, "wrong magic number"),
            (Header { version: 2, ..good }, "unknown version"),
            (Header { op: 0, ..good }, "unknown operation"),
            (Header { op: 7, ..good }, "unknown operation"),
            (
                Header {
                    len: 65_537,
                    ..good
                },
                "payload too long",
            ),
            (Header::new(Op::Random, 65), "name of a stream too long"),
            (Header::new(Op::Date, 65), "payload too long"),
            (Header::new(Op::Node, 7), "payload too short"),
        ];
        for (header, reason) in wrong {
            assert_eq!(header.check(), Err(reason));
        }
    }
}
