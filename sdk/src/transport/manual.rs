//! Transport selection for `no_std` programs, which cannot detect chaosrun safely and must call
//! `attach`.

use core::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::{Connection, Transport, port};

static ATTACHED: AtomicBool = AtomicBool::new(false);

/// Probes the SDK port, and uses it from now on if chaosrun responds. Messages are discarded until
/// this is called.
///
/// # Safety
/// The program must be privileged to write to port 0x150, and no device other than chaosrun's may
/// use that port.
pub unsafe fn attach() -> Connection {
    let there = port::is_there();
    ATTACHED.store(there, Relaxed);
    super::started().connection()
}

pub(super) fn get() -> &'static Transport {
    if ATTACHED.load(Relaxed) {
        &Transport::Port
    } else {
        &Transport::None
    }
}

/// Returns 0, because there are no processes without an operating system.
pub(super) fn pid() -> u32 {
    0
}
