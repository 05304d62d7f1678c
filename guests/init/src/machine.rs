//! What programs expect of a Linux machine, as opposed to a container: cgroups and a machine ID.

use std::{fs, io};

use crate::container::CGROUPS;
use crate::{report, sys};

const MACHINE_ID: &str = "/etc/machine-id";

pub fn prepare(node: &str) {
    // The `tiny` kernels have no cgroups.
    let _ = sys::mount("cgroup2", CGROUPS, "");
    report::attempt("write the machine ID", write_machine_id(node));
}

/// Keeps an ID that the guest already has.
fn write_machine_id(node: &str) -> io::Result<()> {
    if !fs::read(MACHINE_ID)
        .unwrap_or_default()
        .trim_ascii()
        .is_empty()
    {
        return Ok(());
    }
    fs::create_dir_all("/etc")?;
    fs::write(MACHINE_ID, machine_id(node))
}

/// A machine-id(5) derived from the node's name, so that it is stable across restarts.
fn machine_id(node: &str) -> String {
    // FNV-1a.
    let hash = node.bytes().fold(
        0x6c62_272e_07bb_0142_62b8_2175_6295_c58d,
        |hash: u128, byte| (hash ^ u128::from(byte)).wrapping_mul(0x0100_0000_0000_0000_0000_013b),
    );
    format!("{hash:032x}\n")
}
