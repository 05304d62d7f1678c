//! The subset of the Redis protocol that the client needs: commands as arrays of bulk strings, and
//! scalar replies (RESP 2, "Redis serialization protocol specification").

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// The connect, read and write timeout. It only has to cover network and disk delays, because Redis
/// replies immediately with an error while it loads its data file.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum length of a reply, in bytes.
const REPLY_MAX: u64 = 4096;

/// A reply from the server.
#[derive(Debug, PartialEq, Eq)]
pub enum RespReply {
    /// A simple string such as `OK`, or an integer.
    Status(String),
    /// An error message, which starts with the error's kind.
    Error(String),
    /// A bulk string.
    Text(String),
    /// The null bulk string: the key does not exist.
    Nil,
}

/// The reason why a command got no reply.
#[derive(Debug, PartialEq, Eq)]
pub enum CallError {
    /// The command was not sent completely, so the server cannot execute it.
    NotSent,
    /// The server may have received the command.
    NoReply,
}

/// A connection to the server.
#[derive(Debug)]
pub struct RespConnection {
    stream: BufReader<TcpStream>,
}

impl RespConnection {
    /// Connects to the server.
    ///
    /// # Errors
    /// If the connection is refused or times out.
    pub fn open(server: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&server, TIMEOUT)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Ok(Self {
            stream: BufReader::new(stream),
        })
    }

    /// Sends a command and reads the reply. The connection is unusable after an error.
    ///
    /// # Errors
    /// If the connection breaks, or the reply is late or malformed.
    pub fn call(&mut self, command: &[&str]) -> Result<RespReply, CallError> {
        let command = encoded(command);
        match self.stream.get_mut().write(&command) {
            Ok(length) if length == command.len() => {}
            // Redis discards a partial command when the connection closes.
            _ => return Err(CallError::NotSent),
        }
        read_reply(&mut self.stream).map_err(|_| CallError::NoReply)
    }
}

fn encoded(command: &[&str]) -> Vec<u8> {
    let mut text = format!("*{}\r\n", command.len());
    for part in command {
        text += &format!("${}\r\n{part}\r\n", part.len());
    }
    text.into_bytes()
}

fn read_reply(stream: &mut impl BufRead) -> io::Result<RespReply> {
    let line = line(stream)?;
    let bad = || io::Error::from(io::ErrorKind::InvalidData);
    let rest = line.get(1..).ok_or_else(bad)?.to_owned();
    match line.as_bytes()[0] {
        b'+' | b':' => Ok(RespReply::Status(rest)),
        b'-' => Ok(RespReply::Error(rest)),
        b'$' if rest == "-1" => Ok(RespReply::Nil),
        b'$' => {
            let length: u64 = rest.parse().map_err(|_| bad())?;
            if length > REPLY_MAX {
                return Err(bad());
            }
            let mut text = Vec::new();
            stream.take(length + 2).read_to_end(&mut text)?;
            let text = text.strip_suffix(b"\r\n").ok_or_else(bad)?.to_vec();
            if text.len() as u64 != length {
                return Err(bad());
            }
            Ok(RespReply::Text(String::from_utf8(text).map_err(|_| bad())?))
        }
        _ => Err(bad()),
    }
}

/// Reads a line and strips its CRLF.
fn line(stream: &mut impl BufRead) -> io::Result<String> {
    let mut line = String::new();
    stream.take(REPLY_MAX).read_line(&mut line)?;
    let line = line.strip_suffix("\r\n").filter(|line| !line.is_empty());
    line.map(ToOwned::to_owned)
        .ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(text: &str) -> Option<RespReply> {
        read_reply(&mut text.as_bytes()).ok()
    }

    #[test]
    fn commands_are_arrays_of_texts() {
        assert_eq!(encoded(&["GET", "k1"]), b"*2\r\n$3\r\nGET\r\n$2\r\nk1\r\n");
    }

    #[test]
    fn replies_are_understood() {
        assert_eq!(reply("+OK\r\n"), Some(RespReply::Status("OK".into())));
        assert_eq!(
            reply("-LOADING x\r\n"),
            Some(RespReply::Error("LOADING x".into()))
        );
        assert_eq!(reply("$2\r\n12\r\n"), Some(RespReply::Text("12".into())));
        assert_eq!(reply("$0\r\n\r\n"), Some(RespReply::Text(String::new())));
        assert_eq!(reply("$-1\r\n"), Some(RespReply::Nil));
    }

    #[test]
    fn truncated_or_malformed_replies_are_rejected() {
        let good = "$2\r\n12\r\n";
        for length in 0..good.len() {
            assert_eq!(reply(&good[..length]), None, "{length}");
        }
        for bad in [
            "\r\n",
            "?\r\n",
            "$x\r\n",
            "$99999999999\r\n",
            "$1\r\n123\r\n",
            "\u{e9}\r\n",
        ] {
            assert_eq!(reply(bad), None, "{bad:?}");
        }
    }
}
