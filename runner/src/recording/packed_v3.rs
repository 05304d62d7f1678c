//! The images of a packed recording of format 3: postcard, compressed with Zstandard. Only read.

use std::io::{self, Read};
use std::sync::Arc;

use serde::Deserialize;

use super::bundle::{Blobs, Disk};
use super::payload::BYTES_MAX;
use crate::artifact::node_image::NodeImage;

#[derive(Deserialize)]
struct Packed<'a> {
    #[serde(borrow)]
    contents: Vec<&'a [u8]>,
    nodes: Vec<Node>,
}

/// A [`NodeImage`] whose numbers index `contents`.
#[derive(Deserialize)]
struct Node {
    node: String,
    kernel: usize,
    initrd: usize,
    identity: Option<Vec<u8>>,
    cmdline: String,
    disks: Vec<Disk>,
}

/// The images. Whether they are the recorded ones is for the caller to check.
pub(super) fn unpack(bytes: &[u8]) -> io::Result<Vec<NodeImage>> {
    let mut unpacked = Vec::new();
    let mut decoder = zstd::Decoder::new(bytes)?.take(BYTES_MAX + BYTES_MAX / 16);
    decoder.read_to_end(&mut unpacked)?;
    let packed: Packed<'_> = postcard::from_bytes(&unpacked).map_err(io::Error::other)?;
    let blobs = Blobs::from(
        packed
            .contents
            .into_iter()
            .map(Arc::from)
            .collect::<Vec<_>>(),
    );
    let image = |node: Node| {
        let (kernel, kernel_hash) = blobs.hashed(node.kernel)?;
        let (initrd, initrd_hash) = blobs.hashed(node.initrd)?;
        Ok(NodeImage {
            node: node.node,
            kernel,
            kernel_hash,
            initrd,
            initrd_hash,
            identity: node.identity.map(Arc::from),
            cmdline: node.cmdline,
            disks: blobs.disks(&node.disks)?,
        })
    };
    packed.nodes.into_iter().map(image).collect()
}
