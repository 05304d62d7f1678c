//! Probing of virtio-mmio devices, which the machine exposes only after init has requested its
//! identity.

use std::fs;
use std::path::Path;

use crate::report;

const DEVICES: &str = "/sys/bus/platform/devices";
const DRIVER: &str = "/sys/bus/platform/drivers/virtio-mmio";
/// The name prefix of virtio-mmio slots, which is their ACPI hardware ID.
const ACPI_ID: &str = "LNRO0005:";

/// Binds the driver to the slots that were empty at boot. They are probed in order, so the kernel's
/// names for disks and interfaces follow the machine's order.
pub fn probe_all() {
    let Ok(slots) = fs::read_dir(DEVICES) else {
        return;
    };
    let mut empty: Vec<String> = slots
        .flatten()
        .filter_map(|slot| slot.file_name().into_string().ok())
        .filter(|name| name.starts_with(ACPI_ID))
        .filter(|name| !Path::new(DEVICES).join(name).join("driver").exists())
        .collect();
    empty.sort();
    for slot in empty {
        // sysfs needs the whole name in a single write.
        let bound = fs::write(format!("{DRIVER}/bind"), &slot);
        report::attempt(format_args!("probe the device at {slot}"), bound);
    }
}
