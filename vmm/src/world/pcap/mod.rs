//! The pcapng writer for a network's traffic (draft-ietf-opsawg-pcapng): one section, one Ethernet
//! interface per port, and one enhanced packet block per sent frame.
//!
//! Timestamps are nanoseconds of world time. A packet comment describes any drop, delay,
//! duplication or corruption. A custom option holds the arrival time of each copy; the HTML report
//! uses it and other readers ignore it. All numbers are little-endian.

use std::io::{self, Write};

use crate::time::VirtTime;

#[cfg(test)]
pub(super) mod tests;

const SECTION_HEADER: u32 = 0x0a0d_0d0a;
const BYTE_ORDER_MAGIC: u32 = 0x1a2b_3c4d;
const INTERFACE: u32 = 1;
const ENHANCED_PACKET: u32 = 6;

const END_OF_OPTIONS: u16 = 0;
const COMMENT: u16 = 1;
const SECTION_APPLICATION: u16 = 4;
const INTERFACE_NAME: u16 = 2;
const INTERFACE_RESOLUTION: u16 = 9;
const PACKET_FLAGS: u16 = 2;
/// The custom option that lists a frame's copies, 12 bytes each: the receiver's interface and the
/// arrival time, or [`LOST`]. Option codes with the top bit set are reserved for local use.
const COPIES: u16 = 0x8001;
const LOST: VirtTime = VirtTime(u64::MAX);

/// LINKTYPE_ETHERNET.
const ETHERNET: u16 = 1;
/// Timestamps count units of 10^-9 s.
const NANOSECONDS: u8 = 9;
/// The packet was seen as it left the interface.
const OUTBOUND: u32 = 2;

/// A pcapng writer that defers errors: the first one stops the capture and is reported at the end,
/// so that a full host disk cannot affect the guests.
pub struct PcapWriter {
    out: Box<dyn Write + Send>,
    block: Vec<u8>,
    error: Option<io::Error>,
}

impl PcapWriter {
    /// Starts a capture with one interface per name, in order.
    pub fn new<'a>(
        out: Box<dyn Write + Send>,
        interfaces: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        let mut capture = Self::resume(out);
        capture.write_block(SECTION_HEADER, |body| {
            body.extend(BYTE_ORDER_MAGIC.to_le_bytes());
            // Version 1.0, with an unspecified section length.
            body.extend(1u16.to_le_bytes());
            body.extend(0u16.to_le_bytes());
            body.extend(u64::MAX.to_le_bytes());
            option(body, SECTION_APPLICATION, b"chaosrun");
            option(body, END_OF_OPTIONS, b"");
        });
        for name in interfaces {
            capture.write_block(INTERFACE, |body| {
                body.extend(ETHERNET.to_le_bytes());
                body.extend(0u16.to_le_bytes());
                // No limit on the length of a packet.
                body.extend(0u32.to_le_bytes());
                option(body, INTERFACE_NAME, name.as_bytes());
                option(body, INTERFACE_RESOLUTION, &[NANOSECONDS]);
                option(body, END_OF_OPTIONS, b"");
            });
        }
        capture
    }

    /// Continues an existing capture, whose header `out` already contains.
    pub fn resume(out: Box<dyn Write + Send>) -> Self {
        Self {
            out,
            block: Vec::new(),
            error: None,
        }
    }

    /// Flushes the output.
    ///
    /// # Errors
    /// The first error so far.
    pub fn flush(&mut self) -> Result<(), &io::Error> {
        if self.error.is_none() {
            self.error = self.out.flush().err();
        }
        self.error.as_ref().map_or(Ok(()), Err)
    }

    /// Writes a frame that `interface` sent at `time`, with its annotations.
    pub fn frame(
        &mut self,
        time: VirtTime,
        interface: usize,
        bytes: &[u8],
        annotations: &FrameAnnotations,
    ) {
        self.write_block(ENHANCED_PACKET, |body| {
            body.extend((interface as u32).to_le_bytes());
            body.extend(((time.0 >> 32) as u32).to_le_bytes());
            body.extend((time.0 as u32).to_le_bytes());
            body.extend((bytes.len() as u32).to_le_bytes());
            body.extend((bytes.len() as u32).to_le_bytes());
            body.extend(bytes);
            pad(body);
            option(body, PACKET_FLAGS, &OUTBOUND.to_le_bytes());
            if !annotations.comment.is_empty() {
                option(body, COMMENT, annotations.comment.as_bytes());
            }
            if !annotations.copies.is_empty() {
                option(body, COPIES, &annotations.copies);
            }
            option(body, END_OF_OPTIONS, b"");
        });
    }

    /// Flushes and closes the capture.
    ///
    /// # Errors
    /// The first error of the whole capture.
    pub fn finish(mut self) -> io::Result<()> {
        match self.error.take() {
            Some(error) => Err(error),
            None => self.out.flush(),
        }
    }

    /// Writes a block: type, length, body, length again.
    fn write_block(&mut self, kind: u32, fill: impl FnOnce(&mut Vec<u8>)) {
        if self.error.is_some() {
            return;
        }
        self.block.clear();
        self.block.extend(kind.to_le_bytes());
        self.block.extend([0; 4]);
        fill(&mut self.block);
        let length = (self.block.len() as u32 + 4).to_le_bytes();
        self.block[4..8].copy_from_slice(&length);
        self.block.extend(length);
        self.error = self.out.write_all(&self.block).err();
    }
}

/// The outcome of a captured frame: a comment, and the arrival of each copy.
#[derive(Default)]
pub struct FrameAnnotations {
    comment: String,
    copies: Vec<u8>,
}

impl FrameAnnotations {
    /// Appends to the packet comment.
    pub fn add_comment(&mut self, remark: &str) {
        if !self.comment.is_empty() {
            self.comment.push_str("; ");
        }
        self.comment.push_str(remark);
    }

    /// Records a copy for `interface` with its arrival time, or `None` if it was dropped.
    pub fn add_copy(&mut self, interface: usize, arrival: Option<VirtTime>) {
        self.copies.extend((interface as u32).to_le_bytes());
        self.copies.extend(arrival.unwrap_or(LOST).0.to_le_bytes());
    }
}

/// Appends an option, truncated to the maximum length.
fn option(body: &mut Vec<u8>, code: u16, value: &[u8]) {
    let value = &value[..value.len().min(usize::from(u16::MAX))];
    body.extend(code.to_le_bytes());
    body.extend((value.len() as u16).to_le_bytes());
    body.extend(value);
    pad(body);
}

/// Pads to a multiple of 32 bits.
fn pad(body: &mut Vec<u8>) {
    body.resize(body.len().next_multiple_of(4), 0);
}
