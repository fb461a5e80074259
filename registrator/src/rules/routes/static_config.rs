//! The entry points in Traefik's static configuration, from a file, from flags or from variables. What an entry point
//! does to all its routers becomes the policy `NAME@entrypoint` (Traefik documentation, "EntryPoints").

use std::collections::BTreeMap;

use super::policy::{ENTRY_POINT, Fields, Policy};
use super::tls;

/// The names under which Traefik looks for its static configuration.
pub(crate) const FILES: [&str; 3] = ["traefik.toml", "traefik.yaml", "traefik.yml"];
/// A kind of middleware that only these policies have, with the two fields below.
pub(super) const KIND: &str = "entrypoint";
pub(super) const TLS_OPTIONS: &str = "entrypoint.tls.options";
/// Present if the entry point listens on port 80 or 443.
const USUAL_PORT: &str = "entrypoint.port";

pub(crate) const VARIABLE: &str = "TRAEFIK_ENTRYPOINTS_";
/// A Traefik with this provider is a front end of muster, and applies its entry points itself.
const ETCD_VARIABLE: &str = "TRAEFIK_PROVIDERS_ETCD";

/// The policy of an entry point with these lower-case settings; `None` if it does nothing to its routers.
pub(super) fn policy(settings: &Fields) -> Option<Policy> {
    let get = |key: &str| settings.get(key).filter(|value| !value.is_empty());
    let mut policy = Policy::default();
    for (key, field) in [
        ("http.middlewares", "chain.middlewares"),
        ("http.tls.options", TLS_OPTIONS),
    ] {
        policy
            .middleware
            .extend(get(key).map(|value| (field.to_owned(), value.clone())));
    }
    let redirects = get("http.redirections.entrypoint.to").is_some()
        && get("http.redirections.entrypoint.scheme").is_none_or(|scheme| scheme == "https");
    if redirects {
        policy
            .options
            .insert("tls".to_owned(), "required".to_owned());
    }
    let domains = settings
        .iter()
        .filter(|(key, _)| key.starts_with("http.tls.domains"));
    let names = domains.flat_map(|(_, names)| names.split(','));
    let wildcards: Vec<String> = names.filter_map(tls::wildcard).collect();
    if !wildcards.is_empty() {
        policy
            .options
            .insert("certificate".to_owned(), wildcards.join(","));
    }
    if policy == Policy::default() {
        return None;
    }
    let port =
        get("address").and_then(|address| address.trim_end_matches("/tcp").rsplit(':').next());
    if let Some(port @ ("80" | "443")) = port {
        policy
            .middleware
            .insert(USUAL_PORT.to_owned(), port.to_owned());
    }
    Some(policy)
}

/// Whether the entry point redirects to HTTPS.
pub(super) fn redirects(policy: &Policy) -> bool {
    policy
        .options
        .get("tls")
        .is_some_and(|tls| tls == "required")
}

pub(super) fn has_usual_port(policy: &Policy) -> bool {
    policy.middleware.contains_key(USUAL_PORT)
}

/// The flags that matter here, in the form of the variables that Traefik reads in their place.
pub(crate) fn variables(arguments: &[String]) -> Vec<String> {
    let variable = |(at, argument): (usize, &String)| {
        let flag = argument.strip_prefix("--")?;
        let next = arguments.get(at + 1).filter(|next| !next.starts_with('-'));
        let (name, value) = flag
            .split_once('=')
            .unwrap_or((flag, next.map_or("true", String::as_str)));
        let name = format!("TRAEFIK_{}", name.to_ascii_uppercase().replace('.', "_"));
        match name.starts_with(ETCD_VARIABLE) {
            // Its settings include a password.
            true => Some(format!("{ETCD_VARIABLE}=true")),
            false => name
                .starts_with(VARIABLE)
                .then(|| format!("{name}={value}")),
        }
    };
    arguments.iter().enumerate().filter_map(variable).collect()
}

pub(crate) fn reads_the_store(env: &[String]) -> bool {
    env.iter().any(|pair| pair.starts_with(ETCD_VARIABLE))
}

/// The policies of the entry points that an environment defines.
pub(crate) fn of_environment(env: &[String]) -> BTreeMap<String, Policy> {
    let mut points: BTreeMap<String, Fields> = BTreeMap::new();
    for (key, value) in env
        .iter()
        .filter_map(|pair| pair.strip_prefix(VARIABLE)?.split_once('='))
    {
        let key = key.to_ascii_lowercase();
        // A name may have underscores too.
        if let Some(at) = key
            .rfind("_http_")
            .or(key.strip_suffix("_address").map(str::len))
        {
            let settings = points
                .entry(format!("{}{ENTRY_POINT}", &key[..at]))
                .or_default();
            settings.insert(key[at + 1..].replace('_', "."), value.trim().to_owned());
        }
    }
    let all = points.into_iter();
    all.filter_map(|(name, settings)| Some((name, policy(&settings)?)))
        .collect()
}
