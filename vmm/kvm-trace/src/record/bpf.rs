//! The kernel's eBPF interface: maps, programs and the ring buffer. All of the crate's unsafe code is here.
//!
//! The attribute structs are prefixes of those in `linux/bpf.h`; the kernel takes the rest to be zero.

use std::ffi::{CStr, c_char, c_int, c_void};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::ptr::null_mut;
use std::sync::atomic::{AtomicU64, Ordering};

use perf_event_open_sys::bindings::{PERF_FLAG_FD_CLOEXEC, PERF_TYPE_TRACEPOINT, perf_event_attr};
use perf_event_open_sys::{ioctls, perf_event_open};
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};

const BPF_MAP_CREATE: c_int = 0;
const BPF_PROG_LOAD: c_int = 5;
const BPF_OBJ_GET_INFO_BY_FD: c_int = 15;
const BPF_MAP_TYPE_ARRAY: u32 = 2;
const BPF_MAP_TYPE_RINGBUF: u32 = 27;
const BPF_PROG_TYPE_TRACEPOINT: u32 = 5;
const BPF_F_MMAPABLE: u32 = 1 << 10;
const BPF_RINGBUF_BUSY_BIT: u32 = 1 << 31;

pub(super) const PAGE_SIZE: usize = 4096;

#[repr(C)]
#[derive(Default)]
struct BpfMapAttributes {
    map_type: u32,
    key_size: u32,
    value_size: u32,
    max_entries: u32,
    map_flags: u32,
}

#[repr(C)]
struct BpfLoadAttributes {
    prog_type: u32,
    insn_cnt: u32,
    insns: *const u64,
    license: *const c_char,
    log_level: u32,
    log_size: u32,
    log_buf: *mut u8,
    kern_version: u32,
    prog_flags: u32,
    prog_name: [u8; 16],
}

#[repr(C)]
struct BpfInfoAttributes {
    bpf_fd: c_int,
    info_len: u32,
    info: *mut u64,
}

fn check(result: c_int) -> io::Result<c_int> {
    match result {
        ..0 => Err(io::Error::last_os_error()),
        _ => Ok(result),
    }
}

/// # Safety
/// `attributes` must be those of `command`, and their pointers must be valid for the stated lengths.
unsafe fn bpf<T>(command: c_int, attributes: &mut T) -> io::Result<c_int> {
    // SAFETY: the caller's guarantee covers all the memory that the kernel accesses.
    check(
        unsafe { libc::syscall(libc::SYS_bpf, command, &raw mut *attributes, size_of::<T>()) }
            as c_int,
    )
}

fn create_map(mut attributes: BpfMapAttributes) -> io::Result<OwnedFd> {
    // SAFETY: the attributes have no pointers, and the result is a new descriptor.
    unsafe { Ok(OwnedFd::from_raw_fd(bpf(BPF_MAP_CREATE, &mut attributes)?)) }
}

/// Creates an array map with one zeroed element of `size` bytes.
pub(super) fn create_array(size: u32) -> io::Result<OwnedFd> {
    create_map(BpfMapAttributes {
        map_type: BPF_MAP_TYPE_ARRAY,
        key_size: 4,
        value_size: size,
        max_entries: 1,
        map_flags: BPF_F_MMAPABLE,
    })
}

/// Memory of a map that is shared with the kernel.
pub(super) struct BpfMapping {
    start: *mut c_void,
    length: usize,
}

impl BpfMapping {
    fn new(map: &OwnedFd, offset: usize, length: usize, access: ProtFlags) -> io::Result<Self> {
        // SAFETY: the kernel chooses an unused address.
        let start = unsafe {
            mmap(
                null_mut(),
                length,
                access,
                MapFlags::SHARED,
                map,
                offset as u64,
            )?
        };
        Ok(Self { start, length })
    }

    /// Maps the first page for reading and writing.
    pub fn first_page(map: &OwnedFd) -> io::Result<Self> {
        Self::new(map, 0, PAGE_SIZE, ProtFlags::READ | ProtFlags::WRITE)
    }

    fn word(&self, offset: usize) -> &AtomicU64 {
        assert!(offset < self.length && offset.is_multiple_of(8));
        // SAFETY: the word is aligned and stays mapped while `self` is borrowed.
        unsafe { &*self.start.byte_add(offset).cast() }
    }

    pub fn load(&self, offset: usize) -> u64 {
        // Only relaxed loads are defined for read-only memory.
        let value = self.word(offset).load(Ordering::Relaxed);
        std::sync::atomic::fence(Ordering::Acquire);
        value
    }

    pub fn store(&self, offset: usize, value: u64) {
        self.word(offset).store(value, Ordering::Release);
    }
}

impl Drop for BpfMapping {
    fn drop(&mut self) {
        // SAFETY: this is the whole mapping, and nothing borrows it any more.
        let _ = unsafe { munmap(self.start, self.length) };
    }
}

/// A ring buffer that all CPUs share, whose records are whole 64-bit words and are never discarded.
pub(super) struct BpfRing {
    pub map: OwnedFd,
    size: u64,
    consumer: BpfMapping,
    /// A page with the producer's position, followed by the data.
    producer: BpfMapping,
}

impl BpfRing {
    /// `size` is in bytes, and must be a power of two of at least a page.
    pub fn new(size: u32) -> io::Result<Self> {
        let map = create_map(BpfMapAttributes {
            map_type: BPF_MAP_TYPE_RINGBUF,
            max_entries: size,
            ..BpfMapAttributes::default()
        })?;
        Ok(Self {
            size: size.into(),
            consumer: BpfMapping::first_page(&map)?,
            producer: BpfMapping::new(&map, PAGE_SIZE, PAGE_SIZE + size as usize, ProtFlags::READ)?,
            map,
        })
    }

    /// Removes the oldest record, unless a program is still writing it.
    pub fn pop(&mut self) -> Option<Vec<u64>> {
        let position = self.consumer.load(0);
        if position == self.producer.load(0) {
            return None;
        }
        let word = |index: u64| {
            self.producer
                .load(PAGE_SIZE + ((position + 8 * index) & (self.size - 1)) as usize)
        };
        let length = word(0) as u32;
        if length & BPF_RINGBUF_BUSY_BIT != 0 {
            return None;
        }
        let record = (1..=u64::from(length) / 8).map(word).collect();
        self.consumer.store(0, position + 8 + u64::from(length));
        Some(record)
    }
}

/// A program that runs at a tracepoint until it is dropped.
pub(super) struct BpfAttachment {
    program: OwnedFd,
    _event: OwnedFd,
}

impl BpfAttachment {
    pub fn new(tracepoint_id: u64, code: &[u64]) -> io::Result<Self> {
        let program = load_program(code)?;
        let mut attributes = perf_event_attr {
            type_: PERF_TYPE_TRACEPOINT,
            size: size_of::<perf_event_attr>() as u32,
            config: tracepoint_id,
            ..perf_event_attr::default()
        };
        // The program belongs to the tracepoint, so an event on CPU 0 makes it run on all CPUs.
        // SAFETY: `attributes` has the stated size, and the result is a new descriptor.
        let event = unsafe {
            let result = perf_event_open(&mut attributes, -1, 0, -1, PERF_FLAG_FD_CLOEXEC.into());
            OwnedFd::from_raw_fd(check(result)?)
        };
        // SAFETY: both descriptors are open, and the request takes no pointer.
        check(unsafe { ioctls::SET_BPF(event.as_raw_fd(), program.as_raw_fd().cast_unsigned()) })?;
        Ok(Self {
            program,
            _event: event,
        })
    }

    /// How often the kernel skipped the program because another one was running on the same CPU.
    pub fn recursion_misses(&self) -> io::Result<u64> {
        /// The index of `recursion_misses` among the words of `struct bpf_prog_info`.
        const MISSES: usize = 26;
        let mut info = [0u64; MISSES + 1];
        let mut attributes = BpfInfoAttributes {
            bpf_fd: self.program.as_raw_fd(),
            info_len: size_of_val(&info) as u32,
            info: info.as_mut_ptr(),
        };
        // SAFETY: `info` has the stated length, and its zeros request no further arrays.
        unsafe { bpf(BPF_OBJ_GET_INFO_BY_FD, &mut attributes)? };
        Ok(info[MISSES])
    }
}

fn load_program(code: &[u64]) -> io::Result<OwnedFd> {
    let mut log = vec![0u8; 1 << 18];
    let mut attributes = BpfLoadAttributes {
        prog_type: BPF_PROG_TYPE_TRACEPOINT,
        insn_cnt: code.len() as u32,
        insns: code.as_ptr(),
        license: c"Apache-2.0 OR MIT".as_ptr(),
        log_level: 1,
        log_size: log.len() as u32,
        log_buf: log.as_mut_ptr(),
        kern_version: 0,
        prog_flags: 0,
        prog_name: *b"chaosrun_trace\0\0",
    };
    let error = loop {
        // SAFETY: `code` and `log` have the stated lengths, and the result is a new descriptor.
        match unsafe { bpf(BPF_PROG_LOAD, &mut attributes).map(|fd| OwnedFd::from_raw_fd(fd)) } {
            Ok(program) => return Ok(program),
            // A signal interrupted the verifier.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => break error,
        }
    };
    // The verifier rejects with EACCES, which must not be taken for a missing privilege. Its log ends with
    // the reason and a line of statistics.
    let log = CStr::from_bytes_until_nul(&log)
        .unwrap_or_default()
        .to_string_lossy();
    Err(match log.lines().nth_back(1) {
        Some(reason) => io::Error::other(format!("the eBPF verifier reports: {reason}")),
        None => error,
    })
}
