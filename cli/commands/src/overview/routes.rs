//! Pure: renders `muster routes`, the service behind each host name and path, the held routes and the rejected claims.
//! The front ends that serve the routes come from the status records of confd, and the claims that a check withholds
//! and the containers with a missing route from those of the registrators.

use std::collections::{BTreeMap, BTreeSet};

use catalog::agent::{Agent, CONFD_PREFIX, FrontEnd, Unrouted, Withheld, registrator_key};
use catalog::fleet::{HOSTS_PREFIX, Host, Role};
use catalog::record::{Record, State};
use catalog::route::{Route, internal, lock};
use catalog::table::{Claim, ServedRoute, Table};
use serde_json::{Value, json};

use super::table::{Cell, Style, Tone, printable, render_table};
use super::view::{Rows, View};

#[derive(Clone, Debug)]
pub(crate) struct Routes {
    pub(crate) prefix: String,
    /// Keeps routes whose host, path or service contains one of these; empty means all routes.
    pub(crate) texts: Vec<String>,
    /// Off for JSON, whose entries are routes.
    pub(crate) lists_unrouted: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Row {
    /// A record that claims routes, and the revision at which its key was created.
    Claim(Box<Record>, i64),
    /// A route's lock, with the owner.
    Lock(Box<(Route, String)>),
    /// The front ends of one confd.
    FrontEnds(Vec<FrontEnd>),
    /// The instances with routes that one registrator keeps out of the registry, and its containers with a missing
    /// route, each with the host's name.
    Withheld(Vec<Withheld>, Vec<(String, Unrouted)>),
    /// The name of a worker, whose built-in proxy is no front end.
    Worker(String),
}

impl Routes {
    fn lock_prefix(&self) -> String {
        lock::registry_prefix(&self.prefixes().concat())
    }

    fn read_withheld(&self, status: &[u8]) -> Option<Row> {
        let Agent::Registrator(mut agent) = Agent::from_json(status)? else {
            return None;
        };
        let prefix = agent
            .settings
            .get("prefix")
            .map_or("services", |own| own.trim_matches('/'));
        agent.withheld.retain(|one| !one.routes.is_empty());
        let unrouted = agent.unrouted.into_iter().filter(|_| self.lists_unrouted);
        let unrouted = Vec::from_iter(unrouted.map(|one| (agent.node.clone(), one)));
        let is_empty = agent.withheld.is_empty() && unrouted.is_empty();
        let is_shown = prefix == self.prefix.trim_matches('/') && !is_empty;
        is_shown.then_some(Row::Withheld(agent.withheld, unrouted))
    }

    /// The table below the routes; empty if no selected container lacks a route.
    fn unrouted_table(&self, rows: &Rows<Row>, style: Style) -> String {
        let all = rows.values().flat_map(|row| match row {
            Row::Withheld(_, all) => all.as_slice(),
            Row::Claim(..) | Row::Lock(_) | Row::FrontEnds(_) | Row::Worker(_) => &[],
        });
        let cells: Vec<Vec<Cell>> = all
            .filter(|(_, one)| self.is_selected(&one.reason, &one.container))
            .map(|(node, one)| {
                let reason = Cell::new(&one.reason, Tone::Bad);
                vec![one.container.as_str().into(), node.as_str().into(), reason]
            })
            .collect();
        if cells.is_empty() {
            return String::new();
        }
        let table = render_table(&["CONTAINER", "HOST", "REASON"], &cells, style);
        format!("\ncontainers with a missing route:\n{table}")
    }

    /// The lines below the routes that say which clients get the selected internal names.
    fn internal_lines(&self, table: &Table<'_>, front_ends: &[&FrontEnd]) -> String {
        let mut internal = table.routes.iter().filter(|one| one.route.is_internal());
        if !internal.any(|one| self.is_selected(&one.route.to_string(), one.service)) {
            return String::new();
        }
        let kinds = [
            (false, "only to loopback and private networks"),
            (true, "to every client"),
        ];
        let lines = kinds.into_iter().filter_map(|(is_open, clients)| {
            let all = front_ends.iter();
            let all = all.filter(|one| one.proxy.private_networks.is_empty() == is_open);
            let names = Vec::from_iter(all.map(|one| one.name.as_str())).join(", ");
            (!names.is_empty()).then(|| {
                format!(
                    "\nroutes under {} without an address list are served {clients} by {}\n",
                    internal::DOMAINS_TEXT,
                    printable(&names)
                )
            })
        });
        lines.collect()
    }

    fn is_selected(&self, route: &str, service: &str) -> bool {
        let mut texts = self.texts.iter();
        self.texts.is_empty() || texts.any(|text| route.contains(text) || service.contains(text))
    }
}

fn locks(rows: &Rows<Row>) -> Vec<(Route, String)> {
    let locks = rows.values().filter_map(|row| match row {
        Row::Lock(lock) => Some((**lock).clone()),
        Row::Claim(..) | Row::FrontEnds(_) | Row::Withheld(..) | Row::Worker(_) => None,
    });
    locks.collect()
}

fn table<'a>(rows: &'a Rows<Row>, locks: &'a [(Route, String)]) -> Table<'a> {
    let mut table = Table::new(rows.values().filter_map(|row| match row {
        Row::Claim(record, since) => Some(Claim {
            since: *since,
            record,
        }),
        Row::Lock(_) | Row::FrontEnds(_) | Row::Withheld(..) | Row::Worker(_) => None,
    }));
    table.hold(locks);
    table
}

/// The withheld claims for which the service has no registered instance.
fn withheld<'a>(rows: &'a Rows<Row>, table: &Table<'_>) -> Vec<(&'a Route, &'a Withheld)> {
    let served = table.routes.iter().filter(|one| !one.instances.is_empty());
    let served = BTreeSet::from_iter(served.map(|one| (lock::name(one.route), one.service)));
    let all = rows.values().flat_map(|row| match row {
        Row::Withheld(all, _) => all.as_slice(),
        Row::Claim(..) | Row::Lock(_) | Row::FrontEnds(_) | Row::Worker(_) => &[],
    });
    all.flat_map(|one| one.routes.iter().map(move |route| (route, one)))
        .filter(|(route, one)| !served.contains(&(lock::name(route), &*one.service)))
        .collect()
}

/// The front ends that reject the route, each with the reason.
fn left_out_by<'a>(front_ends: &[&'a FrontEnd], route: &Route) -> BTreeMap<&'a str, &'a str> {
    let name = lock::name(route);
    let all = front_ends.iter();
    all.filter_map(|one| Some((&*one.name, &**one.proxy.left_out.get(&name)?)))
        .collect()
}

fn instances_cell(served: &ServedRoute<'_>) -> Cell {
    let counts = state_counts(&served.instances);
    let is_up = served.instances.iter().any(|one| one.state == State::Up);
    match served.shared_by_projects() {
        _ if served.instances.is_empty() => Cell::new("none (held)", Tone::Bad),
        Some(text) => Cell::new(&format!("{counts}; {text}"), Tone::Warn),
        None => Cell::new(&counts, if is_up { Tone::Good } else { Tone::Bad }),
    }
}

/// Whether an instance takes the route's requests.
fn is_ready(served: &ServedRoute<'_>) -> bool {
    let mut instances = served.instances.iter();
    !served.route.options.is_closed() && instances.any(|one| one.takes_traffic())
}

fn front_ends_cell(front_ends: &[&FrontEnd], route: &Route) -> Cell {
    if let Some(reason) = route.closed_reason() {
        return Cell::new(&format!("rejects all requests: {reason}"), Tone::Bad);
    }
    let left_out = left_out_by(front_ends, route);
    let serving = front_ends.iter().copied();
    let serving = front_ends_text(serving.filter(|one| !left_out.contains_key(&*one.name)));
    let rejecting = left_out
        .iter()
        .map(|(name, reason)| format!("{name} (left out: {reason})"));
    let parts: Vec<String> = (!serving.is_empty())
        .then_some(serving)
        .into_iter()
        .chain(rejecting)
        .collect();
    let is_good = left_out.is_empty() && front_ends.iter().all(|one| one.failure.is_none());
    match parts.is_empty() {
        true => Cell::new("none known", Tone::Warn),
        false => Cell::new(
            &parts.join(", "),
            if is_good { Tone::Good } else { Tone::Bad },
        ),
    }
}

fn front_ends(rows: &Rows<Row>) -> impl Iterator<Item = &FrontEnd> {
    let all = rows.values().flat_map(|row| match row {
        Row::FrontEnds(all) => all.as_slice(),
        Row::Claim(..) | Row::Lock(_) | Row::Withheld(..) | Row::Worker(_) => &[],
    });
    let is_worker = |node: &str| rows.contains_key(format!("{HOSTS_PREFIX}{node}").as_bytes());
    all.filter(move |one| !one.name.strip_suffix("/proxy").is_some_and(is_worker))
}

/// `n1/proxy, n2/proxy (stale: check fails)`.
fn front_ends_text<'a>(front_ends: impl Iterator<Item = &'a FrontEnd>) -> String {
    let names = front_ends.map(|one| match &one.failure {
        Some(failure) => format!("{} (stale: {} fails)", one.name, failure.step),
        None => one.name.clone(),
    });
    names.collect::<Vec<_>>().join(", ")
}

fn front_ends_json<'a>(front_ends: impl Iterator<Item = &'a FrontEnd>) -> Value {
    front_ends
        .map(|one| {
            json!({"name": one.name, "http": one.proxy.http, "https": one.proxy.https,
        "private_networks": one.proxy.private_networks, "failure": one.failure})
        })
        .collect()
}

/// `2 up, 1 draining`.
fn state_counts(instances: &[&Record]) -> String {
    let mut counts: BTreeMap<State, usize> = BTreeMap::new();
    for record in instances {
        *counts.entry(record.state).or_default() += 1;
    }
    let counts = counts
        .iter()
        .map(|(state, count)| format!("{count} {state}"));
    counts.collect::<Vec<_>>().join(", ")
}

impl View for Routes {
    type Row = Row;

    fn prefixes(&self) -> Vec<String> {
        vec![format!("{}/", self.prefix.trim_end_matches('/'))]
    }

    fn optional_prefixes(&self) -> Vec<String> {
        vec![
            CONFD_PREFIX.to_owned(),
            registrator_key(""),
            self.lock_prefix(),
            HOSTS_PREFIX.to_owned(),
        ]
    }

    fn read(&self, key: &str, value: &[u8], created: i64) -> Option<Row> {
        if key.starts_with(HOSTS_PREFIX) {
            let host = Host::from_json(value)?;
            return (host.role == Role::Worker).then_some(Row::Worker(host.name));
        }
        if key.starts_with(CONFD_PREFIX) {
            let mut all = FrontEnd::from_status(value, &self.prefixes().concat());
            // Drain state is not displayed, so it must not count as a change.
            all.iter_mut().for_each(|one| one.proxy.drained.clear());
            return (!all.is_empty()).then_some(Row::FrontEnds(all));
        }
        if key.starts_with(&registrator_key("")) {
            return self.read_withheld(value);
        }
        if let Some(name) = key.strip_prefix(&self.lock_prefix()) {
            return lock::held(name, value).map(|lock| Row::Lock(Box::new(lock)));
        }
        let record = Record::from_json(value).ok()?;
        (!record.routes.is_empty()).then(|| Row::Claim(Box::new(record), created))
    }

    fn page(&self, rows: &Rows<Row>, _: i64, style: Style) -> String {
        let (locks, all) = (locks(rows), Vec::from_iter(front_ends(rows)));
        let table = table(rows, &locks);
        let served = table.routes.iter().map(|served| {
            (
                format!("{}{}", served.route, served.route.notes()),
                served.service,
                [instances_cell(served), front_ends_cell(&all, served.route)],
            )
        });
        let refused = table.rejected.iter().map(|refused| {
            let reason = Cell::new(&format!("does not count: {}", refused.reason), Tone::Warn);
            (
                refused.route.to_string(),
                refused.record.name.as_str(),
                [state_counts(&[refused.record]).into(), reason],
            )
        });
        let withheld = withheld(rows, &table).into_iter().map(|(route, one)| {
            let tone = if one.state == State::Down {
                Tone::Bad
            } else {
                Tone::Warn
            };
            let reason = format!("not served: {}: {}", one.container, one.reason);
            let cells = [
                Cell::new(&format!("1 {}", one.state), tone),
                Cell::new(&reason, tone),
            ];
            (route.to_string(), one.service.as_str(), cells)
        });
        let listed = Vec::from_iter(served.chain(refused).chain(withheld));
        let count = listed.len();
        let cells: Vec<Vec<Cell>> = listed
            .into_iter()
            .filter(|(route, service, _)| self.is_selected(route, service))
            .map(|(route, service, [instances, serving])| {
                vec![route.into(), service.into(), instances, serving]
            })
            .collect();
        let routes = match cells.is_empty() {
            true if count > 0 => format!(
                "no route matches {}; `muster routes` lists all {count}\n",
                printable(&self.texts.join(" or "))
            ),
            true => format!(
                "no routes below {}; add one with the container label muster.route=NAME\n",
                self.prefixes().join(", ")
            ),
            false => render_table(
                &["ROUTE", "SERVICE", "INSTANCES", "FRONT ENDS"],
                &cells,
                style,
            ),
        };
        [
            routes,
            self.internal_lines(&table, &all),
            self.unrouted_table(rows, style),
        ]
        .concat()
    }

    fn line(&self, row: &Row, _: i64) -> String {
        let record = match row {
            Row::Claim(record, _) => record,
            Row::Withheld(all, unrouted) => {
                let all = all
                    .iter()
                    .map(|one| format!("{} ({})", one.container, one.state));
                let unrouted = unrouted.iter();
                let all =
                    all.chain(unrouted.map(|(_, one)| format!("{} (no route)", one.container)));
                return printable(&format!("withheld {}", Vec::from_iter(all).join(", ")));
            }
            Row::Lock(lock) => return format!("{} owned by {}", lock.0, lock.1),
            Row::Worker(name) => return format!("worker {name}, which is no front end"),
            Row::FrontEnds(all) => return format!("front end {}", front_ends_text(all.iter())),
        };
        let routes = record.routes.iter().map(ToString::to_string);
        let routes = routes.collect::<Vec<_>>().join(", ");
        format!(
            "{routes} {} {} {}",
            record.name, record.state, record.instance
        )
    }

    fn json(&self, row: &Row, _: i64) -> Value {
        let record = match row {
            Row::Claim(record, _) => record,
            Row::Withheld(all, _) => return json!({"withheld": all}),
            Row::Lock(lock) => return json!({"lock": lock::name(&lock.0), "owner": lock.1}),
            Row::Worker(name) => return json!({"worker": name}),
            Row::FrontEnds(all) => return json!({"front_ends": front_ends_json(all.iter())}),
        };
        json!({"routes": record.routes, "service": record.name, "instance": record.instance, "state": record.state})
    }

    fn list(&self, rows: &Rows<Row>, _: i64) -> Value {
        let (locks, all) = (locks(rows), Vec::from_iter(front_ends(rows)));
        let table = table(rows, &locks);
        let served = table.routes.iter().map(|served| {
            let instances = served.instances.iter();
            let instances = instances.map(|one| json!({"instance": one.instance, "state": one.state,
                "address": std::net::SocketAddr::new(one.address, one.port)}));
            let mut value = json!({"host": served.route.host, "path": served.route.path, "exact": served.route.exact,
                "service": served.service, "counts": !served.instances.is_empty(), "auth": served.route.options.auth.is_some(),
                "closed": served.route.closed_reason(), "priority": served.route.options.priority, "front_ends": front_ends_json(front_ends(rows))});
            value["instances"] = instances.collect();
            let options = &served.route.options;
            value["protected"] = json!(options.is_protected());
            value["allow"] = json!(options.allow);
            value["forward_auth"] = json!(options.forward_auth);
            value["redirect"] = json!(options.redirect);
            value["rate_limit"] = json!(options.rate_limit);
            value["held"] = served.instances.is_empty().into();
            if served.instances.is_empty() {
                value["why"] = "the owner has no instance".into();
            }
            value["ready"] = is_ready(served).into();
            value["internal"] = served.route.is_internal().into();
            value["warning"] = served.shared_by_projects().into();
            value["left_out"] = json!(left_out_by(&all, served.route));
            (served.route.to_string(), served.service, value)
        });
        let refused = table.rejected.iter().map(|refused| {
            let value = json!({"host": refused.route.host, "path": refused.route.path, "exact": refused.route.exact,
                "service": refused.record.name, "counts": false, "why": refused.reason,
                "instances": [{"instance": refused.record.instance, "state": refused.record.state}]});
            (refused.route.to_string(), refused.record.name.as_str(), value)
        });
        let withheld = withheld(rows, &table).into_iter().map(|(route, one)| {
            let value = json!({"host": route.host, "path": route.path, "exact": route.exact, "service": one.service,
                "counts": false, "why": one.reason, "withheld": true, "container": one.container, "instances": []});
            (route.to_string(), one.service.as_str(), value)
        });
        let selected = served
            .chain(refused)
            .chain(withheld)
            .filter(|(route, service, _)| self.is_selected(route, service));
        selected.map(|(.., value)| value).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overview::view::{Listed, replace};

    const CONFD: &str = r#"{"agent":"confd","version":1,"node":"n1","program":"","since":"","confdir":"","revision":9,"resources":[
        {"name":"a","dest":"","state":"current","revision":9,"proxy":{"registry":"/services/","left_out":{"shop.test/api":"no"}}},
        {"name":"b","dest":"","state":"retrying","revision":2,"proxy":{"registry":"/services/"},"failure":{"step":"check","message":""}},
        {"name":"c","dest":"","state":"current","revision":9,"proxy":{"registry":"/other/"}},
        {"name":"d","dest":"","state":"current","revision":9}]}"#;

    fn view(texts: &[&str]) -> Routes {
        Routes {
            prefix: "/services".to_owned(),
            texts: texts.iter().map(|text| (*text).to_owned()).collect(),
            lists_unrouted: true,
        }
    }

    fn rows() -> Rows<Row> {
        let record = |name: &str, instance: &str, state: &str, routes: &str| {
            format!(
                r#"{{"version":1,"id":"i","instance":"{instance}","name":"{name}","node":"n1","address":"10.0.0.5","addresses":[{{"address":"10.0.0.5","family":"ipv4"}}],"port":80,"proto":"tcp","port_name":"80","weight":100,"priority":10,"state":"{state}","tags":[],"meta":{{}},{routes}"updated_at":"t"}}"#
            )
            .into_bytes()
        };
        let shop = r#""routes":[{"host":"shop.test","path":"/"}],"#;
        let api = r#""routes":[{"host":"shop.test","path":"/api"}],"#;
        let listed = [
            ("/services/web/a", record("web", "a", "up", shop), 3),
            ("/services/web/b", record("web", "b", "draining", shop), 4),
            ("/services/thief/c", record("thief", "c", "up", shop), 5),
            ("/services/api/d", record("api", "d", "down", api), 6),
            ("/services/db/e", record("db", "e", "up", ""), 7),
            ("/services/db/f", b"10.0.0.1:80".to_vec(), 8),
            (
                "/muster/routes/services/shop.test/",
                br#"{"service":"web"}"#.to_vec(),
                9,
            ),
            (
                "/muster/routes/services/shop.test/#n1",
                br#"{"owner":"web","options":1}"#.to_vec(),
                9,
            ),
            (
                "/muster/routes/services/wiki.test/",
                br#"{"service":"wiki"}"#.to_vec(),
                9,
            ),
            ("/muster/status/confd/n1/etc", CONFD.as_bytes().to_vec(), 9),
        ];
        let listed: Listed = listed
            .into_iter()
            .map(|(key, value, created)| (key.as_bytes().to_vec(), (value, created)))
            .collect();
        let mut rows = Rows::new();
        replace(&view(&[]), &mut rows, &listed);
        rows
    }

    #[test]
    fn a_page_of_routes() {
        let rows = rows();
        assert_eq!(
            view(&[]).page(&rows, 0, Style::default()),
            "\
ROUTE          SERVICE  INSTANCES         FRONT ENDS
shop.test/api  api      1 down            n1/b (stale: check fails), n1/a (left out: no)
shop.test      web      1 up, 1 draining  n1/a, n1/b (stale: check fails)
wiki.test      wiki     none (held)       n1/a, n1/b (stale: check fails)
shop.test      thief    1 up              does not count: service web had it before
"
        );
        let one = view(&["thief"]).page(&rows, 0, Style::default());
        assert_eq!(one.lines().count(), 2, "{one}");
        let none = view(&["nobody"]).page(&rows, 0, Style::default());
        assert_eq!(
            none,
            "no route matches nobody; `muster routes` lists all 4\n"
        );
        let none = view(&["nobody"]).page(&Rows::new(), 0, Style::default());
        assert!(none.starts_with("no routes below /services/; "), "{none}");
    }

    #[test]
    fn a_container_with_a_missing_route_is_listed_below_the_table_and_not_in_json() {
        let status = json!({"agent": "registrator", "version": 1, "node": "n1", "program": "", "since": "", "revision": 1,
            "containers": 1, "services": 0, "instances": 0, "pending": 0,
            "unrouted": [{"container": "apart", "reason": "it has no network"}]});
        let (key, status, mut rows) = (registrator_key("n1"), status.to_string(), rows());
        let row = view(&[]).read(&key, status.as_bytes(), 1).unwrap();
        rows.insert(key.clone().into_bytes(), row);
        let page = |texts: &[&str]| view(texts).page(&rows, 0, Style::default());
        let end = "CONTAINER  HOST  REASON\napart      n1    it has no network\n";
        assert!(page(&[]).ends_with(end), "{}", page(&[]));
        assert!(page(&["apart"]).ends_with(end));
        assert!(!page(&["wiki"]).contains("apart"));
        let json = Routes {
            lists_unrouted: false,
            ..view(&[])
        };
        assert_eq!(json.read(&key, status.as_bytes(), 1), None);
    }

    #[test]
    fn a_route_whose_only_container_fails_its_check_is_listed_and_does_not_count() {
        let withheld = |service: &str, host: &str| {
            json!({"container": format!("{service}-1"), "service": service, "address": "10.0.0.9:80", "state": "down",
                "reason": "its health check fails", "routes": [{"host": host, "path": "/"}]})
        };
        let status = json!({"agent": "registrator", "version": 1, "node": "n1", "program": "", "since": "", "revision": 1,
            "containers": 2, "services": 0, "instances": 0, "pending": 0,
            "withheld": [withheld("ill", "ill.test"), withheld("web", "shop.test")]});
        let (key, status, mut rows) = (registrator_key("n1"), status.to_string(), rows());
        let row = view(&[]).read(&key, status.as_bytes(), 1).unwrap();
        rows.insert(key.clone().into_bytes(), row);
        assert_eq!(
            view(&["ill"])
                .page(&rows, 0, Style::default())
                .lines()
                .nth(1),
            Some("ill.test  ill      1 down     not served: ill-1: its health check fails")
        );
        let list = view(&["ill"]).list(&rows, 0);
        assert_eq!(
            (&list[0]["counts"], &list[0]["withheld"]),
            (&json!(false), &json!(true))
        );
        // Other instances serve that route.
        assert_eq!(
            view(&["web"]).list(&rows, 0).as_array().map(Vec::len),
            Some(1)
        );
        let other = Routes {
            prefix: "/other".to_owned(),
            ..view(&[])
        };
        assert_eq!(other.read(&key, status.as_bytes(), 1), None);
    }

    #[test]
    fn routes_for_programs() {
        let list = view(&["api", "thief"]).list(&rows(), 0);
        assert_eq!(list.as_array().map(Vec::len), Some(2), "{list}");
        assert_eq!(list[0]["instances"][0]["address"], "10.0.0.5:80");
        assert_eq!(
            (&list[1]["counts"], &list[1]["why"]),
            (&json!(false), &json!("service web had it before"))
        );
        assert_eq!(list[0]["left_out"], json!({"n1/a": "no"}));
        assert_eq!(view(&["wiki"]).list(&rows(), 0)[0]["held"], true);
        for (text, counts, ready) in [
            ("wiki", false, false),
            ("api", true, false),
            ("web", true, true),
        ] {
            let route = &view(&[text]).list(&rows(), 0)[0];
            assert_eq!(
                [&route["counts"], &route["ready"]],
                [&json!(counts), &json!(ready)],
                "{text}"
            );
        }
        let change = view(&[]).line(&rows()[&b"/services/api/d"[..]], 0);
        assert_eq!(change, "shop.test/api api down d");
    }
}
