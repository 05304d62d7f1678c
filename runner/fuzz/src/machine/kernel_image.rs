//! The loaders of ELF executables and bzImages, with every decompressor.

use std::io::Read;

use chaosrun_vmm::machine::boot::{self, BootError, BootLayout, BootSource};
use chaosrun_vmm::ram::{GuestRam, RAM_MIN};
use liblzma::stream::{LzmaOptions, Stream};

use crate::FuzzTarget;

/// An input is a kernel file.
pub const TARGET: FuzzTarget = FuzzTarget {
    name: "kernel_image",
    run: |input| match load(input) {
        Ok(BootLayout {
            entry,
            kernel,
            initrd,
        }) => {
            let initrd = initrd.expect("there is an initrd");
            assert!(kernel.contains(&entry) && kernel.end <= initrd.start && initrd.end <= RAM_MIN);
        }
        Err(error) => drop(error.to_string()),
    },
    seeds,
    max_len: 2048,
    test_runs: 2000,
};

fn load(kernel: &[u8]) -> Result<BootLayout, BootError> {
    let source = BootSource {
        kernel,
        initrd: Some(b"initrd"),
        cmdline: "quiet",
        rsdp: 0,
        random: [0; 32],
    };
    boot::load(&mut GuestRam::new(RAM_MIN).expect("map RAM"), &source)
}

/// Wraps a payload in a setup header (Linux, Documentation/arch/x86/boot.rst).
fn bzimage(mut payload: impl Read, unpacked_size: usize) -> Vec<u8> {
    let mut image = vec![0; 1024];
    let length = payload
        .read_to_end(&mut image)
        .expect("compress the kernel") as u32
        + 4;
    image.extend((unpacked_size as u32).to_le_bytes());
    let fields: [(usize, &[u8]); 6] = [
        (0x1f1, &[1]),                            // setup_sects
        (0x1fe, b"\x55\xaa\xeb\x6aHdrS\x0f\x02"), // boot_flag to version
        (0x211, &[1]),                            // loadflags
        (0x22c, &[0xff; 4]),                      // initrd_addr_max
        (0x238, &[0xff]),                         // cmdline_size
        (0x24c, &length.to_le_bytes()),           // payload_length
    ];
    for (offset, bytes) in fields {
        image[offset..][..bytes.len()].copy_from_slice(bytes);
    }
    image
}

fn seeds() -> Vec<Vec<u8>> {
    let elf = &super::guest::executable(&[0x90; 64])[..];
    let block = lz4_flex::block::compress(elf);
    let lz4 = [
        b"\x02\x21\x4c\x18",
        &(block.len() as u32).to_le_bytes(),
        &block[..],
    ]
    .concat();
    let lzma = LzmaOptions::new_preset(0).and_then(|options| Stream::new_lzma_encoder(&options));
    let (lzma, zstd) = (
        lzma.expect("start LZMA"),
        zstd::encode_all(elf, 1).expect("compress"),
    );
    let size = elf.len();
    vec![
        elf.to_vec(),
        bzimage(elf, size),
        bzimage(
            flate2::read::GzEncoder::new(elf, flate2::Compression::fast()),
            size,
        ),
        bzimage(liblzma::read::XzEncoder::new(elf, 0), size),
        bzimage(liblzma::read::XzEncoder::new_stream(elf, lzma), size),
        bzimage(&lz4[..], size),
        bzimage(&zstd[..], size),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_load() {
        for seed in seeds() {
            assert_eq!(load(&seed).unwrap().kernel, 0x10_0000..0x10_0040);
        }
    }
}
