//! [pure] Which clients wait while a service has no container: the instances that get a request queue, the length of their drain,
//! and the messages about the downtime.

use std::collections::BTreeSet;
use std::time::Duration;

use catalog::grant::service::inner_port;
use catalog::record::{Proto, Record};
use catalog::route::Route;
use catalog::stand_in::LIMIT_MAX;
use syntax::duration::format;

use super::drain::{DRAIN_DEFAULT, Limits};
use crate::deploy::decide::plan::names::project_of;
use crate::deploy::decide::project::Project;

/// How long a request waits in the queue by default. 30 s, because most clients and proxies give up after a minute.
const WAIT_DEFAULT: Duration = Duration::from_secs(30);
/// The drain may take a sixth of the time that a request can wait. A WebSocket never ends, and the stop and the start need the
/// rest of that time.
const DRAIN_SHARE: u32 = 6;

/// The services outside the group of `name` that depend on a member of the group, as an inner proxy does.
pub(crate) fn dependents<'a>(project: &'a Project, name: &str) -> Vec<&'a str> {
    let group = project.group(name);
    let all = project.needed_by(&group).into_iter();
    all.filter(|other| !group.contains(other)).collect()
}

/// Whether the record belongs to a container or a static instance that gets new TCP connections.
pub(crate) fn serves(record: &Record) -> bool {
    record.takes_traffic() && record.proto == Proto::Tcp && !record.is_stand_in()
}

/// Whether a record can get the clients of `project` under its name. A project that waits for the name shares no client with another.
pub(crate) fn is_peer(record: &Record, project: &str, project_waits: bool) -> bool {
    project_of(record) == project || (!project_waits && record.wait().is_none())
}

/// The `leaving` records whose clients no record in `others` takes over. Of several replicas, only the first is returned, because
/// replicas share a request queue.
pub(crate) fn unserved<'a>(leaving: &'a [Record], others: &[Record]) -> Vec<&'a Record> {
    let replaces = |other: &Record, one: &Record| {
        // Compare the routes too, because unrelated projects share a service name if that name comes from the image.
        let has = |route: &Route| {
            other
                .routes
                .iter()
                .any(|own| own.match_key() == route.match_key())
        };
        serves(other)
            && other.name == one.name
            && is_peer(other, project_of(one), one.wait().is_some())
            && one.routes.iter().all(has)
    };
    let mut seen = BTreeSet::new();
    let alone = leaving
        .iter()
        .filter(|one| !others.iter().any(|other| replaces(other, one)));
    alone
        .filter(|one| seen.insert((&one.name, compose_service(one), inner_port(one))))
        .collect()
}

pub(crate) fn compose_service(record: &Record) -> Option<&str> {
    record.container.as_ref()?.service.as_deref()
}

/// The values of the flags that limit waits. A flag that was not given is `None`.
#[derive(Clone, Copy, Default)]
pub(crate) struct WaitFlags {
    pub(crate) gap_wait: Option<Duration>,
    pub(crate) drain_timeout: Option<Duration>,
    pub(crate) link_wait: Option<Duration>,
}

impl WaitFlags {
    /// How long a request may wait in the queue. The default grows with the drain's limits, so that a long drain does not use up
    /// the waiting time.
    pub(crate) fn queue_limit(self) -> Duration {
        let drain = self.drain_timeout.max(self.link_wait).unwrap_or_default();
        self.gap_wait
            .unwrap_or(WAIT_DEFAULT.saturating_add(drain))
            .min(LIMIT_MAX)
    }

    /// How long one step of the command may take while requests wait.
    pub(crate) fn step_limit(self) -> Duration {
        self.gap_wait.unwrap_or(WAIT_DEFAULT).min(LIMIT_MAX) / DRAIN_SHARE
    }

    pub(crate) fn drain(self) -> Limits {
        Limits::new(self.drain_timeout.unwrap_or(DRAIN_DEFAULT), self.link_wait)
    }

    /// The limits for a drain during which new requests wait in the queue. An idle connection delays these requests only briefly,
    /// even with `--link-wait`.
    pub(crate) fn brief_drain(self) -> Limits {
        let brief = self.step_limit().min(DRAIN_DEFAULT);
        let limits = Limits::new(self.drain_timeout.unwrap_or(brief), self.link_wait);
        Limits {
            confirmation: brief,
            idle: limits.idle.min(brief),
            ..limits
        }
    }
}

/// The plan's advice for a service such as a database, which routed services may call without declaring that in `depends_on`.
pub(crate) fn undeclared_callers(
    project: &Project,
    name: &str,
    is_served: impl Fn(&str) -> bool,
) -> Option<String> {
    if is_served(name) || dependents(project, name).into_iter().any(&is_served) {
        return None;
    }
    let (group, needs) = (project.group(name), project.needs(name));
    let may_call =
        |other: &&str| is_served(other) && !group.contains(other) && !needs.contains(other);
    let callers: Vec<_> = project
        .services
        .keys()
        .map(String::as_str)
        .filter(may_call)
        .collect();
    (!callers.is_empty()).then(|| {
        format!("requests to {} do not wait, and fail if they need {name}; they wait if the caller's depends_on names {name}", callers.join(", "))
    })
}

/// How clients reach a service of the project.
#[derive(Clone, Copy, Default)]
pub(crate) struct Ways {
    pub(crate) has_route: bool,
    /// A file of the user's own proxy reads it.
    pub(crate) is_proxied: bool,
    pub(crate) is_linked: bool,
}

/// The plan's line about the downtime, or `None` for a service without known clients. `wait` is the waiting limit, or the reason
/// why no request can wait.
pub(crate) fn describe(
    project: &Project,
    name: &str,
    ways: impl Fn(&str) -> Ways,
    wait: Result<Duration, &str>,
) -> Option<String> {
    let group = project.group(name);
    let affected = [group.clone(), dependents(project, name)].concat();
    let those = |all: &[&str], has: fn(Ways) -> bool| {
        let names: Vec<&str> = all.iter().copied().filter(|one| has(ways(one))).collect();
        (!names.is_empty()).then(|| names.join(", "))
    };
    let waiting = [
        those(&affected, |ways| ways.has_route)
            .map(|names| format!("requests to the routes of {names}")),
        those(&affected, |ways| ways.is_proxied && !ways.has_route)
            .map(|names| format!("new connections from your own proxy to {names}")),
        those(&group, |ways| ways.is_linked)
            .map(|names| format!("new connections from `muster link` to {names}")),
    ];
    let waiting: Vec<String> = waiting.into_iter().flatten().collect();
    let members = group.iter().map(|member| &project.services[*member]);
    let ports = BTreeSet::from_iter(
        members
            .flat_map(|one| one.host_ports())
            .map(|port| port.number),
    );
    let ports = Vec::from_iter(ports.iter().map(u16::to_string)).join(", ");
    let rest = match ports.as_str() {
        "" if waiting.is_empty() => return None,
        "" => "open connections and direct calls see the downtime".to_owned(),
        _ => format!(
            "open connections, direct calls and the clients of host port {ports} see the downtime"
        ),
    };
    Some(match wait {
        _ if waiting.is_empty() => rest,
        Ok(limit) => format!(
            "{} wait for up to {} unless another instance serves; {rest}",
            waiting.join(" and "),
            format(limit)
        ),
        Err(reason) => format!("no request waits, because {reason}"),
    })
}

/// The warning for downtime that has `lasted` longer than the `limit` for waiting requests.
pub(crate) fn overrun(lasted: Duration, limit: Duration) -> Option<String> {
    (lasted > limit).then(|| {
        format!(
            "warning: the downtime lasted {}, but requests wait only for {}, so some may have failed; --gap-wait raises that limit",
            format(Duration::from_secs(lasted.as_secs() + 1)),
            format(limit)
        )
    })
}

#[cfg(test)]
mod tests {
    use catalog::record::State;
    use serde_json::json;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(30);

    fn record(name: &str, route: &str, state: &str) -> Record {
        let value = json!({
            "version": 1, "id": "a", "instance": "a", "name": name, "node": "h", "address": "172.17.0.2", "addresses": [],
            "port": 80, "proto": "tcp", "port_name": "80", "weight": 100, "priority": 10, "state": state, "tags": [], "meta": {},
            "container": {"id": "a", "name": "a", "image": "a", "port": 80, "started_at": ""}, "updated_at": "",
        });
        Record {
            routes: vec![Route::parse(route).unwrap()],
            ..serde_json::from_value(value).unwrap()
        }
    }

    #[test]
    fn replicas_get_one_stand_in_unless_another_instance_serves_their_routes() {
        let own = record("web", "a.test", "up");
        let stand_in = Record {
            state: State::Up,
            ..own.to_stand_in(1, LIMIT)
        };
        for (other, count) in [
            (own.clone(), 0),
            (record("web", "a.test", "draining"), 1),
            (record("web", "b.test", "up"), 1),
            (record("api", "a.test", "up"), 1),
            (stand_in, 1),
        ] {
            let (leaving, others) = ([own.clone(), own.clone()], [other]);
            assert_eq!(unserved(&leaving, &others).len(), count, "{others:?}");
        }
    }

    #[test]
    fn a_project_that_waits_for_the_name_neither_replaces_the_owner_nor_is_replaced() {
        let of = |project: &str| {
            let mut record = record("db", "a.test", "up");
            record.routes.clear();
            record.container.as_mut().unwrap().project = Some(project.to_owned());
            let waits = (project == "staging").then(|| json!({"reason": "taken"}));
            record.origin = serde_json::from_value(json!({"waits": waits})).unwrap();
            record
        };
        for (leaving, other, count) in [
            ("prod", "staging", 1),
            ("staging", "prod", 1),
            ("staging", "staging", 0),
            ("blue", "green", 0),
        ] {
            let found = unserved(&[of(leaving)], &[of(other)]).len();
            assert_eq!(found, count, "{leaving} {other}");
        }
    }

    #[test]
    fn a_given_drain_timeout_also_applies_while_requests_wait() {
        for (drain_timeout, gap_wait, expected) in [
            (None, None, [5, 30]),
            (Some(120), None, [120, 150]),
            (Some(120), Some(60), [120, 60]),
            (None, Some(60), [10, 60]),
        ] {
            let flags = WaitFlags {
                drain_timeout: drain_timeout.map(Duration::from_secs),
                gap_wait: gap_wait.map(Duration::from_secs),
                link_wait: None,
            };
            assert_eq!(
                [flags.brief_drain().requests, flags.queue_limit()].map(|span| span.as_secs()),
                expected
            );
        }
    }

    #[test]
    fn the_plan_names_depends_on_if_no_routed_service_declares_the_database() {
        for (web, is_advised) in [
            (json!({}), true),
            (json!({"depends_on": {"db": {}}}), false),
        ] {
            let project =
                serde_json::from_value(json!({"name": "blog", "services": {"web": web, "db": {}}}))
                    .unwrap();
            let advice = undeclared_callers(&project, "db", |name| name == "web");
            assert_eq!(
                advice.is_some_and(
                    |text| text.contains("requests to web") && text.contains("depends_on")
                ),
                is_advised
            );
        }
    }

    #[test]
    fn the_plan_says_which_clients_wait_and_which_have_the_gap() {
        let project = json!({"name": "shop", "services": {
            "front": {"depends_on": {"app": {}}}, "app": {"depends_on": {"db": {}}}, "worker": {},
            "db": {}, "cache": {"labels": {"muster.name": "cache"}}, "mail": {"ports": [{"published": "25"}]},
        }});
        let project = serde_json::from_value(project).unwrap();
        let ways = |name: &str| Ways {
            has_route: name == "front",
            is_proxied: name == "cache",
            is_linked: name == "db",
        };
        let line = |name, wait| describe(&project, name, ways, wait);
        for (name, wait, start) in [
            (
                "front",
                Ok(LIMIT),
                "requests to the routes of front wait for up to 30s",
            ),
            (
                "db",
                Ok(LIMIT),
                "requests to the routes of front and new connections from `muster link` to db wait",
            ),
            (
                "cache",
                Ok(LIMIT),
                "new connections from your own proxy to cache wait for up to 30s",
            ),
            (
                "mail",
                Ok(LIMIT),
                "open connections, direct calls and the clients of host port 25 see",
            ),
            (
                "app",
                Err("it is off"),
                "no request waits, because it is off",
            ),
        ] {
            let found = line(name, wait).unwrap();
            assert!(found.starts_with(start), "{found}");
        }
        assert_eq!(line("worker", Ok(LIMIT)), None);
    }
}
