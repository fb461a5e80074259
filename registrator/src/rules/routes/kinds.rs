//! The four kinds of route labels, and which of them an agent reads.
//! `mixed.rs` decides what they mean together on one container.

use std::collections::BTreeMap;

use super::{Claims, Context, caddy, native, nginx_proxy, traefik};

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

/// The value of `--labels`. muster's own labels are always read, because they may protect the routes of the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LabelKinds {
    unread: Vec<LabelKind>,
}

impl LabelKinds {
    /// Parses a list such as `traefik,caddy`. `muster` alone selects no other proxy.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut unread = LabelKind::FOREIGN.to_vec();
        for name in text.split(',').map(str::trim) {
            let mut all = LabelKind::FOREIGN.into_iter().chain([LabelKind::Muster]);
            let named = all.find(|kind| kind.name().eq_ignore_ascii_case(name))?;
            unread.retain(|kind| *kind != named);
        }
        Some(Self { unread })
    }

    pub(crate) fn has_traefik(&self) -> bool {
        !self.unread.contains(&LabelKind::Traefik)
    }
}

/// Reads each selected kind by itself, and then joins the results.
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
    let read = |kind, found: &mut Claims| match kind {
        LabelKind::Traefik => traefik::read(labels, context, found),
        LabelKind::Caddy => caddy::read(labels, names, &context.definitions, found),
        LabelKind::NginxProxy => nginx_proxy::read(labels, env, &context.entry_points, found),
        LabelKind::Muster => {}
    };
    let unread = &context.labels.unread;
    let mut readings = vec![found.take_reading(LabelKind::Muster)];
    for kind in LabelKind::FOREIGN {
        if !unread.contains(&kind) {
            read(kind, found);
            for claim in &mut found.claims {
                found.tls.apply(&mut claim.route);
            }
            readings.push(found.take_reading(kind));
        }
    }
    let claimed = readings.iter().flat_map(|reading| &reading.claims);
    let mut foreign = claimed.filter(|claim| claim.kind != LabelKind::Muster);
    if context.needs_traefik_enable
        && context.labels.has_traefik()
        && foreign
            .next()
            .is_some_and(|first| first.kind != LabelKind::Traefik)
    {
        traefik::guard_with_entry_points(context, found);
        readings.push(found.take_reading(LabelKind::Traefik));
    }
    found.join(readings);
    for kind in unread {
        let mut scratch = Claims::default();
        read(*kind, &mut scratch);
        let name = kind.name();
        let text = format!("no route from the settings for {name}: --labels does not list {name}");
        // Beside a route, they are what the flag is meant to leave out.
        match (scratch.wants_route, found.wants_route) {
            (true, true) => _ = found.notes.insert(text),
            (true, false) => found.unsupported.push(text),
            (false, _) => {}
        }
    }
}
