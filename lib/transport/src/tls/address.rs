//! Checks a peer's certificate against its source address, by etcd's rules.
//!
//! The address must match an IP SAN, or a DNS SAN must resolve to it. A wildcard (`*.example.org`) matches if the
//! reverse lookup gives a name in that domain. A certificate without SANs matches any address.

use std::net::IpAddr;

use thiserror::Error;
use tokio::net::lookup_host;

use super::certificate::Certificate;

/// The source address does not match the certificate.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("tls: {address} does not match any of the names of the certificate: {names}")]
pub struct AddressMismatch {
    address: IpAddr,
    /// The certificate's SANs.
    names: String,
}

/// Checks that the certificate is valid for the source address `from`.
pub async fn check_address(der: &[u8], from: IpAddr) -> Result<(), AddressMismatch> {
    let foreign = |names: String| AddressMismatch {
        address: from,
        names,
    };
    let certificate = Certificate::parse(der).map_err(foreign)?;
    if certificate.addresses.is_empty() && certificate.dns_names.is_empty() {
        return Ok(());
    }
    if certificate.addresses.contains(&from) {
        return Ok(());
    }
    for name in &certificate.dns_names {
        if resolves_to(name, from).await {
            return Ok(());
        }
    }
    let addresses = certificate.addresses.iter().map(IpAddr::to_string);
    let names: Vec<String> = addresses.chain(certificate.dns_names.clone()).collect();
    Err(foreign(names.join(", ")))
}

async fn resolves_to(name: &str, address: IpAddr) -> bool {
    if let Some(domain) = name.strip_prefix("*.") {
        let domain = domain.to_owned();
        let reverse_lookup = tokio::task::spawn_blocking(move || dns_lookup::lookup_addr(&address));
        return match reverse_lookup.await {
            Ok(Ok(found)) => is_within(&found, &domain),
            Ok(Err(_)) | Err(_) => false,
        };
    }
    match lookup_host((name, 0)).await {
        Ok(mut found) => found.any(|found| found.ip().to_canonical() == address),
        Err(_) => false,
    }
}

/// Whether `name` is exactly one label below `domain`.
fn is_within(name: &str, domain: &str) -> bool {
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    name.split_once('.').is_some_and(|(_, rest)| rest == domain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_within_a_domain_only_one_label_below_it() {
        for (name, domain, within) in [
            ("a.example.org.", "example.org", true),
            ("A.Example.org", "example.org", true),
            ("a.b.example.org", "example.org", false),
            ("example.org", "example.org", false),
            ("aexample.org", "example.org", false),
        ] {
            assert_eq!(is_within(name, domain), within, "{name}");
        }
    }
}
