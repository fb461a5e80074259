//! The service of a Traefik router: its port, its protocol and its sticky cookie.

use catalog::route::{SameSite, Sticky};

use super::{FALSE, PREFIX, Router, TRUE};
use crate::rules::routes::effects::Effects;
use crate::rules::routes::middlewares::local_name;
use crate::rules::routes::{Claims, PortSelector, number, options};

impl Router<'_> {
    /// The name of the router's service, which defaults to the container's only one. `None` if it defines none.
    pub(super) fn service_name(&self) -> Result<Option<String>, String> {
        let services = self.settings.groups("http.services.");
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
            .is_some_and(|value| TRUE.contains(&value))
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
            .map_or(has_fields, |value| !FALSE.contains(&value))
        {
            return None;
        }
        let take = |field: &str| self.settings.take(&format!("{key}.{field}"));
        let is_on = |field| take(field).is_some_and(|value| TRUE.contains(&value));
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
