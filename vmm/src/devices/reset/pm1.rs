//! The PM1 registers of full ACPI hardware (ACPI 6.5, 4.8.3), without which Linux ignores the
//! [HPET](crate::devices::hpet). No event ever occurs.

use super::{ResetState, SLEEP_TYPE_S5};
use crate::devices::DeviceEffect;

/// The status register, which the enable register follows.
pub(crate) const EVENT_PORT: u16 = 0x604;
const ENABLE_PORT: u16 = EVENT_PORT + 2;
const ENABLE_HIGH_PORT: u16 = EVENT_PORT + 3;
pub(crate) const CONTROL_PORT: u16 = EVENT_PORT + 4;
/// The system control interrupt, which is never raised.
pub(crate) const SCI_IRQ: u16 = 9;

/// GBL_EN, the only bit of the lower byte that Linux sets. It checks that the bit is set afterwards.
const GLOBAL_LOCK_ENABLED: u8 = 1 << 5;
/// SCI_EN: the machine is in ACPI mode.
const SCI_ENABLED: u8 = 1;
/// SLP_TYPx and SLP_EN in the upper byte of the control register.
const SLEEP_BITS: u8 = 0b1111 << 2;
const POWER_OFF: u8 = 1 << 5 | SLEEP_TYPE_S5 << 2;

pub(crate) fn owns(port: u16) -> bool {
    (EVENT_PORT..CONTROL_PORT + 2).contains(&port)
}

impl ResetState {
    pub(crate) fn read_pm1(&self, port: u16) -> u8 {
        match port {
            ENABLE_PORT => GLOBAL_LOCK_ENABLED,
            ENABLE_HIGH_PORT => self.sleep_control,
            CONTROL_PORT => SCI_ENABLED,
            _ => 0,
        }
    }

    pub(crate) fn write_pm1(&mut self, port: u16, value: u8, effects: &mut Vec<DeviceEffect>) {
        if port == ENABLE_HIGH_PORT {
            self.sleep_control = value;
        } else if port == CONTROL_PORT + 1 && value & SLEEP_BITS == POWER_OFF {
            effects.push(DeviceEffect::PowerOff);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn power_goes_off_only_when_the_sleep_type_is_enabled() {
        let (mut state, mut effects) = (ResetState::new(), Vec::new());
        state.write_pm1(0x609, 0x14, &mut effects);
        state.write_pm1(0x607, 0x34, &mut effects);
        assert_eq!((state.read_pm1(0x607), effects.len()), (0x34, 0));
        state.write_pm1(0x609, 0x34, &mut effects);
        assert_eq!(effects, [DeviceEffect::PowerOff]);
    }
}
