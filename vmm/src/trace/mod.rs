//! Tracing of the system calls of unmodified Linux programs, and traps that stop a machine at one.
//!
//! The tracer only reads the guest until a trap fires. The machine then stands still, and the caller
//! decides what happens to the call. See docs/design/world.md.

mod btf;
mod call;
mod describe;
mod diversion;
mod edges;
mod kernel;
mod layout;
mod process;
mod request;
mod role;
mod socket;
mod stack;
mod stores;
mod table;
mod tasks;
mod tracer;
mod transfer;

pub use btf::btf_member_offset;
pub use call::{
    CallEvent, CallFate, CallKind, CallPhase, CallTrap, TRAP_STOP_NS, ThreadIdentity, TracedCall,
};
pub use call::{CallTraits, FileDetails, partial_write_site};
pub(crate) use request::http2_headers;
pub use request::{RequestKind, SqlDialect, TracedRequest};
pub use role::file_role;
pub(crate) use tracer::SyscallTracer;

use chaosrun_x86::UserContext;

use crate::devices::sdk::paging::AddressSpaceView;

const RAX: usize = 0;
const RSP: usize = 4;
const RBP: usize = 5;
/// The registers of a system call's arguments: RDI, RSI, RDX, R10, R8 and R9.
const ARGUMENTS: [usize; 6] = [7, 6, 2, 10, 8, 9];
/// Longer paths are truncated.
const PATH_MAX: usize = 512;
/// The limit of Linux, for the paths that are resolved through its data structures.
const KERNEL_PATH_MAX: usize = 4096;

/// Read access to a thread that enters or leaves the kernel. Memory that is not paged in reads as `None`.
#[derive(Clone, Copy)]
struct ThreadView<'a>(&'a UserContext<'a>);

impl ThreadView<'_> {
    fn space(self) -> AddressSpaceView {
        AddressSpaceView::with_root(self.0.cr3)
    }

    fn argument(self, index: usize) -> u64 {
        self.0.regs[ARGUMENTS[index]]
    }

    fn bytes<const N: usize>(self, address: u64) -> Option<[u8; N]> {
        let mut bytes = [0; N];
        self.space().read(self.0.memory, address, &mut bytes).ok()?;
        Some(bytes)
    }

    fn vector(self, address: u64, length: usize) -> Option<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.space().read(self.0.memory, address, &mut bytes).ok()?;
        Some(bytes)
    }

    /// Whether a part of the path at an address is in a page that the program has yet to touch.
    fn is_path_absent(self, address: u64) -> bool {
        let in_page = 4096 - address % 4096;
        address != 0
            && self.vector(address, in_page as usize).is_none_or(|start| {
                !start.contains(&0) && self.bytes::<1>(address.wrapping_add(in_page)).is_none()
            })
    }

    fn path(self, address: u64) -> Vec<u8> {
        let bytes = self.padded::<KERNEL_PATH_MAX>(address);
        bytes
            .split(|byte| *byte == 0)
            .next()
            .unwrap_or_default()
            .to_vec()
    }

    fn word(self, address: u64) -> Option<u64> {
        self.bytes(address).map(u64::from_le_bytes)
    }

    /// Like [`Self::bytes`], with zeros from the first unmapped page on.
    fn padded<const N: usize>(self, address: u64) -> [u8; N] {
        let mut bytes = [0; N];
        _ = self.space().read(self.0.memory, address, &mut bytes);
        bytes
    }

    fn string(self, address: u64) -> String {
        let bytes = self.padded::<PATH_MAX>(address);
        let text = bytes.split(|byte| *byte == 0).next();
        String::from_utf8_lossy(text.unwrap_or_default()).into_owned()
    }
}

/// The target of a 32-bit displacement from `base`.
fn displaced(base: u64, displacement: [u8; 4]) -> u64 {
    base.wrapping_add_signed(i32::from_le_bytes(displacement).into())
}

/// One step of a multiplicative hash. Findings contain site IDs, so it is part of the machine model.
fn mix(hash: u64, value: u64) -> u64 {
    (hash.rotate_left(23) ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}
