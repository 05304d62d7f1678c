//! The production [`MachineFactory`]: creates a node's VM from its configuration, once for each
//! power-on period (*incarnation*).

use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use chaosrun_x86::CodeStore;

use super::NodeBlueprint;
use super::backend::{BackendSnapshot, Incarnation, MachineFactory, NodeBackend};
use super::boot_cache::BootCache;
use super::config::NodeConfig;
use super::vm_backend::VmBackend;
use crate::disk::VirtualDisk;
use crate::machine::{ImageId, MachineConfig, MachineError};
use crate::tape::Tape;
use crate::time::VirtTime;

const NANOS_PER_SECOND: i128 = 1_000_000_000;

/// Creates a node's machines from its configuration and the current tape.
pub(super) struct VmFactory {
    config: NodeConfig,
    /// Replaced when the world branches.
    tape: RwLock<Arc<Tape>>,
    code: CodeStore,
    pub(super) boots: BootCache,
    /// The node's image id, computed on first use.
    pub(super) image: OnceLock<ImageId>,
}

impl NodeConfig {
    /// Converts the configuration to a blueprint. `code` is the world's JIT code store.
    pub(super) fn blueprint(
        mut self,
        tape: &Arc<Tape>,
        code: &CodeStore,
        boots: &BootCache,
    ) -> NodeBlueprint {
        // Shared code counts coverage for all its users, so a node that is excluded from coverage
        // gets separate counters that are never read.
        let code = match self.engine_options.coverage == code.covered() {
            true => code.clone(),
            false => code.with_separate_coverage(),
        };
        NodeBlueprint {
            name: self.name.clone(),
            nics: self.nics.iter().map(|nic| nic.network).collect(),
            drift_ppb: self.drift_ppb,
            pin: Arc::from(self.pin.as_slice()),
            disks: std::mem::take(&mut self.disks),
            factory: Box::new(VmFactory::new(self, tape, code, boots)),
        }
    }

    /// The date at local time `local` without clock faults, in nanoseconds since 1970.
    fn date_at(&self, local: VirtTime) -> i64 {
        let nanos = i128::from(self.epoch) * NANOS_PER_SECOND
            + i128::from(self.skew_ns)
            + i128::from(local.0);
        nanos.clamp(i64::MIN.into(), i64::MAX.into()) as i64
    }
}

impl VmFactory {
    /// Creates the factory for a node.
    pub(super) fn new(
        config: NodeConfig,
        tape: &Arc<Tape>,
        code: CodeStore,
        boots: &BootCache,
    ) -> Arc<Self> {
        Arc::new(Self {
            config,
            tape: RwLock::new(Arc::clone(tape)),
            code,
            boots: boots.clone(),
            image: OnceLock::new(),
        })
    }

    /// The tape for machines that are created or restored now.
    pub(super) fn tape(&self) -> Arc<Tape> {
        Arc::clone(&self.tape.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// The machine configuration at power-on. `disks` must be complete, because their number is
    /// part of the image id.
    pub(super) fn power_on_config(
        &self,
        incarnation: Incarnation,
        disks: Vec<VirtualDisk>,
    ) -> MachineConfig<'_> {
        let mut machine = self.machine_config(incarnation, disks);
        if machine.identity.is_some() {
            machine.image = Some(*self.image.get_or_init(|| ImageId::of(&machine)));
        }
        machine
    }

    /// The machine configuration without computing the image id. `disks` may be empty if a snapshot
    /// provides them.
    pub(super) fn machine_config(
        &self,
        incarnation: Incarnation,
        disks: Vec<VirtualDisk>,
    ) -> MachineConfig<'_> {
        let config = &self.config;
        let name = match incarnation.number {
            0 => config.name.clone(),
            number => format!("{}#{}", config.name, number + 1),
        };
        MachineConfig {
            name,
            engine: config.engine,
            engine_options: config.engine_options,
            code: self.code.clone(),
            memory: config.memory,
            vcpus: config.vcpus,
            model: config.model.clone(),
            rate: config.rate,
            date_ns: config.date_at(incarnation.started_at),
            moved_ns: incarnation.moved_ns,
            initrd: config.initrd.as_deref(),
            cmdline: config.cmdline.clone(),
            tape: (*self.tape()).clone(),
            interleaving: config.interleaving,
            disks,
            nics: config.nics.iter().map(|nic| nic.mac).collect(),
            control: config.control,
            entropy: config.entropy,
            identity: config.identity.clone(),
            image: self.image.get().copied(),
            // Faults can inject interrupts at any time, whatever the devices.
            external_input: true,
            ..MachineConfig::new(&config.kernel)
        }
    }
}

impl MachineFactory for Arc<VmFactory> {
    fn prepare(&self, disks: &[VirtualDisk]) {
        let config = self.power_on_config(Incarnation::default(), disks.to_vec());
        if let Some(image) = config.image {
            self.boots.prepare(&config, image);
        }
    }

    fn create(
        &self,
        incarnation: Incarnation,
        disks: Vec<VirtualDisk>,
    ) -> Result<Box<dyn NodeBackend>, MachineError> {
        Ok(Box::new(VmBackend::new(self, incarnation, disks)?))
    }

    fn resume(
        &self,
        incarnation: Incarnation,
        saved: &BackendSnapshot,
    ) -> Result<Box<dyn NodeBackend>, MachineError> {
        Ok(Box::new(VmBackend::resume(self, incarnation, saved)?))
    }

    fn set_tape(&self, tape: &Arc<Tape>) {
        *self.tape.write().unwrap_or_else(PoisonError::into_inner) = Arc::clone(tape);
    }

    fn rate(&self) -> u64 {
        self.config.rate
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_date_advances_across_restarts() {
        let mut config = NodeConfig::new("n", Arc::from([]));
        config.epoch = 1000;
        let second = NANOS_PER_SECOND as i64;
        assert_eq!(config.date_at(VirtTime(0)), 1000 * second);
        let local = VirtTime(5_000_000_007);
        assert_eq!(config.date_at(local), 1005 * second + 7);
        config.skew_ns = 20_000_000;
        assert_eq!(config.date_at(local), 1005 * second + 20_000_007);
        config.skew_ns = -1;
        assert_eq!(config.date_at(VirtTime(0)), 1000 * second - 1);
        config.skew_ns = i64::MAX;
        assert_eq!(config.date_at(VirtTime(u64::MAX)), i64::MAX);
    }
}
