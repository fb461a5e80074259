//! Allow lists for certificates, by common name or host name.
//! They apply in addition to the CA check.

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use tokio_rustls::rustls;

use super::certificate::Certificate;

/// The two kinds of list are mutually exclusive, as in etcd.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Allowed {
    /// Any trusted certificate.
    #[default]
    All,
    /// Certificates with one of these common names.
    CommonNames(Vec<String>),
    /// Certificates that are valid for one of these hosts.
    Hosts(Vec<String>),
}

impl Allowed {
    /// Returns the reason if the certificate is not allowed.
    pub(super) fn check(&self, der: &CertificateDer<'_>) -> Result<(), String> {
        match self {
            Self::All => Ok(()),
            Self::CommonNames(names) => {
                let name = Certificate::parse(der)?.common_name;
                if names.contains(&name) {
                    return Ok(());
                }
                Err(format!(
                    "client certificate authentication failed: common name {name:?} is not allowed"
                ))
            }
            Self::Hosts(hosts) => {
                let parsed = ParsedCertificate::try_from(der).map_err(|error| error.to_string())?;
                let allowed = hosts.iter().any(|host| {
                    ServerName::try_from(host.as_str())
                        .is_ok_and(|host| verify_server_name(&parsed, &host).is_ok())
                });
                if allowed {
                    return Ok(());
                }
                Err(format!(
                    "client certificate authentication failed: the certificate is not valid for any of {}",
                    hosts.join(", ")
                ))
            }
        }
    }
}
