//! Pure: renders `muster services`, the registered instances of each service.
//! Keys that match none of the selected layouts are hidden. A granted service without an instance is listed as missing.

use std::collections::BTreeMap;

use catalog::grant::RECORDS;
use catalog::layout::Layout;
use catalog::record::{Container, Record, State};
use catalog::text::plural;
use serde_json::{Value, json};
use verdict::{Finding, Health, Keys, Verdict, judge};

use super::table::{Cell, Style, Tone, age, format_seconds, printable, render_table};
use super::view::{Filtered, Rows, View};

const HEAD: [&str; 9] = [
    "SERVICE",
    "STATE",
    "ADDRESS",
    "NODE",
    "AGE",
    "CHECK",
    "CONTAINER",
    "INSTANCE",
    "IMAGE",
];
/// Lines below the table. `muster doctor --json` has all.
const FINDINGS_MAX: usize = 20;

#[derive(Clone, Debug)]
pub(crate) struct Services {
    pub(crate) layouts: Vec<Layout>,
    /// Service filter; empty means all services.
    pub(crate) names: Vec<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Entry {
    /// With its create revision.
    Instance(Row, i64),
    /// A key with its value and create revision, for the verdict.
    Context(String, Vec<u8>, i64),
}

/// An instance.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Row {
    key: String,
    service: String,
    id: String,
    address: String,
    /// The full record. `None` for third-party layouts, which list only instances that are up.
    record: Option<Box<Record>>,
}

impl Row {
    fn state(&self) -> State {
        self.record
            .as_ref()
            .map_or(State::Up, |record| record.state)
    }

    fn node(&self) -> &str {
        self.record.as_ref().map_or("", |record| &record.node)
    }

    fn instance(&self) -> &str {
        match &self.record {
            Some(record) => &record.instance,
            None => &self.id,
        }
    }

    fn described(&self) -> Option<&Container> {
        self.record.as_ref()?.container.as_ref()
    }

    fn container(&self) -> &str {
        self.described().map_or("", |container| &container.name)
    }

    fn image(&self) -> &str {
        self.described().map_or("", |container| &container.image)
    }

    /// Seconds since the container started or, without a container, since the record changed.
    fn age(&self, now: i64) -> Option<i64> {
        let record = self.record.as_ref()?;
        let started = record.container.as_ref();
        let started = started.and_then(|container| age(&container.started_at, now));
        started.or_else(|| age(&record.updated_at, now))
    }

    fn cells(&self, now: i64, health: Health) -> Vec<Cell> {
        vec![
            self.service.as_str().into(),
            Cell::new(&health.to_string(), tone(health, health <= Health::Silent)),
            self.address.as_str().into(),
            self.node().into(),
            self.age(now)
                .map_or_else(String::new, format_seconds)
                .into(),
            self.check(now).into(),
            self.container().into(),
            self.instance().into(),
            self.image().into(),
        ]
    }

    /// The source of the health state and its age, such as `docker 5m`.
    fn check(&self, now: i64) -> String {
        let health = self
            .record
            .as_ref()
            .and_then(|record| record.health.as_ref());
        health.map_or_else(String::new, |health| match age(&health.since, now) {
            Some(seconds) => format!("{} {}", health.source, format_seconds(seconds)),
            None => health.source.clone(),
        })
    }
}

/// The colour of an instance or a service.
pub(crate) fn tone(health: Health, has_failed: bool) -> Tone {
    match health {
        _ if has_failed => Tone::Bad,
        Health::Up => Tone::Good,
        _ => Tone::Warn,
    }
}

fn keys_of(entries: &Rows<Entry>) -> Keys {
    let mut keys = Keys::default();
    for entry in entries.values() {
        match entry {
            Entry::Instance(row, created) => {
                if let Some(record) = row.record.as_deref() {
                    keys.add_record(record.clone(), *created);
                }
            }
            Entry::Context(key, value, created) => keys.add(key, value, *created),
        }
    }
    keys
}

impl Services {
    fn is_selected(&self, service: &str) -> bool {
        self.names.is_empty() || self.names.iter().any(|name| name == service)
    }

    /// The missing services among the selected ones, and the lines below the table.
    fn diagnose(&self, verdict: &Verdict<'_>, instances: &[&Row]) -> (Vec<Finding>, String) {
        let is_listed = |one: &Finding| instances.iter().any(|row| row.service == one.service);
        let missing = verdict
            .graph
            .missing()
            .into_iter()
            .filter(|one| self.is_selected(&one.service) && !is_listed(one));
        let missing = Vec::from_iter(missing);
        // A call that fails for a missing service has the same text.
        let others = verdict
            .findings
            .iter()
            .filter(|finding| finding.concerns_services())
            .filter(|one| self.is_selected(&one.service) && !missing.contains(one));
        let mut all = missing.iter().chain(others);
        let lines = all.by_ref().take(FINDINGS_MAX).map(|one| {
            let word = if one.is_warning() { "problem" } else { "note" };
            format!(
                "{word}: {}\n  hint: {}\n",
                printable(&one.text),
                printable(&one.hint)
            )
        });
        let mut lines: String = lines.collect();
        if let more @ 1.. = all.count() {
            lines += &format!("and {more} more; `muster doctor --json` lists all\n");
        }
        (missing, lines)
    }
}

impl Filtered for Services {
    fn filter(&mut self) -> &mut Vec<String> {
        &mut self.names
    }
}

impl View for Services {
    type Row = Entry;

    fn context_prefixes(&self) -> Vec<String> {
        let is_default = self.prefixes().iter().any(|root| root == RECORDS);
        let all = Keys::default().prefixes().into_iter();
        all.filter(|_| is_default).collect()
    }

    fn is_context(&self, entry: &Entry) -> bool {
        matches!(entry, Entry::Context(..))
    }

    fn prefixes(&self) -> Vec<String> {
        let mut roots: Vec<String> = self.layouts.iter().map(Layout::root).collect();
        // The native and registrator layouts share a root.
        roots.sort();
        roots.dedup();
        roots
    }

    fn read(&self, key: &str, value: &[u8], created: i64) -> Option<Entry> {
        let context = || Entry::Context(key.to_owned(), value.to_vec(), created);
        if Keys::default()
            .prefixes()
            .iter()
            .any(|prefix| key.starts_with(prefix))
        {
            return Some(context());
        }
        let found = self
            .layouts
            .iter()
            .find_map(|layout| layout.read(key, value).ok())?;
        if !self.is_selected(&found.name) {
            return Some(context());
        }
        Some(Entry::Instance(
            Row {
                key: key.to_owned(),
                service: found.name,
                id: found.id,
                address: std::net::SocketAddr::new(found.address, found.port).to_string(),
                record: found.record,
            },
            created,
        ))
    }

    fn page(&self, entries: &Rows<Entry>, now: i64, style: Style) -> String {
        let mut sorted = Vec::from_iter(entries.values().filter_map(|entry| match entry {
            Entry::Instance(row, _) => Some(row),
            Entry::Context(..) => None,
        }));
        let keys = keys_of(entries);
        let verdict = judge(&keys);
        let (missing, findings) = self.diagnose(&verdict, &sorted);
        let registered = verdict.registered().into_iter();
        let healths: BTreeMap<_, _> = registered
            .filter_map(|instance| {
                Some((
                    (instance.service, &*instance.record?.instance),
                    instance.health,
                ))
            })
            .collect();
        let health = |row: &Row| {
            let found = healths.get(&(&*row.service, row.instance()));
            found.copied().unwrap_or(Health::Up)
        };
        if sorted.is_empty() && missing.is_empty() {
            let names = match self.names.as_slice() {
                [] => "services".to_owned(),
                names => format!("instances of {}", names.join(", ")),
            };
            return format!(
                "no {names} below {}\n{findings}",
                self.prefixes().join(", ")
            );
        }
        sorted.sort_by(|a, b| (&a.service, a.instance()).cmp(&(&b.service, b.instance())));
        let absent = missing.iter().map(|one| {
            let named = [one.service.as_str().into(), Cell::new("missing", Tone::Bad)];
            named
                .into_iter()
                .chain(HEAD[2..].iter().map(|_| "".into()))
                .collect()
        });
        let cells =
            Vec::from_iter(absent.chain(sorted.iter().map(|row| row.cells(now, health(row)))));
        let mut services: Vec<&str> = sorted.iter().map(|row| row.service.as_str()).collect();
        services.dedup();
        let mut counts = format!(
            "{}, {}:",
            plural(services.len(), "service"),
            plural(sorted.len(), "instance")
        );
        for state in [
            Health::Up,
            Health::Starting,
            Health::Draining,
            Health::Maintenance,
            Health::Down,
        ] {
            let count = sorted.iter().filter(|row| health(row) == state).count();
            if count > 0 {
                counts.push_str(&format!(" {count} {state},"));
            }
        }
        let silent = sorted
            .iter()
            .filter(|row| health(row) == Health::Silent)
            .count();
        if silent > 0 {
            counts.push_str(&format!(" {silent} on silent hosts,"));
        }
        if !missing.is_empty() {
            counts = format!(
                "{}; {} missing",
                counts.trim_end_matches([',', ':']),
                missing.len()
            );
        }
        format!(
            "{}{}\n{findings}",
            render_table(&HEAD, &cells, style),
            counts.trim_end_matches(',')
        )
    }

    fn line(&self, entry: &Entry, _: i64) -> String {
        let Entry::Instance(row, _) = entry else {
            return String::new();
        };
        let cell = Cell::from(format!(
            "{} {} {} {}",
            row.service,
            row.state(),
            row.address,
            row.instance()
        ));
        cell.text
    }

    fn json(&self, entry: &Entry, now: i64) -> Value {
        let Entry::Instance(row, _) = entry else {
            return Value::Null;
        };
        let mut value = json!({
            "service": row.service,
            "instance": row.instance(),
            "address": row.address,
            "state": row.state(),
            "age_seconds": row.age(now),
            "key": row.key,
        });
        if let (Some(value), Some(record)) = (value.as_object_mut(), &row.record) {
            value.insert("record".to_owned(), super::redacted("", json!(record)));
        }
        value
    }
}

#[cfg(test)]
mod tests {
    use catalog::layout::Kind;

    use super::*;
    use crate::overview::view::{Listed, replace};

    /// 2026-11-20T04:50:00Z.
    const NOW: i64 = 1_795_150_200_000_000_000;

    fn record(name: &str, instance: &str, state: &str, more: &str) -> Vec<u8> {
        format!(
            r#"{{"version":1,"id":"h:{instance}:80","instance":"{instance}","name":"{name}","node":"n1","address":"10.0.0.5","addresses":[{{"address":"10.0.0.5","family":"ipv4"}}],"port":80,"proto":"tcp","port_name":"80","weight":100,"priority":10,"state":"{state}",{more}"tags":[],"meta":{{}},"updated_at":"2026-11-20T04:48:44.123Z"}}"#
        )
        .into_bytes()
    }

    fn listed() -> Listed {
        let checked = r#""health":{"source":"docker","since":"2026-11-20T04:30:00Z"},"#;
        let mut contained = record("web", "b", "up", "");
        let tail = br#""container":{"id":"c1","name":"shop-web-1","image":"i","port":80,"started_at":"2026-11-18T04:50:00Z"},"tags""#;
        let text = String::from_utf8(contained).unwrap();
        contained = text
            .replace(r#""tags""#, std::str::from_utf8(tail).unwrap())
            .into_bytes();
        [
            ("/services/web/b", contained),
            ("/services/web/a", record("web", "a", "down", checked)),
            ("/services/db/x", record("db", "x", "draining", "")),
            ("/services/web/foreign", b"10.0.0.1:80".to_vec()),
            ("/old/web/h:c:81", b"10.0.0.6:81".to_vec()),
        ]
        .into_iter()
        .map(|(key, value)| (key.as_bytes().to_vec(), (value, 1)))
        .collect()
    }

    fn services(names: &[&str]) -> Services {
        Services {
            layouts: vec![
                Layout::new(Kind::Native, "/services"),
                Layout::new(Kind::Registrator, "/old"),
            ],
            names: names.iter().map(|name| (*name).to_owned()).collect(),
        }
    }

    #[test]
    fn a_page_of_services() {
        let mut rows = Rows::new();
        replace(&services(&[]), &mut rows, &listed());
        assert_eq!(
            services(&[]).page(&rows, NOW, Style::default()),
            "\
SERVICE  STATE     ADDRESS      NODE  AGE  CHECK       CONTAINER   INSTANCE  IMAGE
db       draining  10.0.0.5:80  n1    75s                          x
web      down      10.0.0.5:80  n1    75s  docker 20m              a
web      up        10.0.0.5:80  n1    2d               shop-web-1  b         i
web      up        10.0.0.6:81                                     h:c:81
2 services, 4 instances: 2 up, 1 draining, 1 down
"
        );
    }

    #[test]
    fn a_service_filter_gives_its_instances_or_an_empty_page() {
        let view = services(&["db"]);
        let mut rows = Rows::new();
        let mut changes = replace(&view, &mut rows, &listed());
        changes.retain(|one| !view.is_context(one.row()));
        assert_eq!(changes.len(), 1);
        assert_eq!(changes[0].line(&view, NOW), "+ db draining 10.0.0.5:80 x");
        let json = changes[0].json(&view, NOW);
        assert_eq!(
            (
                &json["change"],
                &json["age_seconds"],
                &json["record"]["node"]
            ),
            (&json!("added"), &json!(75), &json!("n1"))
        );
        assert_eq!(
            view.page(&Rows::new(), NOW, Style::default()),
            "no instances of db below /old/, /services/\n"
        );
    }
}
