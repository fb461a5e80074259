//! [pure] Which services may call the updated service, and which of these callers get test requests, a reload or a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use catalog::agent::FrontEnd;
use catalog::record::{Record, State};

use super::options::Peer;
use super::targets::host_of;
use crate::deploy::decide::project::Project;
use crate::probe::{Probe, Target};

/// The limit for tested routes outside the project. Each route costs a proxy two requests a second.
const DISTANT_ROUTES_MAX: usize = 16;

/// The service that is being updated.
#[derive(Clone, Copy)]
pub(crate) struct Callee<'a> {
    pub(crate) project: &'a Project,
    pub(crate) name: &'a str,
    pub(crate) is_served: bool,
}

/// What the store knows about the routes outside the project.
pub(crate) struct Fleet {
    pub(crate) records: Vec<Record>,
    pub(crate) front_ends: Vec<FrontEnd>,
    /// The address of each host, by the host's name.
    pub(crate) addresses: BTreeMap<String, IpAddr>,
    /// The services that are known to call through a link.
    pub(crate) link_users: BTreeSet<String>,
}

impl Callee<'_> {
    /// Sets the role of `peer`, a routed service of the project. `pending` names the services that the run has yet to update.
    pub(crate) fn classify(
        self,
        peer: &mut Peer,
        has_downtime: bool,
        is_linked: bool,
        pending: &BTreeSet<&str>,
    ) {
        let is_called = !self.is_served || self.project.has_dependents(self.name) || has_downtime;
        peer.is_dependent = self.project.needs(&peer.service).contains(self.name);
        // A link finds the new containers without a restart of the caller. A restart would only delay the rollback of a bad version.
        peer.is_direct_caller = peer.is_dependent || (is_called && !is_linked);
        peer.is_pending =
            pending.contains(peer.service.as_str()) && (peer.is_direct_caller || !is_linked);
    }

    /// Whether a proxy in the `other` service may have the updated service's address.
    pub(crate) fn may_be_behind(self, other: &str) -> bool {
        let Self {
            project,
            name,
            is_served,
        } = self;
        !project.group(name).contains(&other)
            && (project.needs(other).contains(name)
                || (!is_served && !project.needs(name).contains(other)))
    }
}

impl Fleet {
    /// The targets for the routes of other projects and hosts. The command may be unable to reach the containers behind these
    /// routes, so the test requests go to the nearest proxy.
    pub(crate) fn targets(&self, node: &str, project: &str) -> Vec<Target> {
        let is_own = |record: &&Record| {
            record.node == node
                && record
                    .container
                    .as_ref()
                    .is_some_and(|one| one.project.as_deref() == Some(project))
        };
        let (own, mut others): (Vec<_>, Vec<_>) = self.records.iter().partition(is_own);
        let mut seen = BTreeSet::from_iter(
            own.iter()
                .flat_map(|one| &one.routes)
                .map(ToString::to_string),
        );
        others.retain(|one| one.state == State::Up);
        others.sort_by_key(|one| !self.link_users.contains(&one.name));
        let routes = others
            .iter()
            .flat_map(|one| one.routes.iter().map(move |route| (one, route)));
        let routes = routes.filter(|(_, route)| {
            route.options.redirect.is_none()
                && !route.options.http2
                && seen.insert(route.to_string())
        });
        let (listeners, mut targets) = (self.listeners(node), Vec::new());
        for (record, route) in routes.take(DISTANT_ROUTES_MAX) {
            targets.extend(listeners.iter().map(|&(address, is_tls)| Target {
                // The slash prevents a clash with the project's services, because Compose allows no slash in a service's name.
                service: format!("/{}", record.name),
                container: record.name.clone(),
                name: format!(
                    "the route {route}{}",
                    if is_tls { " over HTTPS" } else { "" }
                ),
                is_check: false,
                is_named: false,
                has_succeeded: false,
                address,
                is_tls,
                host: host_of(route),
                has_invented_host: host_of(route) != route.host,
                path: route.path.clone(),
            }));
        }
        targets
    }

    /// The addresses of the nearest proxy, each with whether the address uses TLS. Both HTTP and HTTPS are tested, because a
    /// route may answer with a mere redirect on either.
    fn listeners(&self, node: &str) -> Vec<(SocketAddr, bool)> {
        let reachable = self.front_ends.iter().filter_map(|one| {
            let host = one.name.split('/').next()?;
            let reach = |(at, is_tls): (Option<SocketAddr>, bool)| {
                let mut at = at.filter(|at| host == node || !at.ip().is_loopback())?;
                if at.ip().is_unspecified() {
                    at.set_ip(if host == node {
                        Ipv4Addr::LOCALHOST.into()
                    } else {
                        *self.addresses.get(host)?
                    });
                }
                Some((at, is_tls))
            };
            let all = Vec::from_iter(
                [(one.proxy.http, false), (one.proxy.https, true)]
                    .into_iter()
                    .filter_map(reach),
            );
            (!all.is_empty()).then_some((host != node, all))
        });
        reachable.min().unwrap_or_default().1
    }
}

/// Builds the command that reloads the nginx among `processes`. The command uses the same binary and paths as nginx's master process.
pub(crate) fn nginx_reload(processes: &[String]) -> Option<Vec<&str>> {
    let mut lines = processes.iter();
    let (_, line) = lines.find_map(|line| line.split_once("nginx: master process "))?;
    let words = Vec::from_iter(line.split_whitespace());
    let files = words
        .windows(2)
        .filter(|pair| ["-c", "-e", "-p"].contains(&pair[0]));
    let start = words.first().into_iter().chain(files.flatten()).copied();
    Some(start.chain(["-s", "reload"]).collect())
}

/// The services to restart, in order, when the service `name` fails. The services through which `name` reaches a service in
/// `moved` come first, and `name` comes last.
pub(crate) fn restart_chain<'a>(
    project: &'a Project,
    name: &'a str,
    moved: &[&str],
) -> Vec<&'a str> {
    let between = project.needs(name).into_iter().filter(|need| {
        let needs = project.needs(need);
        !moved.contains(need)
            && !project.is_job(need)
            && moved.iter().any(|other| needs.contains(other))
    });
    project.in_order(between.chain([name]).collect(), |_| 0)
}

/// The services with a route that has never passed and has kept failing within the last `span`, each with a description. Returns
/// `None` while any route has neither passed nor failed for long enough.
pub(crate) fn failing(probes: &[Probe], span: Duration) -> Option<BTreeMap<String, String>> {
    let open = probes.iter().filter(|probe| probe.passed.is_none());
    open.map(|probe| Some((probe.target.service.clone(), probe.failure_within(span)?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use catalog::route::Route;
    use serde_json::json;

    use super::*;
    use crate::deploy::decide::update::tests::probe;

    fn project() -> Project {
        let services = json!({"db": {}, "api": {"depends_on": {"db": {}}}, "web": {"depends_on": {"api": {}}}, "blog": {}});
        serde_json::from_value(json!({"name": "p", "services": services})).unwrap()
    }

    #[test]
    fn a_caller_is_declared_or_assumed() {
        let project = &project();
        // The expected values say whether `other` is restarted, may fix an error by its own update, and is reloaded.
        for (name, other, has_downtime, is_linked, expected) in [
            ("db", "web", true, true, [true, true, true]),
            ("api", "blog", false, false, [true, true, true]),
            ("api", "blog", false, true, [false, false, true]),
            ("api", "db", false, false, [true, true, false]),
            ("web", "blog", false, false, [false, true, false]),
            ("web", "blog", true, false, [true, true, false]),
        ] {
            let callee = Callee {
                project,
                name,
                is_served: name == "web",
            };
            let mut peer = Peer {
                service: other.to_owned(),
                ..Peer::default()
            };
            callee.classify(&mut peer, has_downtime, is_linked, &[other].into());
            assert_eq!(
                [
                    peer.is_direct_caller,
                    peer.is_pending,
                    callee.may_be_behind(other)
                ],
                expected,
                "{name} {other}"
            );
        }
        assert_eq!(restart_chain(project, "web", &["db"]), ["api", "web"]);
        assert_eq!(restart_chain(project, "web", &["api"]), ["web"]);
    }

    #[test]
    fn a_route_fails_only_after_two_seconds_without_a_pass() {
        for (second, seconds, expected) in [
            (0, 0..0, Some(0)),
            (1, 0..9, None),
            (2, 0..9, Some(1)),
            (5, 1..9, Some(0)),
        ] {
            let found = failing(&[probe("web", second, &seconds)], Duration::MAX);
            assert_eq!(found.map(|all| all.len()), expected);
        }
    }

    #[test]
    fn distant_routes_are_requested_at_the_nearest_front_end() {
        let record = |(name, node): (&str, &str)| {
            let container = json!({"id": "", "name": "", "image": "", "port": 80, "project": "p", "started_at": ""});
            let json = json!({"version": 1, "id": "", "instance": "", "name": name, "node": node, "address": "127.0.0.1", "addresses": [],
                "port": 80, "proto": "tcp", "port_name": "", "weight": 1, "priority": 1, "state": "up", "tags": [], "meta": {},
                "container": container, "updated_at": ""});
            Record {
                routes: vec![Route::parse(&format!("{name}.test")).unwrap()],
                ..serde_json::from_value(json).unwrap()
            }
        };
        let front_end = |host| {
            let mut one = FrontEnd {
                name: format!("{host}/proxy"),
                ..FrontEnd::default()
            };
            one.proxy.http = "0.0.0.0:80".parse().ok();
            one
        };
        let fleet = Fleet {
            records: [("api", "a"), ("api", "b"), ("shop", "a")]
                .map(record)
                .into(),
            front_ends: ["a", "b"].map(front_end).into(),
            addresses: [("a".to_owned(), [192, 0, 2, 1].into())].into(),
            link_users: ["shop".to_owned()].into(),
        };
        for (node, expected) in [
            ("a", ""),
            ("b", "shop.test/ 127.0.0.1:80;"),
            ("worker", "shop.test/ 192.0.2.1:80;api.test/ 192.0.2.1:80;"),
        ] {
            let targets = fleet.targets(node, "p").into_iter();
            assert_eq!(
                String::from_iter(
                    targets.map(|one| format!("{}{} {};", one.host, one.path, one.address))
                ),
                expected
            );
        }
    }

    #[test]
    fn nginx_is_reloaded_with_the_program_and_the_files_of_its_master() {
        for (line, expected) in [
            ("nginx -g daemon off;", "nginx -s reload"),
            (
                "/nginx -c /n.conf -g daemon off;",
                "/nginx -c /n.conf -s reload",
            ),
        ] {
            let all = ["sh".to_owned(), format!("nginx: master process {line}")];
            assert_eq!(nginx_reload(&all).unwrap().join(" "), expected);
        }
        assert_eq!(nginx_reload(&["nginx: worker process".to_owned()]), None);
    }
}
