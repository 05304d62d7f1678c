//! Computation of a machine's state hash from its vCPUs, devices, disks and RAM.

use super::hash::{HashComponent, StateHash, digest_of, digest_streamed};
use super::image::ImageId;
use super::platform::PlatformState;
use super::vm::Machine;
use crate::disk::VirtualDisk;
use crate::dlog::DlogEvent;
use crate::engine::EngineError;
use crate::tape::StreamState;
use crate::time::VirtTime;

impl Machine {
    /// Computes the next link in the chain of state hashes.
    ///
    /// # Errors
    /// If the engine itself failed.
    pub fn state_hash(&mut self) -> Result<StateHash, EngineError> {
        if self.poisoned {
            return Err(EngineError::Poisoned);
        }
        let mut parts: Vec<HashComponent> = Vec::new();
        let mut part = |name: String, digest| parts.push(HashComponent { name, digest });
        for vcpu in 0..self.engine.vcpus() {
            let digest = digest_streamed(|sink| self.engine.hash_into(vcpu, sink))?;
            part(format!("vcpu{vcpu}"), digest);
        }
        for (name, digest) in platform_digests(&self.platform.state) {
            part(name, digest);
        }
        for (index, disk) in self.platform.disks.iter_mut().enumerate() {
            part(format!("disk{index}"), disk.digest());
        }
        part("scheduler".to_owned(), digest_of(&self.scheduler.state()));
        part("rdrand".to_owned(), digest_of(self.platform.random.state()));
        part(
            "entropy".to_owned(),
            digest_of(self.platform.entropy.state()),
        );
        part("ram".to_owned(), self.hash_ram()?);
        let before = self.chain ^ self.machine_model.hash_salt();
        let hash = StateHash::chained(before, self.now(), parts);
        self.chain = hash.chain;
        self.log_registers()?;
        self.platform
            .log_event(|| DlogEvent::Hash { chain: hash.chain });
        Ok(hash)
    }

    /// Rehashes the pages that were written and returns the digest of RAM.
    fn hash_ram(&mut self) -> Result<u128, EngineError> {
        self.engine.collect_dirty(&mut self.ram)?;
        let logging = self.platform.log.is_some();
        let mut changed = Vec::new();
        let digest = self.ram.digest(|index, hash| {
            if logging {
                changed.push((index, hash));
            }
        });
        self.platform.log_event(|| DlogEvent::Pages(changed));
        Ok(digest)
    }

    fn log_registers(&mut self) -> Result<(), EngineError> {
        if self.platform.log.is_some() {
            for vcpu in 0..self.engine.vcpus() {
                let state = Box::new(self.engine.state(vcpu)?);
                self.platform
                    .log_event(|| DlogEvent::Registers { vcpu, state });
            }
        }
        Ok(())
    }
}

/// The hashed state of a machine whose guest has not requested its identity yet.
pub(super) struct BootingMachine<'a> {
    pub image: ImageId,
    pub now: VirtTime,
    pub retired: u64,
    pub devices: &'a PlatformState,
    pub disks: &'a mut [VirtualDisk],
    pub entropy: &'a StreamState,
}

/// The hash components of a booting machine. The image and the elapsed time determine its CPUs and
/// RAM, so only the node-specific state is hashed besides.
pub(super) fn boot_components(early: BootingMachine<'_>) -> Vec<HashComponent> {
    let BootingMachine {
        image,
        now,
        retired,
        devices,
        disks,
        entropy,
    } = early;
    let mut parts = Vec::new();
    let mut part = |name: String, digest| parts.push(HashComponent { name, digest });
    part("boot".to_owned(), digest_of(&(image, now, retired)));
    part("wall".to_owned(), digest_of(&devices.wall));
    part("virtio".to_owned(), digest_of(&devices.virtio));
    part("sdk".to_owned(), digest_of(&devices.sdk));
    for (index, disk) in disks.iter_mut().enumerate() {
        part(format!("disk{index}"), disk.digest());
    }
    part("entropy".to_owned(), digest_of(entropy));
    parts
}

/// The digests of the devices. The destructuring is exhaustive, so a new field fails to compile
/// until it is handled.
fn platform_digests(state: &PlatformState) -> Vec<(String, u128)> {
    let PlatformState {
        clock,
        tsc,
        lapics,
        ioapic,
        pic,
        pit,
        rtc,
        serial,
        virtio,
        sdk,
        reset,
        signals,
        shutdown,
        unclaimed,
        timer_delay,
        watchdog,
        wall,
        tsc_read,
        introduced,
        // A statistic that does not affect behavior.
        introduced_at: _,
    } = state;
    let mut digests: Vec<(String, u128)> = lapics
        .iter()
        .enumerate()
        .map(|(index, lapic)| (format!("lapic{index}"), digest_of(lapic)))
        .collect();
    let mut add = |name: &str, digest| digests.push((name.to_owned(), digest));
    add(
        "clock",
        digest_of(&(clock, tsc, timer_delay, tsc_read, introduced)),
    );
    add("ioapic", digest_of(ioapic));
    add("pic", digest_of(pic));
    add("pit", digest_of(pit));
    add("rtc", digest_of(rtc));
    add("wall", digest_of(wall));
    add("serial", digest_of(serial));
    add("virtio", digest_of(virtio));
    add("sdk", digest_of(sdk));
    add("reset", digest_of(&(reset, shutdown)));
    add("signals", digest_of(&(signals, unclaimed)));
    add("attention", digest_of(watchdog));
    digests
}
