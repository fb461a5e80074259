//! Assigns each route to one service. The result depends only on the records, so all front ends agree. Registrators
//! mark claims that lost against a lock (`route/lock.rs`). Among the remaining claims for a route, the oldest key wins.
//! A service that is named after its image gets a route in one Compose project only.

use std::collections::{BTreeMap, BTreeSet};

use crate::merged::unnamed_in;
use crate::record::Record;
use crate::route::{ANY_HOST, ForwardAuth, Route, Tls, conflict_reason};

/// A record, and when its key was created.
#[derive(Clone, Copy, Debug)]
pub struct Claim<'a> {
    /// Revision at which its key was created.
    pub since: i64,
    pub record: &'a Record,
}

/// All routes of a registry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table<'a> {
    /// In matching order: exact hosts before wildcards, long paths before short ones.
    pub routes: Vec<ServedRoute<'a>>,
    pub rejected: Vec<RejectedClaim<'a>>,
}

/// A route with the service that owns it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServedRoute<'a> {
    /// The route with the options of its newest instance; instances with more kinds of protection come first, and then
    /// those that require TLS.
    pub route: &'a Route,
    /// Name of the service.
    pub service: &'a str,
    /// Its instances that claim this route, whatever their state. Empty for a route that is only held.
    pub instances: Vec<&'a Record>,
}

impl ServedRoute<'_> {
    fn is_closed_part(&self) -> bool {
        let is_claimed = |record: &&Record| {
            let mut routes = record.routes.iter();
            routes.any(|route| route.match_key() == self.route.match_key())
        };
        self.route.options.access.is_closed() && !self.instances.iter().all(is_claimed)
    }
}

/// A claim that is invalid or lost to another service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedClaim<'a> {
    pub route: &'a Route,
    pub record: &'a Record,
    pub reason: String,
}

/// The registered instances of a login service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginInstances<'a> {
    /// In any state.
    pub records: Vec<&'a Record>,
    /// Whether they speak HTTPS.
    pub https: bool,
}

impl<'a> Table<'a> {
    #[must_use]
    pub fn new(claims: impl IntoIterator<Item = Claim<'a>>) -> Self {
        let mut table = Self::default();
        let mut claims_by_route: BTreeMap<_, Vec<(Claim<'a>, &'a Route)>> = BTreeMap::new();
        for claim in claims {
            for route in &claim.record.routes {
                match route.rejection_reason(&claim.record.name, &claim.record.routes) {
                    None => claims_by_route
                        .entry(route.match_key())
                        .or_default()
                        .push((claim, route)),
                    Some(reason) => table.rejected.push(RejectedClaim {
                        route,
                        record: claim.record,
                        reason,
                    }),
                }
            }
        }
        for mut claims in claims_by_route.into_values() {
            // Keys from one transaction have the same revision; the name breaks the tie.
            claims.sort_by_key(|(claim, _)| {
                (claim.since, &claim.record.name, &claim.record.instance)
            });
            let service = claims[0].0.record.name.as_str();
            let mut project = None;
            let (own, others): (Vec<_>, Vec<_>) = claims.into_iter().partition(|(claim, _)| {
                claim.record.name == service
                    && unnamed_in(claim.record).is_none_or(|own| *project.get_or_insert(own) == own)
            });
            table
                .rejected
                .extend(others.into_iter().map(|(claim, route)| RejectedClaim {
                    route,
                    record: claim.record,
                    reason: conflict_reason(service, &claim.record.name),
                }));
            let latest = own.iter().map(|(_, route)| *route).max_by_key(|route| {
                (
                    route.options.access.precedence(),
                    route.options.access.protections().len(),
                    route.options.tls == Tls::Required,
                )
            });
            // One kind of protection does not stand in for another, or for the one that closed an instance.
            let is_served = |route: &Route| {
                latest.is_some_and(|latest| latest.options.access.replaces(&route.options.access))
            };
            let (own, closed): (Vec<_>, Vec<_>) =
                own.iter().partition(|(_, route)| is_served(route));
            table.rejected.extend(closed.into_iter().map(
                |&(claim, route): &(Claim<'a>, &'a Route)| RejectedClaim {
                    route,
                    record: claim.record,
                    reason: match route.closed_reason() {
                        Some(reason) => format!("this instance is closed: {reason}"),
                        None => format!(
                            "a newer instance lacks a protection of this one{}",
                            route.notes()
                        ),
                    },
                },
            ));
            let mut instances: Vec<&Record> = own.iter().map(|(claim, _)| claim.record).collect();
            instances.sort_by_key(|record| &record.instance);
            table.routes.extend(latest.map(|route| ServedRoute {
                route,
                service,
                instances,
            }));
        }
        table.routes.sort_by_key(|served| order(served.route));
        table.add_closed_parts();
        table
    }

    /// Adds the closed parts of each route, unless another route takes their requests.
    fn add_closed_parts(&mut self) {
        let mut parts = BTreeMap::new();
        for (at, served) in self.routes.iter().enumerate() {
            let own = served.instances.iter().copied();
            let own = own.flat_map(|record| &record.routes);
            let own = own.filter(|route| route.match_key() == served.route.match_key());
            for part in own.flat_map(|route| &route.options.closed_parts) {
                let takes = |other: &ServedRoute<'_>| other.route.contains(part);
                if !self.routes[..at].iter().any(takes) {
                    parts
                        .entry(part.match_key())
                        .or_insert_with(|| ServedRoute {
                            route: part,
                            ..served.clone()
                        });
                }
            }
        }
        if !parts.is_empty() {
            // A part never replaces a claimed route.
            for served in &self.routes {
                parts.remove(&served.route.match_key());
            }
            self.routes.extend(parts.into_values());
            self.routes.sort_by_cached_key(|served| order(served.route));
        }
    }

    /// Adds the routes that have an owner but no instance, so that no wider route gets their requests.
    pub fn hold(&mut self, locks: &'a [(Route, String)]) {
        if locks.is_empty() {
            return;
        }
        self.routes.retain(|served| {
            let is_held =
                |(route, _): &(Route, String)| route.match_key() == served.route.match_key();
            !(served.is_closed_part() && locks.iter().any(is_held))
        });
        let served: BTreeSet<_> = self
            .routes
            .iter()
            .map(|served| served.route.match_key())
            .collect();
        let absent = locks
            .iter()
            .filter(|(route, _)| !served.contains(&route.match_key()));
        self.routes
            .extend(absent.map(|(route, service)| ServedRoute {
                route,
                service,
                instances: Vec::new(),
            }));
        self.routes.sort_by_cached_key(|served| order(served.route));
    }

    /// Finds the login service for a route that `asker` claims; `None` if the registry does not know the address.
    ///
    /// A name with a dot is a route's host. Any other name is, in this order: a Compose service of the asker's project
    /// on its node, a container on that node, or a service. A container outside the asker's project counts only if an operator
    /// has chosen the name, and if the project has no service of that name itself.
    #[must_use]
    pub fn login_instances(
        &self,
        login: &ForwardAuth,
        asker: &Record,
        records: &[&'a Record],
    ) -> Option<LoginInstances<'a>> {
        if login.host.contains('.') {
            let path = login.uri.split('?').next().unwrap_or_default();
            let is_default_port = login.port == if login.https { 443 } else { 80 };
            // A wildcard route must not receive the passwords that are meant for a service elsewhere.
            let served = self.routes.iter().find(|served| {
                served.route.host == login.host && served.route.matches(&login.host, path)
            });
            let served = served.filter(|served| {
                is_default_port && !served.route.strip && served.route.options.prefix.is_empty()
            })?;
            return Some(LoginInstances {
                records: served.instances.clone(),
                https: served.route.options.https,
            });
        }
        let project = |record: &Record| record.container.as_ref()?.project.clone();
        let is_name = |name: &str| name.eq_ignore_ascii_case(&login.host);
        let mut own_logins = asker.origin.iter().flat_map(|origin| &origin.own_logins);
        let is_projects_own = own_logins.any(|name| is_name(name));
        let rank = |record: &Record| {
            let container = record.container.as_ref();
            if container.map_or(record.port, |one| one.port) != login.port {
                return None;
            }
            let is_in_project = project(record).is_some() && project(record) == project(asker);
            if is_projects_own && !is_in_project {
                return None;
            }
            let local = container.filter(|_| record.node == asker.node);
            let is_compose = local.is_some_and(|one| one.service.as_deref().is_some_and(is_name));
            let ranks = [
                is_compose && is_in_project,
                local.is_some_and(|one| is_name(&one.name)),
                is_name(&record.name) && (is_in_project || unnamed_in(record).is_none()),
            ];
            ranks.iter().position(|fits| *fits)
        };
        let best = records.iter().filter_map(|record| rank(record)).min()?;
        let mut found = records.to_vec();
        found.retain(|record| rank(record) == Some(best));
        // Two services that answer to the name are not replicas, so neither may decide.
        if found.iter().any(|record| record.name != found[0].name) {
            found.clear();
        }
        Some(LoginInstances {
            records: found,
            https: login.https,
        })
    }
}

/// Sort key: exact hosts, then wildcards (longest first), then the catch-all. Within a host: exact paths, then the
/// longest prefix.
#[must_use]
pub fn order(route: &Route) -> impl Ord + use<> {
    let kind = match route.host.as_str() {
        ANY_HOST => (2, 0),
        host if host.starts_with('*') => (1, usize::MAX - host.len()),
        _ => (0, 0),
    };
    let path = (!route.exact, usize::MAX - route.path.len());
    (kind, route.host.clone(), path, route.path.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Container;
    use crate::record::tests::example;
    use crate::route::auth::tests::ANN;
    use crate::route::{Access, Auth, Protection};

    fn password() -> Access {
        Protection::Password(Auth::parse(ANN).unwrap()).into()
    }

    fn allowlist(network: &str) -> Access {
        Protection::Allowlist(vec![network.to_owned()]).into()
    }

    fn record(service: &str, instance: &str, routes: &[&str]) -> Record {
        let routes = routes.iter().map(|text| Route::parse(text).unwrap());
        Record {
            name: service.into(),
            instance: instance.into(),
            routes: routes.collect(),
            ..example()
        }
    }

    /// `host/path service instances`, then the rejected claims.
    fn table(claims: &[(i64, &Record)]) -> Vec<String> {
        let claims = claims.iter().map(|(since, record)| Claim {
            since: *since,
            record,
        });
        let table = Table::new(claims);
        let served = table.routes.iter().map(|served| {
            let instances = served.instances.iter().map(|one| one.instance.as_str());
            let instances = instances.collect::<Vec<_>>().join(",");
            format!("{} {} {instances}", served.route, served.service)
        });
        let refused = table.rejected.iter();
        let refused =
            refused.map(|one| format!("{} not {}: {}", one.route, one.record.instance, one.reason));
        served.chain(refused).collect()
    }

    #[test]
    fn the_first_claim_keeps_a_route() {
        let a1 = record("a", "a1", &["x.test"]);
        let a2 = record("a", "a2", &["x.test", "x.test/api"]);
        let b = record("b", "b1", &["x.test", "y.test"]);
        let expected = [
            "x.test/api a a2",
            "x.test a a1,a2",
            "y.test b b1",
            "x.test not b1: service a had it before",
        ];
        assert_eq!(table(&[(5, &a1), (9, &a2), (7, &b)]), expected);
        assert_eq!(table(&[(7, &b), (9, &a2), (5, &a1)]), expected, "any order");
        // When the first one has left, the next one has it.
        assert_eq!(table(&[(7, &b)]), ["x.test b b1", "y.test b b1"]);
    }

    #[test]
    fn projects_share_no_route_if_only_their_image_names_the_service() {
        for (service, image, projects, is_separated) in [
            ("ghost", "host:5000/lib/ghost:5@sha256:01", ["a", "b"], true),
            ("eu-ghost-80", "ghost", ["a", "b"], true),
            ("ghost", "ghost", ["a", "a"], false),
            ("blog", "ghost", ["a", "b"], false),
        ] {
            let records = projects.map(|project| Record {
                container: Some(Container {
                    id: String::new(),
                    name: String::new(),
                    image: image.into(),
                    port: 80,
                    project: Some(project.into()),
                    service: None,
                    started_at: String::new(),
                    process: None,
                    engine: None,
                }),
                ..record(service, project, &["x.test"])
            });
            let table = Table::new(records.iter().map(|record| Claim { since: 1, record }));
            let counts = (table.routes[0].instances.len(), table.rejected.len());
            assert_eq!(
                counts,
                if is_separated { (1, 1) } else { (2, 0) },
                "{service} {projects:?}"
            );
            assert_eq!(table.routes[0].instances[0].instance, "a");
        }
    }

    #[test]
    fn forward_auth_leaves_a_project_only_for_a_chosen_name_that_the_project_lacks() {
        // The project, the Compose service, the container's name, the image and the registered service.
        let container = |text: &str| {
            let words: Vec<&str> = text.split(' ').collect();
            let mut record = record(words[4], words[2], &[]);
            let container = record.container.as_mut().unwrap();
            (container.project, container.service) = (Some(words[0].into()), Some(words[1].into()));
            (container.name, container.image) = (words[2].into(), words[3].into());
            container.port = 80;
            record
        };
        let login = ForwardAuth {
            host: "login".into(),
            port: 80,
            ..ForwardAuth::default()
        };
        for (candidate, is_defined, is_asked) in [
            ("a login a-login-1 sso sso", true, true),
            ("a other a-other-1 sso login", true, true),
            ("b login b-login-1 sso sso", false, false),
            ("b login b-login-1 login login", false, false),
            ("b login login sso sso", false, true),
            ("b login login sso sso", true, false),
            ("b other b-other-1 sso login", false, true),
            ("b other b-other-1 sso login", true, false),
        ] {
            let (mut asker, other) = (container("a app a-app-1 app app"), container(candidate));
            let own_logins = &mut asker.origin.get_or_insert_default().own_logins;
            own_logins.extend(is_defined.then(|| "login".to_owned()));
            let found = Table::default().login_instances(&login, &asker, &[&asker, &other]);
            assert_eq!(found.is_some(), is_asked, "{candidate} {is_defined}");
        }
    }

    #[test]
    fn a_claim_that_lost_against_a_lock_never_counts() {
        let (owner, mut second) = (
            record("a", "a1", &["x.test"]),
            record("b", "b1", &["x.test"]),
        );
        second.routes[0].owned_by = Some("a".into());
        let refused = "x.test not b1: service a had it before";
        assert_eq!(table(&[(7, &second)]), [refused]);
        assert_eq!(
            table(&[(7, &second), (9, &owner)]),
            ["x.test a a1", refused]
        );
    }

    #[test]
    fn a_password_protects_all_instances_and_a_closed_one_affects_only_itself() {
        let with = |access| {
            let mut record = record("a", "i", &["a.test"]);
            record.routes[0].options.access = access;
            record
        };
        let ranked = [Access::closed("a typo"), Access::Open, password()].map(with);
        for (old, new) in [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)] {
            let claims = [(1, &ranked[old]), (2, &ranked[new])];
            let table = Table::new(claims.map(|(since, record)| Claim { since, record }));
            assert_eq!(*table.routes[0].route, ranked[old.max(new)].routes[0]);
            let closed = usize::from(old.min(new) == 0);
            let counts = (table.routes[0].instances.len(), table.rejected.len());
            assert_eq!(counts, (2 - closed, closed));
        }
    }

    #[test]
    fn a_protected_path_never_falls_back_to_an_open_route() {
        let mut one = record("a", "i", &["a.test/admin", "a.test", "b.test"]);
        one.routes[0].options.access = password();
        let json = one.to_json();
        assert!(!json.contains("\"routes\""), "older readers see none");
        assert_eq!(Record::from_json(json.as_bytes()).unwrap(), one);
        one.routes[0].owned_by = Some("b".into());
        let found = table(&[(1, &one)]);
        assert_eq!(found[0], "b.test a i");
        assert!(found[2].starts_with("a.test not i: it would bypass"));
    }

    #[test]
    fn no_instance_is_served_without_a_kind_of_protection_that_it_has() {
        let with = |instance: &str, has_list: bool, has_password: bool| {
            let mut record = record("a", instance, &["a.test"]);
            let access = &mut record.routes[0].options.access;
            if has_list {
                access.inherit(&allowlist("10.0.0.0/8"));
            }
            if has_password {
                access.inherit(&password());
            }
            record
        };
        let (open, list) = (with("open", false, false), with("list", true, false));
        let (password, both) = (with("password", false, true), with("both", true, true));
        for (old, new, notes, instances) in [
            (&list, &open, " (IP allowlist)", 2),
            (&both, &list, " (IP allowlist, password)", 2),
            (&list, &password, " (password)", 1),
            (&password, &list, " (IP allowlist)", 1),
        ] {
            let claims = [(1, old), (2, new)].map(|(since, record)| Claim { since, record });
            let served = &Table::new(claims).routes[0];
            assert_eq!(
                (served.route.notes().as_str(), served.instances.len()),
                (notes, instances)
            );
        }
    }

    #[test]
    fn a_refused_address_list_never_falls_back_to_a_wider_one() {
        for (wider, served) in [("10.0.0.0/8", 0), ("10.1.2.0/24", 1)] {
            let mut one = record("a", "i", &["a.test/admin", "a.test"]);
            one.routes[0].options.access = allowlist("10.1.0.0/16");
            one.routes[0].owned_by = Some("b".into());
            one.routes[1].options.access = allowlist(wider);
            let claim = Claim {
                since: 1,
                record: &one,
            };
            assert_eq!(Table::new([claim]).routes.len(), served, "{wider}");
        }
    }

    #[test]
    fn a_closed_part_gets_only_the_requests_of_its_own_route() {
        let with_part = |service: &str, route: &str| {
            let mut record = record(service, service, &[route]);
            let mut part = Route::parse("a.test/x/admin").unwrap();
            part.options.access.close("protected");
            record.routes[0].options.closed_parts = vec![part];
            record
        };
        let (wide, near) = (with_part("wide", "*.test"), with_part("near", "a.test/x"));
        let closed = "a.test/x/admin wide wide";
        assert_eq!(table(&[(1, &wide)]), [closed, "*.test wide wide"]);
        assert_eq!(
            table(&[(1, &wide), (2, &near)])[..2],
            ["a.test/x/admin near near", "a.test/x near near"]
        );
        for route in ["a.test", "a.test/x/admin"] {
            let later = record("b", "b", &[route]);
            let expected = [&format!("{route} b b"), "*.test wide wide"];
            assert_eq!(table(&[(1, &wide), (2, &later)]), expected);
        }
        let locks = [(Route::parse("a.test/x/admin").unwrap(), "b".to_owned())];
        let mut held = Table::new([Claim {
            since: 1,
            record: &wide,
        }]);
        held.hold(&locks);
        assert_eq!((held.routes.len(), held.routes[0].service), (2, "b"));
        let outside = with_part("outside", "b.test");
        assert!(table(&[(1, &outside)])[0].contains("invalid closed part"));
    }

    #[test]
    fn routes_are_sorted_in_matching_order() {
        let texts = [
            "*",
            "*.a.test",
            "*.b.a.test",
            "a.test",
            "a.test/x",
            "a.test/x/y",
            "/z",
            "b.test",
        ];
        let one = record("a", "i", &texts);
        let found = table(&[(1, &one)]);
        let found: Vec<&str> = found
            .iter()
            .filter_map(|line| line.split(' ').next())
            .collect();
        assert_eq!(
            found,
            [
                "a.test/x/y",
                "a.test/x",
                "a.test",
                "b.test",
                "*.b.a.test",
                "*.a.test",
                "*/z",
                "*"
            ]
        );
    }

    #[test]
    fn the_newest_instance_sets_the_options_and_invalid_routes_are_rejected() {
        let old = record("a", "i1", &["a.test/x"]);
        let mut new = record("a", "i2", &["a.test/x"]);
        new.routes[0].timeout_seconds = Some(9);
        let claims = [(1, &old), (2, &new)].map(|(since, record)| Claim { since, record });
        assert_eq!(Table::new(claims).routes[0].route.timeout_seconds, Some(9));
        new.routes[0].host = "x; }".into();
        new.routes.push(Route {
            timeout_seconds: Some(0),
            ..old.routes[0].clone()
        });
        let claims = [Claim {
            since: 1,
            record: &new,
        }];
        let table = Table::new(claims);
        assert_eq!((table.routes.len(), table.rejected.len()), (0, 2));
    }
}
