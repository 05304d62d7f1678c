//! Beginnings as files.
//!
//! A file is sealed. It has, compressed with Zstandard, a head in postcard and then the pages of RAM, each
//! with its index in front. It is for the same
//! chaosrun only, whose hash is in the name, because what a machine does is a matter of each version.

use std::io::{self, Read, Write};

use chaosrun_x86::{PAGE_SIZE, PageBytes};
use serde::{Deserialize, Serialize};

use super::{Beginning, Jump};
use crate::SOURCES;
use crate::engine::SavedVcpu;
use crate::machine::boot::Booted;
use crate::machine::config::MachineConfig;
use crate::machine::image::ImageId;
use crate::machine::io::{Output, Outputs};
use crate::machine::platform::PlatformState;
use crate::machine::saved::{SavedMachine, SavedPlatform};
use crate::machine::sched::SchedState;
use crate::ram::{Draft, Pages};
use crate::sealed::{Kind, SealError};
use crate::tape::StreamState;
use crate::time::VirtTime;

/// The version changes with what [`Head`] has.
const KIND: Kind = Kind {
    magic: *b"CRBOOT\r\n",
    version: 1,
};
/// The longest head, which has the outputs, in bytes.
const HEAD_MAX: u64 = 256 << 20;
/// How much is spent on compressing: what is read more often than written.
const LEVEL: i32 = 1;

/// Why a file can't be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// It is of another kind or version, or damaged.
    #[error(transparent)]
    Seal(#[from] SealError),
    /// It is of another machine, although its name says otherwise.
    #[error("it is of another image or another chaosrun")]
    Other,
    /// It ends too soon, or can't be unpacked.
    #[error("it can't be unpacked: {0}")]
    Unpack(#[from] io::Error),
    /// It says something impossible.
    #[error("it is not understood: {0}")]
    Head(#[from] postcard::Error),
    /// A page is outside of the RAM, or out of order.
    #[error("page {0} has no place in the RAM")]
    Page(u32),
}

/// All but the pages.
#[derive(Serialize, Deserialize)]
struct Head {
    build: String,
    image: ImageId,
    end: VirtTime,
    outputs: Vec<Output>,
    jumps: Vec<Jump>,
    vcpus: Vec<SavedVcpu>,
    state: PlatformState,
    random: StreamState,
    tsc_reads: u64,
    scheduler: SchedState,
    booted: Booted,
    windows: u32,
    pages: u32,
}

impl Beginning {
    /// The name by which it is stored.
    pub fn file_name(image: &ImageId) -> String {
        let mut hasher = blake3::Hasher::new();
        hasher.update(SOURCES.as_bytes());
        hasher.update(image.bytes());
        format!("{:.32}", hasher.finalize().to_hex())
    }

    /// The content of a file.
    pub fn to_bytes(&self, image: ImageId) -> Vec<u8> {
        KIND.seal(&self.pack(image).expect("a vector takes everything"))
    }

    fn pack(&self, image: ImageId) -> io::Result<Vec<u8>> {
        let Self {
            end,
            machine,
            outputs,
            jumps,
        } = self;
        let SavedMachine {
            vcpus,
            ram,
            platform,
            scheduler,
            // Nothing was hashed yet.
            chain: _,
            booted,
            windows,
            // It goes on.
            over: _,
        } = machine;
        let SavedPlatform {
            state,
            random,
            tsc_reads,
            // Nothing of a node is in it.
            entropy: _,
            outputs: _,
            disks: _,
        } = platform;
        let head = Head {
            build: SOURCES.to_owned(),
            image,
            end: *end,
            outputs: outputs.clone(),
            jumps: jumps.clone(),
            vcpus: vcpus.clone(),
            state: state.clone(),
            random: random.clone(),
            tsc_reads: *tsc_reads,
            scheduler: scheduler.clone(),
            booted: booted.clone(),
            windows: *windows,
            pages: ram.held() as u32,
        };
        let head = postcard::to_allocvec(&head).map_err(io::Error::other)?;
        let mut out = zstd::Encoder::new(Vec::new(), LEVEL)?;
        out.write_all(&(head.len() as u64).to_le_bytes())?;
        out.write_all(&head)?;
        let mut result = Ok(());
        ram.each(&mut |index, bytes| {
            let page = out
                .write_all(&index.to_le_bytes())
                .and_then(|()| out.write_all(bytes));
            result = std::mem::replace(&mut result, Ok(())).and(page);
        });
        result?;
        out.finish()
    }

    /// What a file contains, which has to be of this image.
    ///
    /// # Errors
    /// It is not what it should be.
    pub fn from_bytes(
        bytes: &[u8],
        config: &MachineConfig<'_>,
        image: ImageId,
    ) -> Result<Self, FileError> {
        let content = KIND.open(bytes)?;
        let mut packed = zstd::Decoder::new(content)?;
        let head = read_head(&mut packed)?;
        if head.build != SOURCES || head.image != image {
            return Err(FileError::Other);
        }
        let all = (config.memory / PAGE_SIZE) as usize;
        let mut draft = Draft::new(all).ok();
        read_pages(&mut packed, head.pages, all, |index, bytes| {
            draft.take_if(|draft| draft.add(index, bytes).is_err());
        })?;
        let ram = match draft.and_then(|draft| draft.finish().ok()) {
            Some(settled) => settled,
            // The file is good, and machines will copy what it has.
            None => {
                let (mut again, mut loose) = (zstd::Decoder::new(content)?, Pages::zeros(all));
                read_head(&mut again)?;
                read_pages(&mut again, head.pages, all, |index, bytes| {
                    loose.copy_in(index, bytes)
                })?;
                loose
            }
        };
        let machine = SavedMachine {
            vcpus: head.vcpus,
            ram,
            platform: SavedPlatform {
                state: head.state,
                random: head.random,
                entropy: StreamState {
                    name: String::new(),
                    next: 0,
                },
                tsc_reads: head.tsc_reads,
                outputs: Outputs::default(),
                disks: Vec::new(),
            },
            scheduler: head.scheduler,
            chain: 0,
            booted: head.booted,
            windows: head.windows,
            over: None,
        };
        Ok(Self {
            end: head.end,
            machine,
            outputs: head.outputs,
            jumps: head.jumps,
        })
    }
}

fn read_head(packed: &mut impl Read) -> Result<Head, FileError> {
    let mut length = [0; 8];
    packed.read_exact(&mut length)?;
    let length = u64::from_le_bytes(length);
    let mut head = Vec::new();
    packed.take(length.min(HEAD_MAX)).read_to_end(&mut head)?;
    Ok(postcard::from_bytes(&head)?)
}

/// Hands out `count` pages of a RAM that has so many in `all`.
fn read_pages(
    packed: &mut impl Read,
    count: u32,
    all: usize,
    mut page: impl FnMut(u32, &PageBytes),
) -> Result<(), FileError> {
    let (mut index, mut bytes, mut next) = ([0; 4], [0; PAGE_SIZE as usize], 0);
    for _ in 0..count {
        packed.read_exact(&mut index)?;
        let index = u32::from_le_bytes(index);
        if !(next..all).contains(&(index as usize)) {
            return Err(FileError::Page(index));
        }
        next = index as usize + 1;
        packed.read_exact(&mut bytes)?;
        page(index, &bytes);
    }
    Ok(())
}
