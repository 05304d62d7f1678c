//! Memory for generated code.
//!
//! It is mapped twice (W^X): the executable mapping is not writable, and the writable one is not executable.
//! A host that translates x86 itself, such as `qemu-x86_64`, may miss writes through the second mapping and
//! go on running the old code. Such a host gets one mapping that is both.

use std::arch::x86_64::__cpuid;
use std::ffi::CStr;
use std::fs::File;
use std::os::fd::{AsRawFd, FromRawFd};
use std::sync::LazyLock;

const PROBE_BYTES: usize = 4096;

/// How generated code is mapped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CodeProtection {
    /// No address is both writable and executable.
    TwoMappings,
    /// Code is written where it executes.
    OneMapping,
}

impl CodeProtection {
    /// The safest way that works on this host, or `None` if it cannot run generated code.
    #[must_use]
    pub fn of_host() -> Option<Self> {
        static FOUND: LazyLock<Option<CodeProtection>> = LazyLock::new(|| {
            // A host that refuses two mappings forbids generated code, so it is not asked for one.
            if CodeProtection::TwoMappings.sees_changes()? && !is_rosetta() {
                return Some(CodeProtection::TwoMappings);
            }
            let one = CodeProtection::OneMapping;
            one.sees_changes()?.then_some(one)
        });
        *FOUND
    }

    /// Whether a function that has run can be rewritten. Returns `None` if the host refuses the memory.
    fn sees_changes(self) -> Option<bool> {
        let memory = ExecutableMemory::with(self, c"chaosrun-probe", PROBE_BYTES, None)?;
        Some((1..=3).all(|number| {
            // SAFETY: the mapping is private to this function, and the bytes are MOV EAX and RET.
            unsafe {
                memory.write(memory.start(), &[0xb8, number, 0, 0, 0, 0xc3]);
                let function =
                    std::mem::transmute::<usize, extern "sysv64" fn() -> u32>(memory.start());
                function() == u32::from(number)
            }
        }))
    }
}

/// Whether the host is Apple's translator. When it translates again is undocumented, so it could pass a short
/// probe by luck.
fn is_rosetta() -> bool {
    let brand = __cpuid(0x8000_0002);
    [brand.eax, brand.ebx, brand.ecx]
        .map(u32::to_le_bytes)
        .as_flattened()
        == b"VirtualApple"
}

/// A range of addresses that is unmapped when it is dropped.
struct MappedRange {
    start: usize,
    size: usize,
}

impl MappedRange {
    /// Maps `file`, or anonymous memory, at `address` or anywhere.
    fn new(
        file: Option<&File>,
        size: usize,
        address: Option<usize>,
        protection: i32,
    ) -> Option<Self> {
        let (sharing, descriptor) = match file {
            Some(file) => (libc::MAP_SHARED, file.as_raw_fd()),
            None => (libc::MAP_PRIVATE | libc::MAP_ANONYMOUS, -1),
        };
        let flags =
            sharing | libc::MAP_NORESERVE | address.map_or(0, |_| libc::MAP_FIXED_NOREPLACE);
        let wanted = address.unwrap_or(0) as *mut libc::c_void;
        // SAFETY: the call creates a new mapping and never replaces an existing one.
        let start = unsafe { libc::mmap(wanted, size, protection, flags, descriptor, 0) };
        (start != libc::MAP_FAILED).then(|| Self {
            start: start as usize,
            size,
        })
    }
}

impl Drop for MappedRange {
    fn drop(&mut self) {
        // SAFETY: `self` owns the range.
        unsafe { libc::munmap(self.start as *mut _, self.size) };
    }
}

/// Memory that can be written and executed.
pub(crate) struct ExecutableMemory {
    executable: MappedRange,
    writable: Option<MappedRange>,
}

impl ExecutableMemory {
    /// Maps `size` bytes, which appear under `name` in `/proc/self/maps`. An old kernel or a translator may
    /// ignore `address`.
    pub fn new(name: &CStr, size: usize, address: Option<usize>) -> Option<Self> {
        Self::with(CodeProtection::of_host()?, name, size, address)
    }

    fn with(
        protection: CodeProtection,
        name: &CStr,
        size: usize,
        address: Option<usize>,
    ) -> Option<Self> {
        let (execute, write) = (
            libc::PROT_READ | libc::PROT_EXEC,
            libc::PROT_READ | libc::PROT_WRITE,
        );
        if protection == CodeProtection::OneMapping {
            let executable = MappedRange::new(None, size, address, execute | write)?;
            return Some(Self {
                executable,
                writable: None,
            });
        }
        // SAFETY: the descriptor is new and has no other owner.
        let file = unsafe {
            let descriptor = libc::memfd_create(name.as_ptr(), libc::MFD_CLOEXEC);
            (descriptor >= 0).then(|| File::from_raw_fd(descriptor))?
        };
        file.set_len(size as u64).ok()?;
        Some(Self {
            executable: MappedRange::new(Some(&file), size, address, execute)?,
            writable: Some(MappedRange::new(Some(&file), size, None, write)?),
        })
    }

    /// The first executable address.
    pub fn start(&self) -> usize {
        self.executable.start
    }

    fn writable_address(&self, at: usize) -> *mut u8 {
        (at - self.start() + self.writable.as_ref().unwrap_or(&self.executable).start) as *mut u8
    }

    /// Writes code to the executable address `at`.
    ///
    /// # Safety
    /// The destination must lie within the mapping, and no other thread may be using it.
    pub unsafe fn write(&self, at: usize, bytes: &[u8]) {
        // SAFETY: guaranteed by the caller; both mappings cover the same memory.
        unsafe {
            std::ptr::copy_nonoverlapping(bytes.as_ptr(), self.writable_address(at), bytes.len())
        };
    }

    /// Returns the memory at the executable address `at` to the host.
    ///
    /// # Safety
    /// As for [`Self::write`].
    pub unsafe fn discard(&self, at: usize, size: usize) {
        let advice = match self.writable {
            Some(_) => libc::MADV_REMOVE,
            None => libc::MADV_DONTNEED,
        };
        // SAFETY: guaranteed by the caller.
        unsafe { libc::madvise(self.writable_address(at).cast(), size, advice) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_mapping_runs_rewritten_code_and_frees_its_memory() {
        assert_eq!(CodeProtection::OneMapping.sees_changes(), Some(true));
        for protection in [CodeProtection::OneMapping, CodeProtection::TwoMappings] {
            let memory = ExecutableMemory::with(protection, c"test", PROBE_BYTES, None).unwrap();
            // SAFETY: the mapping is private to this test.
            let first = || unsafe { (memory.start() as *const u8).read_volatile() };
            // SAFETY: as above.
            unsafe { memory.write(memory.start(), &[7]) };
            assert_eq!(first(), 7);
            // SAFETY: as above.
            unsafe { memory.discard(memory.start(), PROBE_BYTES) };
            assert_eq!(first(), 0);
        }
    }
}
