//! Host-side decompression of the kernel inside a bzImage, which saves the guest those
//! instructions.

use std::io::Read;
use std::sync::{Arc, Mutex, PoisonError};

/// The maximum size of a decompressed kernel in bytes.
const UNPACKED_MAX: u64 = 512 << 20;
/// The highest compression ratio for which memory is reserved in advance.
const RATIO_MAX: u64 = 32;
/// The memory limit of the LZMA decoder in bytes.
const LZMA_MEMORY_MAX: u64 = 128 << 20;
/// The maximum decompressed size of a legacy LZ4 block in bytes.
const LZ4_BLOCK: usize = 8 << 20;
const LZ4_MAGIC: [u8; 4] = [0x02, 0x21, 0x4c, 0x18];

/// A failure to decompress a kernel.
#[derive(Debug, thiserror::Error)]
pub enum DecompressError {
    /// The compression format is unsupported.
    #[error("the kernel is compressed with {format}; use gzip, xz, lzma, lz4 or zstd")]
    Format {
        /// The format's name, or the first bytes of the payload.
        format: String,
    },
    /// The payload is damaged.
    #[error("the kernel's {format} payload is damaged: {message}")]
    Damaged {
        /// The format's name.
        format: &'static str,
        /// The decoder's error message.
        message: String,
    },
    /// The decompressed kernel exceeds the size limit.
    #[error("the kernel's payload unpacks to more than {UNPACKED_MAX} bytes")]
    TooLarge,
}

/// The number of decompressed kernels to cache.
const CACHE_MAX: usize = 2;

/// Recently decompressed kernels, keyed by the payload's hash, most recent first.
static CACHE: Mutex<Vec<(blake3::Hash, Arc<Vec<u8>>)>> = Mutex::new(Vec::new());

/// Like [`unpack`], with a process-wide cache, so that the nodes of a cluster, restarts and other
/// seeds do not repeat the work.
///
/// # Errors
/// As for [`unpack`].
pub fn unpack_shared(payload: &[u8]) -> Result<Arc<Vec<u8>>, DecompressError> {
    let name = blake3::hash(payload);
    // Hold the lock while decompressing, so that concurrent threads do the work only once.
    let mut cache = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    let entry = match cache.iter().position(|(known, _)| *known == name) {
        Some(index) => cache.remove(index),
        None => (name, Arc::new(unpack(payload)?)),
    };
    let kernel = Arc::clone(&entry.1);
    cache.insert(0, entry);
    cache.truncate(CACHE_MAX);
    Ok(kernel)
}

/// Decompresses the payload of a bzImage, detecting the format from its magic bytes.
///
/// # Errors
/// If the format is unknown or the payload is damaged.
pub fn unpack(payload: &[u8]) -> Result<Vec<u8>, DecompressError> {
    let hint = size_hint(payload);
    match payload {
        [0x7f, b'E', b'L', b'F', ..] => Ok(payload.to_vec()),
        [0x1f, 0x8b, ..] => drain("gzip", flate2::read::GzDecoder::new(payload), hint),
        [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => {
            let stream = liblzma::stream::Stream::new_stream_decoder(LZMA_MEMORY_MAX, 0);
            lzma("xz", payload, stream, hint)
        }
        [0x5d, 0, 0, ..] => lzma(
            "lzma",
            payload,
            liblzma::stream::Stream::new_lzma_decoder(LZMA_MEMORY_MAX),
            hint,
        ),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => {
            let decoder =
                zstd::Decoder::with_buffer(payload).map_err(|error| DecompressError::Damaged {
                    format: "zstd",
                    message: error.to_string(),
                })?;
            // The kernel's build appends the unpacked size, which is not a second frame.
            drain("zstd", decoder.single_frame(), hint)
        }
        [a, b, c, d, rest @ ..] if [*a, *b, *c, *d] == LZ4_MAGIC => lz4(rest, hint),
        [b'B', b'Z', b'h', ..] => Err(DecompressError::Format {
            format: "bzip2".to_owned(),
        }),
        [0x89, b'L', b'Z', b'O', ..] => Err(DecompressError::Format {
            format: "lzo".to_owned(),
        }),
        _ => {
            let magic = &payload[..payload.len().min(8)];
            Err(DecompressError::Format {
                format: format!("an unknown format ({magic:02x?})"),
            })
        }
    }
}

/// The decompressed size that the kernel build appends as the last four bytes. Untrusted, so only a
/// hint.
fn size_hint(payload: &[u8]) -> usize {
    let size = payload
        .last_chunk()
        .map_or(0, |bytes| u32::from_le_bytes(*bytes));
    if u64::from(size) <= UNPACKED_MAX.min(RATIO_MAX * payload.len() as u64) {
        size as usize
    } else {
        0
    }
}

fn lzma(
    format: &'static str,
    payload: &[u8],
    stream: Result<liblzma::stream::Stream, liblzma::stream::Error>,
    hint: usize,
) -> Result<Vec<u8>, DecompressError> {
    let stream = stream.map_err(|error| DecompressError::Damaged {
        format,
        message: error.to_string(),
    })?;
    drain(
        format,
        liblzma::bufread::XzDecoder::new_stream(payload, stream),
        hint,
    )
}

/// Reads `decoder` to its end.
fn drain(
    format: &'static str,
    decoder: impl Read,
    hint: usize,
) -> Result<Vec<u8>, DecompressError> {
    let mut unpacked = Vec::with_capacity(hint);
    decoder
        .take(UNPACKED_MAX + 1)
        .read_to_end(&mut unpacked)
        .map_err(|error| DecompressError::Damaged {
            format,
            message: error.to_string(),
        })?;
    if unpacked.len() as u64 > UNPACKED_MAX {
        return Err(DecompressError::TooLarge);
    }
    Ok(unpacked)
}

/// Decompresses the legacy LZ4 format: a sequence of length-prefixed blocks. The total size that
/// the kernel build appends is too short to be mistaken for a block.
fn lz4(mut rest: &[u8], hint: usize) -> Result<Vec<u8>, DecompressError> {
    let damaged = |message: String| DecompressError::Damaged {
        format: "lz4",
        message,
    };
    let mut unpacked = Vec::with_capacity(hint);
    let mut block = vec![0; LZ4_BLOCK];
    while rest.len() > 4 {
        let (size, after) = rest.split_at(4);
        rest = after;
        if size == LZ4_MAGIC {
            continue;
        }
        let size = u32::from_le_bytes([size[0], size[1], size[2], size[3]]) as usize;
        if size > rest.len() {
            return Err(damaged(format!(
                "a block of {size} bytes is truncated to {}",
                rest.len()
            )));
        }
        let (packed, after) = rest.split_at(size);
        rest = after;
        let length = lz4_flex::block::decompress_into(packed, &mut block)
            .map_err(|error| damaged(error.to_string()))?;
        unpacked.extend_from_slice(&block[..length]);
        if unpacked.len() as u64 > UNPACKED_MAX {
            return Err(DecompressError::TooLarge);
        }
    }
    Ok(unpacked)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn a_false_size_reserves_no_memory() {
        let mut payload = zstd::encode_all(&b"kernel"[..], 1).unwrap();
        payload.extend((UNPACKED_MAX as u32).to_le_bytes());
        let kernel = unpack(&payload).unwrap();
        assert_eq!(kernel, b"kernel");
        assert!(kernel.capacity() < 1 << 20, "{}", kernel.capacity());
    }

    #[test]
    fn cached_kernels_are_never_mixed_up() {
        let elf = |byte: u8| [&b"\x7fELF"[..], &[byte; 100]].concat();
        for byte in [1, 1, 2, 3, 1, 2, 2] {
            assert_eq!(*unpack_shared(&elf(byte)).unwrap(), elf(byte));
        }
        assert!(unpack_shared(b"neither").is_err());
        assert!(CACHE.lock().unwrap().len() <= CACHE_MAX);
    }

    fn plain() -> Vec<u8> {
        (0..3_000_000u32)
            .map(|i| (i / 7 * 31) as u8 ^ (i >> 11) as u8)
            .collect()
    }

    /// Appends the decompressed size, as the kernel build does for every format but gzip.
    fn with_size(mut packed: Vec<u8>) -> Vec<u8> {
        packed.extend_from_slice(&(plain().len() as u32).to_le_bytes());
        packed
    }

    fn xz(stream: liblzma::stream::Stream) -> Vec<u8> {
        let mut encoder = liblzma::write::XzEncoder::new_stream(Vec::new(), stream);
        encoder.write_all(&plain()).unwrap();
        encoder.finish().unwrap()
    }

    fn lz4_legacy(plain: &[u8]) -> Vec<u8> {
        let mut packed = LZ4_MAGIC.to_vec();
        for block in plain.chunks(1 << 20) {
            let bytes = lz4_flex::block::compress(block);
            packed.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
            packed.extend_from_slice(&bytes);
        }
        packed
    }

    #[test]
    fn gzip_is_unpacked() {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(&plain()).unwrap();
        assert!(unpack(&encoder.finish().unwrap()).unwrap() == plain());
    }

    #[test]
    fn xz_with_the_x86_filter_is_unpacked() {
        let mut filters = liblzma::stream::Filters::new();
        filters.x86();
        filters.lzma2(&liblzma::stream::LzmaOptions::new_preset(1).unwrap());
        let check = liblzma::stream::Check::Crc32;
        let stream = liblzma::stream::Stream::new_stream_encoder(&filters, check).unwrap();
        assert!(unpack(&with_size(xz(stream))).unwrap() == plain());
    }

    #[test]
    fn lzma_is_unpacked() {
        let options = liblzma::stream::LzmaOptions::new_preset(1).unwrap();
        let stream = liblzma::stream::Stream::new_lzma_encoder(&options).unwrap();
        assert!(unpack(&with_size(xz(stream))).unwrap() == plain());
    }

    #[test]
    fn zstd_is_unpacked() {
        let packed = zstd::encode_all(&plain()[..], 1).unwrap();
        assert!(unpack(&with_size(packed)).unwrap() == plain());
    }

    #[test]
    fn legacy_lz4_is_unpacked() {
        assert!(unpack(&with_size(lz4_legacy(&plain()))).unwrap() == plain());
    }

    #[test]
    fn formats_that_are_not_supported_are_named() {
        let error = |bytes: &[u8]| unpack(bytes).unwrap_err().to_string();
        assert!(error(b"BZh91AY").contains("bzip2"));
        assert!(error(b"\x89LZO\0").contains("lzo"));
        assert!(error(b"nothing").contains("unknown"));
        assert!(error(b"").contains("unknown"));
    }

    #[test]
    fn damaged_payloads_are_errors() {
        for packed in [
            zstd::encode_all(&plain()[..], 1).unwrap(),
            lz4_legacy(&plain()),
            xz(
                liblzma::stream::Stream::new_easy_encoder(1, liblzma::stream::Check::Crc32)
                    .unwrap(),
            ),
        ] {
            let half = &packed[..packed.len() / 2];
            assert!(matches!(unpack(half), Err(DecompressError::Damaged { .. })));
        }
    }
}
