//! Pure: a route's options in words. Password hashes and the values of request headers, which may be credentials, are
//! left out.

use catalog::route::{HASH_KINDS, Headers, Protection, Route, Tls};
use syntax::secret::hide;

/// Name and description of each option that is set, and of the route's match and TLS.
pub(super) fn options(route: &Route) -> Vec<(&'static str, String)> {
    let options = &route.options;
    let when = |is_set: bool, text: &str| is_set.then(|| text.to_owned());
    let path = match (route.exact, route.strip) {
        (true, _) => format!("only {}", route.path),
        (_, true) => format!("{} and below; removed before forwarding", route.path),
        _ => format!("begins with {}", route.path),
    };
    let path = match options.prefix.as_str() {
        "" => path,
        prefix => format!("{path}; the service gets it below {prefix}"),
    };
    let tls = match options.tls {
        Tls::Auto => "redirected to HTTPS if the host has a certificate, except from the local CA",
        Tls::Optional => "served",
        Tls::Required => "never served",
    };
    let redirect = options.redirect.as_ref().map(|redirect| {
        let kind = if redirect.permanent {
            ", permanent"
        } else {
            ""
        };
        format!("{}{kind}", hide("", &redirect.to_string()))
    });
    let rate = options.rate_limit.map(|limit| {
        format!(
            "{} in {} s for each client, {} at once",
            limit.requests, limit.period_seconds, limit.burst
        )
    });
    let protocol = match (options.https, options.http2) {
        (false, false) => None,
        (true, false) => Some("HTTPS"),
        (false, true) => Some("HTTP/2"),
        (true, true) => Some("HTTP/2 with TLS"),
    };
    let body = route.body_bytes_max.map(|bytes| match bytes {
        0 => "none".to_owned(),
        bytes => format!("{bytes} bytes"),
    });
    let before = [
        ("Path", Some(path)),
        ("Plain HTTP", Some(tls.to_owned())),
        ("Certificate to order", options.certificate.clone()),
        ("Closed", route.closed_reason().map(str::to_owned)),
    ];
    let after = [
        ("Redirect", redirect),
        ("Rate limit", rate),
        (
            "Timeout",
            route.timeout_seconds.map(|seconds| format!("{seconds} s")),
        ),
        ("Body limit", body),
        ("To instances", protocol.map(str::to_owned)),
        (
            "Sticky cookie",
            options.sticky.as_ref().map(|one| one.cookie.clone()),
        ),
        ("Compression", when(options.compress, "on")),
        ("Request headers", headers(&options.request_headers, false)),
        ("Response headers", headers(&options.response_headers, true)),
        (
            "Priority",
            when(options.priority != 0, &options.priority.to_string()),
        ),
    ];
    let set = |(name, text): (_, Option<String>)| Some((name, text?));
    let protections = options.access.protections().iter().map(protection);
    let before = before.into_iter().filter_map(set);
    before
        .chain(protections)
        .chain(after.into_iter().filter_map(set))
        .collect()
}

fn protection(protection: &Protection) -> (&'static str, String) {
    match protection {
        Protection::Allowlist(networks) => (
            "IP allowlist",
            format!("only clients from {}", networks.join(", ")),
        ),
        Protection::Password(auth) => {
            let users = auth.users(&HASH_KINDS).into_iter();
            let names: Vec<&str> = users.map(|(name, _)| name).collect();
            ("Basic auth", format!("only for {}", names.join(", ")))
        }
        Protection::Login(login) => {
            let address = format!("{}:{}{}", login.host, login.port, hide("", &login.uri));
            ("Forward auth", address)
        }
    }
}

/// One line for each header.
fn headers(all: &Headers, with_values: bool) -> Option<String> {
    let lines = all.iter().map(|(name, value)| match value.as_str() {
        "" => format!("{name} (removed)"),
        value if with_values => format!("{name}: {}", hide(name, value)),
        _ => name.clone(),
    });
    (!all.is_empty()).then(|| Vec::from_iter(lines).join("\n"))
}
