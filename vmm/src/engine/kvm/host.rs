//! Opening `/dev/kvm`, checking its capabilities and creating a VM.

use std::ffi::CString;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use kvm_bindings::{
    KVM_API_VERSION, KVM_CAP_X86_MSR_FILTER, KVM_CAP_X86_USER_SPACE_MSR, kvm_enable_cap,
};
use kvm_ioctls::{Cap, Kvm, MsrExitReason, VmFd};

use super::msr;

/// The path of the KVM device.
pub(crate) const DEVICE: &str = "/dev/kvm";

/// The reason that this host's KVM is unusable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KvmHostError {
    /// The device does not exist.
    #[error("{path} does not exist: the CPU or the kernel offers no virtualization on this host")]
    Missing {
        /// The device's path.
        path: String,
    },
    /// Permission to open the device is denied.
    #[error("cannot open {path}: {why}; add your user to the group `kvm`")]
    Permission {
        /// The device's path.
        path: String,
        /// The operating system's error message.
        why: String,
    },
    /// The device can't be opened for another reason.
    #[error("cannot open {path}: {why}")]
    Open {
        /// The device's path.
        path: String,
        /// The operating system's error message.
        why: String,
    },
    /// The device is not KVM, or has an unsupported API version.
    #[error("{path} reports KVM API version {version}, expected {KVM_API_VERSION}")]
    Version {
        /// The device's path.
        path: String,
        /// The reported API version.
        version: i32,
    },
    /// The host's kernel is too old.
    #[error("this host's KVM lacks {missing}; a newer kernel is needed")]
    Lacks {
        /// The names of the missing capabilities.
        missing: String,
    },
    /// The host lacks a CPU feature that the guest's CPU model includes.
    #[error("this host's CPU or KVM lacks {missing}, which the guest's CPU model requires")]
    Processor {
        /// The names of the missing features.
        missing: String,
    },
    /// A KVM call failed unexpectedly.
    #[error("KVM failed to {action}: {why}")]
    Call {
        /// The attempted action, as a verb phrase.
        action: &'static str,
        /// The operating system's error message.
        why: String,
    },
}

impl KvmHostError {
    /// Returns a `map_err` adapter for a failed attempt to do `what`.
    pub(super) fn call(action: &'static str) -> impl FnOnce(kvm_ioctls::Error) -> Self {
        move |error| Self::Call {
            action,
            why: errno_message(error),
        }
    }
}

/// The message for an errno.
pub(super) fn errno_message(error: kvm_ioctls::Error) -> String {
    std::io::Error::from_raw_os_error(error.errno()).to_string()
}

/// The required capabilities, with their names in the kernel's documentation.
const NEEDED: [(Cap, &str); 7] = [
    (Cap::UserMemory, "KVM_CAP_USER_MEMORY"),
    (Cap::ImmediateExit, "KVM_CAP_IMMEDIATE_EXIT"),
    (Cap::VcpuEvents, "KVM_CAP_VCPU_EVENTS"),
    (Cap::Xsave, "KVM_CAP_XSAVE"),
    (Cap::Xcrs, "KVM_CAP_XCRS"),
    (Cap::Debugregs, "KVM_CAP_DEBUGREGS"),
    (Cap::MpState, "KVM_CAP_MP_STATE"),
];

/// Required capabilities that kvm-ioctls has no constant for.
const NEEDED_RAW: [(u32, &str); 2] = [
    (KVM_CAP_X86_USER_SPACE_MSR, "KVM_CAP_X86_USER_SPACE_MSR"),
    (KVM_CAP_X86_MSR_FILTER, "KVM_CAP_X86_MSR_FILTER"),
];

/// Opens the KVM device at `path` and checks its API version and capabilities.
///
/// # Errors
/// If it cannot be opened or a check fails.
pub(crate) fn open(path: &Path) -> Result<Kvm, KvmHostError> {
    let named = || path.display().to_string();
    let c_path = CString::new(path.as_os_str().as_bytes())
        .map_err(|_| KvmHostError::Missing { path: named() })?;
    let kvm = Kvm::new_with_path(c_path).map_err(|error| open_error(named(), error))?;
    let version = kvm.get_api_version();
    if version != KVM_API_VERSION as i32 {
        return Err(KvmHostError::Version {
            path: named(),
            version,
        });
    }
    check_capabilities(|capability| kvm.check_extension_raw(capability.into()) > 0)?;
    Ok(kvm)
}

/// Classifies a failure to open the device at `path`.
fn open_error(path: String, error: kvm_ioctls::Error) -> KvmHostError {
    let why = errno_message(error);
    match error.errno() {
        libc::ENOENT | libc::ENODEV | libc::ENXIO => KvmHostError::Missing { path },
        libc::EACCES | libc::EPERM => KvmHostError::Permission { path, why },
        _ => KvmHostError::Open { path, why },
    }
}

/// Checks all required capabilities with `has`, and reports every missing one.
fn check_capabilities(has: impl Fn(u32) -> bool) -> Result<(), KvmHostError> {
    let needed = NEEDED
        .iter()
        .map(|(capability, name)| (*capability as u32, *name));
    let missing: Vec<&str> = needed
        .chain(NEEDED_RAW)
        .filter(|(capability, _)| !has(*capability))
        .map(|(_, name)| name)
        .collect();
    if missing.is_empty() {
        return Ok(());
    }
    let what = missing.join(", ");
    Err(KvmHostError::Lacks { missing: what })
}

/// The maximum number of retries after `EINTR`.
const TRIES: u32 = 10_000;

/// Creates a VM without vCPUs or RAM. It has no in-kernel interrupt controller or timer, and KVM
/// handles only the MSRs in [`msr::NATIVE`].
///
/// # Errors
/// If a KVM call fails.
pub(crate) fn create_vm(kvm: &Kvm) -> Result<VmFd, KvmHostError> {
    let interrupted = |created: &Result<VmFd, _>| {
        let error: Option<&kvm_ioctls::Error> = created.as_ref().err();
        error.is_some_and(|error| error.errno() == libc::EINTR)
    };
    // A signal aborts the call without side effects, so retry.
    let mut tries = (0..TRIES).map(|_| kvm.create_vm());
    let created = tries.find(|created| !interrupted(created));
    let created = created.unwrap_or_else(|| kvm.create_vm());
    let vm = created.map_err(KvmHostError::call("create a virtual machine"))?;
    // Intel CPUs without unrestricted guest mode need these pages, which lie outside guest RAM.
    // Harmless elsewhere.
    let _ = vm.set_tss_address(0xfffb_d000);
    let _ = vm.set_identity_map_address(0xfffb_c000);
    let reasons = MsrExitReason::Inval | MsrExitReason::Unknown | MsrExitReason::Filter;
    let mut exits = kvm_enable_cap {
        cap: KVM_CAP_X86_USER_SPACE_MSR,
        ..Default::default()
    };
    exits.args[0] = reasons.bits().into();
    vm.enable_cap(&exits)
        .map_err(KvmHostError::call("enable user-space MSR exits"))?;
    msr::install_filter(&vm)?;
    Ok(vm)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_device_is_named() {
        let error = open(Path::new("/nonexistent/kvm")).unwrap_err();
        assert!(matches!(error, KvmHostError::Missing { .. }), "{error}");
        assert!(error.to_string().contains("/nonexistent/kvm"));
    }

    #[test]
    fn permission_error_suggests_the_kvm_group() {
        for errno in [libc::EACCES, libc::EPERM] {
            let error = open_error("/dev/kvm".to_owned(), kvm_ioctls::Error::new(errno));
            assert!(matches!(error, KvmHostError::Permission { .. }), "{error}");
            assert!(error.to_string().contains("group `kvm`"), "{error}");
        }
    }

    #[test]
    fn all_missing_capabilities_are_listed() {
        assert_eq!(check_capabilities(|_| true), Ok(()));
        let error = check_capabilities(|capability| capability == Cap::Xsave as u32).unwrap_err();
        let message = error.to_string();
        for lacking in ["KVM_CAP_X86_MSR_FILTER", "KVM_CAP_IMMEDIATE_EXIT"] {
            assert!(message.contains(lacking), "{message}");
        }
        assert!(!message.contains("KVM_CAP_XSAVE"), "{message}");
    }

    #[test]
    fn what_is_not_kvm_is_refused_by_its_version() {
        let error = open(Path::new("/dev/null")).unwrap_err();
        assert!(matches!(error, KvmHostError::Version { .. }), "{error}");
    }

    #[test]
    fn a_directory_can_not_be_opened() {
        let error = open(Path::new("/")).unwrap_err();
        assert!(matches!(error, KvmHostError::Open { .. }), "{error}");
    }
}
