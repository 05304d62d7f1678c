//! Raw access to Linux and to the process's environment.

use core::arch::asm;

pub const OPEN: usize = 2;
pub const CLOSE: usize = 3;
pub const WRITEV: usize = 20;
pub const ACCESS: usize = 21;
pub const GETRANDOM: usize = 318;

const EINTR: isize = 4;

/// Makes a system call, and repeats it if a signal interrupts it. The error is the error number.
///
/// # Safety
/// The arguments must be valid for the call.
pub unsafe fn call(number: usize, [first, second, third]: [usize; 3]) -> Result<usize, usize> {
    loop {
        let result: isize;
        // SAFETY: the kernel changes only these registers, and memory that the caller passes.
        unsafe {
            asm!(
                "syscall",
                inlateout("rax") number => result,
                in("rdi") first,
                in("rsi") second,
                in("rdx") third,
                out("rcx") _,
                out("r11") _,
                options(nostack),
            );
        }
        // An interrupted close has already released the descriptor.
        if result != -EINTR || number == CLOSE {
            return usize::try_from(result).map_err(|_| result.unsigned_abs());
        }
    }
}

/// The value of the C library's `environ`, or null if the process does not export one.
pub fn environ() -> *const *const u8 {
    let address: *const *const *const u8;
    // SAFETY: the loader fills the GOT entry with null or the address of the variable. Stable Rust can
    // declare weak symbols only in assembly.
    unsafe {
        asm!(
            ".weak environ",
            "mov {}, [rip + environ@GOTPCREL]",
            out(reg) address,
            options(nostack, readonly, preserves_flags),
        );
        address.as_ref().copied().unwrap_or_default()
    }
}

/// The bytes of a C string. `CStr` would call `strlen`.
///
/// # Safety
/// `text` must be null, or NUL-terminated and valid while the iterator is in use.
pub unsafe fn bytes(mut text: *const u8) -> impl Iterator<Item = u8> + Clone {
    core::iter::from_fn(move || {
        // SAFETY: the pointer never moves beyond the NUL.
        let byte = unsafe { text.as_ref() }.filter(|byte| **byte != 0)?;
        text = text.wrapping_add(1);
        Some(*byte)
    })
}
