//! `/usr/lib/libvoidstar.so`, the library through which Antithesis's SDKs reach chaosrun.
//!
//! It is loaded into arbitrary programs, so it uses no C library, thread-local storage, heap or lock, and
//! holds no file descriptor between calls. Every function may be called from any thread, in a signal
//! handler and after `fork`, and none changes `errno`.
//!
//! Cargo only lints and tests this crate. `chaosrun-artifact` links the shared object, and fails if the code
//! needs a symbol such as `memcpy`.
#![cfg(all(target_arch = "x86_64", target_os = "linux"))]
#![cfg_attr(not(test), no_std)]
#![no_builtins]

mod coverage;
mod host;
mod output;
mod sys;

#[cfg(all(panic = "abort", not(test)))]
#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    // SAFETY: the instruction only raises SIGILL.
    unsafe { core::arch::asm!("ud2", options(noreturn)) }
}
