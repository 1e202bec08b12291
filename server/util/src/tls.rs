//! The TLS configuration of every client.

use rustls::{ClientConfig, ConfigBuilder, RootCertStore, WantsVerifier};
use std::sync::Arc;

/// Trusts `roots` alone, or else the authorities of the machine.
#[must_use]
pub fn client(roots: Option<RootCertStore>) -> ClientConfig {
    builder().with_root_certificates(roots.unwrap_or_else(of_the_machine)).with_no_client_auth()
}

/// For a client with its own verifier.
#[must_use]
pub fn builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
}

/// Skips unreadable certificates. The handshake reports a missing one.
fn of_the_machine() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}
