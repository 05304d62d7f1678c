//! The standard output of the command `run`: an ordinary pipe, whose contents are durable before the writer
//! takes another step.
//!
//! A real-time thread copies the pipe's contents to the driver's disk, and never sleeps while it does. So a
//! crash at the program's next call cannot lose what it has just promised. With several CPUs, a real-time
//! thread on each also spins until the pipe is empty.

use std::io::{self, PipeReader, PipeWriter, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::sync::{Arc, mpsc};

use chaosrun_protocol::store::OUTPUT_PIPE_MODE;

use super::abort;
use super::driver_disk::DriverDisk;
use crate::sys;

const GUARD_PRIORITY: i32 = 1;
const COPIER_PRIORITY: i32 = 2;
/// This much fits into one message to the machine.
const CHUNK_BYTES: usize = 32 << 10;

/// Returns the writing end of a pipe that is copied to `disk`. Its threads end when all writers have.
pub fn open(disk: &DriverDisk) -> io::Result<PipeWriter> {
    let (reader, writer) = io::pipe()?;

    let path = format!("/proc/self/fd/{}", writer.as_raw_fd());
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(OUTPUT_PIPE_MODE))?;
    let reader = Arc::new(reader);
    let cpus = sys::allowed_cpus()?;
    for &cpu in cpus.iter().filter(|_| cpus.len() > 1) {
        let reader = Arc::clone(&reader);
        spawn_real_time(
            GUARD_PRIORITY,
            Some(cpu),
            move || while has_data(&reader) {},
        )?;
    }
    let mut output = disk.output();
    spawn_real_time(COPIER_PRIORITY, None, move || {
        if let Err(error) = copy(&reader, |bytes| output.append(bytes)) {
            abort(&format!("cannot keep the output of `run`: {error}"));
        }
    })?;
    Ok(writer)
}

/// Starts a thread, and waits until it has its priority and CPU.
fn spawn_real_time(
    priority: i32,
    cpu: Option<usize>,
    work: impl FnOnce() + Send + 'static,
) -> io::Result<()> {
    let (sender, receiver) = mpsc::channel();
    std::thread::Builder::new().spawn(move || {
        let result = cpu
            .map_or(Ok(()), sys::pin_to_cpu)
            .and_then(|()| sys::set_real_time(priority));
        let is_ready = result.is_ok();
        _ = sender.send(result);
        if is_ready {
            work();
        }
    })?;
    receiver.recv().map_err(io::Error::other)?
}

/// Waits until the pipe has data. Returns `false` once it is empty and has no writer.
fn has_data(pipe: &PipeReader) -> bool {
    let mut entry = libc::pollfd {
        fd: pipe.as_raw_fd(),
        events: libc::POLLIN,
        revents: 0,
    };
    // SAFETY: the pointer describes one entry, which outlives the call.
    let is_interrupted = unsafe { libc::poll(&raw mut entry, 1, -1) } < 0;
    is_interrupted || entry.revents & libc::POLLIN != 0
}

/// Passes the pipe's contents to `keep`, and leaves them in the pipe until that has returned.
fn copy(mut pipe: &PipeReader, mut keep: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
    let (mut copy_reader, copy_writer) = io::pipe()?;
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        // SAFETY: tee takes only integers.
        let count = unsafe { libc::tee(pipe.as_raw_fd(), copy_writer.as_raw_fd(), CHUNK_BYTES, 0) };
        let chunk = match sys::check(count as libc::c_int) {
            Ok(0) => return Ok(()),
            Ok(count) => &mut buffer[..count as usize],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        copy_reader.read_exact(chunk)?;
        keep(chunk)?;
        pipe.read_exact(chunk)?;
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn data_stays_in_the_pipe_until_it_is_kept() {
        let (reader, mut writer) = io::pipe().unwrap();
        writer.write_all(b"saved\n").unwrap();
        drop(writer);
        let mut kept = Vec::new();
        let keep = |bytes: &[u8]| {
            assert!(has_data(&reader));
            kept.write_all(bytes)
        };
        copy(&reader, keep).unwrap();
        assert_eq!((&kept[..], has_data(&reader)), (&b"saved\n"[..], false));
    }
}
