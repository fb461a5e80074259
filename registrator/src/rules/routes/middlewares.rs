//! Traefik's middlewares, as far as routes can express them. A middleware that is neither supported nor known to be
//! harmless may restrict access, so it fails its router. Names and defaults: Traefik documentation, "HTTP Middlewares".

use std::collections::BTreeSet;

use catalog::route::{Headers, Options, add_header};

use super::effects::Effects;
use super::policy::{CHAINS_MAX, Definitions, Fields};
use super::settings::Settings;
use super::{Claims, options, pattern, redirect, static_config};
use crate::rules::labels::boolean;

/// Middlewares that are safe to ignore: they affect neither access nor content.
const IGNORABLE: [&str; 10] = [
    "buffering",
    "circuitbreaker",
    "contenttype",
    "errors",
    "grpcweb",
    "inflightreq",
    "passtlsclientcert",
    "redirectscheme",
    "retry",
    "stripprefix",
];
/// Beginnings of the fields of `forwardauth` that are safe to ignore: the login service still decides.
const IGNORABLE_LOGIN: [&str; 9] = [
    "addauthcookiestoresponse",
    "authrequestheaders",
    "authsigninurl",
    "headerfield",
    "maxbodysize",
    "maxresponsebodysize",
    "preservelocationheader",
    "tls.ca",
    "tls.insecureskipverify",
];

/// Where a name without a provider is looked up.
#[derive(Clone, Copy)]
pub(super) enum Scope<'a> {
    /// In these labels of the container, then in those of the others.
    Containers(Option<&'a Settings<'a>>),
    /// In the policies.
    File,
}

/// The name of a middleware or service as the labels of the same container define it.
pub(super) fn local_name(name: &str) -> String {
    let name = name.to_ascii_lowercase();
    let local = name.strip_suffix("@docker").or(name.strip_suffix("@swarm"));
    local.unwrap_or(&name).to_owned()
}

/// Applies middlewares to the routes of one router.
pub(super) struct Chain<'a> {
    pub(super) definitions: &'a Definitions,
    pub(super) effects: &'a mut Effects,
    pub(super) found: &'a mut Claims,
}

/// One middleware.
struct Middleware<'a> {
    name: &'a str,
    /// By lower-case key, such as `basicauth.users`.
    fields: &'a Fields,
    /// The name of a field or kind in messages.
    label: &'a dyn Fn(&str) -> String,
}

impl Middleware<'_> {
    fn get(&self, kind: &str, field: &str) -> Option<&str> {
        self.fields
            .get(&format!("{kind}.{field}"))
            .map(|text| text.trim())
    }

    /// The fields of one kind, without the kind.
    fn below<'s>(&'s self, kind: &'s str) -> impl Iterator<Item = (&'s str, &'s str)> {
        self.fields.iter().filter_map(move |(key, value)| {
            Some((key.strip_prefix(kind)?.strip_prefix('.')?, value.trim()))
        })
    }

    fn ignore(&self, kind: &str, field: &str, reason: &str, found: &mut Claims) {
        found.ignore(&(self.label)(&format!("{kind}.{field}")), reason);
    }

    fn omit(&self, kind: &str, field: &str, found: &mut Claims) {
        found.omit(&(self.label)(&format!("{kind}.{field}")));
    }
}

impl Chain<'_> {
    /// Applies the named middlewares. Fails on one that may restrict access.
    pub(super) fn apply(
        &mut self,
        names: &str,
        scope: Scope<'_>,
        depth: usize,
    ) -> Result<(), String> {
        if depth > CHAINS_MAX {
            return Err("its middleware chains form a cycle".to_owned());
        }
        let definitions = self.definitions;
        for name in options::items(names) {
            let local = local_name(name);
            let is_bare = !name.contains('@');
            if local.ends_with("@file") || (is_bare && matches!(scope, Scope::File)) {
                let policy = definitions.policy(name, self.found)?;
                policy.apply(name, definitions, self.effects, self.found, depth)?;
                continue;
            }
            let prefix = format!("http.middlewares.{local}.");
            let own = match scope {
                Scope::Containers(Some(settings)) => settings.take_below(&prefix),
                _ => Vec::new(),
            };
            if own.is_empty() {
                let shared = format!("{local}@docker");
                let policy =
                    definitions
                        .shared(&shared, &shared, self.found)
                        .map_err(|reason| {
                            format!("its middleware {name} may restrict access and {reason}")
                        })?;
                policy.apply(&shared, definitions, self.effects, self.found, depth)?;
                continue;
            }
            let fields = own.iter();
            let fields = fields.map(|(key, setting)| ((*key).to_owned(), setting.value.to_owned()));
            let label = |key: &str| match own.iter().find(|(known, _)| *known == key) {
                Some((_, setting)) => setting.name.to_owned(),
                None => format!("traefik.{prefix}{key}"),
            };
            let middleware = Middleware {
                name,
                fields: &fields.collect(),
                label: &label,
            };
            self.middleware(&middleware, scope, depth)?;
        }
        Ok(())
    }

    /// Applies a middleware from a policy or from another container.
    pub(super) fn apply_defined(
        &mut self,
        name: &str,
        fields: &Fields,
        depth: usize,
    ) -> Result<(), String> {
        let scope = match name.ends_with("@docker") {
            true => Scope::Containers(None),
            false => Scope::File,
        };
        let middleware = Middleware {
            name,
            fields,
            label: &|key| format!("{key} of {name}"),
        };
        self.middleware(&middleware, scope, depth)
    }

    fn middleware(
        &mut self,
        one: &Middleware<'_>,
        scope: Scope<'_>,
        depth: usize,
    ) -> Result<(), String> {
        let keys = one.fields.keys();
        let kinds: BTreeSet<&str> = keys.filter_map(|key| key.split('.').next()).collect();
        for kind in kinds {
            let more = match kind {
                "chain" => {
                    let names = one.get(kind, "middlewares");
                    let empty =
                        || format!("its middleware {} (chain) lists no middlewares", one.name);
                    self.apply(names.ok_or_else(empty)?, scope, depth + 1)?;
                    continue;
                }
                static_config::KIND => {
                    if let Some(name) = one.fields.get(static_config::TLS_OPTIONS) {
                        self.definitions.check_tls_options(name, self.found)?;
                    }
                    continue;
                }
                "stripprefix" | "replacepathregex" if self.effects.has_new_prefix() => {
                    return Err(format!(
                        "its middleware {} ({kind}) is not supported after another change of the path",
                        one.name
                    ));
                }
                "addprefix" => {
                    options::prefix(one.get(kind, "prefix").unwrap_or("?")).and_then(|outer| {
                        let prefix = &mut self.effects.options.prefix;
                        *prefix = options::prefix(&format!("{outer}{prefix}"))?;
                        Ok(Options::default())
                    })
                }
                "replacepathregex" => {
                    let unsupported = || {
                        format!(
                            "its middleware {} ({kind}) is not supported, except like ^/old/(.*) to /new/$1",
                            one.name
                        )
                    };
                    let (old, new) = replacement(one)
                        .filter(|_| self.effects.prefixes.is_empty())
                        .ok_or_else(unsupported)?;
                    (self.effects.replaced, self.effects.options.prefix) = (Some(old), new);
                    continue;
                }
                "basicauth" => basic_auth(one, self.found),
                "ipallowlist" | "ipwhitelist" => allow_list(one, kind, self.found),
                // The login service sees the headers of earlier middlewares, and may trust them.
                "forwardauth" => {
                    forward_auth(one, &self.effects.options.request_headers, self.found)
                }
                "ratelimit" => rate_limit(one, self.found),
                "redirectregex" => redirect_regex(one).map(|rule| {
                    self.effects.redirects.push(rule);
                    Options::default()
                }),
                "compress" => Ok(Options {
                    compress: one.fields.get(kind).and_then(|text| boolean(text)) != Some(false),
                    ..Options::default()
                }),
                _ => {
                    self.plain(one, kind)?;
                    continue;
                }
            };
            self.effects.add(more, &(one.label)(kind), self.found);
        }
        Ok(())
    }

    /// Applies a middleware whose fields are independent of each other.
    fn plain(&mut self, one: &Middleware<'_>, kind: &str) -> Result<(), String> {
        let name = one.name;
        if kind != "headers" && !IGNORABLE.contains(&kind) {
            return Err(format!("its middleware {name} ({kind}) is not supported"));
        }
        if one.fields.contains_key(kind) {
            self.found.omit(&(one.label)(kind));
        }
        for (field, value) in one.below(kind) {
            let effects = &mut *self.effects;
            let ignored = match (kind, field) {
                ("stripprefix", "prefixes") => {
                    let paths = options::items(value).map(|path| path.trim_end_matches('/'));
                    effects.prefixes.extend(paths.map(str::to_owned));
                    continue;
                }
                ("buffering", "maxrequestbodybytes") if value.parse::<u64>().is_ok() => {
                    effects.body_bytes_max = value.parse().ok();
                    continue;
                }
                ("headers", "allowedhosts") => {
                    return Err(format!(
                        "its middleware {name} (headers.allowedhosts) is not supported"
                    ));
                }
                // The proxy redirects permanently, to its own port.
                ("redirectscheme", "scheme") | ("headers", "sslredirect")
                    if value == "https" || boolean(value) == Some(true) =>
                {
                    effects.upgrades = true;
                    continue;
                }
                ("redirectscheme", "permanent") if boolean(value) == Some(true) => continue,
                ("redirectscheme", "port") if value == "443" => continue,
                ("headers", _) => match header(field, value, one.fields, &mut effects.options) {
                    Ok(()) => continue,
                    Err(reason) => reason,
                },
                _ => None,
            };
            match ignored {
                Some(reason) => one.ignore(kind, field, &reason, self.found),
                None => one.omit(kind, field, self.found),
            }
        }
        Ok(())
    }
}

fn basic_auth(one: &Middleware<'_>, found: &mut Claims) -> Result<Options, String> {
    let mut request_headers = Headers::new();
    for (field, value) in one.below("basicauth") {
        match (field, boolean(value)) {
            ("users", _) | ("removeheader", Some(false)) => {}
            ("removeheader", Some(true)) => {
                request_headers.insert("authorization".to_owned(), String::new());
            }
            ("realm", _) => one.omit("basicauth", field, found),
            ("usersfile", _) => {
                return Err("usersfile is read only by `muster policy apply`".to_owned());
            }
            _ => return Err(format!("{field} is not supported")),
        }
    }
    Ok(Options {
        request_headers,
        ..options::password(one.get("basicauth", "users").unwrap_or_default())?
    })
}

fn allow_list(one: &Middleware<'_>, kind: &str, found: &mut Claims) -> Result<Options, String> {
    let list = options::allow(one.get(kind, "sourcerange").unwrap_or_default())?;
    for (field, value) in one.below(kind) {
        match (field, value) {
            ("sourcerange", _) | ("ipstrategy.depth", "0") => {}
            ("rejectstatuscode", _) => one.omit(kind, field, found),
            // Another proxy is in front. Unless the front end trusts it, all clients have that proxy's address.
            ("ipstrategy.depth" | "ipstrategy.excludedips", _) => {
                if options::private_clients().tighten(&list.access).is_ok() {
                    return Err(format!(
                        "{field} is not supported, and the list may contain the proxy in front; name that proxy in --trusted-proxies, then remove {field}"
                    ));
                }
                let reason = "is not applied; name the proxy in front in --trusted-proxies";
                one.ignore(kind, field, reason, found);
            }
            _ => return Err(format!("{field} is not supported")),
        }
    }
    Ok(list)
}

fn forward_auth(
    one: &Middleware<'_>,
    sent: &Headers,
    found: &mut Claims,
) -> Result<Options, String> {
    let kind = "forwardauth";
    let mut headers = String::new();
    for (field, value) in one.below(kind) {
        match field {
            // `--trusted-proxies` decides whose forwarding headers count.
            "address" | "trustforwardheader" => {}
            "authresponseheaders" => headers = format!("{headers},{value}"),
            // Traefik removes the client's headers that match, so all names must be known.
            "authresponseheadersregex" => {
                let unsupported =
                    || format!("{field} is not supported; list the names in authresponseheaders");
                for text in pattern::expand(value).map_err(|_| unsupported())? {
                    let name = text.strip_prefix(pattern::START);
                    let name = name.and_then(|name| name.strip_suffix(pattern::END));
                    headers = format!("{headers},{}", name.ok_or_else(unsupported)?);
                }
            }
            "forwardbody" | "preserverequestmethod" if boolean(value) == Some(false) => {}
            _ if IGNORABLE_LOGIN.iter().any(|start| field.starts_with(start)) => {
                one.omit(kind, field, found);
            }
            _ => return Err(format!("{field} is not supported")),
        }
    }
    options::forward_auth(
        one.get(kind, "address").unwrap_or_default(),
        &headers,
        sent.clone(),
    )
}

fn rate_limit(one: &Middleware<'_>, found: &mut Claims) -> Result<Options, String> {
    let kind = "ratelimit";
    for (field, _) in one.below(kind) {
        if !["average", "period", "burst"].contains(&field) {
            let reason = "is not applied: each proxy counts by client IP";
            one.ignore(kind, field, reason, found);
        }
    }
    // Traefik replaces a zero with the default, and the default average means no limit.
    let get = |field| one.get(kind, field).filter(|text| *text != "0");
    get("average").map_or(Ok(Options::default()), |average| {
        options::rate_limit(
            average,
            get("period").unwrap_or("1s"),
            get("burst").unwrap_or("1"),
        )
    })
}

/// The old and the new prefix of a `replacepathregex` that keeps the rest of the path.
fn replacement(one: &Middleware<'_>) -> Option<(String, String)> {
    let get = |field| one.get("replacepathregex", field);
    let old = get("regex")?
        .strip_prefix('^')?
        .trim_end_matches('$')
        .strip_suffix("(.*)")?;
    let new = get("replacement")?;
    let new = new.strip_suffix("$1").or(new.strip_suffix("${1}"))?;
    (old.ends_with('/') == new.ends_with('/') && !old.contains('+')).then_some(())?;
    options::prefix(&old.replace("\\.", "."))
        .ok()
        .zip(options::prefix(new).ok())
}

fn redirect_regex(one: &Middleware<'_>) -> Result<redirect::Rule, String> {
    let get = |field| one.get("redirectregex", field).unwrap_or_default();
    let permanent = boolean(get("permanent")) == Some(true);
    redirect::Rule::rewrite(get("regex"), get("replacement"), permanent)
}

/// Applies one field of the middleware `headers`; `all` are its fields (Traefik documentation, "Headers").
/// Fails without a reason for a field that is not known.
fn header(
    field: &str,
    value: &str,
    all: &Fields,
    options: &mut Options,
) -> Result<(), Option<String>> {
    let is_on = |field: &str| {
        all.get(&format!("headers.{field}"))
            .and_then(|text| boolean(text))
            == Some(true)
    };
    let (name, value) = match field.split_once('.').unwrap_or((field, "")) {
        ("customrequestheaders", name) => {
            return add_header(&mut options.request_headers, name, value).map_err(|reason| {
                // The service trusts this header, so the client's value must not take its place.
                Some(match add_header(&mut options.request_headers, name, "") {
                    Ok(()) => format!("{reason}; the header is removed instead"),
                    Err(_) => reason.to_string(),
                })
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
        ("browserxssfilter", _) if all.contains_key("headers.custombrowserxssvalue") => {
            return Ok(());
        }
        ("custombrowserxssvalue", _) => ("x-xss-protection", value),
        ("browserxssfilter", _) => ("x-xss-protection", "1; mode=block"),
        ("contentsecuritypolicy", _) => ("content-security-policy", value),
        ("contentsecuritypolicyreportonly", _) => ("content-security-policy-report-only", value),
        ("featurepolicy", _) => ("feature-policy", value),
        ("referrerpolicy", _) => ("referrer-policy", value),
        ("permissionspolicy", _) => ("permissions-policy", value),
        // Traefik sends no header then; an age of 0 would make browsers forget the host.
        ("stsseconds", _) if value.parse::<i64>().is_ok_and(|age| age <= 0) => return Ok(()),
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
        _ => return Err(None),
    };
    add_header(&mut options.response_headers, name, value)
        .map_err(|reason| Some(reason.to_string()))
}
