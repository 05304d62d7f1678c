//! Assertions of C programs. The macros in `chaosrun.h` define a static struct for each assertion
//! site.

use std::ffi::c_char;
use std::sync::Mutex;

use chaosrun_protocol::{Assertion, Kind, Message, Site};
use chaosrun_sdk::__private::{Counts, send};
use chaosrun_sdk::Connection;

use crate::{json, text};

/// An assertion site, `struct chaosrun_site`.
#[derive(Debug)]
#[repr(C)]
pub struct CSite {
    message: *const c_char,
    file: *const c_char,
    function: *const c_char,
    line: u32,
    kind: u32,
    counts: Counts,
}

impl CSite {
    fn kind(&self) -> Kind {
        match self.kind {
            0 => Kind::Always,
            1 => Kind::AlwaysOrUnreachable,
            2 => Kind::Sometimes,
            3 => Kind::Reachable,
            _ => Kind::Unreachable,
        }
    }

    /// Converts the site to its protocol form.
    ///
    /// # Safety
    /// The site's strings must be NUL-terminated.
    unsafe fn describe(&self) -> Site {
        // SAFETY: guaranteed by the caller.
        let (message, file, module) =
            unsafe { (text(self.message), text(self.file), text(self.function)) };
        Site {
            kind: self.kind(),
            message,
            file,
            module,
            line: self.line,
            column: 1,
        }
    }
}

/// The number of sites per catalog message. With strings of ordinary length, they fit into one
/// call.
const SITES_PER_MESSAGE: usize = 32;

/// Sends the assertion catalog of one executable or shared library. Every source file that includes
/// the header calls this with the same range, which is sent only once.
///
/// # Safety
/// `begin` and `end` must delimit an array of pointers to sites that live as long as the program.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn chaosrun_register_sites(
    begin: *const *const CSite,
    end: *const *const CSite,
) {
    static REGISTERED: Mutex<Vec<usize>> = Mutex::new(Vec::new());
    if begin.is_null() || end <= begin || chaosrun_sdk::init() == Connection::None {
        return;
    }
    // Ignore poisoning: a panic cannot leave the list inconsistent.
    let mut registered = REGISTERED.lock().unwrap_or_else(|error| error.into_inner());
    if registered.contains(&begin.addr()) {
        return;
    }
    registered.push(begin.addr());
    let count = (end.addr() - begin.addr()) / size_of::<*const CSite>();
    // SAFETY: guaranteed by the caller.
    let sites = unsafe { std::slice::from_raw_parts(begin, count) };
    for sites in sites.chunks(SITES_PER_MESSAGE) {
        // SAFETY: guaranteed by the caller.
        let sites = sites.iter().map(|site| unsafe { (**site).describe() });
        send(Message::Catalog {
            sites: sites.collect(),
        });
    }
}

/// Records one evaluation of an assertion.
///
/// # Safety
/// `site` must point to a static whose strings are NUL-terminated. `details` must be null or
/// NUL-terminated.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn chaosrun_assert(
    site: *const CSite,
    condition: bool,
    details: *const c_char,
) {
    // SAFETY: guaranteed by the caller.
    let site = unsafe { &*site };
    if site.counts.is_news(site.kind(), condition) {
        // SAFETY: guaranteed by the caller.
        let (site, details) = unsafe { (site.describe(), json(details)) };
        send(Message::Assert(Assertion {
            site,
            condition,
            details: details.to_string(),
        }));
    }
}
