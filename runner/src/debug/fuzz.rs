//! Entry points for the `chaosrun-fuzz` package.

use std::cell::RefCell;
use std::io::{self, Cursor, Read, Write};
use std::rc::Rc;

use super::session::{DebugSession, GdbStream};
use crate::crash_test::words;

/// The peer hangs up after it has received this much.
const MAX_REPLY_BYTES: usize = 64 << 10;

/// A gdb that sends a fixed script.
struct ScriptedGdb {
    script: Cursor<Vec<u8>>,
    replies: Rc<RefCell<Vec<u8>>>,
    nonblocking: bool,
}

impl Read for ScriptedGdb {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        // gdb is silent while the guest runs, so nothing may be read ahead.
        match self.nonblocking {
            true => Err(io::ErrorKind::WouldBlock.into()),
            false => {
                let rest = &self.script.get_ref()[self.script.position() as usize..];
                let end = rest.iter().position(|byte| *byte == b'#');
                let packet = end.map_or(rest.len(), |end| end + "#00".len());
                (&mut self.script).take(packet as u64).read(into)
            }
        }
    }
}

impl Write for ScriptedGdb {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut replies = self.replies.borrow_mut();
        match replies.len() < MAX_REPLY_BYTES {
            true => replies.write(bytes),
            false => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl GdbStream for ScriptedGdb {
    fn set_nonblocking(&mut self, nonblocking: bool) -> io::Result<()> {
        self.nonblocking = nonblocking;
        Ok(())
    }
}

/// Serves a gdb that sends `script`, and returns what it received.
pub fn serve_script(session: &mut DebugSession<'_>, node: &str, script: Vec<u8>) -> Vec<u8> {
    let replies = Rc::default();
    let gdb = ScriptedGdb {
        script: Cursor::new(script),
        replies: Rc::clone(&replies),
        nonblocking: false,
    };
    // The end of the script breaks the connection.
    let _ = session.serve_gdb_on(node, true, Some(0), Box::new(gdb));
    replies.take()
}

/// Splits a command as a crash test does, and panics if that loses any text.
pub fn split_command(command: &str) {
    let mut joined = String::new();
    for word in words::split(command, |text| text.len().is_multiple_of(2)) {
        joined += word.gap;
        words::quoted("/a b", &joined);
        joined += word.text;
    }
    assert_eq!(joined, command);
}
