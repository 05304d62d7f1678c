//! Completes file operations with what only a guest's kernel knows, by calls in a copy of the node.

use std::io;
use std::path::Path;

use chaosrun_protocol::store::OUTPUT_PIPE_MODE;
use syscalls::Sysno;

use super::file_calls::{FileCall, source_of};
use super::guest_calls::{GuestCaller, GuestFile};
use super::node_files::NodeFileSystem;
use super::{DebugError, DebugSession};
use crate::debug::crash::{FileAction, FileAttribute, FileOperation, OperationForm};

/// What a file from `O_TMPFILE` is called.
const UNNAMED: &str = "(unnamed)";

/// The position in a command's output, if that is kept for its check. In the driver's pipe, it is 0.
fn kept_output_position(caller: &mut GuestCaller<'_>, file: u64) -> Option<u64> {
    let stamp = caller.stamp(GuestFile::Open(file));
    let is_kept = stamp.is_ok_and(|it| it.mode == libc::S_IFIFO | OUTPUT_PIPE_MODE);
    // Machine model 3 has a disk in place of the pipe.
    let position = caller.call(Sysno::lseek, &[file, 0, libc::SEEK_CUR as u64]);
    position.ok().or(is_kept.then_some(0))
}

/// The kernel calls a file from `O_TMPFILE` by its inode's number, as in `/data/#12`.
fn directory_of_unnamed(path: &str) -> Option<&str> {
    let (directory, number) = path.rsplit_once("/#")?;
    number.parse::<u64>().ok().map(|_| directory)
}

/// The handle of the file that a rename or link starts from. A descriptor's path becomes [`UNNAMED`].
fn identify_source(
    caller: &mut GuestCaller<'_>,
    from: &mut String,
    (directory, name): (u64, u64),
) -> io::Result<Vec<u8>> {
    let given = caller.path_at(name)?;
    let digits = given.strip_prefix("/proc/self/fd/");
    let descriptor = digits.and_then(|it| it.parse().ok());
    let Some(file) = descriptor.or(given.is_empty().then_some(directory)) else {
        return caller.file_handle(GuestFile::Named {
            directory,
            name,
            follows: false,
        });
    };
    UNNAMED.clone_into(from);
    caller.file_handle(GuestFile::Open(file))
}

impl FileCall {
    /// The file as the call itself names it, which also works after a `chroot`.
    fn file(&self) -> GuestFile {
        use Sysno::*;
        let [first, second, third, ..] = self.arguments;
        let named = |directory, name, follows| GuestFile::Named {
            directory,
            name,
            follows,
        };
        let here = libc::AT_FDCWD as u64;
        match self.number {
            copy_file_range | splice => GuestFile::Open(third),
            open | creat | truncate | chmod | chown | utime | utimes | setxattr | removexattr => {
                named(here, first, true)
            }
            unlink | rmdir | mkdir | mknod | lchown | lsetxattr | lremovexattr => {
                named(here, first, false)
            }
            symlink => named(here, second, false),
            symlinkat => named(second, third, false),
            utimensat | futimesat if second == 0 => GuestFile::Open(first),
            openat | openat2 | fchmodat | fchmodat2 | fchownat | utimensat | futimesat => {
                named(first, second, true)
            }
            unlinkat | mkdirat | mknodat => named(first, second, false),
            _ => GuestFile::Open(first),
        }
    }

    /// Tells a file from `O_TMPFILE` from its directory, whose path opened it.
    fn mark_unnamed(&mut self, caller: &mut GuestCaller<'_>, file: u64) {
        let flags = caller.call(Sysno::fcntl, &[file, libc::F_GETFL as u64]);
        if flags.is_ok_and(|flags| flags as i32 & libc::O_TMPFILE == libc::O_TMPFILE) {
            let path = &self.operation.path;
            self.operation.path =
                format!("{}/{UNNAMED}", directory_of_unnamed(path).unwrap_or(path));
        }
    }

    fn write_offset(&self, caller: &mut GuestCaller<'_>, file: u64, size: u64) -> io::Result<u64> {
        if caller.call(Sysno::fcntl, &[file, libc::F_GETFL as u64])? & libc::O_APPEND as u64 != 0 {
            return Ok(size);
        }
        match self.number {
            Sysno::pwrite64 | Sysno::pwritev | Sysno::pwritev2 if self.arguments[3] != u64::MAX => {
                Ok(self.arguments[3])
            }
            _ => caller.call(Sysno::lseek, &[file, 0, libc::SEEK_CUR as u64]),
        }
    }

    /// Asks the kernel which file and offset the call will use. Returns whether it can change anything.
    fn identify(&mut self, caller: &mut GuestCaller<'_>) -> io::Result<bool> {
        let file = self.file();
        let number = self.number;
        let arguments = self.arguments;
        match &mut self.operation.action {
            FileAction::Tell(_) => {
                self.operation.old_size = kept_output_position(caller, arguments[0]);
                return Ok(true);
            }
            FileAction::Rename { from, .. } => {
                self.operation.handle = Some(identify_source(
                    caller,
                    from,
                    source_of(number, &arguments),
                )?);
                return Ok(true);
            }
            FileAction::Sync(call) if !["fsync", "fdatasync"].contains(call) => return Ok(true),
            _ => {}
        }
        let size = caller.stamp(file).ok().map(|it| it.size);
        self.operation.old_size = size;
        if let GuestFile::Open(descriptor) = file {
            self.mark_unnamed(caller, descriptor);
            if self.operation.form == OperationForm::Plain
                && let Ok(start) = self.write_offset(caller, descriptor, size.unwrap_or(0))
                && let FileAction::Write { offset, .. } = &mut self.operation.action
            {
                *offset = Some(start);
            }
        }
        match &mut self.operation.action {
            FileAction::Truncate(length) if number == Sysno::fallocate => {
                *length = size.unwrap_or(0).max(*length)
            }
            FileAction::Metadata(
                attribute @ (FileAttribute::Mode | FileAttribute::Owner),
                value,
            ) => {
                caller.call(number, &arguments)?;
                *value = caller.stamp(file)?.attribute(*attribute);
            }
            FileAction::Create => {
                caller.call(number, &arguments)?;
                match (size, caller.stamp(file)?.size) {
                    (Some(1..), 0) => self.operation.action = FileAction::Truncate(0),
                    (Some(_), _) => return Ok(false),
                    (None, _) => {}
                }
            }
            _ => {}
        }
        self.operation.handle = Some(caller.file_handle(file)?);
        Ok(true)
    }
}

/// A change through a mapping has no descriptor, so its file is found by its path.
fn identify_store(caller: &mut GuestCaller<'_>, operation: &mut FileOperation) -> io::Result<bool> {
    let size = caller.status(Path::new(&operation.path), true)?.1;
    if let FileAction::Write {
        offset: Some(offset),
        data,
        ..
    } = &mut operation.action
    {
        data.truncate(size.saturating_sub(*offset) as usize);
    }
    operation.handle = Some(caller.handle_at(operation.path.as_bytes())?);
    Ok(true)
}

impl DebugSession<'_> {
    /// Completes a call with what only the kernel knows. Returns `false` if it merely opens a file.
    pub(super) fn identify_call(
        &mut self,
        node: usize,
        call: &mut FileCall,
    ) -> Result<bool, DebugError> {
        use FileAction::{Idle, Open, Read, Tell};
        if matches!(call.operation.action, Tell(None) | Idle | Read | Open) {
            return Ok(true);
        }
        self.timeline.go_to(call.entry.at_ns)?;
        Ok(self.timeline.with_scratch_world(|world| {
            let uses_mapping =
                call.operation.form == OperationForm::Mapped || call.number == Sysno::madvise;
            let is_change = match uses_mapping {
                true => GuestCaller::spawn(world, node)
                    .and_then(|mut caller| identify_store(&mut caller, &mut call.operation)),
                false => GuestCaller::attach(world, node, Some(call.entry.thread))
                    .with_buffer()
                    .and_then(|mut caller| call.identify(&mut caller)),
            };
            Ok(is_change.unwrap_or(true))
        })?)
    }
}
