//! What labels say about TLS between client and proxy: whether plain HTTP is served, and which certificate is ordered.

use catalog::certificate::{NONE, covers};
use catalog::route::{Options, Route, Tls};

use super::{ByHost, Claim, host, options};

/// Reported for a label that asks for a certificate.
pub(super) const ACME_NOTE: &str =
    "certificates are ordered only with --acme, and wildcards only with its DNS provider";

/// The settings that a label or a policy states. They replace what a router or a site implies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Choice {
    pub(super) tls: Option<Tls>,
    /// Wildcards, or [`NONE`]. A host that none of them covers gets a certificate of its own.
    pub(super) certificates: Vec<String>,
}

impl Choice {
    pub(super) fn apply(&self, route: &mut Route) {
        route.options.tls = self.tls.unwrap_or(route.options.tls);
        if !self.certificates.is_empty() {
            route.options.certificate = certificate(&self.certificates, &route.host);
        }
    }
}

/// Parses the value of the option `certificate`.
pub(super) fn certificates(text: &str) -> Option<Vec<String>> {
    if text.eq_ignore_ascii_case(NONE) {
        return Some(vec![NONE.to_owned()]);
    }
    let all: Option<Vec<_>> = options::items(text).map(wildcard).collect();
    all.filter(|all| !all.is_empty())
}

/// The canonical form of a wildcard; `None` for any other text.
pub(super) fn wildcard(text: &str) -> Option<String> {
    host(text).ok().filter(|name| name.starts_with("*."))
}

/// The first of `names` that applies to a host.
pub(super) fn certificate(names: &[String], host: &str) -> Option<String> {
    let applies = |name: &&String| *name == NONE || covers(name, host);
    names.iter().find(applies).cloned()
}

/// For a router or site that only speaks plain HTTP.
pub(super) fn serve_plain(options: &mut Options) {
    (options.tls, options.certificate) = (Tls::Optional, Some(NONE.to_owned()));
}

/// Allows both schemes where one proxy's labels serve an address once with TLS and once without. A protection that only
/// the first has keeps TLS required, so that no password is asked for in the clear.
pub(super) fn join_schemes(claims: &mut [Claim]) {
    let all = claims.to_vec();
    let is_pair = |secure: &Claim, plain: &Claim| {
        let (one, other) = (&secure.route.options, &plain.route.options);
        one.tls == Tls::Required
            && other.tls != Tls::Required
            && (secure.route.match_key(), &secure.port) == (plain.route.match_key(), &plain.port)
            && one.redirect == other.redirect
            && other.access.covers(&one.access)
    };
    let by_host = ByHost::new(&all);
    for claim in claims {
        if by_host
            .near(&claim.route)
            .any(|other| is_pair(claim, other) || is_pair(other, claim))
        {
            claim.route.options.tls = Tls::Optional;
        }
    }
}

/// For two claims of one address: the stricter setting and the wish for a certificate win.
pub(super) fn merge(first: &mut Options, second: &Options) {
    if first.tls == Tls::Optional {
        first.tls = second.tls;
    }
    let rank = |options: &Options| match options.certificate.as_deref() {
        Some(NONE) => 0,
        None => 1,
        Some(_) => 2,
    };
    if rank(second) > rank(first) {
        first.certificate.clone_from(&second.certificate);
    }
}

/// Removes a wildcard that is the host itself, or that does not cover the host for which the route was repeated.
pub(super) fn fit_certificate(route: &mut Route) {
    let is_unfit =
        |name: &mut String| *name != NONE && (*name == route.host || !covers(name, &route.host));
    route.options.certificate.take_if(is_unfit);
}
