//! Init's reports to the host over the SDK. Errors also go to the console, in case the SDK is
//! unavailable.

use std::fmt::Display;
use std::fs;

use chaosrun_protocol::port::{MARKER, PORT, PORT_COUNT};
use chaosrun_protocol::{InitReport, Message};
use chaosrun_sdk::Connection;

use crate::sys;

/// Opens the SDK's I/O ports for init and its descendants, unless the CPU already lets every
/// program use them. Creates the marker file by which programs detect the SDK, and removes it if no
/// machine answers.
pub fn open() {
    // Avoid `ioperm` if possible, because an I/O bitmap slows down context switches.
    if !chaosrun_sdk::__private::is_open()
        && let Err(error) = sys::open_ports(PORT.into(), PORT_COUNT.into())
    {
        eprintln!(
            "init: the kernel does not let programs use I/O ports (CONFIG_X86_IOPL_IOPERM), \
             so this node cannot get its configuration and has no disks, networks or SDK: \
             {error}"
        );
        return;
    }
    let directory = MARKER
        .rsplit_once('/')
        .map_or("/", |(directory, _)| directory);
    attempt(
        "create the SDK's marker file",
        fs::create_dir_all(directory),
    );
    attempt("create the SDK's marker file", fs::write(MARKER, ""));
    if chaosrun_sdk::init() == Connection::Machine {
        stage("mounts");
    } else {
        attempt("remove the SDK's marker file", fs::remove_file(MARKER));
    }
}

/// Sends a report to the host.
pub fn send(report: InitReport) {
    chaosrun_sdk::__private::send(Message::Init(report));
}

/// Sends a message to the host on behalf of the process `pid`.
pub fn send_for(pid: libc::pid_t, message: Message) {
    chaosrun_sdk::__private::send_for(pid.unsigned_abs(), message);
}

/// Reports that a boot stage is complete.
pub fn stage(name: &str) {
    send(InitReport::Stage { name: name.into() });
}

/// Reports a non-fatal error on the console and to the host.
pub fn error(text: String) {
    eprintln!("init: {text}");
    send(InitReport::Trouble { text });
}

/// Reports a failed step as "can't WHAT: ERROR", and returns the value of a successful one.
pub fn attempt<T>(what: impl Display, result: std::io::Result<T>) -> Option<T> {
    match result {
        Ok(value) => Some(value),
        Err(cause) => {
            error(format!("can't {what}: {cause}"));
            None
        }
    }
}
