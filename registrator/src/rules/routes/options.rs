//! The values of route options in the form that the labels of all proxies share, and how two sets of options combine.
//! No message quotes a URL, which may contain a password.

use std::net::IpAddr;

use catalog::route::{
    Access, Auth, ForwardAuth, Headers, Options, Protection, RateLimit, Route, Sticky, Tls,
};
use ipnet::IpNet;

use super::{Claims, number};

/// Loopback and the private ranges (RFC 1918, RFC 4193): nginx-proxy's `internal` and Caddy's `private_ranges`.
const PRIVATE: &str = "10.0.0.0/8,127.0.0.0/8,172.16.0.0/12,192.168.0.0/16,::1/128,fc00::/7";

impl Claims {
    /// Adds `more` to the options of a route. A client must pass the protections of both; if a route cannot express that,
    /// it is closed.
    pub(super) fn merge(&mut self, options: &mut Options, more: Options, label: &str) {
        let was_closed = options.access.is_closed() || more.access.is_closed();
        let mut conflict = options.access.tighten(&more.access).err();
        let limits = options.rate_limit.into_iter().chain(more.rate_limit);
        options.rate_limit = limits.min_by_key(|limit| {
            (u64::from(limit.requests) << 20) / u64::from(limit.period_seconds)
        });
        options.redirect = options.redirect.take().or(more.redirect);
        options.sticky = options.sticky.take().or(more.sticky);
        if options.prefix.is_empty() {
            options.prefix = more.prefix;
        } else if !more.prefix.is_empty() && more.prefix != options.prefix {
            conflict = Some("the address has two different path prefixes");
        }
        options.compress |= more.compress;
        options.closed_parts.extend(more.closed_parts);
        if more.tls == Tls::Required {
            options.tls = Tls::Required;
        }
        options.request_headers.extend(more.request_headers);
        options.response_headers.extend(more.response_headers);
        if let Some(reason) = conflict {
            let reason = self.closed(label, reason);
            if !was_closed {
                options.access.close(&reason);
            }
        }
    }
}

/// Limits the clients to those that the IP allowlist of `other` has too. If there are none, the route is closed.
pub(super) fn narrow(access: &mut Access, other: &Access) {
    // The reason stays in the closed access.
    _ = access.tighten(&allowlist(other.allowlist()));
}

/// Open if there are no networks.
pub(super) fn allowlist(networks: &[String]) -> Access {
    Protection::Allowlist(networks.to_vec()).into()
}

/// Copies the kinds of protection that `options` lacks, and the rate limit.
pub(super) fn inherit(options: &mut Options, from: &Options) {
    options.access.inherit(&from.access);
    options.rate_limit = options.rate_limit.or(from.rate_limit);
}

/// Parses `user:hash` entries.
pub(super) fn password(text: &str) -> Result<Options, String> {
    Ok(Protection::Password(Auth::parse(text)?).into())
}

/// The items of a list that commas or whitespace separate.
pub(super) fn items(text: &str) -> impl Iterator<Item = &str> {
    let all = text.split(|char: char| char == ',' || char.is_whitespace());
    all.filter(|item| !item.is_empty())
}

/// Returns valid options unchanged.
pub(super) fn checked(options: Options) -> Result<Options, String> {
    options.check().map_err(|reason| format!("it {reason}"))?;
    Ok(options)
}

pub(super) fn private_networks() -> Vec<String> {
    items(PRIVATE).map(str::to_owned).collect()
}

pub(super) fn private_clients() -> Access {
    allowlist(&private_networks())
}

/// Parses a list of addresses and networks.
pub(super) fn allow(text: &str) -> Result<Options, String> {
    let network = |item: &str| {
        let address = item.parse::<IpAddr>().map(IpNet::from);
        let network = address.or_else(|_| without_leading_zeros(item).parse());
        network.map_err(|_| format!("{item:?} is not an address or a network such as 10.0.0.0/8"))
    };
    let networks: Vec<IpNet> = items(text).map(network).collect::<Result<_, _>>()?;
    if networks.is_empty() {
        return Err("it lists no address".to_owned());
    }
    checked(Protection::allowing(&networks).into())
}

/// Turns `192.168.001.0/24` into `192.168.1.0/24`. `ipnet` refuses the first spelling, but a stored policy keeps its text as it
/// was written, and a list that does not parse closes its routes.
fn without_leading_zeros(network: &str) -> String {
    let mut stripped = String::new();
    for mut number in network.split_inclusive(['.', ':']) {
        while let [b'0', b'0'..=b'9', ..] = number.as_bytes() {
            number = &number[1..];
        }
        stripped.push_str(number);
    }
    stripped
}

/// Parses the URL of a login service, and the list of headers to copy from its answer. The proxy sets the headers `sent`.
pub(super) fn forward_auth(url: &str, headers: &str, sent: Headers) -> Result<Options, String> {
    let expected =
        || "it needs a URL such as http://authelia:9091/api/authz/forward-auth".to_owned();
    let (scheme, rest) = url.trim().split_once("://").ok_or_else(expected)?;
    let https = match scheme.to_ascii_lowercase().as_str() {
        "http" => false,
        "https" => true,
        _ => return Err(expected()),
    };
    let (authority, uri) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, number(port).map_err(|_| expected())?),
        _ => (authority, if https { 443 } else { 80 }),
    };
    let host = match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) => address.to_string(),
        Err(_) => Route::new(host, "/").map_err(|_| expected())?.host,
    };
    let slash = if uri.starts_with('/') { "" } else { "/" };
    let login = ForwardAuth {
        https,
        host,
        port,
        uri: format!("{slash}{uri}"),
        headers: items(headers).map(str::to_ascii_lowercase).collect(),
        request_headers: sent,
    };
    checked(Protection::Login(login).into())
}

/// `period` is a duration, or a number of seconds.
pub(super) fn rate_limit(requests: &str, period: &str, burst: &str) -> Result<Options, String> {
    let count = |text: &str| {
        let count = text.trim().parse::<u32>();
        count.map_err(|_| format!("{text:?} is not a number of requests"))
    };
    let period_ms = syntax::duration::parse_setting_ms(period).filter(|ms| *ms > 0);
    let period_ms = period_ms.ok_or_else(|| format!("{period:?} is not a period such as 1s"))?;
    // A route counts in whole seconds.
    let seconds = period_ms.div_ceil(1_000);
    let requests =
        u128::from(count(requests)?) * u128::from(seconds) * 1_000 / u128::from(period_ms);
    checked(Options {
        rate_limit: Some(RateLimit {
            requests: u32::try_from(requests).unwrap_or(u32::MAX),
            period_seconds: u32::try_from(seconds).unwrap_or(u32::MAX),
            burst: count(burst)?,
        }),
        ..Options::default()
    })
}

/// Parses a path prefix. `/` is the empty one.
pub(super) fn prefix(text: &str) -> Result<String, String> {
    let options = checked(Options {
        prefix: text.trim().trim_end_matches('/').to_owned(),
        ..Options::default()
    });
    Ok(options?.prefix)
}

/// A sticky cookie that scripts cannot read.
pub(super) fn sticky(cookie: &str) -> Result<Sticky, String> {
    let sticky = Sticky {
        cookie: cookie.to_owned(),
        http_only: true,
        ..Sticky::default()
    };
    checked(Options {
        sticky: Some(sticky.clone()),
        ..Options::default()
    })?;
    Ok(sticky)
}

/// The default name of a sticky cookie. It differs between the services of one host, which share their cookies.
pub(super) fn cookie_name(service: &str) -> String {
    // FNV-1a, which is the same in every build.
    let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    format!("muster_{:08x}", service.bytes().fold(0x811c_9dc5, step))
}

/// Parses the protocol of a service into whether it is TLS and whether it is HTTP/2.
pub(super) fn scheme(text: &str) -> Result<(bool, bool), String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "http" => Ok((false, false)),
        "https" => Ok((true, false)),
        "h2c" | "grpc" => Ok((false, true)),
        "h2" | "grpcs" => Ok((true, true)),
        other => Err(format!(
            "{other} is not supported, only http, https, h2c (grpc) and h2 (grpcs) are"
        )),
    }
}

/// Parses a redirect's target, in which `host` and `host/path` keep the request's scheme.
pub(super) fn target(text: &str) -> String {
    let text = text.trim();
    match text.starts_with('/') || text.contains("://") {
        true => text.to_owned(),
        false => format!("//{text}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_with_leading_zeros_is_decimal() {
        for (text, network) in [
            ("192.168.010.000/24", "192.168.10.0/24"),
            ("010.100.00.0/16", "10.100.0.0/16"),
            ("0.0.0.0/0", "0.0.0.0/0"),
            ("::ffff:010.000.001.0/120", "::ffff:10.0.1.0/120"),
            ("fd00:00a0:0000::/48", "fd00:a0::/48"),
        ] {
            assert_eq!(allow(text).unwrap().access.allowlist(), [network], "{text}");
        }
        for text in ["0x10.0.0.0/8", "10..0.0/8", "10.0.0.0256/32"] {
            assert!(allow(text).is_err(), "{text}");
        }
    }
}
