//! The assertion catalog: all assertion sites of the program, collected by the linker.

use alloc::vec::Vec;

use chaosrun_protocol::Message;
use linkme::distributed_slice;

use crate::site::AssertSite;
use crate::transport::Transport;

/// The program's assertion sites. The macros add to this slice from every linked crate.
#[distributed_slice]
pub static SITES: [AssertSite];

/// The approximate size at which a catalog message is sent. It leaves enough margin to fit into one
/// call.
const BYTES_PER_MESSAGE: usize = 32 * 1024;

/// Sends all sites, in link order.
pub(crate) fn report(transport: &Transport) {
    let mut sites = Vec::new();
    let mut bytes = 0;
    for site in SITES {
        let site = site.describe();
        // Each string is truncated to 512 bytes when it is sent, and the numbers take at most 17
        // bytes.
        bytes += 64 + site.message.len() + site.file.len() + site.module.len();
        sites.push(site);
        if bytes > BYTES_PER_MESSAGE {
            transport.send(Message::Catalog {
                sites: core::mem::take(&mut sites),
            });
            bytes = 0;
        }
    }
    if !sites.is_empty() {
        transport.send(Message::Catalog { sites });
    }
}
