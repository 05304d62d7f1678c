//! The guest side of the hypercall interface that `chaosrun_protocol::port` defines.

use alloc::vec;
use core::arch::asm;

use chaosrun_protocol::port::{
    ALIGNMENT, AT_TSC, HEADER_SIZE, Header, MAX_PAYLOAD, MAX_STREAM_NAME, MAX_TRIES, Op, PORT,
    REPLY_OFFSET, STATUS_DONE, STATUS_NONE, STATUS_OFFSET,
};

#[cfg(feature = "std")]
use chaosrun_protocol::port::{OFFSET_SIZE, SIGNATURE};

/// The page size, which is the granularity at which memory can be unmapped.
const PAGE: usize = 4096;
/// The number of bytes of the node's configuration that one call reads.
#[cfg(feature = "std")]
const NODE_CHUNK: usize = 4096;

/// Whether CPUID says that every program may use the port, regardless of its user, container or
/// init.
#[cfg(feature = "std")]
#[must_use]
pub fn is_open() -> bool {
    // Other CPUs and hypervisors return zeros or other values in this leaf.
    let leaf = core::arch::x86_64::__cpuid(0x4000_0000);
    let name = [leaf.ebx, leaf.ecx, leaf.edx].map(u32::to_le_bytes);
    name.as_flattened() == SIGNATURE.as_bytes()
}

/// Whether chaosrun responds on the port. The process must have access to the port.
pub(super) fn is_there() -> bool {
    call_small(Op::Hello, &[]) == Some(u64::from(chaosrun_protocol::port::VERSION))
}

/// Sends an encoded envelope. Returns `None` if it is too long or the VMM refuses it.
pub(super) fn send(envelope: &[u8]) -> Option<()> {
    if envelope.len() > MAX_PAYLOAD {
        return None;
    }
    let mut block = CallBlock::with_capacity(envelope.len());
    call(Op::Send, envelope, block.bytes()).map(drop)
}

/// Reads the node's configuration. Returns `None` if the VMM has none.
#[cfg(feature = "std")]
pub(super) fn node() -> Option<alloc::vec::Vec<u8>> {
    let mut block = CallBlock::with_capacity(NODE_CHUNK);
    let mut text = alloc::vec::Vec::new();
    loop {
        let mut payload = [0; NODE_CHUNK];
        payload[..OFFSET_SIZE].copy_from_slice(&(text.len() as u64).to_le_bytes());
        let all = usize::try_from(call(Op::Node, &payload, block.bytes())?).ok()?;
        let left = all.checked_sub(text.len())?;
        let part = block
            .bytes()
            .get(HEADER_SIZE..HEADER_SIZE + left.min(NODE_CHUNK))?;
        text.extend_from_slice(part);
        if left <= NODE_CHUNK {
            return (!text.is_empty()).then_some(text);
        }
    }
}

/// Draws the next number of a stream. Returns `None` if the VMM refuses the call.
pub(super) fn random(stream: &str) -> Option<u64> {
    call_small(Op::Random, stream.as_bytes())
}

/// Returns the correct value of CLOCK_REALTIME in nanoseconds since 1970, either now or at the last
/// read of the TSC. Returns `None` if the VMM refuses the call.
pub(super) fn date(at_tsc: bool) -> Option<i64> {
    let payload = if at_tsc { AT_TSC } else { &[] };
    call_small(Op::Date, payload).map(|reply| reply as i64)
}

/// Returns the offset that faults have applied to the real-time clock in nanoseconds, or `None` if
/// the VMM refuses the call.
pub(super) fn date_moved() -> Option<i64> {
    call_small(Op::DateMoved, &[]).map(|reply| reply as i64)
}

/// A heap-allocated, aligned call block.
struct CallBlock(alloc::vec::Vec<u64>);

impl CallBlock {
    /// Allocates a block for `payload` bytes of payload.
    fn with_capacity(payload: usize) -> Self {
        Self(vec![0; (HEADER_SIZE + payload).div_ceil(ALIGNMENT)])
    }

    fn bytes(&mut self) -> &mut [u8] {
        let len = self.0.len() * ALIGNMENT;
        // SAFETY: the slice covers the vector's words, for which any byte values are valid.
        unsafe { core::slice::from_raw_parts_mut(self.0.as_mut_ptr().cast::<u8>(), len) }
    }
}

/// Makes a call with a small block on the stack that does not cross a page boundary.
fn call_small(op: Op, payload: &[u8]) -> Option<u64> {
    #[repr(C, align(128))]
    struct Small([u8; HEADER_SIZE + MAX_STREAM_NAME]);
    let mut block = Small([0; HEADER_SIZE + MAX_STREAM_NAME]);
    call(op, payload, &mut block.0)
}

/// Makes a call and returns the reply. `block` must be aligned and large enough for the payload.
fn call(op: Op, payload: &[u8], block: &mut [u8]) -> Option<u64> {
    let header = Header::new(op, payload.len() as u32).to_bytes();
    block.get_mut(..HEADER_SIZE)?.copy_from_slice(&header);
    block
        .get_mut(HEADER_SIZE..HEADER_SIZE + payload.len())?
        .copy_from_slice(payload);
    for _ in 0..MAX_TRIES {
        out(block);
        let status = u32::from_le_bytes(*block[STATUS_OFFSET..].first_chunk()?);
        if status != STATUS_NONE {
            let reply = u64::from_le_bytes(*block[REPLY_OFFSET..].first_chunk()?);
            return (status == STATUS_DONE).then_some(reply);
        }
        touch(block);
    }
    None
}

/// Executes the OUT instruction. The VMM reads the block and writes its status and reply.
fn out(block: &mut [u8]) {
    // SAFETY: this transport is used only if the process has access to the port. Without access,
    // the instruction would kill the program but not corrupt it. The VMM writes only within the
    // block.
    unsafe {
        asm!(
            "out dx, eax",
            in("dx") PORT,
            in("eax") 0,
            in("rdi") block.as_mut_ptr(),
            options(nostack, preserves_flags),
        );
    }
}

/// Writes to each page of the block, so that the kernel faults it in.
fn touch(block: &mut [u8]) {
    let last = block.len() - 1;
    for at in (0..block.len()).step_by(PAGE).chain([last]) {
        let byte = &raw mut block[at];
        // SAFETY: the pointer comes from a reference to one byte of the block.
        unsafe { byte.write_volatile(byte.read_volatile()) };
    }
}
