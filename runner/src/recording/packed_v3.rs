//! Reader for the boot images in packed recordings of format 3, which are postcard compressed with
//! Zstandard.

use std::io::{self, Read};
use std::sync::Arc;

use chaosrun_artifact::node_image::NodeImage;
use serde::Deserialize;

use super::bundle::{BlobTable, BundledDisk};
use super::payload::MAX_BLOB_BYTES;

#[derive(Deserialize)]
struct ImagesV3<'a> {
    #[serde(borrow)]
    contents: Vec<&'a [u8]>,
    nodes: Vec<NodeImageV3>,
}

/// A [`NodeImage`] that refers to its blobs by their index in `contents`.
#[derive(Deserialize)]
struct NodeImageV3 {
    node: String,
    kernel: usize,
    initrd: usize,
    identity: Option<Vec<u8>>,
    cmdline: String,
    disks: Vec<BundledDisk>,
}

/// Decodes the images. The caller must check that they match the recorded hashes.
pub(super) fn unpack(bytes: &[u8]) -> io::Result<Vec<NodeImage>> {
    let mut unpacked = Vec::new();
    let mut decoder = zstd::Decoder::new(bytes)?.take(MAX_BLOB_BYTES + MAX_BLOB_BYTES / 16);
    decoder.read_to_end(&mut unpacked)?;
    let packed: ImagesV3<'_> = postcard::from_bytes(&unpacked).map_err(io::Error::other)?;
    let blobs = BlobTable::from(
        packed
            .contents
            .into_iter()
            .map(Arc::from)
            .collect::<Vec<_>>(),
    );
    let image = |node: NodeImageV3| {
        let (kernel, kernel_hash) = blobs.get_with_hash(node.kernel)?;
        let (initrd, initrd_hash) = blobs.get_with_hash(node.initrd)?;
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
