//! A reader for the ZIP archives that Java uses (PKWARE's APPNOTE, section 4.3).

use std::io::{self, Read, Seek, SeekFrom};

use miniz_oxide::inflate::TINFLStatus;
use miniz_oxide::inflate::core::{DecompressorOxide, decompress, inflate_flags};

use super::check_size;

const END_BYTES: usize = 22;
/// The size of the ZIP64 end record and its locator, which precede the end record.
const ZIP64_END_BYTES: usize = 56 + 20;
const CENTRAL_HEADER_BYTES: usize = 46;
const LOCAL_HEADER_BYTES: usize = 30;

pub struct JarEntry {
    pub name: String,
    method: usize,
    size: usize,
    compressed_size: usize,
    offset: usize,
}

fn damaged() -> io::Error {
    io::Error::other("invalid ZIP archive")
}

/// A little-endian field.
fn field(bytes: &[u8], at: usize, len: usize) -> Option<usize> {
    let bytes = bytes.get(at..at + len)?.iter().rev();
    Some(bytes.fold(0, |all, &byte| all << 8 | usize::from(byte)))
}

fn read_at(file: &mut (impl Read + Seek), offset: usize, len: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; check_size(len)?];
    // A relative seek keeps the reader's buffer.
    let distance = (offset as u64).wrapping_sub(file.stream_position()?);
    file.seek_relative(distance as i64)?;
    file.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// Reads the central directory.
pub fn entries(file: &mut (impl Read + Seek)) -> io::Result<Vec<JarEntry>> {
    let len = file.seek(SeekFrom::End(0))? as usize;
    let tail_start = len.saturating_sub(ZIP64_END_BYTES + END_BYTES + usize::from(u16::MAX));
    let tail = read_at(file, tail_start, len - tail_start)?;
    let (end, size, offset) = end_record(&tail).ok_or_else(damaged)?;
    let start = (tail_start + end).checked_sub(size).ok_or_else(damaged)?;
    // An executable jar starts with a script, which its offsets need not count.
    let prefix = start.checked_sub(offset).ok_or_else(damaged)?;
    let directory = read_at(file, start, size)?;
    let (mut rest, mut entries) = (&directory[..], Vec::new());
    while !rest.is_empty() {
        entries.push(JarEntry::parse(&mut rest, prefix).ok_or_else(damaged)?);
    }
    Ok(entries)
}

/// Where in `tail` the central directory ends, and its recorded size and offset.
fn end_record(tail: &[u8]) -> Option<(usize, usize, usize)> {
    let at = tail
        .windows(END_BYTES)
        .rposition(|record| record.starts_with(b"PK\x05\x06"))?;
    Some(match at.checked_sub(ZIP64_END_BYTES) {
        Some(at) if tail[at..].starts_with(b"PK\x06\x06") => {
            (at, field(tail, at + 40, 8)?, field(tail, at + 48, 8)?)
        }
        _ => (at, field(tail, at + 12, 4)?, field(tail, at + 16, 4)?),
    })
}

impl JarEntry {
    fn parse(directory: &mut &[u8], prefix: usize) -> Option<Self> {
        let header = directory.split_off(..CENTRAL_HEADER_BYTES)?;
        header.strip_prefix(b"PK\x01\x02")?;
        let name = directory.split_off(..field(header, 28, 2)?)?;
        let mut extra = directory.split_off(..field(header, 30, 2)?)?;
        directory.split_off(..field(header, 32, 2)?)?;
        // The extra field with ID 1 has the 64-bit values of saturated fields, in the order below.
        while field(extra, 0, 2).is_some_and(|id| id != 1) {
            extra = field(extra, 2, 2)
                .and_then(|len| extra.get(4 + len..))
                .unwrap_or_default();
        }
        let mut wide = (4..).step_by(8);
        let mut value = |at| match field(header, at, 4)? {
            0xffff_ffff => field(extra, wide.next()?, 8),
            narrow => Some(narrow),
        };
        Some(Self {
            name: String::from_utf8_lossy(name).into_owned(),
            method: field(header, 10, 2)?,
            size: value(24)?,
            compressed_size: value(20)?,
            offset: value(42)?.checked_add(prefix)?,
        })
    }

    /// Reads and decompresses the content.
    pub fn read(&self, file: &mut (impl Read + Seek)) -> io::Result<Vec<u8>> {
        let header = read_at(file, self.offset, LOCAL_HEADER_BYTES)?;
        let skipped: usize = [26, 28]
            .iter()
            .filter_map(|at| field(&header, *at, 2))
            .sum();
        let stored = read_at(
            file,
            self.offset + header.len() + skipped,
            self.compressed_size,
        )?;
        match self.method {
            0 => Ok(stored),
            8 => {
                let mut bytes = vec![0; check_size(self.size)?];
                let flags = inflate_flags::TINFL_FLAG_USING_NON_WRAPPING_OUTPUT_BUF;
                match decompress(&mut DecompressorOxide::new(), &stored, &mut bytes, 0, flags) {
                    (TINFLStatus::Done, _, len) if len == self.size => Ok(bytes),
                    _ => Err(damaged()),
                }
            }
            other => Err(io::Error::other(format!(
                "unknown compression method {other}"
            ))),
        }
    }
}
