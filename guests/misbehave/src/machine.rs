//! Ways to hang, crash or power off the machine.

use std::fs;
use std::io;

use crate::flood;
use crate::signal_ready;

/// Busy-loops forever without yielding.
pub fn spin() -> io::Result<()> {
    signal_ready();
    loop {
        std::hint::spin_loop();
    }
}

/// Panics the kernel through SysRq or, if the kernel lacks SysRq, through `panic_on_oom`.
pub fn panic() -> io::Result<()> {
    signal_ready();
    // Without SysRq this file does not exist, and the fallback below applies.
    let _ = fs::write("/proc/sysrq-trigger", "c");
    fs::write("/proc/sys/vm/panic_on_oom", "2")?;
    flood::memory()
}

/// Powers the machine off without involving init.
pub fn power_off() -> io::Result<()> {
    signal_ready();
    // SAFETY: the call takes no pointers.
    let failed = unsafe { libc::reboot(libc::LINUX_REBOOT_CMD_POWER_OFF) };
    match failed {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
