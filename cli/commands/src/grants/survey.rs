//! [pure] The grants with what their hosts report, as text for `muster grant`.
//! A worker writes its own report, so every line is made printable.

use std::collections::{BTreeMap, BTreeSet};

use catalog::fleet::{Host, Role};
use catalog::grant::service::{Exclusion, Service, inner_port};
use catalog::grant::{ALL_MEMBERS, Grant, MOUNT, RIGHTS_PREFIX};
use catalog::record::Record;
use catalog::text::plural;
use catalog::usage::Use;
use serde_json::{Value, json};
use store_proto::mvccpb::KeyValue;
use verdict::{Finding, Graph, Keys};

use crate::overview::table::{Cell, Style, printable, render_table};

/// The folder of the grants under the package and the Compose file.
const FOLDER_DEFAULT: &str = "/var/lib/muster/grants";

#[derive(Default)]
pub struct Survey {
    /// By name, with the revision of the last change.
    pub grants: BTreeMap<String, (i64, Result<Grant, String>)>,
    pub(super) keys: Keys,
    /// The create revision of each grant.
    created: BTreeMap<String, i64>,
}

impl Survey {
    pub(crate) fn new(pairs: &[KeyValue]) -> Self {
        let mut survey = Self::default();
        for pair in pairs {
            let (key, value) = (String::from_utf8_lossy(&pair.key), &pair.value);
            if let Some(name) = key.strip_prefix(RIGHTS_PREFIX) {
                survey.created.insert(name.to_owned(), pair.create_revision);
                survey.grants.insert(
                    name.to_owned(),
                    (pair.mod_revision, Grant::from_json(name, value)),
                );
            }
            survey.keys.add(&key, value, pair.create_revision);
        }
        survey
    }

    pub fn grant(&self, name: &str) -> Option<&Grant> {
        self.grants.get(name)?.1.as_ref().ok()
    }

    /// The hosts that report a grant.
    pub(crate) fn uses<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a String, &'a Use)> {
        self.keys
            .usages
            .iter()
            .filter_map(move |(host, usage)| Some((host, usage.grants.get(name)?)))
    }

    /// The host with this name, in any letter case.
    pub fn host(&self, name: &str) -> Result<&Host, String> {
        let found = self
            .keys
            .places
            .hosts
            .iter()
            .find(|host| host.name.eq_ignore_ascii_case(name));
        found.ok_or_else(|| {
            format!("--hosts: no host of a fleet is called {name:?}; `muster hosts` lists them")
        })
    }

    /// Refuses a name that no instance can satisfy. A service that has not started yet is allowed.
    pub fn check_service(&self, service: &Service) -> Result<(), String> {
        match service
            .judge(&self.keys.records, &self.keys.places, None)
            .into_iter()
            .map(|(_, exclusion)| exclusion)
            .min()
        {
            Some(Some(
                reason @ (Exclusion::Unnamed
                | Exclusion::SeveralPorts(_)
                | Exclusion::OtherPort(_)
                | Exclusion::NotTcp),
            )) => Err(format!("--connect {service}: {reason}")),
            _ => Ok(()),
        }
    }

    /// The hosts that have or should have a grant, and have not reported its state at `revision`.
    pub fn late_hosts(&self, name: &str, revision: i64) -> Vec<String> {
        let grant = self.grant(name);
        if self.keys.places.hosts.is_empty() && self.uses(name).next().is_none() {
            return Vec::from_iter(grant.map(|_| "this host".to_owned()));
        }
        let wanted = self
            .keys
            .places
            .hosts
            .iter()
            .filter(|host| grant.is_some_and(|grant| grant.is_on(&host.name, host.role)));
        let all = BTreeSet::from_iter(
            wanted
                .map(|host| &host.name)
                .chain(self.uses(name).map(|(host, _)| host)),
        );
        all.into_iter()
            .filter(|host| {
                self.keys
                    .usages
                    .get(*host)
                    .is_none_or(|usage| usage.revision < revision)
            })
            .cloned()
            .collect()
    }

    /// The hosts that should serve a grant and do not report it. Their relays may still have its sockets.
    pub fn silent_hosts(&self, name: &str) -> impl Iterator<Item = String> {
        let grant = self.grant(name);
        let serving = self
            .keys
            .places
            .hosts
            .iter()
            .filter(move |host| grant.is_some_and(|grant| grant.is_on(&host.name, host.role)));
        serving
            .filter(|host| !self.keys.usages.contains_key(&host.name))
            .map(|host| host.name.clone())
    }

    /// Whether this record was registered through the grant, and its `next` rights do not allow it.
    pub fn is_revoked(&self, name: &str, next: Option<&Grant>, pair: &KeyValue) -> bool {
        let Some((record, created)) = Record::from_json(&pair.value)
            .ok()
            .zip(self.created.get(name))
        else {
            return false;
        };
        let role = self
            .keys
            .places
            .hosts
            .iter()
            .find(|host| host.name == record.node)
            .map_or(Role::Member, |host| host.role);
        let allows = |grant: &Grant| {
            let has_routes = record
                .routes
                .iter()
                .all(|route| catalog::grant::lists(&grant.routes, &route.host, &route.path));
            has_routes && grant.register.contains(&record.name) && grant.is_on(&record.node, role)
        };
        pair.lease >> 32 == catalog::grant::lease_block(name, *created, &record.node)
            && !next.is_some_and(allows)
    }

    pub fn json(&self, name: &str) -> Value {
        let host = |(host, one): (&String, &Use)| {
            let mut value = json!(one);
            value["folder"] = format!("{}/{name}", self.keys.usages[host].folder).into();
            (host.clone(), value)
        };
        json!({"name": name, "grant": self.grant(name), "hosts": Value::from_iter(self.uses(name).map(host)), "problems": self.own_problems(name)})
    }

    /// Each problem once, with its hosts. `is_wanted` selects the services.
    pub(crate) fn problems(&self, name: &str, is_wanted: impl Fn(&Service) -> bool) -> Vec<String> {
        if let Some((_, Err(reason))) = self.grants.get(name) {
            return vec![format!("its stored value is damaged: {reason}")];
        }
        let mut hosts = BTreeMap::<String, Vec<String>>::new();
        for host in self.late_hosts(name, 0) {
            let text = match self.keys.places.silent.contains(&host) {
                true => "no report, because the host is silent",
                false => "no report; check that `muster up` runs there",
            };
            hosts.entry(text.to_owned()).or_default().push(host);
        }
        for (host, one) in self.uses(name) {
            let services = one
                .services
                .iter()
                .filter(|(service, _)| is_wanted(service));
            let services = services.filter_map(|(service, calls)| {
                let failure = calls
                    .failure
                    .as_ref()
                    .map(|reason| format!("the last connection to {service} was closed: {reason}"));
                calls.problem.clone().or(failure)
            });
            for problem in BTreeSet::from_iter(services.chain(one.problem.clone())) {
                hosts.entry(problem).or_default().push(host.clone());
            }
        }
        hosts
            .into_iter()
            .map(|(problem, hosts)| format!("on {}: {problem}", hosts.join(", ")))
            .collect()
    }

    /// The problems of all grants, each after its grant's name.
    pub(crate) fn all_problems(
        &self,
        is_wanted: impl Fn(&Service) -> bool + Copy,
    ) -> impl Iterator<Item = (&String, String)> {
        self.grants.keys().flat_map(move |name| {
            self.problems(name, is_wanted)
                .into_iter()
                .map(move |one| (name, format!("{name} {one}")))
        })
    }

    /// The problems that `muster doctor` warns of, each after its grant. Leaves out silent hosts and the `named` services.
    pub(crate) fn warnings(mut self, named: &[String]) -> Vec<(String, String)> {
        let places = &mut self.keys.places;
        places
            .hosts
            .retain(|host| !places.silent.contains(&host.name));
        let all = self.all_problems(|service| !named.contains(&service.name));
        all.map(|(grant, text)| (printable(grant), printable(&text)))
            .collect()
    }

    /// The problems of one grant, and the containers that it refuses.
    fn own_problems(&self, name: &str) -> Vec<String> {
        let graph = Graph::new(&self.keys);
        let callers = graph
            .all_callers()
            .filter(|(_, caller)| caller.grant == name);
        let refusals = callers.filter_map(|(host, caller)| graph.refusal(host, caller));
        let mut all = self.problems(name, |_| true);
        all.extend(refusals.map(|one| format!("{}; {}", one.text, one.hint)));
        all
    }

    /// The running containers that their grants refuse.
    pub fn refusals(&self) -> BTreeSet<Finding> {
        Graph::new(&self.keys).refusals()
    }

    pub fn list(&self) -> String {
        let refusals = text(
            self.refusals()
                .iter()
                .flat_map(|one| [one.text.clone(), format!("  hint: {}", one.hint)]),
        );
        if self.grants.is_empty() {
            return "no grants; add one with `muster grant add NAME --read PREFIX --connect SERVICE`\n".to_owned() + &refusals;
        }
        let row = |name: &String| {
            let grant = self.grant(name).cloned().unwrap_or_default();
            let open = self.uses(name).flat_map(|(_, one)| {
                one.services
                    .values()
                    .map(|calls| calls.open)
                    .chain([one.open])
            });
            let rights =
                Vec::from_iter(rights(&grant).map(|(kind, list)| format!("{kind} {list}")))
                    .join("; ");
            [
                name.clone(),
                hosts(&grant),
                open.fold(0, usize::saturating_add).to_string(),
                rights,
            ]
            .map(Cell::from)
            .to_vec()
        };
        let table = render_table(
            &["GRANT", "HOSTS", "CONNECTIONS", "RIGHTS"],
            &Vec::from_iter(self.grants.keys().map(row)),
            Style { colours: false },
        );
        table + &text(self.all_problems(|_| true).map(|(_, text)| text)) + &refusals
    }

    /// The lines for Compose are left out for the rights that it had `before`.
    pub fn show(&self, name: &str, before: Option<&Grant>) -> String {
        let grant = self.grant(name).cloned().unwrap_or_default();
        let mut lines = vec![name.to_owned()];
        lines.extend(
            rights(&grant)
                .chain([("hosts", hosts(&grant))])
                .map(|(kind, list)| step(kind, &list)),
        );
        for (host, one) in self.uses(name) {
            let open = one
                .services
                .iter()
                .map(|(service, calls)| (service.to_string(), calls.open));
            let open = open
                .chain([("the store".to_owned(), one.open)])
                .filter(|(_, count)| *count > 0);
            lines.extend(open.map(|(to, count)| {
                step(
                    "open",
                    &format!("{} from {host} to {to}", plural(count, "connection")),
                )
            }));
        }
        lines.extend(
            self.own_problems(name)
                .iter()
                .map(|problem| step("problem", problem)),
        );
        let folder = format!("{}/{name}", self.folder());
        let has_keys = |grant: &Grant| grant.readable().chain(&grant.register).next().is_some();
        if has_keys(&grant) && !before.is_some_and(has_keys) {
            lines.extend([
                String::new(),
                "For its keys, add this to a service in a Compose file:".to_owned(),
                mount(&folder),
            ]);
        }
        let is_new =
            |service: &&Service| before.is_none_or(|before| !before.connect.contains(service));
        for service in grant.connect.iter().filter(is_new) {
            lines.extend([
                String::new(),
                format!(
                    "For {service}, add this service, under the name that your application calls:"
                ),
            ]);
            lines.extend(self.link_lines(service, &folder));
        }
        text(lines)
    }

    /// An operator pastes it into a Compose file, so only a member's report counts.
    pub(super) fn folder(&self) -> &str {
        let is_worker = |name: &String| {
            self.keys
                .places
                .hosts
                .iter()
                .any(|host| host.name == *name && host.role == Role::Worker)
        };
        self.keys
            .usages
            .iter()
            .find(|(host, _)| !is_worker(host))
            .map_or(FOLDER_DEFAULT, |(_, usage)| &usage.folder)
    }

    pub(super) fn link_lines(&self, service: &Service, folder: &str) -> [String; 5] {
        let known = service
            .judge(&self.keys.records, &self.keys.places, None)
            .iter()
            .min_by_key(|(_, exclusion)| exclusion)
            .map(|(record, _)| inner_port(record));
        let port = service
            .port
            .or(known)
            .map_or("PORT".to_owned(), |port| port.to_string());
        [
            format!("  {}:", service.name),
            "    image: muster".to_owned(),
            format!("    command: link {service} --listen :{port}"),
            mount(folder),
            "    restart: unless-stopped".to_owned(),
        ]
    }
}

/// The kinds of right that a grant has, each with its list.
pub(crate) fn rights(grant: &Grant) -> impl Iterator<Item = (&'static str, String)> {
    let all = [
        ("read", joined(&grant.read)),
        ("write", joined(&grant.write)),
        ("register", joined(&grant.register)),
        ("route", joined(&grant.routes)),
        ("connect", joined(&grant.connect)),
    ];
    all.into_iter().filter(|(_, list)| !list.is_empty())
}

pub(crate) fn hosts(grant: &Grant) -> String {
    match grant.hosts.is_empty() {
        true => ALL_MEMBERS.to_owned(),
        false => joined(&grant.hosts),
    }
}

fn joined(all: &BTreeSet<impl ToString>) -> String {
    Vec::from_iter(all.iter().map(ToString::to_string)).join(", ")
}

fn mount(folder: &str) -> String {
    format!("    volumes: [{}]", json!(format!("{folder}:{MOUNT}:ro")))
}

pub(super) fn step(name: &str, text: &str) -> String {
    format!("  {name:9} {text}")
}

pub(super) fn text(lines: impl IntoIterator<Item = String>) -> String {
    lines
        .into_iter()
        .map(|line| printable(&line) + "\n")
        .collect()
}
