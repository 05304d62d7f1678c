//! A non-blocking TCP connection with its receive and send buffers.

use std::io::{self, Read, Write};
use std::time::Duration;

use mio::event::Event;
use mio::net::TcpStream;

use crate::wire::{FrameDecoder, WireMessage, encode};

/// The connection is dropped if more than this many bytes are waiting to be sent.
const MAX_UNSENT: usize = 4 * 1024 * 1024;
/// How long sent data may stay unacknowledged before the connection fails (`TCP_USER_TIMEOUT`).
const ACK_TIMEOUT: Duration = Duration::from_millis(800);

/// The readiness that a poll reported for a connection.
#[derive(Clone, Copy, Debug)]
pub struct Readiness {
    readable: bool,
    /// Whether the peer has closed its side or the connection has failed.
    ending: bool,
}

impl Readiness {
    /// Extracts the readiness from a mio event.
    pub fn of(event: &Event) -> Readiness {
        Readiness {
            readable: event.is_readable(),
            ending: event.is_read_closed() || event.is_error(),
        }
    }
}

/// A non-blocking connection that carries frames.
#[derive(Debug)]
pub struct ServerConnection {
    stream: TcpStream,
    decoder: FrameDecoder,
    unsent: Vec<u8>,
}

impl ServerConnection {
    /// Wraps a stream that is connected or still connecting.
    pub fn new(stream: TcpStream) -> ServerConnection {
        let _ = stream.set_nodelay(true);
        // Without this, a connection to a dead machine lingers for about 15 minutes.
        let _ = socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(ACK_TIMEOUT));
        ServerConnection {
            stream,
            decoder: FrameDecoder::default(),
            unsent: Vec::new(),
        }
    }

    /// The stream, for registration with a poller.
    pub fn stream(&mut self) -> &mut TcpStream {
        &mut self.stream
    }

    /// Whether a non-blocking connect has completed.
    ///
    /// # Errors
    /// If the connect failed.
    pub fn established(&self) -> io::Result<bool> {
        if let Some(error) = self.stream.take_error()? {
            return Err(error);
        }
        match self.stream.peer_addr() {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotConnected => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Queues a frame for the next flush.
    pub fn send(&mut self, wire: &WireMessage) {
        encode(wire, &mut self.unsent);
    }

    /// Writes as much queued data as the socket accepts without blocking.
    ///
    /// # Errors
    /// If the connection is broken or too much data remains queued.
    pub fn flush(&mut self) -> io::Result<()> {
        let mut sent = 0;
        while sent < self.unsent.len() {
            match self.stream.write(&self.unsent[sent..]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => sent += count,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.unsent.drain(..sent);
        if self.unsent.len() > MAX_UNSENT {
            return Err(io::Error::other("the peer is reading too slowly"));
        }
        Ok(())
    }

    /// Appends the received frames to `frames`. Frames that arrived before an error are still
    /// appended.
    ///
    /// # Errors
    /// If the connection is broken or closed, or carries an invalid frame.
    pub fn receive(&mut self, ready: Readiness, frames: &mut Vec<WireMessage>) -> io::Result<()> {
        if !ready.readable && !ready.ending {
            return Ok(());
        }
        let mut buffer = [0; 4 * 1024];
        loop {
            match self.stream.read(&mut buffer) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(count) => {
                    self.decoder.feed(&buffer[..count]);
                    while let Some(wire) = self.decoder.next_frame().map_err(io::Error::other)? {
                        frames.push(wire);
                    }
                    // The socket is drained, and more data will raise a new event. A close is
                    // reported only once, so keep reading in that case.
                    if count < buffer.len() && !ready.ending {
                        return Ok(());
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }
}
