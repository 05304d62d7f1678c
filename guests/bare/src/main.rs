//! A bare-metal conformance test that exercises every device and interrupt path of the VM and
//! prints the results on the serial port.
//!
//! The output must not depend on instruction timing, so that engines with different virtual time
//! print the same text. Between sections the program stops at a *mark*: all timers are off and it
//! waits for a byte on the serial port, so that the host can inspect device state.

#![no_std]
#![no_main]

mod apic;
mod console;
mod cpu;
mod entry;
mod ioapic;
mod memory;
mod part;
mod pit;
mod rtc;
mod smp;
mod trap;
mod user;
mod x2apic;

use console::{line, mark};

/// Powers the machine off by writing sleep type 5 to the hardware-reduced ACPI sleep control
/// register.
fn power_off() -> ! {
    cpu::out8(0x600, 5 << 2 | 1 << 5);
    loop {
        cpu::halt_forever();
    }
}

/// Entered in 64-bit mode with a stack and with interrupts disabled.
#[unsafe(no_mangle)]
extern "C" fn main() -> ! {
    line("chaosrun bare conformance");
    trap::install();
    console::try_port();
    apic::enable();
    ioapic::route_serial();
    mark("start");
    part::exceptions();
    mark("exceptions");
    part::identity();
    part::registers();
    mark("identity");
    memory::paging();
    mark("paging");
    user::user_mode();
    mark("user");
    apic::timer();
    mark("apic timer");
    apic::interrupts();
    mark("ipi");
    pit::run();
    mark("pit");
    ioapic::run();
    mark("ioapic");
    rtc::run();
    mark("rtc");
    smp::run();
    mark("smp");
    x2apic::run();
    mark("x2apic");
    line("done");
    power_off()
}

#[panic_handler]
fn on_panic(_: &core::panic::PanicInfo<'_>) -> ! {
    line("PANIC");
    power_off()
}
