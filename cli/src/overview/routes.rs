//! Pure: renders `muster routes`, the service behind each host name and path, and the rejected claims.
//! The front ends that serve the routes come from the status records of confd.

use std::collections::BTreeMap;

use catalog::agent::{CONFD_PREFIX, FrontEnd};
use catalog::record::{Record, State};
use catalog::route::{Claim, Table};
use serde_json::{Value, json};

use super::table::{Cell, Style, Tone, render_table};
use super::view::{Rows, View};

#[derive(Clone, Debug)]
pub(crate) struct Routes {
    pub(crate) prefix: String,
    /// Keeps routes whose host, path or service contains one of these; empty means all routes.
    pub(crate) texts: Vec<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Row {
    /// A record that claims routes, and the revision at which its key was created.
    Claim(Box<Record>, i64),
    /// The front ends of one confd.
    FrontEnds(Vec<FrontEnd>),
}

impl Routes {
    fn is_selected(&self, route: &str, service: &str) -> bool {
        let mut texts = self.texts.iter();
        self.texts.is_empty() || texts.any(|text| route.contains(text) || service.contains(text))
    }
}

fn table(rows: &Rows<Row>) -> Table<'_> {
    Table::new(rows.values().filter_map(|row| match row {
        Row::Claim(record, since) => Some(Claim {
            since: *since,
            record,
        }),
        Row::FrontEnds(_) => None,
    }))
}

fn front_ends(rows: &Rows<Row>) -> impl Iterator<Item = &FrontEnd> {
    rows.values().flat_map(|row| match row {
        Row::FrontEnds(all) => all.as_slice(),
        Row::Claim(..) => &[],
    })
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
    front_ends.map(|one| json!({"name": one.name, "http": one.proxy.http, "https": one.proxy.https, "failure": one.failure})).collect()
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
        vec![CONFD_PREFIX.to_owned()]
    }

    fn read(&self, key: &str, value: &[u8], created: i64) -> Option<Row> {
        if key.starts_with(CONFD_PREFIX) {
            let mut all = FrontEnd::from_status(value, &self.prefixes().concat());
            // Drain state is not displayed, so it must not count as a change.
            all.iter_mut().for_each(|one| one.proxy.drained.clear());
            return (!all.is_empty()).then_some(Row::FrontEnds(all));
        }
        let record = Record::from_json(value).ok()?;
        (!record.routes.is_empty()).then(|| Row::Claim(Box::new(record), created))
    }

    fn page(&self, rows: &Rows<Row>, _: i64, style: Style) -> String {
        let table = table(rows);
        let (serving, serving_tone) = match front_ends_text(front_ends(rows)) {
            names if names.is_empty() => ("none known".to_owned(), Tone::Warn),
            names if front_ends(rows).any(|one| one.failure.is_some()) => (names, Tone::Bad),
            names => (names, Tone::Good),
        };
        let served = table.routes.iter().map(|served| {
            let is_up = served.instances.iter().any(|one| one.state == State::Up);
            let instances = Cell::new(
                &state_counts(&served.instances),
                if is_up { Tone::Good } else { Tone::Bad },
            );
            (
                format!("{}{}", served.route, served.route.notes()),
                served.service,
                match served.route.closed_reason() {
                    Some(reason) => [
                        instances,
                        Cell::new(&format!("rejects all requests: {reason}"), Tone::Bad),
                    ],
                    None => [instances, Cell::new(&serving, serving_tone)],
                },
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
        let selected = served
            .chain(refused)
            .filter(|(route, service, _)| self.is_selected(route, service));
        let cells: Vec<Vec<Cell>> = selected
            .map(|(route, service, [instances, serving])| {
                vec![route.into(), service.into(), instances, serving]
            })
            .collect();
        match cells.is_empty() {
            true => format!(
                "no routes below {}; add one with the container label muster.route=NAME\n",
                self.prefixes().join(", ")
            ),
            false => render_table(
                &["ROUTE", "SERVICE", "INSTANCES", "FRONT ENDS"],
                &cells,
                style,
            ),
        }
    }

    fn line(&self, row: &Row, _: i64) -> String {
        let record = match row {
            Row::Claim(record, _) => record,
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
            Row::FrontEnds(all) => return json!({"front_ends": front_ends_json(all.iter())}),
        };
        json!({"routes": record.routes, "service": record.name, "instance": record.instance, "state": record.state})
    }

    fn list(&self, rows: &Rows<Row>, _: i64) -> Value {
        let table = table(rows);
        let served = table.routes.iter().map(|served| {
            let instances = served.instances.iter();
            let instances = instances.map(|one| json!({"instance": one.instance, "state": one.state,
                "address": std::net::SocketAddr::new(one.address, one.port)}));
            let mut value = json!({"host": served.route.host, "path": served.route.path, "exact": served.route.exact,
                "service": served.service, "counts": true, "auth": served.route.options.auth.is_some(),
                "closed": served.route.closed_reason(), "priority": served.route.options.priority, "front_ends": front_ends_json(front_ends(rows))});
            value["instances"] = instances.collect();
            let options = &served.route.options;
            value["protected"] = json!(options.is_protected());
            value["allow"] = json!(options.allow);
            value["forward_auth"] = json!(options.forward_auth);
            value["redirect"] = json!(options.redirect);
            value["rate_limit"] = json!(options.rate_limit);
            (served.route.to_string(), served.service, value)
        });
        let refused = table.rejected.iter().map(|refused| {
            let value = json!({"host": refused.route.host, "path": refused.route.path, "exact": refused.route.exact,
                "service": refused.record.name, "counts": false, "why": refused.reason,
                "instances": [{"instance": refused.record.instance, "state": refused.record.state}]});
            (refused.route.to_string(), refused.record.name.as_str(), value)
        });
        let selected = served
            .chain(refused)
            .filter(|(route, service, _)| self.is_selected(route, service));
        selected.map(|(.., value)| value).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overview::view::{Listed, replace};

    const CONFD: &str = r#"{"agent":"confd","version":1,"node":"n1","program":"","since":"","confdir":"","revision":9,"resources":[
        {"name":"a","dest":"","state":"current","revision":9,"proxy":{"registry":"/services/"}},
        {"name":"b","dest":"","state":"retrying","revision":2,"proxy":{"registry":"/services/"},"failure":{"step":"check","message":""}},
        {"name":"c","dest":"","state":"current","revision":9,"proxy":{"registry":"/other/"}},
        {"name":"d","dest":"","state":"current","revision":9}]}"#;

    fn view(texts: &[&str]) -> Routes {
        Routes {
            prefix: "/services".to_owned(),
            texts: texts.iter().map(|text| (*text).to_owned()).collect(),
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
shop.test/api  api      1 down            n1/a, n1/b (stale: check fails)
shop.test      web      1 up, 1 draining  n1/a, n1/b (stale: check fails)
shop.test      thief    1 up              does not count: service web had it before
"
        );
        let one = view(&["thief"]).page(&rows, 0, Style::default());
        assert_eq!(one.lines().count(), 2, "{one}");
        let none = view(&["nobody"]).page(&rows, 0, Style::default());
        assert!(none.starts_with("no routes below /services/; "), "{none}");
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
        let change = view(&[]).line(&rows()[&b"/services/api/d"[..]], 0);
        assert_eq!(change, "shop.test/api api down d");
    }
}
