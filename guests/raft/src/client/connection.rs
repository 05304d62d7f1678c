//! A worker's connection to one server, with one request outstanding at a time.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::protocol::{Reply, Request};
use crate::wire::{FrameDecoder, WireMessage, encode};

/// The timeout for connecting and for each reply.
const TIMEOUT: Duration = Duration::from_millis(300);

/// A blocking connection to a server.
#[derive(Debug)]
pub struct ClientConnection {
    stream: TcpStream,
    decoder: FrameDecoder,
    request_id: u64,
}

impl ClientConnection {
    /// Connects to a server.
    ///
    /// # Errors
    /// If the connection is refused or times out.
    pub fn connect(address: SocketAddr) -> io::Result<ClientConnection> {
        let stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Ok(ClientConnection {
            stream,
            decoder: FrameDecoder::default(),
            request_id: 0,
        })
    }

    /// Sends a request and waits for its reply.
    ///
    /// # Errors
    /// If no valid reply arrives. The request may have taken effect, or may do so later.
    pub fn call(&mut self, request: &Request) -> io::Result<Reply> {
        self.request_id += 1;
        let mut bytes = Vec::new();
        encode(
            &WireMessage::Request(self.request_id, request.clone()),
            &mut bytes,
        );
        self.stream.write_all(&bytes)?;
        let mut buffer = [0; 4096];
        loop {
            match self.decoder.next_frame().map_err(io::Error::other)? {
                Some(WireMessage::Reply(asked, reply)) if asked == self.request_id => {
                    return Ok(reply);
                }
                Some(WireMessage::Reply(..)) => {}
                Some(_) => return Err(io::ErrorKind::InvalidData.into()),
                None => match self.stream.read(&mut buffer)? {
                    0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                    count => self.decoder.feed(&buffer[..count]),
                },
            }
        }
    }
}
