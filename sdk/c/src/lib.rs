//! The C API of the SDK, built as a static library. `sdk/include/chaosrun.h` declares and documents
//! it.
//!
//! Invalid UTF-8 in strings is replaced with U+FFFD, and details that are not valid JSON become a
//! JSON string.

mod sites;

use std::ffi::{CStr, c_char, c_int, c_void};

use chaosrun_protocol::{Message, OpKind, Operation};
use chaosrun_sdk::__private::{Point, send};
use chaosrun_sdk::{Connection, lifecycle, publish, random};
use serde_json::Value;
use serde_json::value::RawValue;

pub use sites::{CSite, chaosrun_assert, chaosrun_register_sites};

/// Copies a C string. A null pointer yields the empty string.
///
/// # Safety
/// The pointer must be null or point to a NUL-terminated string.
unsafe fn text(pointer: *const c_char) -> String {
    if pointer.is_null() {
        return String::new();
    }
    // SAFETY: guaranteed by the caller.
    unsafe { CStr::from_ptr(pointer) }
        .to_string_lossy()
        .into_owned()
}

/// Parses a C string as JSON. A null pointer yields `null`, and invalid JSON yields a JSON string.
///
/// # Safety
/// See [`text`].
unsafe fn json(pointer: *const c_char) -> Value {
    if pointer.is_null() {
        return Value::Null;
    }
    // SAFETY: guaranteed by the caller.
    let text = unsafe { text(pointer) };
    serde_json::from_str(&text).unwrap_or(Value::String(text))
}

/// Like [`json`], but returns JSON text, so that large numbers keep all their digits.
///
/// # Safety
/// See [`text`].
unsafe fn exact_json(pointer: *const c_char) -> String {
    // SAFETY: guaranteed by the caller.
    let text = unsafe { text(pointer) };
    match serde_json::from_str::<&RawValue>(&text) {
        Ok(_) => text,
        // SAFETY: guaranteed by the caller.
        Err(_) => unsafe { json(pointer) }.to_string(),
    }
}

/// Initializes the SDK. Returns 2 in a chaosrun VM, 1 if messages go to a file, and 0 otherwise.
#[unsafe(no_mangle)]
pub extern "C" fn chaosrun_init() -> c_int {
    match chaosrun_sdk::init() {
        Connection::Machine => 2,
        Connection::File => 1,
        _ => 0,
    }
}

/// Signals that the program is ready to be tested.
///
/// # Safety
/// `details` must be null or a NUL-terminated string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn chaosrun_setup_complete(details: *const c_char) {
    // SAFETY: guaranteed by the caller.
    lifecycle::setup_complete(&unsafe { json(details) });
}

/// Sends a named event.
///
/// # Safety
/// Each pointer must be null or a NUL-terminated string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn chaosrun_send_event(name: *const c_char, details: *const c_char) {
    // SAFETY: guaranteed by the caller.
    let (name, details) = unsafe { (text(name), json(details)) };
    lifecycle::send_event(&name, &details);
}

/// Returns a random 64-bit number.
#[unsafe(no_mangle)]
pub extern "C" fn chaosrun_random_u64() -> u64 {
    random::u64()
}

/// Returns a random number below `end`, or 0 if `end` is 0.
#[unsafe(no_mangle)]
pub extern "C" fn chaosrun_random_below(end: u64) -> u64 {
    random::below(end)
}

/// Returns the next random number of a named stream.
///
/// # Safety
/// `stream` must be null or a NUL-terminated string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn chaosrun_random_named(stream: *const c_char) -> u64 {
    // SAFETY: guaranteed by the caller.
    random::ChaosRng::named(&unsafe { text(stream) }).next()
}

/// Fills a buffer with random bytes.
///
/// # Safety
/// `buffer` must be null or valid for writes of `length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn chaosrun_random_fill(buffer: *mut c_void, length: usize) {
    if !buffer.is_null() {
        // SAFETY: guaranteed by the caller.
        random::fill(unsafe { std::slice::from_raw_parts_mut(buffer.cast(), length) });
    }
}

/// Publishes a signed integer.
///
/// # Safety
/// `key` must be null or a NUL-terminated string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn chaosrun_publish_int(key: *const c_char, value: i64) {
    // SAFETY: guaranteed by the caller.
    publish(&unsafe { text(key) }, value);
}

/// Publishes an unsigned integer.
///
/// # Safety
/// `key` must be null or a NUL-terminated string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn chaosrun_publish_uint(key: *const c_char, value: u64) {
    // SAFETY: guaranteed by the caller.
    publish(&unsafe { text(key) }, value);
}

/// Publishes a string.
///
/// # Safety
/// Each pointer must be null or a NUL-terminated string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn chaosrun_publish_text(key: *const c_char, value: *const c_char) {
    // SAFETY: guaranteed by the caller.
    let (key, value) = unsafe { (text(key), text(value)) };
    publish(&key, value);
}

/// Records the invocation or completion of an operation. An unknown `op` is treated as
/// `CHAOSRUN_INFO`.
///
/// # Safety
/// Each pointer must be null or a NUL-terminated string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn chaosrun_history(
    history: *const c_char,
    process: u64,
    op: c_int,
    f: *const c_char,
    key: *const c_char,
    value: *const c_char,
) {
    // SAFETY: guaranteed by the caller.
    let (history, f, value) = unsafe { (text(history), text(f), exact_json(value)) };
    // SAFETY: guaranteed by the caller.
    let key = (!key.is_null()).then(|| unsafe { text(key) });
    send(Message::History(Operation {
        history,
        process,
        op: match op {
            0 => OpKind::Invoke,
            1 => OpKind::Ok,
            2 => OpKind::Fail,
            _ => OpKind::Info,
        },
        f,
        key,
        value,
    }));
}

/// A fault point of a C program, `struct chaosrun_point`.
#[derive(Debug)]
#[repr(C)]
pub struct CPoint {
    name: *const c_char,
    state: std::sync::atomic::AtomicU32,
    taken: std::sync::atomic::AtomicU32,
}

/// Returns whether a fault point is taken this time.
///
/// # Safety
/// `point` must point to a static whose name is NUL-terminated.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn chaosrun_point_taken(
    point: *const CPoint,
    numerator: u64,
    denominator: u64,
) -> bool {
    // SAFETY: guaranteed by the caller.
    let (point, name) = unsafe { (&*point, text((*point).name)) };
    Point::decide(&name, &point.state, &point.taken, numerator, denominator)
}
