//! A guard that sets the umask to 022 during builds, so that the permissions of guest files do not
//! depend on the user.

use std::sync::{Mutex, PoisonError};

use rustix::fs::Mode;
use rustix::process::umask;

/// The number of live guards, and the user's original umask. The umask is per process, not per
/// thread.
static USERS: Mutex<(usize, Mode)> = Mutex::new((0, Mode::empty()));

/// Keeps the umask at 022 until the last guard is dropped.
pub(super) struct UmaskGuard;

impl UmaskGuard {
    pub fn set_default() -> Self {
        let mut users = USERS.lock().unwrap_or_else(PoisonError::into_inner);
        if users.0 == 0 {
            users.1 = umask(Mode::WGRP | Mode::WOTH);
        }
        users.0 += 1;
        Self
    }
}

impl Drop for UmaskGuard {
    fn drop(&mut self) {
        let mut users = USERS.lock().unwrap_or_else(PoisonError::into_inner);
        users.0 -= 1;
        if users.0 == 0 {
            umask(users.1);
        }
    }
}
