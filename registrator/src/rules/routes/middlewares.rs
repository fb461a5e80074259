//! Traefik's middlewares, as far as routes can express them. A middleware that is neither supported nor known to be
//! harmless may restrict access, so it fails its router.

use std::collections::{BTreeMap, BTreeSet};

use catalog::route::{Auth, Options, add_header};

use super::settings::Settings;
use super::{Claims, PLAIN_HTTP};
use crate::rules::labels::boolean;

/// Middlewares that are safe to ignore: they affect neither access nor content.
const IGNORABLE: [&str; 12] = [
    "buffering",
    "circuitbreaker",
    "compress",
    "contenttype",
    "errors",
    "grpcweb",
    "inflightreq",
    "passtlsclientcert",
    "ratelimit",
    "redirectscheme",
    "retry",
    "stripprefix",
];
/// 8: deeper nesting of middleware chains is treated as a cycle.
const CHAINS_MAX: usize = 8;

/// The effect of a router's middlewares on its routes.
#[derive(Default)]
pub(super) struct Effects {
    /// Path prefixes to strip.
    pub(super) prefixes: BTreeSet<String>,
    pub(super) options: Options,
    /// Whether the router redirects to HTTPS.
    pub(super) redirects: bool,
}

/// The name of a middleware or service as the labels of the same container define it.
pub(super) fn local_name(name: &str) -> String {
    let name = name.to_ascii_lowercase();
    name.strip_suffix("@docker").unwrap_or(&name).to_owned()
}

/// Applies the named middlewares. Fails on one that may restrict access.
pub(super) fn apply(
    names: &str,
    settings: &Settings<'_>,
    effects: &mut Effects,
    found: &mut Claims,
    depth: usize,
) -> Result<(), String> {
    if depth > CHAINS_MAX {
        return Err("its middleware chains form a cycle".to_owned());
    }
    for name in names
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty())
    {
        let own = local_name(name);
        let defined = settings.take_below(&format!("http.middlewares.{own}."));
        if defined.is_empty() {
            return Err(format!(
                "its middleware {name} is not defined on this container and may restrict access"
            ));
        }
        let options: BTreeMap<&str, &str> = defined
            .iter()
            .map(|(key, setting)| (*key, setting.value))
            .collect();
        for (option, setting) in defined {
            let value = setting.value;
            match option.split_once('.').unwrap_or((option, "")) {
                ("stripprefix", "prefixes") => {
                    let paths = value
                        .split(',')
                        .map(|path| path.trim().trim_end_matches('/'));
                    effects.prefixes.extend(paths.map(str::to_owned));
                }
                ("basicauth", _) => basic_auth(&own, &options, &mut effects.options, found),
                ("headers", "allowedhosts") => {
                    return Err(format!(
                        "its middleware {name} (headers.allowedhosts) is not supported"
                    ));
                }
                ("headers", field) => {
                    if let Err(reason) = header(field, value, &options, &mut effects.options) {
                        found.ignore(setting.name, reason);
                    }
                }
                // Every host with a certificate is redirected, with a 301.
                ("redirectscheme", "scheme") if value == "https" => {
                    effects.redirects = true;
                    found.ignore(setting.name, PLAIN_HTTP);
                }
                ("redirectscheme", "permanent") if boolean(value) == Some(true) => {}
                ("chain", "middlewares") => apply(value, settings, effects, found, depth + 1)?,
                (kind, _) if IGNORABLE.contains(&kind) => {
                    found.ignore(setting.name, "is not applied");
                }
                (kind, _) => {
                    return Err(format!("its middleware {name} ({kind}) is not supported"));
                }
            }
        }
    }
    Ok(())
}

/// Applies the middleware `basicauth` with this name and these fields (Traefik documentation, "BasicAuth").
fn basic_auth(
    name: &str,
    fields: &BTreeMap<&str, &str>,
    options: &mut Options,
    found: &mut Claims,
) {
    let label = format!("traefik.http.middlewares.{name}.basicauth");
    let mut auth = Auth::parse(fields.get("basicauth.users").copied().unwrap_or_default());
    for (field, value) in fields {
        match (field.trim_start_matches("basicauth."), boolean(value)) {
            ("users", _) | ("removeheader", Some(false)) => {}
            ("removeheader", Some(true)) => {
                options
                    .request_headers
                    .insert("authorization".to_owned(), String::new());
            }
            ("realm", _) => found.ignore(&format!("{label}.realm"), "is not applied"),
            (field, _) => auth = Err(format!("{field} is not supported")),
        }
    }
    let auth = auth.unwrap_or_else(|reason| found.closed(&label, reason));
    found.require(&mut options.auth, auth, &label);
}

/// Applies one field of the middleware `headers`; `all` are its fields (Traefik documentation, "Headers").
fn header(
    field: &str,
    value: &str,
    all: &BTreeMap<&str, &str>,
    options: &mut Options,
) -> Result<(), String> {
    let is_on = |field: &str| {
        all.get(format!("headers.{field}").as_str())
            .and_then(|text| boolean(text))
            == Some(true)
    };
    let (name, value) = match field.split_once('.').unwrap_or((field, "")) {
        ("customrequestheaders", name) => {
            return add_header(&mut options.request_headers, name, value).map_err(|reason| {
                // The service trusts this header, so the client's value must not take its place.
                match add_header(&mut options.request_headers, name, "") {
                    Ok(()) => format!("{reason}; the header is removed instead"),
                    Err(_) => reason.to_string(),
                }
            });
        }
        ("customresponseheaders", name) => (name, value),
        ("framedeny" | "contenttypenosniff" | "browserxssfilter", _) if !is_on(field) => {
            return Ok(());
        }
        ("framedeny", _) if all.contains_key("headers.customframeoptionsvalue") => return Ok(()),
        ("framedeny", _) => ("x-frame-options", "DENY"),
        ("customframeoptionsvalue", _) => ("x-frame-options", value),
        ("contenttypenosniff", _) => ("x-content-type-options", "nosniff"),
        ("browserxssfilter", _) => ("x-xss-protection", "1; mode=block"),
        ("contentsecuritypolicy", _) => ("content-security-policy", value),
        ("referrerpolicy", _) => ("referrer-policy", value),
        ("permissionspolicy", _) => ("permissions-policy", value),
        // Traefik sends no header then; an age of 0 would make browsers forget the host.
        ("stsseconds", _) if value == "0" => return Ok(()),
        ("stsincludesubdomains" | "stspreload" | "forcestsheader", _) => return Ok(()),
        ("stsseconds", _) => {
            let part = |field, text| if is_on(field) { text } else { "" };
            let extra = [
                part("stsincludesubdomains", "; includeSubDomains"),
                part("stspreload", "; preload"),
            ];
            (
                "strict-transport-security",
                &*format!("max-age={}{}", value.trim(), extra.concat()),
            )
        }
        _ => return Err("is not applied".to_owned()),
    };
    add_header(&mut options.response_headers, name, value).map_err(|reason| reason.to_string())
}
