//! The transport that carries the SDK's messages and supplies its random numbers.

#[cfg(feature = "std")]
mod detect;
mod local;
#[cfg(not(feature = "std"))]
mod manual;
mod port;

use core::sync::atomic::{AtomicBool, Ordering::Relaxed};

use chaosrun_protocol::{Envelope, Message};

#[cfg(feature = "std")]
use detect::{get, pid};
#[cfg(not(feature = "std"))]
pub use manual::attach;
#[cfg(not(feature = "std"))]
use manual::{get, pid};

#[cfg(feature = "std")]
pub use port::is_open;

/// The environment that the SDK has detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Connection {
    /// The program runs in a chaosrun VM, and messages go to the host.
    Machine,
    /// The program runs outside chaosrun, and messages go to a file.
    File,
    /// The program runs outside chaosrun, and messages are discarded.
    None,
}

/// The destination of messages, selected once per process.
#[derive(Debug)]
pub(crate) enum Transport {
    Port,
    #[cfg(feature = "std")]
    File(std::fs::File),
    None,
}

impl Transport {
    pub(crate) fn connection(&self) -> Connection {
        match self {
            Self::Port => Connection::Machine,
            #[cfg(feature = "std")]
            Self::File(_) => Connection::File,
            Self::None => Connection::None,
        }
    }

    /// Sends a message. Errors are ignored, so that they cannot affect the program.
    pub(crate) fn send(&self, message: Message) {
        self.send_for(pid(), message);
    }

    /// Sends a message with `pid` as its sender.
    fn send_for(&self, pid: u32, message: Message) {
        match self {
            Self::Port => {
                let _ = port::send(&Envelope { pid, message }.encode());
            }
            #[cfg(feature = "std")]
            Self::File(file) => crate::lines::write(file, &message),
            Self::None => {}
        }
    }

    /// Returns the correct value of CLOCK_REALTIME under chaosrun; see
    /// [`chaosrun_protocol::port::Op::Date`].
    pub(crate) fn date(&self, at_tsc: bool) -> Option<i64> {
        matches!(self, Self::Port).then(|| port::date(at_tsc))?
    }

    /// Returns the offset that faults have applied to the real-time clock under chaosrun.
    pub(crate) fn date_moved(&self) -> Option<i64> {
        matches!(self, Self::Port).then(port::date_moved)?
    }

    /// Returns the node's configuration, if the VMM has one; see
    /// [`chaosrun_protocol::port::Op::Node`].
    #[cfg(feature = "std")]
    fn node(&self) -> Option<alloc::vec::Vec<u8>> {
        matches!(self, Self::Port).then(port::node)?
    }

    /// The next random number of a stream.
    pub(crate) fn random(&self, stream: &str) -> u64 {
        match self {
            Self::Port => port::random(stream).unwrap_or_else(local::random),
            _ => local::random(),
        }
    }
}

/// Returns the transport, and sends the assertion catalog on the first call. Another thread may
/// send a message before the catalog, which is harmless because each message is self-contained.
pub(crate) fn started() -> &'static Transport {
    static REPORTED: AtomicBool = AtomicBool::new(false);
    let transport = get();
    let reports = crate::ENABLED && !matches!(transport, Transport::None);
    if reports && !REPORTED.load(Relaxed) && !REPORTED.swap(true, Relaxed) {
        crate::catalog::report(transport);
    }
    transport
}

/// Returns the correct value of CLOCK_REALTIME in nanoseconds since 1970, either now or, with
/// `at_tsc`, at the last read of the TSC. Returns `None` outside chaosrun.
#[must_use]
pub fn date(at_tsc: bool) -> Option<i64> {
    started().date(at_tsc)
}

/// Returns the node's configuration as JSON, or `None` outside chaosrun or if the VMM has none.
#[cfg(feature = "std")]
#[must_use]
pub fn node() -> Option<alloc::vec::Vec<u8>> {
    started().node()
}

/// Returns the offset that faults have applied to the real-time clock in nanoseconds, or `None`
/// outside chaosrun.
#[must_use]
pub fn date_moved() -> Option<i64> {
    started().date_moved()
}

/// Sends a message.
#[cold]
pub fn send(message: Message) {
    started().send(message);
}

/// Sends a message on behalf of another process that does not use this SDK.
#[cfg(feature = "std")]
pub fn send_for(pid: u32, message: Message) {
    started().send_for(pid, message);
}

/// Has the machine write to one of its disks. Returns `None` outside chaosrun.
#[must_use]
pub fn write_to_disk(write: &chaosrun_protocol::store::DirectWrite<'_>) -> Option<()> {
    matches!(started(), Transport::Port).then(|| port::send(&write.encode()))?
}
