//! The HTTP client's settings that all of chaosrun's downloads share.

use std::sync::Arc;
use std::time::Duration;

use ureq::Agent;
use ureq::config::ConfigBuilder;
use ureq::tls::{RootCerts, TlsConfig};
use ureq::typestate::AgentScope;

/// The timeout for connecting and for each read.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// A client configuration with chaosrun's name and timeouts, and the host's certificate authorities.
pub fn http_config() -> ConfigBuilder<AgentScope> {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    use_built_in_resolvers();
    #[allow(deprecated, reason = "the replacement needs a large C library")]
    let provider = rustls::crypto::ring::default_provider();
    let tls = TlsConfig::builder()
        .root_certs(RootCerts::PlatformVerifier)
        .unversioned_rustls_crypto_provider(Arc::new(provider));
    Agent::config_builder()
        .user_agent(concat!("chaosrun/", env!("CARGO_PKG_VERSION")))
        .timeout_connect(Some(TIMEOUT))
        .timeout_per_read(Some(TIMEOUT))
        .tls_config(tls.build())
}

/// Stops a statically linked chaosrun from loading the host's NSS modules, which are built for
/// another C library.
#[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
fn use_built_in_resolvers() {
    use std::ffi::{c_char, c_int};
    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
    }
    static ONCE: std::sync::Once = std::sync::Once::new();
    ONCE.call_once(|| {
        // SAFETY: This is the declaration in <nss.h>, and both strings are terminated and static.
        unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
    });
}
