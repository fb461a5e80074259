//! The sites of the engine's other containers. caddy-docker-proxy joins the labels of all containers for one site. Another
//! container's directives are not applied here, because they could send the requests to its login service. They close
//! the routes, or the parts of them, that would bypass them.

use std::collections::BTreeMap;

use catalog::route::{ANY_HOST, Route};

use super::block::Site;
use super::directive::Directive;
use super::{Section, covering_route, imported};
use crate::rules::routes::overlap::{close_part, intersection};
use crate::rules::routes::policy::Policy;
use crate::rules::routes::{Claims, PortSelector};

/// The key of all sites. A site is a directive, named after its addresses.
const ALL: &str = "sites";
const GROUPS: [&str; 3] = ["handle", "handle_path", "route"];
/// The directives that cannot keep a client from another container's service.
const OPEN: [&str; 17] = [
    "encode",
    "file_server",
    "handle_errors",
    "header",
    "log",
    "log_skip",
    "php_fastcgi",
    "push",
    "redir",
    "request_body",
    "request_header",
    "reverse_proxy",
    "rewrite",
    "root",
    "skip_log",
    "try_files",
    "uri",
];

fn key(addresses: &str) -> String {
    format!("site {addresses}")
}

fn is_group(directive: &Directive) -> bool {
    GROUPS.contains(&directive.name.as_str())
}

fn is_matcher(directive: &Directive) -> bool {
    directive.name.starts_with('@')
}

fn may_guard(directive: &Directive) -> bool {
    match directive.name.as_str() {
        _ if is_group(directive) => directive.block.iter().any(may_guard),
        "tls" => directive
            .block
            .iter()
            .any(|one| ["client_auth", "import"].contains(&one.name.as_str())),
        name => !is_matcher(directive) && !OPEN.contains(&name),
    }
}

/// The sites that may protect something, by their key and under [`ALL`].
pub(super) fn shared(sections: &[Section<'_>]) -> BTreeMap<String, Policy> {
    let mut all: BTreeMap<String, Policy> = BTreeMap::new();
    for (_, addresses, directives) in sections {
        if !addresses.starts_with('(') && directives.iter().any(may_guard) {
            let site = Directive {
                name: (*addresses).to_owned(),
                block: directives.clone(),
                ..Directive::default()
            };
            for key in [key(addresses), ALL.to_owned()] {
                all.entry(key)
                    .or_default()
                    .snippet
                    .get_or_insert_default()
                    .push(site.clone());
            }
        }
    }
    all
}

/// What another container's site protects.
#[derive(Default)]
struct Places {
    /// Its protections apply to every route within these.
    guarded: Vec<Route>,
    /// It serves these itself, with a protection.
    served: Vec<Route>,
}

impl Places {
    /// `is_last`: whether the routes in question come after every `handle`.
    fn new(root: &Route, directives: &[Directive], is_last: bool, site: &mut Site<'_>) -> Self {
        let mut scratch = Claims::default();
        let mut other = Site::new(site.label, &[], site.definitions, &mut scratch);
        let mut directives = imported(directives.to_vec(), &BTreeMap::new(), &mut other, 0);
        directives.retain(|one| may_guard(one) || is_matcher(one));
        let (groups, mut rest): (Vec<_>, Vec<_>) = directives.into_iter().partition(is_group);
        let mut places = Self {
            guarded: other.protected(root, &rest, is_last),
            ..Self::default()
        };
        let mut is_unknown = !std::mem::take(&mut other.faults).is_empty();
        rest.retain(is_matcher);
        for group in groups {
            let mut alone = [&rest[..], &[group]].concat();
            other.protected(root, &alone, is_last);
            // An unsupported directive protects only the requests of its group.
            if !std::mem::take(&mut other.faults).is_empty() {
                alone[rest.len()].block = vec![Directive {
                    name: "abort".to_owned(),
                    ..Directive::default()
                }];
            }
            places
                .guarded
                .extend(other.protected(root, &alone, is_last));
            let routes = other
                .routes(root, &alone)
                .routes
                .into_iter()
                .map(|(route, _)| route);
            places
                .served
                .extend(routes.filter(|route| route.options.access.is_protected()));
            is_unknown |= !std::mem::take(&mut other.faults).is_empty();
        }
        if is_unknown {
            let mut whole = root.clone();
            whole
                .options
                .access
                .close("it has an unsupported directive");
            places.guarded.push(whole);
        }
        site.found.references.join(scratch.references);
        places
    }
}

/// Closes what the routes of the site `addresses` would serve past another container's protection. `own` is what this
/// container shares.
pub(super) fn guard(
    root: &Route,
    (addresses, directives): (&str, &[Directive]),
    own: &BTreeMap<String, Policy>,
    routes: &mut [(Route, PortSelector)],
    site: &mut Site<'_>,
) {
    // A wildcard site also gets the requests of a narrower site that has no route.
    let key = match root.host == ANY_HOST || root.host.starts_with('*') {
        true => ALL.to_owned(),
        false => key(addresses),
    };
    let is_last = directives.iter().any(|one| one.name == "reverse_proxy");
    let mut policies = site.definitions.of_containers(&key, site.found);
    policies.retain(|policy| own.get(&key) != Some(*policy));
    for other in policies
        .iter()
        .flat_map(|policy| policy.snippet.iter().flatten())
    {
        let mut places = Places::default();
        if other.name == addresses {
            places = Places::new(root, &other.block, is_last, site);
        } else {
            let roots = other
                .name
                .split([',', ' '])
                .filter(|text| !text.is_empty())
                .filter_map(covering_route);
            for narrow in roots.filter(|narrow| narrow.host != root.host && root.contains(narrow)) {
                let Places { guarded, served } = Places::new(&narrow, &other.block, true, site);
                places.served.extend(guarded.into_iter().chain(served));
            }
        }
        // Two instances of a service may differ in their users during an update.
        let serves_all = |one: &Directive| {
            one.name == "reverse_proxy"
                && one
                    .arguments
                    .first()
                    .is_none_or(|first| !first.starts_with(['/', '@']))
        };
        let is_rival = other.block.iter().any(serves_all);
        let guarded = places.guarded.iter().map(|place| (place, true));
        for (place, covers_routes) in
            guarded.chain(places.served.iter().map(|place| (place, false)))
        {
            for (route, _) in &mut *routes {
                let competes = is_rival && place.contains(root) && route.contains(root);
                if route.options.access.covers(&place.options.access)
                    || (competes && route.options.access.is_protected())
                    || intersection(route, place).is_none()
                {
                    continue;
                }
                let reason = format!(
                    "another container protects {place}; repeat its directives on this one"
                );
                if close_part(route, place, &reason) && covers_routes {
                    route
                        .options
                        .access
                        .close(&site.found.closed(site.label, reason));
                }
            }
        }
    }
}
