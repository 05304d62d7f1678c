//! What is made becomes parts of machines, whose files have the same permissions whoever made them. So the
//! user's file mode creation mask is not in force meanwhile.

use std::sync::{Mutex, PoisonError};

use rustix::fs::Mode;
use rustix::process::umask;

/// How many things are being made, and the user's mask. The mask belongs to the process, not to a thread.
static USERS: Mutex<(usize, Mode)> = Mutex::new((0, Mode::empty()));

/// The usual mask is in force while one of these lives.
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
