//! Automatic selection of the transport: the SDK port under chaosrun, otherwise a file or nothing.

use std::ffi::OsString;
use std::fs::OpenOptions;
use std::path::Path;
use std::sync::OnceLock;

use chaosrun_protocol::port::MARKER;

use super::{Transport, port};

/// The environment variable that names the file for JSON lines outside chaosrun.
const LOCAL_OUTPUT: &str = "CHAOSRUN_SDK_LOCAL_OUTPUT";

/// Returns the transport, which is detected on the first call.
pub(super) fn get() -> &'static Transport {
    static TRANSPORT: OnceLock<Transport> = OnceLock::new();
    TRANSPORT.get_or_init(|| {
        // The OUT instruction would kill the program unless the emulated CPU or init has granted
        // access to the port.
        if (port::is_open() || Path::new(MARKER).exists()) && port::is_there() {
            return Transport::Port;
        }
        std::env::var_os(LOCAL_OUTPUT).map_or(Transport::None, open)
    })
}

/// Opens the output file. On failure it warns and discards messages, because test output must not
/// break the program.
fn open(path: OsString) -> Transport {
    let file = OpenOptions::new().create(true).append(true).open(&path);
    match file {
        Ok(file) => {
            crate::lines::write_header(&file);
            Transport::File(file)
        }
        Err(error) => {
            eprintln!("chaosrun-sdk: can't write to {}: {error}", path.display());
            Transport::None
        }
    }
}

/// Returns the ID of this process.
pub(super) fn pid() -> u32 {
    std::process::id()
}
