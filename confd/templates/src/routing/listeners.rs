//! Pure: The addresses on which a proxy listens, each with what it expects there.

use serde::Serialize;

/// The addresses in a template's variables.
#[derive(Debug, Default)]
pub struct Addresses {
    pub plain: Vec<String>,
    pub tls: Vec<String>,
    /// For the PROXY protocol.
    pub(crate) balanced: Vec<String>,
    pub(crate) balanced_tls: Vec<String>,
    /// The HTTPS port that clients use, if it is known.
    pub(crate) tls_port: Option<i64>,
}

#[derive(Debug, Serialize)]
pub(super) struct Listener {
    address: String,
    tls: bool,
    proxy_protocol: bool,
    /// Whether it must leave IPv4 to another listener of its kind.
    v6only: bool,
}

impl Addresses {
    /// The addresses for TLS are left out unless there is a certificate.
    pub(super) fn listeners(&self, has_certificate: bool) -> Vec<Listener> {
        let kinds = [
            (&self.plain, false, false),
            (&self.balanced, false, true),
            (&self.tls, true, false),
            (&self.balanced_tls, true, true),
        ];
        let kinds = kinds.into_iter();
        let kinds = kinds.filter(|(_, tls, _)| has_certificate || !tls);
        let listeners = kinds.flat_map(|(all, tls, proxy_protocol)| {
            all.iter().map(move |address| Listener {
                address: address.clone(),
                tls,
                proxy_protocol,
                v6only: all.len() > 1 && address.starts_with('['),
            })
        });
        listeners.collect()
    }

    /// What follows the host in a redirect to HTTPS.
    pub(super) fn tls_port_suffix(&self) -> String {
        match self.tls_port {
            None | Some(443) => String::new(),
            Some(port) => format!(":{port}"),
        }
    }
}
