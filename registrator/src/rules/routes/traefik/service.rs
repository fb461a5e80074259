//! The service of a Traefik router: its port, its protocol, its sticky cookie and its health check.

use std::collections::BTreeMap;

use catalog::route::{SameSite, Sticky};

use super::{PREFIX, Router, is_false, is_true};
use crate::rules::check::{ProbeOptions, ProxyCheck};
use crate::rules::routes::effects::Effects;
use crate::rules::routes::middlewares::local_name;
use crate::rules::routes::settings::Settings;
use crate::rules::routes::{Claims, PortSelector, number, options};

/// Traefik's interval and timeout, and its single failure. The grace is that of `SERVICE_CHECK_*`.
const CHECK_DEFAULTS: [(&str, &str); 4] = [
    ("interval", "30s"),
    ("timeout", "5s"),
    ("fall", "1"),
    ("grace", "30s"),
];

/// Reads the health check of each service. It needs no router, because another kind of label may give the route.
pub(super) fn read_checks(settings: &Settings<'_>, found: &mut Claims) {
    for name in settings.groups("http.services.") {
        let key = |option: &str| format!("http.services.{name}.loadbalancer.{option}");
        let Ok(port) = settings.peek(&key("server.port")).map(number).transpose() else {
            continue;
        };
        let scheme = settings.peek(&key("server.scheme"));
        if settings.peek(&key("server.url")).is_none()
            && let Some(check) = health_check(settings, &key("healthcheck."), scheme)
        {
            let selector = port.map_or(PortSelector::Lowest, PortSelector::Number);
            found.checks.push((selector, check));
        }
    }
}

/// Reads the settings below `prefix`. Those without an effect stay unread, and so are reported. If one is unknown or invalid, all
/// do: another request than Traefik's could take a healthy instance out.
fn health_check(settings: &Settings<'_>, prefix: &str, scheme: Option<&str>) -> Option<ProxyCheck> {
    let peek = |name: &str| settings.peek(&format!("{prefix}{name}"));
    // For Traefik, an empty value is none, and so is the number 0.
    let text = |name: &str| peek(name).filter(|value| !value.is_empty());
    let read_number = |name: &str| {
        let given = text(name).filter(|value| *value != "0");
        given.map(str::parse::<u16>).transpose()
    };
    let scheme = text("scheme").or(scheme).unwrap_or("http");
    let (kind, target) = match (text("mode").unwrap_or("http"), scheme) {
        ("http", "http" | "https") => (scheme, peek("path")?),
        ("grpc", "http" | "h2c") => ("grpc", ""),
        _ => return None,
    };
    let follows_redirects = text("followredirects").map(syntax::flags::boolean);
    let mut options = ProbeOptions {
        port: read_number("port").ok()?,
        hostname: text("hostname").map(str::to_owned),
        method: text("method").map(str::to_ascii_uppercase),
        headers: Vec::new(),
        status: read_number("status").ok()?,
        follows_redirects: follows_redirects.unwrap_or(Ok(true)).ok()?,
    };
    let mut applied = Vec::new();
    for (name, setting) in settings.below(prefix) {
        let has_effect = match name {
            "path" | "mode" | "scheme" | "port" | "interval" | "timeout" => true,
            "hostname" | "method" | "status" | "followredirects" => kind != "grpc",
            // Go's HTTP client, and so Traefik, ignores a `Host` among the headers.
            "unhealthyinterval" | "headers.host" => false,
            _ => {
                let header = name.strip_prefix("headers.")?.to_owned();
                options.headers.push((header, setting.value.to_owned()));
                kind != "grpc"
            }
        };
        applied.extend(has_effect.then_some(name));
    }
    for name in applied {
        settings.take(&format!("{prefix}{name}"));
    }
    let timing = ["interval", "timeout"]
        .into_iter()
        .filter_map(|name| Some((name, peek(name)?)));
    let labels = CHECK_DEFAULTS
        .into_iter()
        .chain(timing)
        .chain([(kind, target)]);
    let labels: BTreeMap<_, _> = labels
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect();
    Some(ProxyCheck { labels, options })
}

impl Router<'_> {
    /// The name of the router's service, which defaults to the container's only one. `None` if it defines none.
    pub(super) fn service_name(&self) -> Result<Option<String>, String> {
        let services = &self.all.services;
        match self.take("service") {
            Some(name) if services.contains(local_name(name).as_str()) => {
                Ok(Some(local_name(name)))
            }
            Some(name) => Err(format!(
                "its service {name} is not defined on this container"
            )),
            None if services.len() > 1 => {
                Err("the container has several services, and the router names none".to_owned())
            }
            None => Ok(services.first().map(|only| (*only).to_owned())),
        }
    }

    /// Returns the port of a service, and adds its protocol and its cookie to `effects`.
    pub(super) fn service(
        &self,
        name: Option<&str>,
        effects: &mut Effects,
        found: &mut Claims,
    ) -> Result<PortSelector, String> {
        let Some(name) = name else {
            return Ok(PortSelector::Lowest);
        };
        let key = |option: &str| format!("http.services.{name}.loadbalancer.{option}");
        let take = |option: &str| self.settings.take(&key(option));
        // The proxies always pass the host.
        if self
            .settings
            .peek(&key("passhostheader"))
            .is_some_and(is_true)
        {
            take("passhostheader");
        }
        if let Some(scheme) = take("server.scheme") {
            (effects.options.https, effects.options.http2) = options::scheme(scheme)
                .map_err(|reason| format!("the scheme of its service: {reason}"))?;
        }
        match self.sticky(name, &key("sticky.cookie")) {
            Some(Ok(sticky)) => effects.options.sticky = Some(sticky),
            Some(Err(reason)) => {
                found.ignore(
                    &format!("{PREFIX}{}", key("sticky.cookie")),
                    format!("is not applied: {reason}"),
                );
            }
            None => {}
        }
        if take("server.url").is_some() {
            return Err(
                "its service uses loadbalancer.server.url, which is not supported".to_owned(),
            );
        }
        let port = take("server.port").map(number).transpose()?;
        Ok(port.map_or(PortSelector::Lowest, PortSelector::Number))
    }

    /// Reads the sticky cookie of a service from the settings at and below `key`.
    fn sticky(&self, service: &str, key: &str) -> Option<Result<Sticky, String>> {
        let has_fields = !self.settings.below(&format!("{key}.")).is_empty();
        if !self
            .settings
            .take(key)
            .map_or(has_fields, |value| !is_false(value))
        {
            return None;
        }
        let take = |field: &str| self.settings.take(&format!("{key}.{field}"));
        let is_on = |field| take(field).is_some_and(is_true);
        let cookie = take("name").map_or_else(|| options::cookie_name(service), str::to_owned);
        Some(options::sticky(&cookie).map(|sticky| Sticky {
            secure: is_on("secure"),
            http_only: is_on("httponly"),
            same_site: match take("samesite").map(str::to_ascii_lowercase).as_deref() {
                Some("none") => Some(SameSite::None),
                Some("lax") => Some(SameSite::Lax),
                Some("strict") => Some(SameSite::Strict),
                _ => None,
            },
            ..sticky
        }))
    }
}
