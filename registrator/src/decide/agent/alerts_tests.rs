//! Runs the table of outages and harmless actions, `alerts.txt`. The engine's events pass through the agent, the lines of the
//! proxy through its counter, and both results through the rules that `muster doctor` uses.

use catalog::route::lock;
use catalog::traffic::{Instance, Query, Summary as Traffic};
use confd::{ListedRoute, ListedServer, Roster};
use proxy::traffic::Counter;
use verdict::{Finding, Keys, Severity};

use super::*;

/// What `*` stands for in the table.
const WATCHED: [&str; 3] = ["site", "compose-worker", "always-worker"];
/// These also run each row with `*`, and must cause no finding.
const IGNORED: [&str; 4] = [
    "compose-run-worker",
    "hook-always-worker",
    "disabled-worker",
    "worker",
];
/// The default of `--route-hold`.
const HOLD_MS: u64 = 300_000;

/// A host with a proxy, and the keys that the agent's shell would write.
struct World {
    host: Host,
    counter: Counter,
    /// The host's time at which the counter has started.
    counted_since_ms: u64,
    roster: Roster,
    /// The value of each route's lock and the last time at which the route had an instance, by the lock's name.
    locks: BTreeMap<String, (String, u64)>,
    /// Further keys, with their values.
    stored: Vec<(String, Vec<u8>)>,
}

impl World {
    fn new(is_podman: bool) -> Self {
        let host = Host::new(is_podman);
        Self {
            counted_since_ms: host.now.mono_ms,
            host,
            counter: Counter::default(),
            roster: Roster::new(),
            locks: BTreeMap::new(),
            stored: Vec::new(),
        }
    }

    fn counter_ms(&self) -> u64 {
        self.host.now.mono_ms - self.counted_since_ms
    }

    fn keys(&self) -> Keys {
        let mut keys = self.host.keys();
        for (name, (value, _)) in &self.locks {
            keys.add(&(keys.lock_prefix() + name), value.as_bytes(), 1);
        }
        for (key, value) in &self.stored {
            keys.add(key, value, 1);
        }
        keys
    }

    /// Renews the locks, and gives the proxy the routes.
    fn reload(&mut self) {
        let now_ms = self.host.now.mono_ms;
        self.locks.retain(|_, (_, at_ms)| now_ms - *at_ms < HOLD_MS);
        let keys = self.keys();
        self.roster.clear();
        for served in verdict::judge(&keys).table.routes {
            if !served.instances.is_empty() {
                let value = format!(r#"{{"service":"{}"}}"#, served.service);
                self.locks.insert(lock::name(served.route), (value, now_ms));
            }
            let servers = served.instances.iter().map(|record| ListedServer {
                instance: Instance::of(record),
                names: vec![Instance::of(record).container],
                serves: record.takes_traffic(),
            });
            let route = ListedRoute {
                service: served.service.to_owned(),
                names: vec![served.route.to_string()],
                servers: servers.collect(),
            };
            self.roster.insert(served.route.to_string(), route);
        }
        self.counter.follow(self.counter_ms(), &self.roster);
    }

    /// Counts a request for the route of the container `name`. Without that instance, the proxy answers by itself.
    fn request(&mut self, name: &str, method: &str, status: &str, seconds: &str) {
        let route = format!("{}.test", name.trim_end_matches("-replica"));
        let is_up = |server: &ListedServer| server.serves && server.names == [name];
        let (status, server) = match self.roster.get(&route) {
            Some(listed) if listed.servers.iter().any(is_up) => (status, name),
            Some(_) => ("503", ""),
            None => ("404", ""),
        };
        let line = format!("<70>1 \"mark {route} {status} {seconds}.000 -{method} {server}\"");
        self.counter.count_line(self.counter_ms(), &line, "mark");
        self.host.wait(10);
    }

    /// Continues on another host, which has only the list of this one.
    fn power_off(&mut self) {
        let list = SavedList {
            node: "h2".into(),
            registry: "/services/".into(),
            containers: self.host.expected(),
            ..SavedList::default()
        };
        *self = Self::new(false);
        let value = serde_json::to_vec(&list).unwrap();
        self.stored.push((expected::key("h2"), value));
    }

    fn play(&mut self, name: &str, word: &str) {
        let (name, word) = word.split_once(':').unwrap_or((name, word));
        match word.split_once('=').unwrap_or((word, "")) {
            (method @ ("GET" | "POST" | "PROPFIND"), status) => {
                return self.request(name, method, status, "0");
            }
            ("asset", status) => return self.request(name, "GET/asset", status, "0"),
            ("old", status) => return self.request(name, "", status, "0"),
            ("gives-up", seconds) => return self.request(name, "GET", "499", seconds),
            ("power-off", _) => self.power_off(),
            ("proxy-off", _) => {
                let key = expected::proxy_key("/services/");
                self.stored.push((key, b"{}".to_vec()));
            }
            (verb, _) => {
                self.host.play(name, word);
                if matches!(verb, "on" | "reboot") {
                    let failing = std::mem::take(&mut self.counter).failing();
                    self.counter.restore(failing);
                    self.counted_since_ms = self.host.now.mono_ms;
                }
            }
        }
        if self.host.agent.is_some() {
            self.reload();
        }
    }

    fn findings(&mut self) -> Vec<Finding> {
        let (mut keys, query) = (self.keys(), Query::of_errors());
        let sample = self.counter.sample(self.counter_ms(), &query);
        keys.traffic = Traffic::new(&query, [("n".to_owned(), Ok(sample))].into());
        verdict::judge(&keys).findings
    }
}

/// Spells out each `(WORDS)*COUNT`, from the innermost on.
fn expand(events: &str) -> String {
    let Some((before, after)) = events.split_once(")*") else {
        return events.to_owned();
    };
    let (before, group) = before.rsplit_once('(').unwrap();
    let digits = after.find(|char: char| !char.is_ascii_digit());
    let (count, after) = after.split_at(digits.unwrap_or(after.len()));
    let repeated = format!("{group} ").repeat(count.parse().unwrap());
    expand(&format!("{before}{repeated}{after}"))
}

/// Returns the findings at the first check that differs from the expected `severity`, or that does not say `words`.
fn run(name: &str, events: &str, severity: &str, words: &str) -> Result<(), String> {
    let severity: Severity = serde_json::from_value(severity.into()).unwrap();
    let mut world = World::new(name.contains("podman"));
    for word in expand(events).split_whitespace().chain(["check"]) {
        if word != "check" {
            world.play(name, word);
            continue;
        }
        let findings = world.findings();
        let worst = findings.iter().map(|finding| finding.severity).max();
        let texts = findings
            .iter()
            .map(|finding| format!("{}; {}", finding.text, finding.hint));
        let text = texts.collect::<Vec<_>>().join("\n    ");
        if worst.unwrap_or(Severity::Ok) != severity || !text.contains(words) {
            return Err(format!("{worst:?} instead of {severity:?}: {text}"));
        }
    }
    Ok(())
}

/// Returns a description of each case that fails.
fn failures(table: &str) -> Vec<String> {
    let mut failures = Vec::new();
    for row in table
        .lines()
        .filter(|row| !row.is_empty() && !row.starts_with('#'))
    {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let (names, ignored) = match cells[0] {
            "*" => (WATCHED.to_vec(), &IGNORED[..]),
            names => (names.split(' ').collect(), &[][..]),
        };
        let severities: Vec<&str> = cells[2].split(' ').collect();
        assert!([1, names.len()].contains(&severities.len()), "{row}");
        let words = cells.get(3).copied().unwrap_or_default();
        let cases = names.iter().zip(severities.iter().cycle());
        let cases = cases.map(|(name, severity)| (name, *severity, words));
        for (name, severity, words) in cases.chain(ignored.iter().map(|name| (name, "ok", ""))) {
            let result = run(name, cells[1], severity, words);
            failures.extend(
                result
                    .err()
                    .map(|found| format!("{row}\n  {name}: {found}")),
            );
        }
    }
    failures
}

#[test]
fn each_outage_and_each_harmless_action_has_its_severity() {
    let failures = failures(include_str!("alerts.txt"));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn jobs_that_have_listened_share_one_note() {
    let mut world = World::new(false);
    for number in 0..5 {
        for word in ["run", "exit=0"] {
            world.play(&format!("published-{number}"), word);
        }
    }
    let findings = world.findings();
    assert_eq!(findings.len(), 1, "{findings:?}");
    assert_eq!(findings[0].subject, "n/published-4");
}

#[test]
fn a_wrong_row_fails() {
    for row in [
        "site | run | warning",
        "site | run exit=1 check start | ok",
        "site | run (GET=500)*3 | warning | other words",
    ] {
        assert_eq!(failures(row).len(), 1, "{row}");
    }
}
