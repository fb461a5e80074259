//! The identity from a connection's client certificate.
//! It travels in the extensions of each request.

use std::sync::Arc;

use http::Extensions;
use transport::tls::certificate::Certificate;

/// Present only on connections that require a client certificate.
///
/// With `--client-cert-auth`, the common name is the user of gRPC calls without a token, as in etcd. The JSON gateway
/// ignores it, because etcd's gateway forwards calls over a separate connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Caller {
    /// The certificate's common name; never empty.
    pub(crate) common_name: Option<String>,
}

impl Caller {
    pub(crate) fn from_certificate(certificate: &Certificate) -> Self {
        let name = &certificate.common_name;
        Self {
            common_name: (!name.is_empty()).then(|| name.clone()),
        }
    }

    pub(crate) fn from_request(extensions: &Extensions) -> Option<&Arc<Self>> {
        extensions.get()
    }
}
