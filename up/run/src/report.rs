//! Puts the status of each component of `muster up` on the board.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use catalog::route::Tls;
use catalog::text::plural;
use confd_decide::agent::Phase;
use confd_templates::render::reads::HttpsRead;
use registrator::Status as RegistratorStatus;
use registrator::decide::status::ANY_HOST;
use verdict::Finding;

use crate::board::{Instance, Part, Resource, RouteUrl, StatusBoard, problem};

pub(crate) async fn add_store(
    board: &mut StatusBoard,
    fleet: &fleet::Fleet,
    socket: Option<&Path>,
    data: &str,
) {
    let addresses: Vec<String> = fleet
        .client_addrs()
        .iter()
        .map(|address| place("http://", *address))
        .chain(socket.map(|path| format!("unix://{}", path.display())))
        .collect();
    let url = fleet.client_addrs().first().copied().map(page);
    board.page = url.or_else(|| socket.map(|_| "run `muster ui`".to_owned()));
    let has_users = fleet.store().is_some_and(|store| store.has_auth());
    board
        .problems
        .extend(access_problem(fleet.client_addrs(), has_users));
    if let Some(status) = fleet.status() {
        add_fleet(board, &status);
    }
    let Some(store) = fleet.store() else {
        return board.parts.push(Part {
            name: "store",
            location: addresses.join(", "),
            state: "on the fleet's voters".to_owned(),
        });
    };
    let state = match store.status().await {
        Ok(response) => {
            for alarm in &response.body.alarms {
                board
                    .problems
                    .push(problem(format!("store: alarm {alarm:?}"), None));
            }
            if response.body.disk_full {
                board.problems.push(problem(
                    "store: disk full, writes are refused".to_owned(),
                    Some(format!("free space on the disk of {data}")),
                ));
                "disk full"
            } else if response.body.leader == 0 {
                "waiting for a leader"
            } else {
                "serving"
            }
        }
        Err(_) => "not answering",
    };
    board.parts.push(Part {
        name: "store",
        location: addresses.join(", "),
        state: format!("{state}, data in {data}"),
    });
}

/// Containers reach every address of their host except loopback.
fn access_problem(addresses: &[SocketAddr], has_users: bool) -> Option<Finding> {
    let (message, hint) = match addresses.iter().find(|one| !one.ip().to_canonical().is_loopback()) {
        _ if has_users => (
            "store: authentication is enabled, which locks out the agents and grants of `muster up`".to_owned(),
            "run `muster ctl --user root auth disable`; `muster grant` limits what a container may do",
        ),
        open => (
            format!("store: every container can write to it at {}", place("", *open?)),
            "remove --listen-client-urls, and give each container its keys with `muster grant add NAME --read PREFIX`",
        ),
    };
    Some(problem(message, Some(hint.to_owned())))
}

/// A listen address. The wildcard is no address to connect to.
fn place(scheme: &str, address: SocketAddr) -> String {
    match address.ip().is_unspecified() {
        true => format!("port {}", address.port()),
        false => format!("{scheme}{address}"),
    }
}

/// The URL of the web page for a browser on this host.
fn page(client_address: SocketAddr) -> String {
    match client_address.ip().is_unspecified() {
        true => format!("http://localhost:{}/ui/", client_address.port()),
        false => format!("http://{client_address}/ui/"),
    }
}

/// Maps the URLs of each route to its service. `https` has the HTTPS port. A route that redirects has no URL for HTTP.
pub(crate) fn addresses(
    status: &RegistratorStatus,
    port: u16,
    https: Option<&(u16, Arc<HttpsRead>)>,
) -> BTreeMap<String, RouteUrl> {
    let mut all = BTreeMap::new();
    for (route, service) in status.routes() {
        let host = match route.host.as_str() {
            ANY_HOST => "localhost",
            host => host,
        };
        let url = |scheme, port, default| match port == default {
            true => format!("{scheme}://{host}{}", route.path),
            false => format!("{scheme}://{host}:{port}{}", route.path),
        };
        let secure = https.and_then(|(port, https)| Some((*port, *https.hosts.get(host)?)));
        let redirects = secure.is_some_and(|(_, is_real)| match route.options.tls {
            Tls::Auto => is_real && route.host != ANY_HOST,
            Tls::Optional => false,
            Tls::Required => true,
        });
        let route_url = |is_preferred| RouteUrl {
            service: service.clone(),
            is_preferred,
        };
        if let Some((port, _)) = secure {
            all.insert(url("https", port, 443), route_url(true));
        }
        if !redirects {
            all.insert(url("http", port, 80), route_url(secure.is_none()));
        }
    }
    all
}

pub(crate) fn add_registrator(board: &mut StatusBoard, status: &RegistratorStatus) {
    let instances: usize = status.services.values().map(Vec::len).sum();
    let state = if !status.engine.up {
        "waiting for the container engine".to_owned()
    } else if !status.store.up {
        "waiting for the store".to_owned()
    } else if status.pending > 0 {
        let registered = instances.saturating_sub(status.pending);
        format!(
            "{registered} of {} registered",
            plural(instances, "instance")
        )
    } else {
        format!("{} registered", plural(instances, "instance"))
    };
    board.parts.push(Part {
        name: "registrator",
        // An engine error is listed with the problems instead.
        location: match status.engine.up {
            true => status.engine.detail.clone(),
            false => String::new(),
        },
        state,
    });
    let services: BTreeMap<String, Vec<Instance>> = status
        .services
        .iter()
        .map(|(name, instances)| {
            let mut displayed: Vec<Instance> = instances
                .iter()
                .map(|instance| Instance {
                    address: SocketAddr::new(instance.address, instance.port).to_string(),
                    state: if instance.stored {
                        instance.state.to_string()
                    } else {
                        "registering".to_owned()
                    },
                })
                .collect();
            displayed.sort();
            (name.clone(), displayed)
        })
        .collect();
    board.services = services;
    for one in &status.withheld {
        let instances = board.withheld.entry(one.service.clone()).or_default();
        instances.push(Instance {
            address: one.address.to_string(),
            state: match one.refused {
                true => "refused".to_owned(),
                false => one.state.to_string(),
            },
        });
    }
    board.notes.extend_from_slice(&status.notes);
    // Report skipped ports only. Containers that have no ports or are stopping need no note.
    board
        .notes
        .extend(status.skipped.iter().filter_map(|skipped| {
            let (container, port) = (&skipped.container, skipped.port.as_ref()?);
            (!skipped.is_fault)
                .then(|| format!("{container} port {port} is not registered: {}", skipped.why))
        }));
    if !status.engine.up && status.faults.iter().all(|fault| fault.subject != "engine") {
        board.problems.push(problem(format!("engine: not reachable, {}", status.engine.detail), Some(
                "check that `docker info` works here, or set the engine's address with --docker-host".to_owned(),
            ),));
    }
    let faults = status.faults.iter().filter(|fault| !fault.costs_route);
    board.problems.extend(faults.map(|fault| {
        problem(
            format!("{}: {}", fault.subject, fault.text),
            fault.hint.clone(),
        )
    }));
    let unrouted = status.unrouted.iter();
    board
        .problems
        .extend(unrouted.map(|unrouted| Finding::unrouted(&status.node, unrouted)));
}

pub(crate) fn add_dns(board: &mut StatusBoard, status: &dns::Status) {
    // Abbreviate a long list; the status page has all addresses.
    let locations: Vec<String> = status
        .listening
        .iter()
        .map(|address| place("", *address))
        .collect();
    let location = match &locations[..] {
        [first, _, _, ..] => format!("{first} and {} more", locations.len() - 1),
        few => few.join(", "),
    };
    let state = match status.ready {
        true => format!(
            "{} below {}",
            plural(status.services, "service"),
            status.domains.join(", ")
        ),
        false => "waiting for the store".to_owned(),
    };
    board.parts.push(Part {
        name: "dns",
        location,
        state,
    });
    board.notes.extend(status.merged.iter().cloned());
    board.problems.extend(status.nameless.iter().map(|name| {
        problem(
            format!("dns: service {name:?} has no DNS name"),
            Some(
                "its name is too long for DNS or taken by another service; rename the service"
                    .to_owned(),
            ),
        )
    }));
}

pub(crate) fn add_confd(board: &mut StatusBoard, status: &confd::Status, location: &str) {
    let current = status
        .resources
        .iter()
        .filter(|one| one.state == Phase::Current)
        .count();
    let state = match (&status.source.endpoint, status.resources.len()) {
        (None, _) => "waiting for the store".to_owned(),
        (Some(_), 0) => "no resources in conf.d".to_owned(),
        (Some(_), 1) if status.resources[0].name == proxy::NAME => match current {
            0 => "configuring the proxy".to_owned(),
            _ => "the proxy's configuration is current".to_owned(),
        },
        (Some(_), all) => format!("{current} of {all} resources current"),
    };
    board.parts.push(Part {
        name: "confd",
        // The built-in proxy needs no folder.
        location: match Path::new(location).is_dir() {
            true => location.to_owned(),
            false => String::new(),
        },
        state,
    });
    for one in &status.resources {
        let state = match &one.stale {
            // An operator may have asked for the rollback. The problem below has the reason.
            Some(stale) if one.state != Phase::RolledBack => {
                format!("{}: {} failed", one.state.as_str(), stale.step)
            }
            _ => one.state.as_str().to_owned(),
        };
        board.resources.push(Resource {
            is_built_in: one.name == proxy::NAME,
            name: one.name.clone(),
            file: one.dest.clone(),
            state,
        });
        for error in one
            .stale
            .iter()
            .map(|stale| &stale.problem)
            .filter(|problem| one.load_fault.as_ref() != Some(problem))
            .chain(&one.load_fault)
        {
            let message = format!("{}: {}", one.name, error.message);
            board.problems.push(problem(message, error.hint.clone()));
        }
        if let Some(waiting) = one.waiting.as_ref().filter(|_| one.stale.is_none()) {
            board
                .problems
                .push(problem(format!("{} {waiting}", one.name), None));
        }
    }
    board.problems.extend(
        status
            .problems
            .iter()
            .map(|message| problem(message.clone(), None)),
    );
    if let Some(error) = &status.source.error {
        board.problems.push(problem(
            format!("confd: {error}"),
            status.source.hint.clone(),
        ));
    }
}

fn add_fleet(board: &mut StatusBoard, place: &fleet::Status) {
    let vote = match place.vote {
        catalog::fleet::Vote::Leader => ", leads",
        catalog::fleet::Vote::Voter => ", votes",
        catalog::fleet::Vote::Learner => ", keeps a copy",
        catalog::fleet::Vote::None => "",
    };
    let hosts = match place.hosts {
        1 => "1 host".to_owned(),
        count => format!("{count} hosts"),
    };
    board.parts.push(Part {
        name: "fleet",
        location: format!("{} at {}", place.name, place.socket),
        state: format!("{hosts}; {}{vote}", place.role),
    });
    board.problems.extend(
        place
            .problems
            .iter()
            .map(|error| problem(format!("fleet: {}", error.message), error.hint.clone())),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_of_a_missing_route_is_shown_once() {
        use registrator::decide::status::Fault;
        let mut status = RegistratorStatus::default();
        status.engine.up = true;
        status.node = "h1".into();
        status.unrouted.push(catalog::agent::Unrouted {
            container: "typo".into(),
            reason: catalog::reason::Reason::of_label("muster.rout", "a bad label"),
            routes: Vec::new(),
        });
        status.faults.push(Fault {
            costs_route: true,
            ..Fault::new("typo", "the same in other words", None)
        });
        status.faults.push(Fault::new("typo", "a conflict", None));
        let mut board = StatusBoard::default();
        add_registrator(&mut board, &status);
        let messages: Vec<&str> = board
            .problems
            .iter()
            .map(|problem| &*problem.text)
            .collect();
        assert_eq!(
            messages,
            ["typo: a conflict", "typo on h1 lacks a route: a bad label"]
        );
    }

    #[test]
    fn a_finished_rollback_is_not_shown_as_a_failed_step() {
        use confd::daemon::status;
        for (state, expected) in [
            (Phase::RolledBack, "rolled-back"),
            (Phase::Retrying, "retrying: restore failed"),
        ] {
            let stale = status::Stale {
                step: "restore",
                over_limit: false,
                instances_current: false,
                is_advisory: false,
                problem: status::Problem {
                    message: "manual rollback".into(),
                    hint: None,
                },
                since_unix_ms: 0,
            };
            let resource = status::Resource {
                state,
                stale: Some(stale),
                ..Default::default()
            };
            let status = confd::Status {
                resources: vec![resource],
                ..Default::default()
            };
            let mut board = StatusBoard::default();
            add_confd(&mut board, &status, "");
            assert_eq!(board.resources[0].state, expected);
            assert_eq!(board.problems.len(), 1);
        }
    }

    #[test]
    fn a_route_is_linked_with_https_if_its_host_has_a_certificate() {
        let record = r#"{"version":1,"id":"i","instance":"i","name":"web","node":"n1","address":"10.0.0.5",
            "addresses":[{"address":"10.0.0.5","family":"ipv4"}],"port":80,"proto":"tcp","port_name":"80","weight":100,
            "priority":10,"state":"up","tags":[],"meta":{},"updated_at":"t","routes":[{"host":"a.localhost","path":"/"},
            {"host":"bare.example.com","path":"/"},{"host":"real.example.com","path":"/"}]}"#;
        let status = RegistratorStatus {
            records: vec![record.as_bytes().into()],
            ..RegistratorStatus::default()
        };
        let https = HttpsRead {
            hosts: [
                ("a.localhost".into(), false),
                ("real.example.com".into(), true),
            ]
            .into(),
            ..HttpsRead::default()
        };
        let all = addresses(&status, 80, Some(&(443, Arc::new(https))));
        assert_eq!(
            Vec::from_iter(
                all.iter()
                    .map(|(url, route_url)| (&**url, route_url.is_preferred))
            ),
            [
                ("http://a.localhost/", false),
                ("http://bare.example.com/", true),
                ("https://a.localhost/", true),
                ("https://real.example.com/", true),
            ]
        );
    }
}
