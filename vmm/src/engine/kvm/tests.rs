//! Test helpers for the KVM engine, and tests of vCPUs without a machine.

use std::path::Path;

use chaosrun_test_support::{HostFeature, not_checked};
use chaosrun_x86::{Bus, BusAccess, CpuExit, CpuModel};

use super::preempt::tests::PreemptAnywhere;
use super::{KvmEngine, host};
use crate::engine::{Engine, EngineOptions};
use crate::ram::GuestRam;

/// Whether there is a KVM to test with.
pub(crate) fn has_kvm() -> bool {
    match host::open(Path::new(host::DEVICE)) {
        Ok(_) => true,
        Err(why) => {
            not_checked(HostFeature::Kvm, &why.to_string());
            false
        }
    }
}

#[test]
fn exact_preemption_stops_at_the_budget() {
    if !has_kvm() {
        return;
    }
    let options = EngineOptions {
        watchdog_ms: 20,
        ..EngineOptions::default()
    };
    let mut engine = KvmEngine::new(
        crate::model::MachineModel::NEWEST,
        &CpuModel::default(),
        &options,
    )
    .unwrap();
    engine.vcpus[0].preemption = Box::new(PreemptAnywhere::new());
    let mut ram = GuestRam::new(4 << 20).unwrap();
    // `jmp .` at the reset vector F000:FFF0, with the CS base moved into RAM.
    let mut state = engine.state(0).unwrap();
    (state.segments[1].selector, state.segments[1].base) = (0xf000, 0xf_0000);
    engine.set_state(0, &state).unwrap();
    assert!(ram.write(0xf_fff0, &[0xeb, 0xfe]));
    let exit = engine.run(0, &mut ram, &mut NoBus, 12_345).unwrap();
    assert_eq!((exit, engine.retired(0)), (CpuExit::Budget, 12_345));
}

/// A bus without devices.
pub(super) struct NoBus;

impl Bus for NoBus {
    fn read_mmio(&mut self, _: &mut BusAccess, _: u64, _: u8) -> u64 {
        u64::MAX
    }
    fn write_mmio(&mut self, _: &mut BusAccess, _: u64, _: u8, _: u64) {}
    fn read_port(&mut self, _: &mut BusAccess, _: u16, _: u8) -> u32 {
        u32::MAX
    }
    fn write_port(&mut self, _: &mut BusAccess, _: u16, _: u8, _: u32) {}
    fn read_msr(&mut self, _: &mut BusAccess, _: u32) -> Option<u64> {
        None
    }
    fn write_msr(&mut self, _: &mut BusAccess, _: u32, _: u64) -> bool {
        false
    }
    fn read_tsc(&mut self, _: &mut BusAccess) -> u64 {
        0
    }
    fn tsc_adjusted(&mut self, _: &mut BusAccess, _: u64) {}
    fn read_cr8(&mut self, _: &mut BusAccess) -> u64 {
        0
    }
    fn write_cr8(&mut self, _: &mut BusAccess, _: u64) {}
    fn random(&mut self, _: &mut BusAccess) -> u64 {
        0
    }
}
