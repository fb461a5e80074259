//! Single directives of Caddy as route options (Caddy documentation, "Caddyfile Directives"). Their matcher has already
//! been taken from the arguments.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use catalog::certificate;
use catalog::route::{Headers, Keep, Options, Redirect, add_header};

use super::directive::Directive;
use crate::rules::routes::tls::Choice;
use crate::rules::routes::{PortSelector, number, options};

/// Beginnings of the settings of `tls` that are safe to ignore: they obtain the certificate or tune the handshake.
const IGNORABLE_TLS: [&str; 14] = [
    "alpn",
    "ca",
    "ciphers",
    "curves",
    "dns",
    "eab",
    "force_automate",
    "get_certificate",
    "issuer",
    "key_type",
    "on_demand",
    "propagation_",
    "protocols",
    "resolvers",
];
/// Beginnings of the settings of `reverse_proxy` that are safe to ignore: balancing, checks and buffers.
const IGNORABLE_PROXY: [&str; 11] = [
    "buffer_",
    "fail_duration",
    "flush_interval",
    "health_",
    "lb_",
    "max_",
    "request_buffers",
    "response_buffers",
    "stream_",
    "trusted_proxies",
    "unhealthy_",
];
/// Beginnings of the settings of `transport http` that are safe to ignore.
const IGNORABLE_TRANSPORT: [&str; 7] = [
    "compression",
    "dial_",
    "keepalive",
    "max_",
    "read_",
    "response_",
    "write_",
];

/// Collects the keys of the directives that are left out.
pub(super) type Ignored = Vec<String>;

fn is_among(name: &str, starts: &[&str]) -> bool {
    starts.iter().any(|start| name.starts_with(start))
}

pub(super) fn unsupported(directive: &Directive) -> String {
    format!("its directive {} is not supported", directive.first_key())
}

/// Reads a directive that only adds options.
pub(super) fn modifier(
    directive: &Directive,
    arguments: &[String],
    ignored: &mut Ignored,
) -> Result<Options, String> {
    let named = |reason| format!("its directive {}: {reason}", directive.key);
    let mut options = Options::default();
    let is_applied = match directive.name.as_str() {
        "basic_auth" | "basicauth" => return basic_auth(directive).map_err(named),
        "forward_auth" => {
            return forward_auth(directive, arguments, ignored).map_err(named);
        }
        "encode" => {
            options.compress = true;
            true
        }
        "request_header" => request_header(&mut options.request_headers, arguments),
        "header" => {
            for line in directive.block.iter().filter(|line| line.name != "defer") {
                let words = [std::slice::from_ref(&line.name), &line.arguments].concat();
                if !header(&mut options.response_headers, &words) {
                    ignored.push(line.key.clone());
                }
            }
            arguments.is_empty() || header(&mut options.response_headers, arguments)
        }
        _ => return Err(unsupported(directive)),
    };
    ignored.extend((!is_applied).then(|| directive.key.clone()));
    Ok(options)
}

/// Reads where a site's certificate comes from. Caddy's own CA and a pair of files order nothing.
pub(super) fn tls(
    directive: &Directive,
    choice: &mut Choice,
    ignored: &mut Ignored,
) -> Result<(), String> {
    let mut orders = directive.arguments.len() < 2 && directive.arguments != ["internal"];
    for setting in &directive.block {
        match setting.name.as_str() {
            "dns" => {}
            "issuer" if setting.arguments == ["internal"] => orders = false,
            name if is_among(name, &IGNORABLE_TLS) => ignored.push(setting.key.clone()),
            _ => return Err(unsupported(setting)),
        }
    }
    if !orders {
        choice.certificates = vec![certificate::NONE.to_owned()];
    }
    Ok(())
}

/// Reads a `reverse_proxy`; `None` if it leads to another container. `names` are those of this one.
pub(super) fn reverse_proxy(
    directive: &Directive,
    arguments: &[String],
    names: &[String],
    ignored: &mut Ignored,
) -> Result<Option<(PortSelector, Options)>, String> {
    let listed = directive
        .block
        .iter()
        .filter(|setting| setting.name == "to");
    let mut upstreams = arguments.iter().chain(listed.flat_map(|to| &to.arguments));
    let own = upstreams.find_map(|text| upstream(text, names).transpose());
    let Some((port, (https, http2))) = own.transpose()? else {
        return Ok(None);
    };
    let mut options = Options {
        https,
        http2,
        ..Options::default()
    };
    for setting in &directive.block {
        let words: Vec<&str> = setting.arguments.iter().map(String::as_str).collect();
        let is_applied = match (setting.name.as_str(), words.as_slice()) {
            ("to", _) => true,
            ("lb_policy", ["cookie", rest @ ..]) => {
                options.sticky = options::sticky(rest.first().unwrap_or(&"lb")).ok();
                options.sticky.is_some()
            }
            ("header_up", _) => request_header(&mut options.request_headers, &setting.arguments),
            ("header_down", _) => header(&mut options.response_headers, &setting.arguments),
            ("transport", [] | ["http"]) => {
                transport(setting, &mut options, ignored)?;
                true
            }
            (name, _) if is_among(name, &IGNORABLE_PROXY) => false,
            _ => return Err(unsupported(setting)),
        };
        ignored.extend((!is_applied).then(|| setting.key.clone()));
    }
    Ok(Some((port, options)))
}

fn transport(
    directive: &Directive,
    options: &mut Options,
    ignored: &mut Ignored,
) -> Result<(), String> {
    for setting in &directive.block {
        match setting.name.as_str() {
            "tls" | "tls_insecure_skip_verify" => options.https = true,
            "versions" => options.http2 = setting.arguments.iter().all(|version| version != "1.1"),
            name if is_among(name, &IGNORABLE_TRANSPORT) => ignored.push(setting.key.clone()),
            _ => return Err(unsupported(setting)),
        }
    }
    Ok(())
}

/// A port, and whether it speaks TLS and HTTP/2.
type Upstream = (PortSelector, (bool, bool));

/// Parses `{{upstreams [scheme] [port]}}` or `[scheme://]name[:port]`; `None` for the name of another container.
fn upstream(text: &str, names: &[String]) -> Result<Option<Upstream>, String> {
    let (mut scheme, rest) = text.split_once("://").unwrap_or(("http", text));
    let (name, mut port) = rest
        .rsplit_once(':')
        .map_or((rest, None), |(name, port)| (name, Some(port)));
    let template = name
        .strip_prefix("{{")
        .and_then(|name| name.strip_suffix("}}"));
    let mut words = template.unwrap_or_default().split_whitespace();
    let is_template = words.next() == Some("upstreams");
    if !is_template && !names.iter().any(|own| own.eq_ignore_ascii_case(name)) {
        return Ok(None);
    }
    for word in words.map(|word| word.trim_matches('"')) {
        match word.starts_with(|char: char| char.is_ascii_alphabetic()) {
            true => scheme = word,
            false => port = Some(word),
        }
    }
    let protocol = options::scheme(scheme)?;
    let port = match port {
        Some(port) => PortSelector::Number(number(port)?),
        None if protocol.0 => PortSelector::Number(443),
        None => PortSelector::OnlyOr80,
    };
    Ok(Some((port, protocol)))
}

/// Applies `name value` or `-name`. Returns false for a replacement, a default or a placeholder.
fn header(headers: &mut Headers, words: &[String]) -> bool {
    let (name, value) = match words {
        [name] if name.starts_with('-') => (&name[1..], String::new()),
        // Compose removes the quotes around a value such as `1; mode=block`.
        [name, first, rest @ ..] if rest.is_empty() || first.ends_with([';', ',']) => {
            (name.trim_start_matches(['>', '+']), words[1..].join(" "))
        }
        _ => return false,
    };
    add_header(headers, name.trim_end_matches(':'), &value).is_ok()
}

/// Like [`header`]. The service trusts a header that Caddy overwrites, so the client's value is dropped if the new one
/// cannot be set. The proxies set the forwarding headers themselves.
fn request_header(headers: &mut Headers, words: &[String]) -> bool {
    if let [name, value] = words {
        let (lower, value) = (name.to_ascii_lowercase(), value.to_ascii_lowercase());
        let is_forwarding = lower.starts_with("x-forwarded-") || lower == "x-real-ip";
        if name.starts_with('+')
            || (value.contains('{') && (is_forwarding || value.contains(&lower)))
        {
            return false;
        }
        // An invalid name is reported with its directive.
        let _ = add_header(headers, name, "");
    }
    header(headers, words)
}

/// Each line of the block is a user with a hash, which older versions of Caddy encode with Base64.
fn basic_auth(directive: &Directive) -> Result<Options, String> {
    let entries = directive.block.iter().map(|user| {
        let hash = user.arguments.concat();
        let decoded = STANDARD
            .decode(&hash)
            .ok()
            .and_then(|bytes| String::from_utf8(bytes).ok());
        format!("{}:{}", user.name, decoded.unwrap_or(hash))
    });
    options::password(&entries.collect::<Vec<_>>().join(","))
}

fn forward_auth(
    directive: &Directive,
    arguments: &[String],
    ignored: &mut Ignored,
) -> Result<Options, String> {
    let (mut uri, mut headers, mut sent) = (None, Vec::new(), Headers::new());
    for setting in &directive.block {
        match setting.name.as_str() {
            "uri" => uri = setting.arguments.first(),
            "copy_headers" => {
                headers.extend(setting.arguments.iter().cloned());
                for line in &setting.block {
                    headers.push(line.name.clone());
                    headers.extend(line.arguments.iter().cloned());
                }
            }
            // The login service may decide by such a header.
            "header_up" if request_header(&mut sent, &setting.arguments) => {}
            name if name == "header_up" || is_among(name, &IGNORABLE_PROXY) => {
                ignored.push(setting.key.clone());
            }
            _ => return Err(unsupported(setting)),
        }
    }
    let ([address], Some(uri)) = (arguments, uri) else {
        return Err("it needs one address and a uri".to_owned());
    };
    let scheme = if address.contains("://") {
        ""
    } else {
        "http://"
    };
    options::forward_auth(&format!("{scheme}{address}{uri}"), &headers.join(","), sent)
}

/// Reads `target [status]` for the requests of one host. `None` if it only redirects to HTTPS.
pub(super) fn redirect(arguments: &[String], host: &str) -> Result<Option<Redirect>, String> {
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let (to, permanent) = match words[..] {
        [to] | [to, "temporary" | "302" | "303" | "307"] => (to, false),
        [to, "permanent" | "301" | "308"] => (to, true),
        _ => return Err("it needs a target and a redirect status".to_owned()),
    };
    let mut to = to.replace("{http.request.", "{").replace("{scheme}:", "");
    if to == "https://{host}{uri}" {
        return Ok(None);
    }
    if host.contains('.') && !host.starts_with('*') {
        to = to.replace("{host}", host);
        for (number, label) in host.rsplit('.').enumerate() {
            to = to.replace(&format!("{{labels.{number}}}"), label);
            to = to.replace(&format!("{{host.labels.{number}}}"), label);
        }
    }
    let (to, keep) = match to.strip_suffix("{uri}").or(to.strip_suffix("{path}")) {
        Some(to) => (to, Keep::All),
        None => (&*to, Keep::Nothing),
    };
    let redirect = Redirect {
        to: options::target(to),
        keep,
        permanent,
    };
    let options = options::checked(Options {
        redirect: Some(redirect),
        ..Options::default()
    });
    Ok(options?.redirect)
}
