//! Builds the TLS client configuration from the certificate flags.
//! `store-transport` loads and validates the files.

use std::sync::Arc;

use store_transport::tls::rustls::ClientConfig;
use store_transport::tls::{CertificateFiles, Material, Settings};

use crate::failure::Failure;
use crate::flags::Globals;

/// Fails if a certificate or key file is unreadable or invalid.
pub(crate) fn config(globals: &Globals) -> Result<Arc<ClientConfig>, Failure> {
    let files = globals.cert.clone().zip(globals.key.clone());
    let settings = Settings {
        client_certificate: files.map(|(certificate, key)| CertificateFiles { certificate, key }),
        authorities: globals.cacert.clone(),
        trust_all: globals.insecure_skip_tls_verify,
        outbound: true,
        ..Settings::default()
    };
    let material = Material::load(&settings)
        .map_err(|error| Failure::error(diagnostics::chain(&error)).hint(error.hint()))?;
    material
        .client
        .ok_or_else(|| Failure::error("no TLS client configuration is available"))
}
