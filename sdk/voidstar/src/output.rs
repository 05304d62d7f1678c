//! JSON messages. They go to the file from which init reads JSON lines.

use core::ffi::CStr;
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use core::sync::atomic::{AtomicBool, AtomicU8};

use crate::{host, sys};

const VARIABLE: &[u8] = b"ANTITHESIS_SDK_LOCAL_OUTPUT=";
/// Init reads only files below this directory.
const DIRECTORY: &[u8] = b"/run/chaosrun/";
/// The file for processes that have lost or changed the variable, or have outlived their service.
const NODE_FILE: &CStr = c"/run/chaosrun/sdk.jsonl";
/// `O_WRONLY | O_APPEND | O_CLOEXEC`.
const OPEN_FLAGS: usize = 0o1 | 0o2000 | 0o2_000_000;
const EIO: usize = 5;

/// The path of the service's own file as a C string, which is empty if the environment names none.
static SERVICE_FILE: [AtomicU8; 512] = [const { AtomicU8::new(0) }; _];

/// Reading the environment at load time avoids races with `setenv` later.
#[used]
#[unsafe(link_section = ".init_array")]
static CONSTRUCTOR: extern "C" fn() = find_service_file;

/// Fills [`SERVICE_FILE`] once the C library has set up the environment. Racing calls store the same bytes.
extern "C" fn find_service_file() {
    static IS_DONE: AtomicBool = AtomicBool::new(false);
    if IS_DONE.load(Acquire) {
        return;
    }
    let entries = sys::environ();
    if entries.is_null() {
        return;
    }
    // SAFETY: the array ends with a null pointer, at which the loop stops.
    let entries = (0..).map(|index| unsafe { *entries.add(index) });
    for entry in entries.take_while(|entry| !entry.is_null()) {
        // SAFETY: the entries of the environment are C strings.
        let entry = unsafe { sys::bytes(entry) };
        let mut rest = entry.clone();
        if VARIABLE
            .iter()
            .chain(DIRECTORY)
            .all(|byte| rest.next() == Some(*byte))
        {
            let [slots @ .., _terminator] = &SERVICE_FILE;
            for (slot, byte) in slots.iter().zip(entry.skip(VARIABLE.len())) {
                slot.store(byte, Relaxed);
            }
            break;
        }
    }
    IS_DONE.store(true, Release);
}

/// Sends one JSON object. The file is opened each time, because programs close descriptors that they do
/// not know.
///
/// # Safety
/// `data` must point to `len` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn fuzz_json_data(data: *const u8, len: usize) {
    find_service_file();
    // SAFETY: both paths are NUL-terminated.
    let open = |path: usize| unsafe { sys::call(sys::OPEN, [path, OPEN_FLAGS, 0]) };
    let file = open(SERVICE_FILE.as_ptr() as usize).or_else(|_| open(NODE_FILE.as_ptr() as usize));
    let result = file.and_then(|file| {
        let result = write_line(file, data as usize, len);
        // SAFETY: this call opened the descriptor.
        let _ = unsafe { sys::call(sys::CLOSE, [file, 0, 0]) };
        result
    });
    if let Err(errno) = result {
        host::report_loss(errno);
    }
}

/// Writes the text and a newline together, so that lines of different writers do not interleave.
fn write_line(file: usize, address: usize, len: usize) -> Result<(), usize> {
    let mut done = 0;
    while done <= len {
        let parts = [[address + done, len - done], [b"\n".as_ptr() as usize, 1]];
        // SAFETY: the pairs have the layout of `iovec`, and the kernel only reads from them.
        match unsafe { sys::call(sys::WRITEV, [file, parts.as_ptr() as usize, 2]) }? {
            0 => return Err(EIO),
            written => done += written,
        }
    }
    Ok(())
}

/// Does nothing, because messages are not buffered.
#[unsafe(no_mangle)]
extern "C" fn fuzz_flush() {}
