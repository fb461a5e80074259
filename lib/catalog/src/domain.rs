//! Compares host names with domains and with the names of certificates.
//! Routes and certificates both need this.

/// The value of a route's `certificate` option that orders nothing.
pub const NONE: &str = "none";

/// The domains whose names are always private: muster's own CA serves them, and they answer only private clients.
pub const PRIVATE_DOMAINS: [&str; 4] = ["localhost", "internal", "test", "home.arpa"];

/// Whether a certificate's name is valid for a host. Unlike a route's wildcard, a certificate's covers one label.
#[must_use]
pub fn covers(name: &str, host: &str) -> bool {
    let parent = host.split_once('.').map(|(_, parent)| parent);
    name == host || (parent.is_some() && name.strip_prefix("*.") == parent)
}

/// The names of a certificate that may serve `host`: the host, and the wildcard one level up.
#[must_use]
pub fn names_for(host: &str) -> Vec<String> {
    let wildcard = host
        .split_once('.')
        .map(|(_, parent)| format!("*.{parent}"));
    let wildcard = wildcard.filter(|wildcard| wildcard != host);
    std::iter::once(host.to_owned()).chain(wildcard).collect()
}

/// Whether a host is `domain` or lies below it.
#[must_use]
pub fn is_within(host: &str, domain: &str) -> bool {
    let rest = host.strip_suffix(domain);
    rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// Whether a host lies in one of [`PRIVATE_DOMAINS`] or of `further`.
#[must_use]
pub fn is_private(host: &str, further: &[String]) -> bool {
    let further = further.iter().map(String::as_str);
    let mut domains = further.chain(PRIVATE_DOMAINS);
    domains.any(|domain| is_within(host, domain))
}
