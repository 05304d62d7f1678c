//! Calls to the VMM. `chaosrun_protocol` needs a heap, so this module repeats the little that it uses, and
//! tests compare the two.

use core::arch::asm;
use core::ffi::CStr;
use core::mem::MaybeUninit;
use core::sync::atomic::{AtomicU8, Ordering::Relaxed};

use crate::sys;

const PORT: u16 = 0x150;
const COVERAGE_PORT: u16 = 0x154;
const MARKER: &CStr = c"/run/chaosrun/sdk";
const SIGNATURE: [[u8; 4]; 3] = [*b"chao", *b"srun", *b" SDK"];
const SEND: u16 = 2;
const RANDOM: u16 = 3;
const MAX_TRIES: u32 = 8;

/// The results of [`engine`].
const OUTSIDE: u8 = 1;
const KVM: u8 = 2;
const EXACT: u8 = 3;

/// Detects where the process runs. Outside chaosrun, using a port would kill it.
fn engine() -> u8 {
    static DETECTED: AtomicU8 = AtomicU8::new(0);
    if let known @ 1.. = DETECTED.load(Relaxed) {
        return known;
    }
    let leaf = core::arch::x86_64::__cpuid(0x4000_0000);
    // SAFETY: the path is NUL-terminated.
    let has_marker = || unsafe { sys::call(sys::ACCESS, [MARKER.as_ptr() as usize, 0, 0]) }.is_ok();
    let engine = match [leaf.ebx, leaf.ecx, leaf.edx].map(u32::to_le_bytes) {
        SIGNATURE => EXACT,
        _ if has_marker() => KVM,
        _ => OUTSIDE,
    };
    DETECTED.store(engine, Relaxed);
    engine
}

/// A call block. Its alignment keeps it within one page.
#[repr(C, align(256))]
struct StackCall {
    magic: [u8; 4],
    op: u16,
    version: u16,
    status: u32,
    len: u32,
    reply: u64,
    payload: [MaybeUninit<u8>; 232],
}

impl StackCall {
    fn new(op: u16) -> Self {
        Self {
            magic: *b"CRK1",
            op,
            version: 1,
            status: 0,
            len: 0,
            reply: 0,
            payload: [MaybeUninit::uninit(); _],
        }
    }

    fn push(&mut self, bytes: &[u8]) {
        for (slot, byte) in self.payload.iter_mut().skip(self.len as usize).zip(bytes) {
            slot.write(*byte);
            self.len += 1;
        }
    }

    /// Appends the envelope of an `InputStatus::Unreadable` event.
    fn push_loss(&mut self, errno: usize) {
        const START: &[u8] =
            br#"{"unreadable":{"source":"libvoidstar.so","count":1,"reason":"cannot write sdk.jsonl: errno "#;
        const END: &[u8] = br#""}}"#;
        let digits = [errno / 100, errno / 10, errno].map(|part| b'0' + (part % 10) as u8);
        let zeros = usize::from(errno < 100) + usize::from(errno < 10);
        let digits = digits.get(zeros..).unwrap_or_default();
        self.push(b"\0\x03\x0echaosrun_input");
        self.push(&[(START.len() + digits.len() + END.len()) as u8]);
        for part in [START, digits, END] {
            self.push(part);
        }
    }

    fn submit(&mut self) -> Option<u64> {
        if engine() == OUTSIDE {
            return None;
        }
        for _ in 0..MAX_TRIES {
            // SAFETY: the process may use the port, and the VMM writes only within the block. The store
            // makes the page writable again if another thread has forked.
            unsafe {
                (&raw mut self.status).write_volatile(0);
                asm!("out dx, eax", in("dx") PORT, in("eax") 0, in("rdi") &raw mut *self, options(nostack));
            }
            if self.status != 0 {
                break;
            }
        }
        (self.status == 1).then_some(self.reply)
    }
}

/// Reports that a message was lost, so that the run cannot pass.
pub fn report_loss(errno: usize) {
    let mut call = StackCall::new(SEND);
    call.push_loss(errno);
    call.submit();
}

/// Reports that a location has been reached `count` times.
pub fn report_coverage(location: u16, count: u8) {
    if engine() == EXACT {
        let word = u32::from(count) << 24 | u32::from(location);
        // SAFETY: the process may use the port, and the write does not affect the machine.
        unsafe {
            asm!("out dx, eax", in("dx") COVERAGE_PORT, in("eax") word, options(nostack, nomem))
        };
    }
}

/// Draws from the node's default stream on the tape, or from the kernel outside chaosrun.
#[unsafe(no_mangle)]
extern "C" fn fuzz_get_random() -> u64 {
    StackCall::new(RANDOM).submit().unwrap_or_else(|| {
        let mut number = 0u64;
        // SAFETY: the buffer has eight bytes.
        let _ = unsafe { sys::call(sys::GETRANDOM, [&raw mut number as usize, 8, 0]) };
        number
    })
}

#[cfg(test)]
mod tests {
    use chaosrun_protocol::input::InputStatus;
    use chaosrun_protocol::{Envelope, port};

    use super::*;

    #[test]
    fn the_constants_are_those_of_the_protocol() {
        assert_eq!([PORT, COVERAGE_PORT], [port::PORT, port::COVERAGE_PORT]);
        assert_eq!(MARKER.to_str(), Ok(port::MARKER));
        assert_eq!(SIGNATURE.as_flattened(), port::SIGNATURE.as_bytes());
        assert_eq!(
            (RANDOM, MAX_TRIES),
            (port::Op::Random as u16, port::MAX_TRIES)
        );
    }

    #[test]
    fn a_loss_is_encoded_as_the_protocol_does() {
        for errno in [2, 24, 107] {
            let status = InputStatus::Unreadable {
                source: "libvoidstar.so".into(),
                count: 1,
                reason: format!("cannot write sdk.jsonl: errno {errno}"),
            };
            let message = status.into();
            let payload = Envelope { pid: 0, message }.encode();
            let header = port::Header::new(port::Op::Send, payload.len() as u32).to_bytes();
            let mut call = StackCall::new(SEND);
            call.push_loss(errno);
            let len = port::HEADER_SIZE + call.len as usize;
            // SAFETY: the header has no padding, and this much of the payload is initialized.
            let block = unsafe { core::slice::from_raw_parts((&raw const call).cast::<u8>(), len) };
            assert_eq!(block, [&header[..], &payload].concat());
        }
    }

    #[test]
    fn numbers_are_random_outside_chaosrun() {
        assert_ne!(fuzz_get_random(), fuzz_get_random());
    }
}
