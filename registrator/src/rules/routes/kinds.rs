//! The four kinds of route labels, and which of them give routes.
//! `mixed.rs` decides what they mean together on one container, and `unnamed.rs` what remains of the other kinds.

use std::collections::{BTreeMap, BTreeSet};

use catalog::route::Route;

use super::{Claim, Claims, Context, caddy, native, nginx_proxy, traefik};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LabelKind {
    #[default]
    Muster,
    Traefik,
    Caddy,
    NginxProxy,
}

impl LabelKind {
    /// In the order of reading. Of two claims for one address, the earlier one chooses the port.
    const FOREIGN: [Self; 3] = [Self::Traefik, Self::Caddy, Self::NginxProxy];

    /// Its name in `--labels`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Muster => "muster",
            Self::Traefik => "traefik",
            Self::Caddy => "caddy",
            Self::NginxProxy => "nginx-proxy",
        }
    }
}

/// The value of `--labels`: the proxies whose labels give routes. muster's own labels always do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LabelKinds {
    named: Vec<LabelKind>,
}

impl LabelKinds {
    /// Parses a list such as `traefik,caddy`. `muster` alone selects no other proxy.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let kind = |name: &str| {
            let mut all = LabelKind::FOREIGN.into_iter().chain([LabelKind::Muster]);
            all.find(|kind| kind.name().eq_ignore_ascii_case(name.trim()))
        };
        let named = text.split(',').map(kind).collect::<Option<_>>()?;
        Some(Self { named })
    }

    pub(super) fn has(&self, kind: LabelKind) -> bool {
        self.named.contains(&kind)
    }
}

impl Context {
    /// The settings with which every label that asks for a route gets one.
    #[must_use]
    pub fn for_all_proxies() -> Self {
        Self {
            labels: LabelKinds {
                named: LabelKind::FOREIGN.to_vec(),
            },
            requires_traefik_enable: Some(false),
            ..Self::default()
        }
    }

    /// Whether labels for Traefik are left out on purpose without `traefik.enable=true`.
    pub(super) fn needs_traefik_enable(&self) -> bool {
        self.requires_traefik_enable == Some(true)
    }

    /// Whether the operator has asked for the routes of a container's Traefik routers.
    pub(crate) fn serves_routers(&self, labels: &BTreeMap<String, String>) -> bool {
        self.labels.has(LabelKind::Traefik) && !traefik::may_be_hidden(labels, self)
    }

    /// Says why the labels of these kinds give no routes, and names the flags with which they would.
    fn explain_missing(&self, kinds: &[LabelKind], labels: &BTreeMap<String, String>) -> String {
        let names = |is_listed: &dyn Fn(LabelKind) -> bool| {
            let all = LabelKind::FOREIGN
                .into_iter()
                .filter(|kind| is_listed(*kind));
            all.map(LabelKind::name).collect::<Vec<_>>()
        };
        let mut steps = Vec::new();
        if kinds.iter().any(|kind| !self.labels.has(*kind)) {
            let all = names(&|kind| self.labels.has(kind) || kinds.contains(&kind));
            steps.push(format!("start muster with --labels {}", all.join(",")));
        }
        if kinds.contains(&LabelKind::Traefik) && traefik::may_be_hidden(labels, self) {
            let step =
                "add the label traefik.enable=true or the flag --require-traefik-enable=false";
            steps.push(step.to_owned());
        }
        format!(
            "no route from the settings for {}: to serve them, {}",
            names(&|kind| kinds.contains(&kind)).join(" and "),
            steps.join(", and ")
        )
    }
}

/// Reads each kind by itself, and then joins the results.
pub(super) fn read(
    labels: &BTreeMap<String, String>,
    env: &[String],
    names: &[String],
    context: &Context,
    found: &mut Claims,
) {
    if !native::read(labels, &context.definitions, found) {
        return;
    }
    let mut readings = vec![found.take_reading(LabelKind::Muster)];
    let choice = found.tls.clone();
    let read = |kind, found: &mut Claims| {
        match kind {
            LabelKind::Traefik => traefik::read(labels, context, found),
            LabelKind::Caddy => caddy::read(labels, names, &context.definitions, found),
            LabelKind::NginxProxy => nginx_proxy::read(labels, env, context, found),
            LabelKind::Muster => {}
        }
        for claim in &mut found.claims {
            choice.apply(&mut claim.route);
        }
        found.take_reading(kind)
    };
    let (named, unnamed): (Vec<_>, Vec<_>) =
        LabelKind::FOREIGN.into_iter().partition(|kind| match kind {
            LabelKind::Traefik => context.serves_routers(labels),
            _ => context.labels.has(*kind),
        });
    readings.extend(named.into_iter().map(|kind| read(kind, found)));
    let claimed = readings.iter().flat_map(|reading| &reading.claims);
    let mut foreign = claimed
        .clone()
        .filter(|claim| claim.kind != LabelKind::Muster);
    let served: Vec<Route> = claimed.map(|claim| claim.route.clone()).collect();
    let served: BTreeSet<_> = served.iter().map(Route::match_key).collect();
    if context.needs_traefik_enable()
        && context.labels.has(LabelKind::Traefik)
        && foreign
            .next()
            .is_some_and(|first| first.kind != LabelKind::Traefik)
    {
        traefik::guard_with_entry_points(context, found);
        readings.push(found.take_reading(LabelKind::Traefik));
    }
    let mut missing = Vec::new();
    for kind in unnamed {
        let mut alone = Claims::default();
        let reading = read(kind, &mut alone);
        let is_served = |claim: &Claim| served.contains(&claim.route.match_key());
        if !reading.claims.iter().all(is_served) || (alone.wants_route && !found.wants_route) {
            missing.push(kind);
        }
        found.add_unnamed(kind, alone);
        readings.push(reading);
    }
    if !missing.is_empty() {
        let text = context.explain_missing(&missing, labels);
        found.unsupported.push(text.clone());
        found.unnamed.hint = Some(text);
    }
    found.join(readings);
    native::close_for_invalid_label(labels, found);
    native::close_for_variable(labels, env, found);
}
