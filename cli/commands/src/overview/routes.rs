//! Pure: renders `muster routes`, the service behind each host name and path, the held routes and the rejected claims.
//! The states and colours are those of the verdict.

use std::collections::BTreeMap;

use catalog::agent::{CONFD_PREFIX, FrontEnd, REGISTRATOR_PREFIX, Unrouted, Withheld};
use catalog::record::{Record, State};
use catalog::route::{Route, lock};
use catalog::table::Table;
use catalog::traffic::Summary;
use parking_lot::Mutex;
use serde_json::{Value, json};
use verdict::{Condition, Finding, Keys, Kind, RouteVerdict, Verdict, judge};

use super::table::{Cell, Style, Tone, printable, render_table};
use super::view::{Filtered, Rows, View};

#[derive(Debug)]
pub(crate) struct Routes {
    pub(crate) prefix: String,
    /// Keeps routes whose host, path or service contains one of these; empty means all routes.
    pub(crate) texts: Vec<String>,
    /// Off for JSON, whose entries are routes.
    pub(crate) lists_unrouted: bool,
    /// The failing requests. No watch reports them, so the command replaces them from time to time.
    pub(crate) traffic: Mutex<Summary>,
}

/// A key with its value and create revision. Rows are equal if `--watch` shows the same for them.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    stored: (String, Vec<u8>, i64),
    shown: Shown,
}

impl PartialEq for Row {
    fn eq(&self, other: &Self) -> bool {
        self.shown == other.shown
    }
}

#[derive(Clone, Debug, PartialEq)]
enum Shown {
    /// Only the verdict needs the key.
    Nothing,
    /// A record that claims routes, and the revision at which its key was created.
    Claim(Box<Record>, i64),
    /// A route's lock, with the owner.
    Lock(Box<(Route, String)>),
    /// The front ends of one confd.
    FrontEnds(Vec<FrontEnd>),
    /// The instances with routes that one registrator keeps out of the registry, and its containers with a missing
    /// route.
    Withheld(Vec<Withheld>, Vec<Unrouted>),
}

impl Routes {
    fn keys<'a>(&self, rows: impl IntoIterator<Item = &'a Row>) -> Keys {
        let mut keys = Keys::new(&self.prefixes().concat());
        for (key, value, created) in rows.into_iter().map(|row| &row.stored) {
            keys.add(key, value, *created);
        }
        keys
    }

    /// All that the routes' states follow from.
    fn keys_with_traffic(&self, rows: &Rows<Row>) -> Keys {
        let mut keys = self.keys(rows.values());
        keys.traffic.clone_from(&self.traffic.lock());
        keys
    }

    /// A line for each selected instance whose requests fail.
    pub(crate) fn warnings(&self, rows: &Rows<Row>) -> String {
        let keys = self.keys_with_traffic(rows);
        let findings = judge(&keys).findings.into_iter();
        findings
            .filter(|finding| {
                finding.kind == Kind::Traffic
                    && self.is_selected(&finding.subject, &finding.service)
            })
            .map(|finding| format!("warning: {}\n", printable(&finding.text)))
            .collect()
    }

    /// `keys` has one key.
    fn shown(&self, mut keys: Keys, created: i64) -> Option<Shown> {
        if let Some(agent) = keys.writers().next() {
            let withheld = Vec::from_iter(
                agent
                    .withheld
                    .iter()
                    .filter(|one| !one.routes.is_empty())
                    .cloned(),
            );
            let unrouted = Vec::from_iter(
                agent
                    .unrouted
                    .iter()
                    .filter(|_| self.lists_unrouted)
                    .cloned(),
            );
            return (withheld.len() + unrouted.len() > 0)
                .then_some(Shown::Withheld(withheld, unrouted));
        }
        if let Some(record) = keys.records.pop() {
            (!record.routes.is_empty()).then(|| Shown::Claim(Box::new(record), created))
        } else if keys.proxies.is_empty() {
            keys.locks.pop().map(|lock| Shown::Lock(Box::new(lock)))
        } else {
            // Drain state is not displayed, so it must not count as a change.
            keys.proxies
                .iter_mut()
                .for_each(|one| one.proxy.drained.clear());
            Some(Shown::FrontEnds(keys.proxies))
        }
    }

    /// The lines below the routes; empty if no selected container lacks a route.
    fn unrouted_lines(&self, verdict: &Verdict<'_>) -> String {
        let lines = self.lines(verdict.unrouted().map(|(_, finding)| finding));
        if lines.is_empty() {
            return lines;
        }
        format!("\ncontainers with a missing route:{lines}")
    }

    /// The lines below the routes that say which clients get the selected private names.
    fn internal_lines(&self, table: &Table<'_>, front_ends: &[&FrontEnd]) -> String {
        let mut internal = table
            .routes
            .iter()
            .filter(|served| is_private(served.route, front_ends));
        if !internal.any(|one| self.is_selected(&one.route.to_string(), one.service)) {
            return String::new();
        }
        let closed_hint = format!("; {}", catalog::route::internal::CLOSED_HINT);
        let limited = ("served only to loopback and private networks", "");
        let (open, closed) = (("served to every client", ""), ("closed", &*closed_hint));
        let treatment = |proxy: &catalog::agent::Proxy| {
            if !proxy.private_networks.is_empty() {
                limited
            } else if proxy.closes_private_names {
                closed
            } else {
                open
            }
        };
        let lines = [limited, open, closed]
            .into_iter()
            .filter_map(|kind @ (state, hint)| {
                let all = front_ends
                    .iter()
                    .filter(|one| treatment(&one.proxy) == kind);
                let names = Vec::from_iter(all.map(|one| one.name.as_str())).join(", ");
                (!names.is_empty()).then(|| {
                    format!(
                        "\nprivate names without an IP allowlist are {state} by {}{hint}\n",
                        printable(&names)
                    )
                })
            });
        lines.collect()
    }

    /// The lines below the routes about closed routes and held protected ones.
    fn protection_lines(&self, verdict: &Verdict<'_>) -> String {
        let routes = verdict.routes.values();
        let closed = routes
            .clone()
            .filter(|route| route.route.closed_reason().is_some());
        let closed = closed.filter_map(|route| route.finding.clone());
        let holds = routes.filter_map(|route| verdict.hold(route));
        let fixed = verdict.closed_routes().map(|(_, finding)| finding);
        self.lines(closed.chain(holds).chain(fixed))
    }

    /// The selected findings, each with its hint.
    fn lines(&self, all: impl Iterator<Item = Finding>) -> String {
        all.filter(|finding| self.is_selected(&finding.text, &finding.service))
            .map(|finding| {
                format!(
                    "\n{}\n  hint: {}\n",
                    printable(&finding.text),
                    printable(&finding.hint)
                )
            })
            .collect()
    }

    fn is_selected(&self, route: &str, service: &str) -> bool {
        let mut texts = self.texts.iter();
        self.texts.is_empty() || texts.any(|text| route.contains(text) || service.contains(text))
    }
}

/// Whether the route has a private name for any of the proxies, and no IP allowlist.
fn is_private(route: &Route, proxies: &[&FrontEnd]) -> bool {
    let mut further = proxies.iter().map(|proxy| &proxy.proxy.private_domains);
    route.is_internal(&[]) || further.any(|domains| route.is_internal(domains))
}

pub(crate) const fn tone(condition: Condition) -> Tone {
    match condition {
        Condition::Routed => Tone::Good,
        Condition::Failing => Tone::Bad,
        _ => Tone::Warn,
    }
}

/// The routes in matching order, and then those that only a dead container claims.
fn listed<'a>(verdict: &'a Verdict<'a>) -> impl Iterator<Item = &'a RouteVerdict<'a>> {
    let served = verdict.table.routes.iter();
    let served = served.filter_map(|one| verdict.routes.get(&lock::name(one.route)));
    let dead = verdict
        .routes
        .values()
        .filter(|one| one.served.is_none() && one.rejected.is_empty() && one.withheld.is_empty());
    served.chain(dead.filter(|one| one.is_listed()))
}

/// The withheld claims for which the service has no registered instance.
fn withheld<'a>(
    verdict: &'a Verdict<'a>,
) -> impl Iterator<Item = (&'a RouteVerdict<'a>, &'a str, &'a Withheld)> {
    let all = verdict.routes.values().flat_map(|route| {
        route
            .withheld
            .iter()
            .map(move |&(host, instance)| (route, host, instance))
    });
    all.filter(|(route, _, one)| route.instances().is_empty() || route.service != one.service)
}

/// The front ends that reject the route, each with the reason.
fn left_out_by<'a>(front_ends: &[&'a FrontEnd], route: &Route) -> BTreeMap<&'a str, &'a str> {
    let all = front_ends.iter();
    all.filter_map(|proxy| Some((&*proxy.name, proxy.proxy.omission(route)?)))
        .collect()
}

/// The columns for instances and front ends. The second has the reason, if neither shows it otherwise.
fn cells(one: &RouteVerdict<'_>, keys: &Keys, front_ends: &[&FrontEnd]) -> [Cell; 2] {
    let counts = state_counts(one.instances(), keys, |record| one.is_deaf(record));
    let instances = match one.served {
        None => "none".to_owned(),
        Some(_) if counts.is_empty() => "none (held)".to_owned(),
        Some(_) => counts,
    };
    let (tone, serving) = (tone(one.condition), front_ends_cell(front_ends, one.route));
    let is_failing = one.condition == Condition::Failing && serving.tone != Tone::Bad;
    let serving = match &one.reason {
        Some(reason) if !one.serves && !one.outages.is_empty() => {
            Cell::new(&format!("not served: {reason}"), tone)
        }
        Some(reason) if is_failing => Cell::new(&format!("{}; {reason}", serving.text), tone),
        _ => serving,
    };
    [Cell::new(&instances, tone), serving]
}

fn front_ends_cell(front_ends: &[&FrontEnd], route: &Route) -> Cell {
    if let Some(reason) = route.closed_reason() {
        return Cell::new(&format!("rejects all requests: {reason}"), Tone::Bad);
    }
    let left_out = left_out_by(front_ends, route);
    let serving = front_ends.iter().copied();
    let serving = front_ends_text(serving.filter(|one| !left_out.contains_key(&*one.name)));
    // A template that does not enforce a protection is no error while another proxy serves the route.
    let name = lock::name(route);
    let is_sound =
        |proxy: &&FrontEnd| proxy.failure.is_none() && !proxy.proxy.left_out.contains_key(&name);
    let is_good = !serving.is_empty() && front_ends.iter().all(is_sound);
    let rejecting = left_out
        .iter()
        .map(|(name, reason)| format!("{name} (left out: {reason})"));
    let parts: Vec<String> = (!serving.is_empty())
        .then_some(serving)
        .into_iter()
        .chain(rejecting)
        .collect();
    match parts.is_empty() {
        true => Cell::new("none known", Tone::Warn),
        false => Cell::new(
            &parts.join(", "),
            if is_good { Tone::Good } else { Tone::Bad },
        ),
    }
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
fn state_counts(instances: &[&Record], keys: &Keys, is_deaf: impl Fn(&Record) -> bool) -> String {
    let mut counts = BTreeMap::<_, usize>::new();
    for record in instances {
        let state = match record.state {
            _ if keys.places.silent.contains(&record.node) => (State::Down, "silent".to_owned()),
            State::Up if is_deaf(record) => (State::Down, State::Down.to_string()),
            State::Up if !record.takes_traffic() => (State::Up, "with weight 0".to_owned()),
            state => (state, state.to_string()),
        };
        *counts.entry(state).or_default() += 1;
    }
    let counts = counts
        .iter()
        .map(|((_, state), count)| format!("{count} {state}"));
    counts.collect::<Vec<_>>().join(", ")
}

impl Filtered for Routes {
    fn filter(&mut self) -> &mut Vec<String> {
        &mut self.texts
    }
}

impl View for Routes {
    type Row = Row;

    fn prefixes(&self) -> Vec<String> {
        vec![format!("{}/", self.prefix.trim_end_matches('/'))]
    }

    fn optional_prefixes(&self) -> Vec<String> {
        let locks = self.keys([]).lock_prefix();
        vec![CONFD_PREFIX.into(), REGISTRATOR_PREFIX.into(), locks]
    }

    fn context_prefixes(&self) -> Vec<String> {
        let (mut all, optional) = (self.keys([]).prefixes(), self.optional_prefixes());
        all.retain(|prefix| !optional.contains(prefix));
        all
    }

    fn is_context(&self, row: &Row) -> bool {
        row.shown == Shown::Nothing
    }

    fn read(&self, key: &str, value: &[u8], created: i64) -> Option<Row> {
        let mut keys = self.keys([]);
        keys.add(key, value, created);
        let is_known = !keys.records.is_empty()
            || keys.prefixes().iter().any(|prefix| key.starts_with(prefix));
        is_known.then(|| Row {
            stored: (key.to_owned(), value.to_vec(), created),
            shown: self.shown(keys, created).unwrap_or(Shown::Nothing),
        })
    }

    fn page(&self, rows: &Rows<Row>, _: i64, style: Style) -> String {
        let keys = self.keys_with_traffic(rows);
        let verdict = judge(&keys);
        let (table, all) = (&verdict.table, Vec::from_iter(&keys.proxies));
        // A route that waits for its withheld instances has their rows.
        let served = listed(&verdict)
            .filter(|one| !one.instances().is_empty() || one.states().next().is_none());
        let served = served.map(|one| {
            let name = format!("{}{}", one.route, one.route.notes());
            (name, one.service, cells(one, &keys, &all))
        });
        let refused = table.rejected.iter().map(|refused| {
            let reason = Cell::new(
                &format!("does not count: {}", verdict::rejection(refused)),
                Tone::Warn,
            );
            (
                refused.route.to_string(),
                refused.record.name.as_str(),
                [
                    state_counts(&[refused.record], &keys, |_| false).into(),
                    reason,
                ],
            )
        });
        let withheld = withheld(&verdict).map(|(judged, host, one)| {
            let route = judged.route;
            let tone = match one.state {
                State::Down => Tone::Bad,
                _ => Tone::Warn,
            };
            let reason = format!("not served: {}", Finding::withheld(host, one).text);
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
            false => render_table(&["ROUTE", "SERVICE", "INSTANCES", "PROXIES"], &cells, style),
        };
        [
            routes,
            self.protection_lines(&verdict),
            self.internal_lines(table, &all),
            self.unrouted_lines(&verdict),
        ]
        .concat()
    }

    fn line(&self, row: &Row, _: i64) -> String {
        let record = match &row.shown {
            Shown::Nothing => return Default::default(),
            Shown::Claim(record, _) => record,
            Shown::Withheld(all, unrouted) => {
                let all = all
                    .iter()
                    .map(|one| format!("{} ({})", one.container, one.state));
                let unrouted = unrouted.iter();
                let all = all.chain(unrouted.map(|one| format!("{} (no route)", one.container)));
                return printable(&format!("withheld {}", Vec::from_iter(all).join(", ")));
            }
            Shown::Lock(lock) => return format!("{} owned by {}", lock.0, lock.1),
            Shown::FrontEnds(all) => return format!("proxy {}", front_ends_text(all.iter())),
        };
        let routes = record.routes.iter().map(ToString::to_string);
        let routes = routes.collect::<Vec<_>>().join(", ");
        format!(
            "{routes} {} {} {}",
            record.name, record.state, record.instance
        )
    }

    fn json(&self, row: &Row, _: i64) -> Value {
        let record = match &row.shown {
            Shown::Nothing => return Default::default(),
            Shown::Claim(record, _) => record,
            Shown::Withheld(all, _) => return json!({"withheld": all}),
            Shown::Lock(lock) => return json!({"lock": lock::name(&lock.0), "owner": lock.1}),
            Shown::FrontEnds(all) => return json!({"proxies": front_ends_json(all.iter())}),
        };
        json!({"routes": record.routes, "service": record.name, "instance": record.instance, "state": record.state})
    }

    fn list(&self, rows: &Rows<Row>, _: i64) -> Value {
        let keys = self.keys_with_traffic(rows);
        let verdict = judge(&keys);
        let (table, all) = (&verdict.table, Vec::from_iter(&keys.proxies));
        let served = listed(&verdict).map(|served| {
            let instances = served.instances().iter();
            let instances = instances.map(|one| json!({"instance": one.instance, "state": one.state,
                "address": std::net::SocketAddr::new(one.address, one.port)}));
            let access = &served.route.options.access;
            let mut value = json!({"host": served.route.host, "path": served.route.path, "exact": served.route.exact,
                "service": served.service, "auth": access.is_closed() || access.password().is_some(),
                "closed": served.route.closed_reason(), "priority": served.route.options.priority, "proxies": front_ends_json(all.iter().copied())});
            value["instances"] = instances.collect();
            let options = &served.route.options;
            value["protected"] = json!(access.is_protected());
            value["allow"] = json!(access.allowlist());
            value["forward_auth"] = super::redacted("", json!(access.login()));
            value["redirect"] = json!(options.redirect);
            value["rate_limit"] = json!(options.rate_limit);
            value["held"] = (served.served.is_some() && served.instances().is_empty()).into();
            if served.instances().is_empty() {
                value["why"] = "the owner has no instance".into();
            }
            if served.instances().is_empty() {
                value["held_by"] = json!(keys.held_by.get(&lock::name(served.route)));
            }
            value["ready"] = served.serves.into();
            value["state"] = json!(served.condition);
            value["problem"] = json!(served.reason);
            value["internal"] = is_private(served.route, &all).into();
            value["left_out"] = json!(left_out_by(&all, served.route));
            (served.route.to_string(), served.service, value)
        });
        let refused = table.rejected.iter().map(|refused| {
            let value = json!({"host": refused.route.host, "path": refused.route.path, "exact": refused.route.exact,
                "service": refused.record.name, "ready": false, "why": refused.reason,
                "instances": [{"instance": refused.record.instance, "state": refused.record.state}]});
            (refused.route.to_string(), refused.record.name.as_str(), value)
        });
        let withheld = withheld(&verdict).map(|(judged, _, one)| {
            let route = judged.route;
            let value = json!({"host": route.host, "path": route.path, "exact": route.exact, "service": one.service,
                "ready": false, "why": one.reason, "withheld": true, "container": one.container, "instances": [],
                "state": judged.condition});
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
    use catalog::agent::registrator_key;

    use super::*;
    use crate::overview::view::{Listed, replace};

    const CONFD: &str = r#"{"agent":"confd","version":1,"node":"n1","program":"","since":"","confdir":"","revision":9,"resources":[
        {"name":"a","dest":"","state":"current","revision":9,"proxy":{"registry":"/services/","left_out":{"shop.site/api":"no"}}},
        {"name":"b","dest":"","state":"retrying","revision":2,"proxy":{"registry":"/services/"},"failure":{"step":"check","message":""}},
        {"name":"c","dest":"","state":"current","revision":9,"proxy":{"registry":"/other/"}},
        {"name":"d","dest":"","state":"current","revision":9}]}"#;

    fn view(texts: &[&str]) -> Routes {
        Routes {
            prefix: "/services".to_owned(),
            texts: texts.iter().map(|text| (*text).to_owned()).collect(),
            lists_unrouted: true,
            traffic: Mutex::default(),
        }
    }

    fn rows() -> Rows<Row> {
        let record = |name: &str, instance: &str, state: &str, routes: &str| {
            format!(
                r#"{{"version":1,"id":"i","instance":"{instance}","name":"{name}","node":"n1","address":"10.0.0.5","addresses":[{{"address":"10.0.0.5","family":"ipv4"}}],"port":80,"proto":"tcp","port_name":"80","weight":100,"priority":10,"state":"{state}","tags":[],"meta":{{}},{routes}"updated_at":"t"}}"#
            )
            .into_bytes()
        };
        let shop = r#""routes":[{"host":"shop.site","path":"/"}],"#;
        let api = r#""routes":[{"host":"shop.site","path":"/api"}],"#;
        let listed = [
            ("/services/web/a", record("web", "a", "up", shop), 3),
            ("/services/web/b", record("web", "b", "draining", shop), 4),
            ("/services/thief/c", record("thief", "c", "up", shop), 5),
            ("/services/api/d", record("api", "d", "down", api), 6),
            ("/services/db/e", record("db", "e", "up", ""), 7),
            ("/services/db/f", b"10.0.0.1:80".to_vec(), 8),
            (
                "/muster/routes/services/shop.site/",
                br#"{"service":"web"}"#.to_vec(),
                9,
            ),
            (
                "/muster/routes/services/shop.site/#n1",
                br#"{"owner":"web","options":1}"#.to_vec(),
                9,
            ),
            (
                "/muster/routes/services/wiki.site/",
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
    fn a_held_route_with_a_withheld_instance_has_one_row() {
        let (mut rows, view) = (rows(), view(&["wiki"]));
        let withheld = json!({"service": "wiki", "container": "w", "address": "10.0.0.9:80", "state": "down", "reason": "its check fails",
            "routes": [{"host": "wiki.site", "path": "/"}]});
        let status = json!({"agent": "registrator", "version": 1, "node": "n1", "program": "", "since": "", "revision": 1,
            "containers": 1, "services": 0, "instances": 0, "pending": 0, "withheld": [withheld]});
        let key = "/muster/status/registrator/n1";
        rows.insert(
            key.into(),
            view.read(key, status.to_string().as_bytes(), 9).unwrap(),
        );
        let page = view.page(&rows, 0, Style::default());
        assert!(
            page.lines().count() == 2 && page.contains("1 down"),
            "{page}"
        );
    }

    #[test]
    fn a_page_of_routes() {
        let rows = rows();
        assert_eq!(
            view(&[]).page(&rows, 0, Style::default()),
            "\
ROUTE          SERVICE  INSTANCES         PROXIES
shop.site/api  api      1 down            n1/b (stale: check fails), n1/a (left out: no)
shop.site      web      1 up, 1 draining  n1/a, n1/b (stale: check fails)
wiki.site      wiki     none (held)       n1/a, n1/b (stale: check fails)
shop.site      thief    1 up              does not count: service web had it before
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
        let lines =
            "a missing route:\napart on n1 lacks a route: it has no network\n  hint: fix that";
        assert!(page(&[]).contains(lines), "{}", page(&[]));
        assert!(page(&["apart"]).contains(lines));
        assert!(!page(&["wiki"]).contains("apart"));
        let json = Routes {
            lists_unrouted: false,
            ..view(&[])
        };
        assert!(json.is_context(&json.read(&key, status.as_bytes(), 1).unwrap()));
    }

    #[test]
    fn a_route_whose_only_container_fails_its_check_is_listed_and_does_not_count() {
        let withheld = |service: &str, host: &str| {
            json!({"container": format!("{service}-1"), "service": service, "address": "10.0.0.9:80", "state": "down",
                "reason": "its health check fails", "routes": [{"host": host, "path": "/"}]})
        };
        let status = json!({"agent": "registrator", "version": 1, "node": "n1", "program": "", "since": "", "revision": 1,
            "containers": 2, "services": 0, "instances": 0, "pending": 0,
            "withheld": [withheld("ill", "ill.site"), withheld("web", "shop.site")]});
        let (key, status, mut rows) = (registrator_key("n1"), status.to_string(), rows());
        let row = view(&[]).read(&key, status.as_bytes(), 1).unwrap();
        rows.insert(key.clone().into_bytes(), row);
        assert_eq!(
            view(&["ill"])
                .page(&rows, 0, Style::default())
                .lines()
                .nth(1),
            Some(
                "ill.site  ill      1 down     not served: ill-1 on n1 gets no requests: its health check fails"
            )
        );
        let list = view(&["ill"]).list(&rows, 0);
        assert_eq!(
            (&list[0]["ready"], &list[0]["withheld"]),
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
        assert!(other.is_context(&other.read(&key, status.as_bytes(), 1).unwrap()));
    }

    #[test]
    fn routes_for_programs() {
        let list = view(&["api", "thief"]).list(&rows(), 0);
        assert_eq!(list.as_array().map(Vec::len), Some(2), "{list}");
        assert_eq!(list[0]["instances"][0]["address"], "10.0.0.5:80");
        assert_eq!(
            (&list[1]["ready"], &list[1]["why"]),
            (&json!(false), &json!("service web had it before"))
        );
        assert_eq!(list[0]["left_out"], json!({"n1/a": "no"}));
        assert_eq!(view(&["wiki"]).list(&rows(), 0)[0]["held"], true);
        for (text, ready) in [("wiki", false), ("api", false), ("web", true)] {
            assert_eq!(view(&[text]).list(&rows(), 0)[0]["ready"], ready, "{text}");
        }
        let change = view(&[]).line(&rows()[&b"/services/api/d"[..]], 0);
        assert_eq!(change, "shop.site/api api down d");
    }
}
