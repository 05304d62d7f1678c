//! The control channel: the host's commands to init, as JSON lines on the virtio console.

use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Read};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use chaosrun_protocol::InitReport;
use chaosrun_protocol::control::{Action, Command, MAX_LINE, RESEED_LINE};

use crate::{file_damage, identity, report, sys};

const DEVICE: &str = "/dev/hvc0";
/// How long to wait for the driver to create the device.
const DEVICE_TIMEOUT_MS: u64 = 2_000;
/// The timeout for the host's initial commands and for each further piece of one. The driver
/// delivers a few bytes at a time, some kernel ticks apart.
const INITIAL_TIMEOUT_NS: u64 = 25_000_000;
/// The virtio device ID of a console.
const VIRTIO_CONSOLE: &str = "0x0003";

/// The virtio console, if the machine has one.
#[derive(Debug)]
pub struct ControlChannel {
    fd: Option<File>,
    lines: CommandParser,
}

impl ControlChannel {
    /// Opens the device. On a machine without one, the channel never yields a command.
    pub fn open() -> Self {
        let file = if has_virtio_console() {
            sys::wait_for(DEVICE_TIMEOUT_MS, || {
                Path::new(DEVICE).exists().then_some(())
            });
            report::attempt(format_args!("open {DEVICE}"), open_device())
        } else {
            None
        };
        Self {
            fd: file,
            lines: CommandParser::default(),
        }
    }

    /// The descriptor to poll for commands.
    pub fn fd(&self) -> Option<RawFd> {
        self.fd.as_ref().map(AsRawFd::as_raw_fd)
    }

    /// Waits briefly for the commands that the host sends when it learns that the node has booted.
    pub fn read_initial(&mut self) -> Vec<Command> {
        let mut commands = Vec::new();
        while let Some(file) = self.fd() {
            if sys::wait_readable(&[file], Some(INITIAL_TIMEOUT_NS)) != [true] {
                break;
            }
            commands.extend(self.read());
            // File damage comes first, and may be followed by more.
            if commands
                .last()
                .is_some_and(|last| !file_damage::is_requested(last))
                && self.lines.line.is_empty()
            {
                break;
            }
        }
        commands
    }

    /// Blocks until the host runs the built-in program `name`, and returns its arguments.
    pub fn wait_for(&mut self, name: &str) -> Vec<String> {
        while let Some(file) = self.fd() {
            sys::wait_readable(&[file], None);
            for command in self.read() {
                if let Action::Run { program, args, .. } = command.action
                    && program == name
                {
                    return args;
                }
            }
        }
        Vec::new()
    }

    /// Reads the pending commands without blocking. Malformed lines are reported to the host here.
    pub fn read(&mut self) -> Vec<Command> {
        let mut buffer = [0; 1024];
        let mut commands = Vec::new();
        while let Some(file) = &mut self.fd {
            match file.read(&mut buffer) {
                Ok(length) if length > 0 => {
                    commands.extend(
                        buffer[..length]
                            .iter()
                            .filter_map(|&byte| self.lines.push(byte)),
                    );
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // The host closed the channel. Stop polling it, or the loop would spin.
                Ok(_) | Err(_) => self.fd = None,
            }
        }
        if std::mem::take(&mut self.lines.reseed) {
            identity::reseed();
        }
        commands
            .into_iter()
            .filter_map(|line| match line {
                Ok(command) => Some(command),
                Err(reason) => {
                    report::send(InitReport::CommandFailed { id: 0, reason });
                    None
                }
            })
            .collect()
    }
}

/// Whether the machine has a virtio console, even if its driver has not bound yet.
fn has_virtio_console() -> bool {
    let Ok(devices) = fs::read_dir("/sys/bus/virtio/devices") else {
        return false;
    };
    devices.flatten().any(|device| {
        fs::read_to_string(device.path().join("device"))
            .is_ok_and(|number| number.trim() == VIRTIO_CONSOLE)
    })
}

fn open_device() -> std::io::Result<File> {
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .custom_flags(libc::O_NOCTTY | libc::O_NONBLOCK)
        .open(DEVICE)?;
    sys::make_raw(&file)?;
    Ok(file)
}

/// Assembles bytes into command lines of at most [`MAX_LINE`] bytes.
#[derive(Debug, Default)]
struct CommandParser {
    line: Vec<u8>,
    too_long: bool,
    /// Whether [`RESEED_LINE`] has arrived.
    reseed: bool,
}

impl CommandParser {
    /// Adds a byte. At the end of a line, returns the command or a parse error.
    fn push(&mut self, byte: u8) -> Option<Result<Command, String>> {
        if byte != b'\n' {
            self.too_long |= self.line.len() >= MAX_LINE;
            if !self.too_long {
                self.line.push(byte);
            }
            return None;
        }
        let line = std::mem::take(&mut self.line);
        if std::mem::take(&mut self.too_long) {
            return Some(Err(format!("a command is longer than {MAX_LINE} bytes")));
        }
        let line = String::from_utf8_lossy(&line);
        if line.trim().is_empty() {
            return None;
        }
        if line.trim() == RESEED_LINE.trim() {
            self.reseed = true;
            return None;
        }
        Some(Command::from_line(&line).map_err(|error| format!("invalid command: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chaosrun_protocol::control::Action;

    fn push_all(lines: &mut CommandParser, bytes: &[u8]) -> Vec<Result<Command, String>> {
        bytes.iter().filter_map(|&byte| lines.push(byte)).collect()
    }

    #[test]
    fn commands_come_in_pieces_and_several_at_once() {
        let mut lines = CommandParser::default();
        assert!(push_all(&mut lines, br#"{"id":1,"action":{"memo"#).is_empty());
        let second = "ry_release\":{\"of\":7}}}\r\n\n{\"id\":2,\"action\":{\"clock_follow\":{}}}\n";
        let commands = push_all(&mut lines, second.as_bytes());
        let expected = [Action::MemoryRelease { of: 7 }, Action::ClockFollow {}];
        let actions: Vec<_> = commands.into_iter().map(|c| c.unwrap().action).collect();
        assert_eq!(actions, expected);
    }

    #[test]
    fn the_reseed_line_is_noted_and_not_answered() {
        let mut lines = CommandParser::default();
        assert!(push_all(&mut lines, RESEED_LINE.as_bytes()).is_empty());
        assert!(lines.reseed);
    }

    #[test]
    fn garbage_is_answered_and_does_not_spoil_the_next_line() {
        let mut lines = CommandParser::default();
        let mut bytes = vec![b'x'; 3 * MAX_LINE];
        bytes.extend(b"\n\xff\xfe\n{}\n{\"id\":9,\"action\":{\"clock_follow\":{}}}\n");
        let commands = push_all(&mut lines, &bytes);
        assert_eq!(commands.len(), 4);
        assert!(commands[..3].iter().all(Result::is_err));
        assert_eq!(commands[3].as_ref().unwrap().id, 9);
        assert!(lines.line.capacity() <= 2 * MAX_LINE);
    }
}
