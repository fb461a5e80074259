//! What a Traefik router gets from its entry points and its TLS settings: schemes, certificates and protections.

use std::collections::BTreeMap;

use super::{Router, is_false, settings};
use crate::rules::routes::effects::{BOTH_SCHEMES, Effects};
use crate::rules::routes::entry_points::Kind;
use crate::rules::routes::mixed::Binds;
use crate::rules::routes::policy::{DEFAULT_TLS, ENTRY_POINT, Policy};
use crate::rules::routes::{Claims, Context, options, static_config, tls};

/// With `--require-traefik-enable`, the proxy's ports are Traefik's entry points, and a container without a router must
/// not get past their protections through the labels of another proxy.
pub(in crate::rules::routes) fn guard_with_entry_points(context: &Context, found: &mut Claims) {
    let labels = BTreeMap::new();
    let settings = settings(&labels);
    let all = super::Siblings::new(&settings);
    let everywhere = Router {
        name: "",
        all: &all,
        settings: &settings,
        context,
    };
    let (mut effects, mut scratch) = (Effects::default(), Claims::default());
    let applied = everywhere
        .apply_entry_points(&mut effects, &mut scratch)
        .and_then(|()| everywhere.check_missing_entry_points(&effects, &mut scratch));
    if let Err(reason) = applied {
        effects.options.access.close(&reason);
    }
    found.references.join(scratch.references);
    found.guard_all(&effects.options, Binds::Foreign);
}

impl Router<'_> {
    pub(super) fn schemes(self) -> &'static [&'static str] {
        if self.has_tls() || self.is_only_on(Kind::Https) {
            &["https"]
        } else if self.is_only_on(Kind::Http) {
            &["http"]
        } else {
            &BOTH_SCHEMES
        }
    }

    pub(super) fn has_tls(&self) -> bool {
        self.take("tls").is_some_and(|value| !is_false(value))
            || !self.settings.below(&self.key("tls.")).is_empty()
    }

    pub(super) fn read_certificates(self, effects: &mut Effects, found: &mut Claims) {
        let domains = self.settings.take_below(&self.key("tls.domains"));
        if self.take("tls.certresolver").is_some() || !domains.is_empty() {
            found.notes.insert(tls::ACME_NOTE.to_owned());
        }
        let names = domains
            .iter()
            .flat_map(|(_, setting)| options::items(setting.value));
        effects
            .tls
            .certificates
            .extend(names.filter_map(tls::wildcard));
    }

    /// Warns of a router that Traefik never reaches, because its entry point redirects every request to HTTPS.
    pub(super) fn note_redirecting_entry_point(self, effects: &Effects, found: &mut Claims) {
        if !self.is_only_on(Kind::Http) || self.has_https_twin() || effects.upgrades {
            return;
        }
        let definitions = &self.context.definitions;
        let stored = definitions.policies.iter();
        let stored = stored.filter_map(|(name, policy)| Some((name, policy.as_ref()?)));
        let mut all = stored.chain(definitions.missing_entry_points(found));
        if all.any(|(name, policy)| {
            self.is_own_entry_point(name, Some(policy)) && static_config::redirects(policy)
        }) {
            found.notes.insert(format!(
                "the router {} is only on an entry point that redirects to HTTPS, so Traefik serves it nowhere, but muster \
                 serves it; remove it if it is not meant to be public",
                self.name
            ));
        }
    }

    /// Fails if its TLS options may ask for a client certificate.
    pub(super) fn check_client_certificates(self, found: &mut Claims) -> Result<(), String> {
        let (definitions, schemes) = (&self.context.definitions, self.schemes());
        match self.take("tls.options").filter(|name| !name.is_empty()) {
            None if schemes == ["http"] => Ok(()),
            name => definitions.check_tls_options(name.unwrap_or(DEFAULT_TLS), found),
        }
    }

    /// Whether this is the policy of one of its public entry points.
    fn is_own_entry_point(self, name: &str, policy: Option<&Policy>) -> bool {
        name.strip_suffix(ENTRY_POINT).is_some_and(|point| {
            let is_public = self.context.entry_points.kind(point).is_some();
            match self.peek("entrypoints") {
                Some(own) => {
                    is_public && options::items(own).any(|one| one.eq_ignore_ascii_case(point))
                }
                None => is_public || policy.is_some_and(static_config::has_usual_port),
            }
        })
    }

    pub(super) fn apply_entry_points(
        self,
        effects: &mut Effects,
        found: &mut Claims,
    ) -> Result<(), String> {
        let definitions = &self.context.definitions;
        let is_own = |name: &str| {
            self.is_own_entry_point(
                name,
                definitions.policies.get(name).and_then(Option::as_ref),
            )
        };
        let names = definitions.implied(found, is_own);
        names.into_iter().try_for_each(|name| {
            definitions
                .policy(name, found)?
                .apply(name, definitions, effects, found, 0)
        })
    }

    /// Fails if a Traefik among the containers protects one of its entry points, and no policy says so.
    pub(super) fn check_missing_entry_points(
        self,
        own: &Effects,
        found: &mut Claims,
    ) -> Result<(), String> {
        let definitions = &self.context.definitions;
        for (name, policy) in definitions.missing_entry_points(found) {
            if !self.is_own_entry_point(name, Some(policy)) {
                continue;
            }
            let (mut effects, mut scratch) = (Effects::default(), Claims::default());
            let applied = policy.apply(name, definitions, &mut effects, &mut scratch, 0);
            found.references.join(scratch.references);
            if applied.is_err() || !own.options.access.covers(&effects.options.access) {
                return Err(format!(
                    "Traefik's container may protect its entry point, and there is no policy {name}; run `muster policy apply` \
                     on its Compose file or static configuration"
                ));
            }
        }
        let is_known = definitions
            .policies
            .keys()
            .any(|name| name.ends_with(ENTRY_POINT));
        if !is_known && !own.options.access.is_protected() {
            let points = self.peek("entrypoints").unwrap_or("all");
            found.notes.insert(format!(
                "Traefik routers without a protection of their own are served open (entry points: {points}). If Traefik's static \
                 configuration gives these entry points middlewares or TLS options, run `muster policy apply` on it, or on the \
                 Compose file with its flags"
            ));
        }
        Ok(())
    }
}
