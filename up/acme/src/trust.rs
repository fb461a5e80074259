//! Tells the certificates of a test CA from those that clients trust. Few test CAs have a telling name, so the chain is
//! verified with the system's roots.

use std::time::Duration;

use certs::Leaf;
use transport::tls::crypto_provider;
use transport::tls::rustls::RootCertStore;
use transport::tls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use transport::tls::rustls::pki_types::pem::PemObject as _;
use transport::tls::rustls::pki_types::{CertificateDer, UnixTime};
use transport::tls::rustls::server::ParsedCertificate;

use crate::flags::Options;

pub(crate) struct Trust {
    /// Empty with `--acme-ca`: the clients of a private CA have roots that this host may lack.
    roots: RootCertStore,
}

impl Trust {
    pub(crate) fn new(options: &Options) -> Self {
        let mut roots = RootCertStore::empty();
        if options.ca_file.is_none() {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        Self { roots }
    }

    /// Whether clients trust the issuer of an ordered certificate. `chain` is PEM, and begins with `leaf`.
    pub(crate) fn accepts(&self, leaf: &Leaf, chain: &str) -> bool {
        leaf.may_be_trusted() && (self.roots.is_empty() || self.has_root(leaf, chain))
    }

    fn has_root(&self, leaf: &Leaf, chain: &str) -> bool {
        let all = CertificateDer::pem_slice_iter(chain.as_bytes());
        let issuers = Vec::from_iter(all.skip(1).flatten());
        // The result does not depend on this host's clock.
        let middle = leaf.not_before.midpoint(leaf.not_after).unsigned_abs();
        let time = UnixTime::since_unix_epoch(Duration::from_secs(middle));
        let algorithms = crypto_provider().signature_verification_algorithms.all;
        let der = CertificateDer::from(&leaf.der[..]);
        ParsedCertificate::try_from(&der).is_ok_and(|own| {
            verify_server_cert_signed_by_trust_anchor(&own, &self.roots, &issuers, time, algorithms)
                .is_ok()
        })
    }
}
