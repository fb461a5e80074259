//! Lints the containers that `muster deploy` is about to create, with the settings of this host's agent.
//! Faults that depend on a container's ports or networks show only once it runs.

use std::collections::BTreeMap;

use catalog::layout::Kind;
use catalog::route::Route;

use super::{Remarks, faults};
use crate::cli::verb::compose::unread_labels;
use crate::rules::desired::Rules;
use crate::rules::routes::{Claims, Context, static_config};
use crate::rules::scheme::Scheme;

/// A service's container, from its file and its image.
#[derive(Debug, Default)]
pub struct Planned {
    /// The names at which other containers reach it.
    pub names: Vec<String>,
    pub labels: BTreeMap<String, String>,
    /// The names under `deploy.labels`.
    pub swarm_labels: Vec<String>,
    pub env: Vec<String>,
    pub command: Vec<String>,
}

impl Planned {
    /// The further names of a container on the host's network.
    pub const HOST_NAMES: [&str; 3] = crate::rules::routes::HOST_NAMES;
}

/// The findings for one [`Planned`] container.
#[derive(Debug, Default)]
pub struct Linted {
    pub faults: Vec<String>,
    /// Ignored settings, and warnings about what labels do not show.
    pub remarks: Vec<String>,
    /// The routes that it would serve.
    pub open: Vec<Route>,
    /// Present if it asks for routes, and is certain to serve none.
    pub unserved: Option<Unserved>,
}

#[derive(Debug)]
pub enum Unserved {
    /// The first of its routes, which are all closed.
    Closed(Box<Route>),
    Missing,
}

/// `replaced` has the ids of the containers whose definitions give way to those of `all`.
pub(in crate::cli::verb) fn lint(rules: &Rules, all: &[Planned], replaced: &[&str]) -> Vec<Linted> {
    let mut found = lint_together(rules.context.clone(), all, replaced);
    // Traefik may serve the labels that muster cannot, and a filter needs the real container.
    let is_certain = !rules.context.definitions.lacks_policies
        && rules.admission.filter.is_none()
        && rules.layouts.iter().all(|one| one.kind() != Kind::Traefik);
    for (linted, one) in found.iter_mut().zip(all) {
        let is_enabled = Scheme::new(&one.labels)
            .enable
            .unwrap_or(!rules.admission.opt_in);
        linted.unserved.take_if(|_| !is_certain || !is_enabled);
    }
    found
}

fn lint_together(mut context: Context, all: &[Planned], replaced: &[&str]) -> Vec<Linted> {
    // Without a store, `lint` assumes that there are no policies.
    context.definitions.lacks_policies = false;
    for id in replaced {
        context.share(id, None, &[]);
    }
    for one in all {
        let env = [one.env.clone(), static_config::variables(&one.command)].concat();
        context.share(&one.names.join(" "), Some(&one.labels), &env);
    }
    all.iter().map(|one| lint_one(one, &context)).collect()
}

fn lint_one(planned: &Planned, context: &Context) -> Linted {
    let Planned { labels, env, .. } = planned;
    let claims = Claims::read(labels, env, &planned.names, context);
    let (closed, mut open): (Vec<_>, Vec<_>) =
        claims.routes().partition(|route| route.options.is_closed());
    // The routers for HTTP and HTTPS become one route.
    open.retain(|route| {
        closed
            .iter()
            .all(|other| other.match_key() != route.match_key())
    });
    let wants_route = claims.wants_route || Scheme::new(labels).route_fault.is_some();
    let unserved = (wants_route && open.is_empty()).then(|| {
        let first = closed.into_iter().next().map(Box::new);
        first.map_or(Unserved::Missing, Unserved::Closed)
    });
    let mut remarks = Remarks::default();
    let mut faults = faults(labels, env, &[], claims, &mut remarks);
    faults.retain(|fault| !remarks.harmless.contains(fault));
    faults.extend(unread_labels(&planned.swarm_labels, labels));
    Linted {
        faults,
        remarks: remarks
            .harmless
            .into_iter()
            .chain(remarks.warnings)
            .collect(),
        open,
        unserved,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `text` has labels below `traefik.http.`, separated by `;`.
    fn planned(name: &str, text: &str) -> Planned {
        let pairs = text.split(';').filter_map(|pair| pair.split_once('='));
        Planned {
            names: vec![name.to_owned()],
            labels: pairs
                .map(|(key, value)| (format!("traefik.http.{key}"), value.to_owned()))
                .collect(),
            ..Planned::default()
        }
    }

    #[test]
    fn a_service_is_unserved_only_if_none_of_its_routes_is_open() {
        let office = |range: &str| {
            planned(
                "other",
                &format!("middlewares.office.ipallowlist.sourcerange={range}"),
            )
        };
        let mut context = Context::default();
        context.share("old", Some(&office("10.1.0.0/16").labels), &[]);
        for (labels, is_unserved, has_fault) in [
            ("", false, false),
            ("RULE", false, false),
            ("RULE && !PathPrefix(`/a`)", true, true),
            ("RULE;routers.a.middlewares=office", false, false),
            ("RULE;routers.a.middlewares=headers@file", true, true),
            (
                "RULE;routers.a.middlewares=headers@file;routers.b.rule=Host(`a.test`)",
                true,
                true,
            ),
            (
                "RULE;routers.a.middlewares=headers@file;routers.b.rule=Host(`b.test`)",
                false,
                true,
            ),
        ] {
            let own = planned(
                "web",
                &labels.replace("RULE", "routers.a.rule=Host(`a.test`)"),
            );
            let found = &lint_together(context.clone(), &[own, office("10.2.0.0/16")], &["old"])[0];
            assert_eq!(
                (found.unserved.is_some(), !found.faults.is_empty()),
                (is_unserved, has_fault),
                "{labels}: {found:?}"
            );
        }
    }
}
