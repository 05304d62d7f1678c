//! The exporter: a child process outside the sandbox, which writes files at paths that were fixed before.
//!
//! Replacing a file atomically needs write access to its whole directory, which is usually the user's
//! project. So the confined process sends the exporter the number of a file and its bytes instead.

use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::{Mutex, MutexGuard, PoisonError};

struct ExporterProcess {
    child: Child,
    socket: UnixStream,
    files: Vec<PathBuf>,
}

fn running() -> MutexGuard<'static, Option<ExporterProcess>> {
    static RUNNING: Mutex<Option<ExporterProcess>> = Mutex::new(None);
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Starts `command`, which must call [`serve`] and number its files as `files` does.
///
/// # Errors
/// The process cannot be started.
pub fn start(mut command: Command, files: Vec<PathBuf>) -> io::Result<()> {
    let (socket, theirs) = UnixStream::pair()?;
    // In its own process group, it survives Ctrl-C from its first instruction.
    let child = command
        .stdin(OwnedFd::from(theirs))
        .process_group(0)
        .spawn()?;
    *running() = Some(ExporterProcess {
        child,
        socket,
        files,
    });
    Ok(())
}

/// Has the exporter write a file. Returns `None` if `path` is not one of its files.
#[must_use]
pub fn write(path: &Path, bytes: &[u8]) -> Option<io::Result<()>> {
    let mut running = running();
    let ExporterProcess { socket, files, .. } = running.as_mut()?;
    let number = files.iter().position(|file| file == path)?;
    Some(
        match send(socket, number, bytes).and_then(|()| receive(socket)) {
            Ok((_, error)) if error.is_empty() => Ok(()),
            Ok((_, error)) => Err(io::Error::other(String::from_utf8_lossy(&error))),
            Err(_) => Err(io::Error::other(
                "the process that writes files outside the sandbox has ended",
            )),
        },
    )
}

/// Ends the exporter, if there is one, and waits for it.
pub fn stop() {
    if let Some(ExporterProcess {
        mut child, socket, ..
    }) = running().take()
    {
        drop(socket);
        // Every write has already been answered.
        let _ = child.wait();
    }
}

/// Passes each request's file number and bytes to `write`, until the confined process ends. Both are
/// untrusted.
pub fn serve(write: impl Fn(usize, &[u8]) -> io::Result<()>) {
    // Job managers signal all processes of a job, and an interrupted run still has reports to write.
    for signal in [libc::SIGINT, libc::SIGTERM, libc::SIGHUP, libc::SIGTTOU] {
        // SAFETY: `SIG_IGN` installs no handler.
        unsafe { libc::signal(signal, libc::SIG_IGN) };
    }
    let Ok(mut socket) = io::stdin()
        .as_fd()
        .try_clone_to_owned()
        .map(UnixStream::from)
    else {
        return;
    };
    while let Ok((number, bytes)) = receive(&mut socket) {
        let error = write(number, &bytes).err().map(|error| error.to_string());
        // If the peer is gone, the next read says so.
        let _ = send(&mut socket, number, error.unwrap_or_default().as_bytes());
    }
}

fn send(out: &mut impl Write, number: usize, bytes: &[u8]) -> io::Result<()> {
    out.write_all([number, bytes.len()].map(usize::to_le_bytes).as_flattened())?;
    out.write_all(bytes)
}

fn receive(input: &mut impl Read) -> io::Result<(usize, Vec<u8>)> {
    let (mut header, mut bytes) = ([[0; size_of::<usize>()]; 2], Vec::new());
    input.read_exact(header.as_flattened_mut())?;
    let [number, length] = header.map(usize::from_le_bytes);
    match input.take(length as u64).read_to_end(&mut bytes)? == length {
        true => Ok((number, bytes)),
        false => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_is_cut_short_is_not_delivered() {
        let mut request = Vec::new();
        send(&mut request, 3, b"report").unwrap();
        assert_eq!(receive(&mut &request[..]).unwrap(), (3, b"report".to_vec()));
        assert!((0..request.len()).all(|end| receive(&mut &request[..end]).is_err()));
        assert!(receive(&mut &[0xff; 32][..]).is_err());
    }
}
