//! [pure] Reads the routes that a container claims, from `muster.*` labels and those of other proxies, and assigns them
//! to ports. Every label is either used or reported. A setting that may restrict access and cannot be applied closes its
//! route.

mod caddy;
mod effects;
mod entry_points;
pub(crate) mod handover;
mod hosts;
mod kinds;
mod login_ports;
mod middlewares;
mod mixed;
mod native;
pub(crate) mod nginx_proxy;
mod options;
mod overlap;
pub mod ownership;
mod pattern;
pub mod policy;
mod redirect;
mod rule;
mod settings;
pub(crate) mod static_config;
mod tls;
mod traefik;
mod unnamed;

use std::collections::{BTreeMap, BTreeSet};

use catalog::reason::Reason;
use catalog::record::Proto;
use catalog::route::{Access, Options, Route, RouteError, covers};
use syntax::secret::hide_credentials;

use crate::rules::check::ProxyCheck;
use crate::rules::container::{Container, NetworkMode, Port};
use crate::rules::scheme::spelling::without_value;
pub use entry_points::EntryPoints;
use hosts::ByHost;
use kinds::LabelKind;
pub use kinds::LabelKinds;
pub(crate) use native::{HEADER_LABELS, ROUTE_LABELS};
use policy::Definitions;

/// The value that disables routes for a container or a whole agent.
const NONE: &str = "none";
/// 4,096 routes of one container, more than its port's record can hold. Some rules compare all routes of a host in pairs.
const ROUTES_MAX: usize = 4096;
/// Follows the name of a setting that changes neither the routes nor who may use them.
const NOT_APPLIED: &str = "is not applied";

/// The names at which a proxy in a container reaches a service on the host's network.
pub(crate) const HOST_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "host.docker.internal"];

/// What the meaning of a container's labels depends on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Context {
    pub labels: LabelKinds,
    /// What becomes of Traefik's labels without `traefik.enable`: `true` ignores them, and `false` serves them. Without a
    /// value, they give no routes, but their protections apply.
    pub requires_traefik_enable: Option<bool>,
    pub entry_points: EntryPoints,
    pub definitions: Definitions,
}

/// The routes claimed by one container's labels.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claims {
    claims: Vec<Claim>,
    /// Skipped routes that may restrict access.
    restricted: Vec<Route>,
    /// What each kind of label says about the routes of the other kinds.
    guards: Vec<mixed::Guard>,
    unnamed: unnamed::Unnamed,
    /// The ports of a container that has no other: those in the labels of unnamed proxies, and those at which it is asked as a
    /// login service.
    fallback_ports: BTreeSet<u16>,
    /// The health checks in another proxy's labels.
    checks: Vec<(PortSelector, ProxyCheck)>,
    /// Ports that are not registered, with their names and the reasons.
    skipped_ports: Vec<(Option<String>, Port, String)>,
    /// Applies to every route that has no password of its own: a password, or closed.
    default_auth: Access,
    /// The other protections of `muster.route.*`. Each applies to every route that has none of its kind.
    defaults: Options,
    /// What `muster.route.*` says about TLS. It replaces what the labels of other proxies say.
    tls: tls::Choice,
    /// The network that another proxy's label selects, with that label.
    pub network: Option<(String, String)>,
    pub references: policy::References,
    /// Invalid `muster.*` labels.
    pub faults: Vec<String>,
    /// Labels for other front ends, or parts of them, that are not supported.
    pub unsupported: Vec<String>,
    /// Those of `unsupported` that change neither the routes nor who may use them.
    pub harmless: BTreeSet<String>,
    /// Those of `unsupported` that close a route or concern a health check. They count also for an unnamed proxy.
    shared: BTreeSet<String>,
    /// The labels that are reported for closing a route.
    closing_labels: BTreeSet<String>,
    /// What the other proxies may have been set to do outside of the container's labels.
    pub notes: BTreeSet<String>,
    /// Whether a label asks for a route, with or without success.
    pub wants_route: bool,
    /// Whether the labels of any kind protect an address, whether or not it gets a route.
    has_protected_place: bool,
    /// Whether routes beyond [`ROUTES_MAX`] were left out.
    is_over_limit: bool,
    /// The first of the `faults` that costs a route.
    pub rejection: Option<Reason>,
}

/// A route and the port that it is for.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Claim {
    route: Route,
    port: PortSelector,
    /// The label or variable that claims it.
    label: String,
    kind: LabelKind,
}

/// Which port of the container a route is for.
#[derive(Clone, Debug, PartialEq, Eq)]
enum PortSelector {
    /// The container's only TCP port.
    Only,
    /// The port with this name in `muster.ports.<name>`.
    Named(String),
    Number(u16),
    /// The only port, or else 80, as in nginx-proxy and Caddy.
    OnlyOr80,
    /// The lowest port, as in Traefik.
    Lowest,
    /// Any port: the route only redirects, or is closed.
    Any,
}

/// A port that is registered, with the name that labels give it.
#[derive(Clone, Copy, Debug)]
pub struct RegisteredPort<'a> {
    /// Name from `muster.ports.<name>.`.
    pub name: Option<&'a str>,
    pub port: Port,
}

/// The routes that containers of one agent may claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllowedRoutes(Vec<Route>);

impl AllowedRoutes {
    /// Parses a list such as `shop.example.com,*.internal`. `none` allows no routes.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.trim() == NONE {
            return Ok(Self(Vec::new()));
        }
        let parts = text.split(',').map(|part| {
            let route = Route::parse(part);
            route.map_err(|reason| format!("{part:?} {reason}"))
        });
        parts.collect::<Result<_, _>>().map(Self)
    }

    pub(crate) fn covers(&self, route: &Route) -> bool {
        self.0
            .iter()
            .any(|one| covers(&one.host, &route.host) && route.path.starts_with(&one.path))
    }
}

impl Claims {
    /// Reads the labels and the environment of a container.
    #[must_use]
    pub fn from_container(container: &Container, context: &Context) -> Self {
        let mut names = vec![container.name.clone()];
        names.extend(container.labels.get("com.docker.compose.service").cloned());
        let own_names = names.len();
        let addresses = container.networks.iter().filter_map(|network| network.v4);
        names.extend(addresses.map(|address| address.to_string()));
        if container.network_mode == NetworkMode::Host {
            names.extend(HOST_NAMES.map(str::to_owned));
        }
        let mut found = Self::read(&container.labels, &container.env, &names, context);
        // Any container can name a login service, which must not change the port that a route leads to.
        let has_port = !container.exposed.is_empty() || !container.published.is_empty();
        if !has_port && !found.wants_route && container.network_mode == NetworkMode::Own {
            found.fallback_ports =
                login_ports::of(&names[..own_names], &context.definitions, &mut found);
        }
        if !has_port && !found.claims.is_empty() && found.ports().next().is_none() {
            found.fallback_ports.clone_from(&found.unnamed.ports);
        }
        found
    }

    /// Reads labels and environment as if every proxy were named.
    #[must_use]
    pub fn new(labels: &BTreeMap<String, String>, env: &[String]) -> Self {
        Self::read(labels, env, &[], &Context::for_all_proxies())
    }

    /// `names` are the names and addresses at which other containers reach this one.
    #[must_use]
    pub fn read(
        labels: &BTreeMap<String, String>,
        env: &[String],
        names: &[String],
        context: &Context,
    ) -> Self {
        let mut found = Self::default();
        kinds::read(labels, env, names, context, &mut found);
        found.resolve_overlaps();
        let parts = found
            .claims
            .iter()
            .flat_map(|claim| &claim.route.options.closed_parts);
        found.notes.extend(parts.filter_map(|part| {
            Some(format!(
                "{part} is closed unless another container serves it: {}",
                part.closed_reason()?
            ))
        }));
        found
    }

    /// Ports that labels for other front ends name. Those front ends reach them whether the image declares them or not.
    pub fn ports(&self) -> impl Iterator<Item = Port> + '_ {
        let labelled = self.claims.iter().filter_map(|claim| match claim.port {
            PortSelector::Number(number) if !self.is_unnamed(claim) => Some(number),
            _ => None,
        });
        labelled.chain(self.fallback_ports.iter().copied()).map(tcp)
    }

    /// Whether any label asks to keep clients away from the container.
    pub(crate) fn has_protection(&self) -> bool {
        self.has_protected_place
            || self.default_auth.is_protected()
            || self.defaults.access.is_protected()
    }

    /// Names the flags that would serve the routes in the labels of an unnamed proxy, if any are missing.
    pub(crate) fn unnamed_hint(&self) -> Option<&str> {
        self.unnamed.hint.as_deref()
    }

    /// Whether a route names no port, and gets the lowest.
    pub(crate) fn takes_lowest_port(&self) -> bool {
        (self.claims.iter())
            .any(|claim| claim.port == PortSelector::Lowest && !self.is_unnamed(claim))
    }

    /// The claimed routes with the protections of the whole container, whether or not a port can serve them.
    pub(crate) fn routes(&self) -> impl Iterator<Item = Route> + '_ {
        self.published().map(|claim| {
            let mut route = claim.route.clone();
            self.complete(&mut route.options);
            route
        })
    }

    /// The first claimed route that matches a request, whether or not a port can serve it.
    pub(crate) fn matching(&self, request: &Route) -> Option<&Route> {
        let mut routes = self.published().map(|claim| &claim.route);
        routes.find(|route| route.matches(&request.host, &request.path))
    }

    /// The health check of each registered port that has one. Without a route here, the other proxy runs the check itself.
    pub(crate) fn checks(&self, registered: &[RegisteredPort<'_>]) -> BTreeMap<Port, ProxyCheck> {
        let checks = self.checks.iter().filter(|_| self.wants_route);
        checks
            .filter_map(|(port, check)| Some((port.select(registered).ok()?, check.clone())))
            .collect()
    }

    /// Notes a port that is not registered, so that a route for it can name the reason.
    pub(crate) fn skip(&mut self, name: Option<String>, port: Port, reason: &impl ToString) {
        self.skipped_ports.push((name, port, reason.to_string()));
    }

    /// Why the port that `selector` means is not registered, if it was skipped.
    fn skip_reason(
        &self,
        selector: &PortSelector,
        registered: &[RegisteredPort<'_>],
    ) -> Option<String> {
        let has_port = registered.iter().any(|one| one.port.proto == Proto::Tcp);
        let is_meant = |name: &Option<String>, port: Port| match selector {
            PortSelector::Named(own) => name.as_ref() == Some(own),
            PortSelector::Number(number) => port == tcp(*number),
            _ => !has_port && port.proto == Proto::Tcp,
        };
        let mut skipped = self.skipped_ports.iter();
        let (_, port, reason) = skipped.find(|(name, port, _)| is_meant(name, *port))?;
        Some(format!("port {} is not registered: {reason}", port.number))
    }

    /// Assigns the routes to registered ports. Reports routes that match no port or are not allowed.
    pub fn assign(
        &mut self,
        registered: &[RegisteredPort<'_>],
        allowed: Option<&AllowedRoutes>,
    ) -> BTreeMap<Port, Vec<Route>> {
        self.place_redirects(registered);
        let lacks_port = |claim: &&Claim| {
            claim.route.options.access.is_protected() && claim.port.select(registered).is_err()
        };
        let skipped = self.claims.iter().filter(lacks_port);
        self.restricted
            .extend(skipped.map(|claim| claim.route.clone()));
        self.close_restricted();
        self.guard_other_kinds(registered);
        let mut routes: BTreeMap<Port, Vec<Route>> = BTreeMap::new();
        // The port of each address, and its position among that port's routes.
        let mut places: BTreeMap<_, (Port, usize)> = BTreeMap::new();
        let (mut claims, mut unserved) = (std::mem::take(&mut self.claims), Vec::new());
        claims.sort_by_key(|claim| self.is_unnamed(claim));
        for claim in claims {
            let is_unnamed = self.is_unnamed(&claim);
            let Claim {
                mut route,
                port,
                label,
                ..
            } = claim;
            // A wildcard certificate is also valid for hosts that the container may not claim.
            route.options.certificate.take_if(|name| {
                name.starts_with('*')
                    && allowed.is_some_and(|allowed| {
                        !Route::new(name, "/").is_ok_and(|all| allowed.covers(&all))
                    })
            });
            let found = match allowed.is_none_or(|allowed| allowed.covers(&route)) {
                true => port
                    .select(registered)
                    .map_err(|reason| self.skip_reason(&port, registered).unwrap_or(reason)),
                false => Err("--routes of the agent does not allow it".to_owned()),
            };
            let address = (route.host.clone(), route.path.clone(), route.exact);
            match (found, places.get(&address).copied()) {
                (Ok(port), None) if is_unnamed => unserved.push((port, route)),
                (Ok(port), None) => {
                    let taken = routes.entry(port).or_default();
                    places.insert(address, (port, taken.len()));
                    taken.push(route);
                }
                // A duplicate: separate routers for HTTP and HTTPS, or labels for two proxies.
                (Ok(port), Some((other, position))) if port == other => {
                    // Merge the options: the HTTP router usually only redirects and has none.
                    if let Some(first) = routes.entry(port).or_default().get_mut(position) {
                        first.strip |= route.strip;
                        let mut options = route.options;
                        if options.priority < first.options.priority {
                            options.redirect = None;
                        }
                        tls::merge(&mut first.options, &options);
                        self.merge(&mut first.options, options, &label);
                    }
                }
                _ if is_unnamed => {}
                (Ok(_), Some((other, _))) => {
                    self.reject(&label, format!("{route} leads to port {other} already"));
                }
                (Err(reason), _) => self.reject(&label, format!("{route}: {reason}")),
            }
        }
        for route in routes.values_mut().flatten() {
            self.complete(&mut route.options);
            overlap::fit_closed_parts(route);
            tls::fit_certificate(route);
        }
        self.close_unserved(unserved, &mut routes);
        routes
    }

    /// Gives each redirect the port of the route that it replaces, or else a port that has routes.
    fn place_redirects(&mut self, registered: &[RegisteredPort<'_>]) {
        let mut served = self.claims.clone();
        served.retain(|one| one.port != PortSelector::Any && one.port.select(registered).is_ok());
        let by_host = ByHost::new(&served);
        for claim in &mut self.claims {
            let is_same = |other: &&Claim| other.route.match_key() == claim.route.match_key();
            if claim.port == PortSelector::Any
                && let Some(other) = by_host.near(&claim.route).find(is_same).or(served.first())
            {
                claim.port = other.port.clone();
            }
        }
    }

    /// Adds the protections of the whole container, and removes the options that contradict others.
    fn complete(&self, options: &mut Options) {
        if let Some(reason) = self.defaults.access.closed_reason()
            && !options.access.is_closed()
        {
            options.access.close(reason);
        }
        options.access.inherit(&self.default_auth);
        options::inherit(options, &self.defaults);
        options::narrow(&mut options.access, &self.defaults.access);
        // A proxy redirects before it asks for a password.
        if options.access.is_closed() {
            options.redirect = None;
        }
        // A proxy removes the client's values of these headers anyway, and must not remove those of the login service.
        if let Some(login) = options.access.login() {
            let headers = &mut options.request_headers;
            headers.retain(|name, value| !(value.is_empty() && login.headers.contains(name)));
        }
    }

    fn claim(&mut self, route: Route, port: PortSelector, label: &str) {
        self.wants_route = true;
        if self.claims.len() >= ROUTES_MAX {
            return self.exceed_limit(label);
        }
        let only_redirects = route.options.redirect.is_some();
        self.claims.push(Claim {
            route,
            port: if only_redirects {
                PortSelector::Any
            } else {
                port
            },
            label: label.to_owned(),
            kind: LabelKind::default(),
        });
    }

    /// Closes all routes, because one that is left out may have protected a part of them.
    fn exceed_limit(&mut self, label: &str) {
        self.wants_route = true;
        if !std::mem::replace(&mut self.is_over_limit, true) {
            let reason = format!("the container exceeds the limit of {ROUTES_MAX} routes");
            self.close_all(label, reason);
        }
    }

    /// Reports a label whose route is rejected.
    fn reject(&mut self, label: &str, reason: impl std::fmt::Display) {
        self.wants_route = true;
        let (label, reason) = (without_value(label), hide_credentials(&reason.to_string()));
        if label.starts_with(crate::rules::scheme::PREFIX) {
            let text = format!("label {label}: {reason}");
            self.rejection
                .get_or_insert_with(|| Reason::of_label(&label, &text));
            self.faults.push(text);
        } else {
            self.unsupported
                .push(format!("no route from {label}: {reason}"));
        }
    }

    /// Reports a protection that cannot be applied, and returns the reason with which the caller closes the route.
    fn closed(&mut self, label: &str, reason: impl std::fmt::Display) -> String {
        let (label, reason) = (without_value(label), hide_credentials(&reason.to_string()));
        let list = match label.starts_with(crate::rules::scheme::PREFIX) {
            true => &mut self.faults,
            false => &mut self.unsupported,
        };
        let text = format!("label {label} closes the route: {reason}");
        if !list.contains(&text) {
            list.push(text.clone());
        }
        self.shared.insert(text);
        self.closing_labels.insert(label.clone());
        format!("{label}: {reason}")
    }

    /// Closes all routes of the container, and reports the label.
    fn close_all(&mut self, label: &str, reason: impl std::fmt::Display) {
        let reason = self.closed(label, reason);
        self.defaults.access.close(&reason);
    }

    /// Reports an ignored option; the route is still claimed.
    fn ignore(&mut self, label: &str, reason: impl std::fmt::Display) {
        let text = format!("{label} {reason}");
        if label.to_ascii_lowercase().contains(".healthcheck.") {
            self.shared.insert(text.clone());
        }
        if !self.unsupported.contains(&text) {
            self.unsupported.push(text);
        }
    }

    /// Reports an ignored option that is harmless, unless it has closed a route: such a setting is left unread too.
    fn omit(&mut self, label: &str) {
        self.ignore(label, NOT_APPLIED);
        if !self.closing_labels.contains(label) {
            self.harmless.insert(format!("{label} {NOT_APPLIED}"));
        }
    }
}

impl PortSelector {
    fn select(&self, registered: &[RegisteredPort<'_>]) -> Result<Port, String> {
        let mut ports: Vec<Port> = registered.iter().map(|one| one.port).collect();
        ports.retain(|port| port.proto == Proto::Tcp);
        ports.sort();
        ports.dedup();
        let listed = || match ports.as_slice() {
            [] => "no TCP port is registered".to_owned(),
            ports => {
                let ports = ports.iter().map(|port| port.number.to_string());
                format!("registered ports: {}", ports.collect::<Vec<_>>().join(", "))
            }
        };
        let found = match (self, ports.as_slice()) {
            (Self::Only | Self::OnlyOr80, [only]) => Some(*only),
            (Self::Only, []) => {
                return Err(
                    "no TCP port is registered; set one with the label muster.port".to_owned(),
                );
            }
            (Self::Only, _) => {
                return Err(format!(
                    "the port is ambiguous; {}; select one with the label muster.port, or use muster.ports.<name>.route",
                    listed()
                ));
            }
            (Self::Named(name), _) => {
                let port = registered.iter().find(|one| one.name == Some(name));
                port.map(|one| one.port).filter(|port| ports.contains(port))
            }
            (Self::Number(number), _) => ports.iter().find(|port| port.number == *number).copied(),
            (Self::OnlyOr80, _) => ports.iter().find(|port| port.number == 80).copied(),
            (Self::Lowest | Self::Any, ports) => ports.first().copied(),
        };
        found.ok_or_else(|| match self {
            Self::Named(name) => format!("port {name} is not registered, or does not speak TCP"),
            Self::Number(number) => format!("port {number} is not registered; {}", listed()),
            Self::OnlyOr80 => format!("a port must be specified; {}", listed()),
            Self::Only | Self::Lowest | Self::Any => listed(),
        })
    }
}

fn tcp(number: u16) -> Port {
    Port {
        number,
        proto: Proto::Tcp,
    }
}

/// Parses a port number.
fn number(text: &str) -> Result<u16, String> {
    let port = text.trim().parse().ok().filter(|port| *port > 0);
    port.ok_or_else(|| format!("{text:?} is not a port from 1 to 65535"))
}

/// Parses a host name. Labels of other proxies allow no path after it.
fn host(text: &str) -> Result<String, RouteError> {
    let route = Route::parse(text)?;
    match route.path.as_str() {
        "/" => Ok(route.host),
        _ => Err(RouteError::Host("it must not be followed by a path")),
    }
}

#[cfg(test)]
mod mixed_tests;
#[cfg(test)]
mod neighbours_tests;
#[cfg(test)]
mod options_tests;
#[cfg(test)]
#[path = "routes_tests.rs"]
mod tests;
#[cfg(test)]
mod tls_tests;
#[cfg(test)]
mod unnamed_tests;
