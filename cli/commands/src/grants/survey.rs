//! [pure] The grants with what their hosts report, as text for `muster grant` and `muster explain`.
//! A worker writes its own report, so every line is made printable.

use std::collections::{BTreeMap, BTreeSet};

use catalog::fleet::{HOSTS_PREFIX, Host, Role};
use catalog::grant::service::{Exclusion, Service, inner_port};
use catalog::grant::usage::{Usage, Use};
use catalog::grant::{ALL_MEMBERS, Grant, MOUNT, RIGHTS_PREFIX, USAGE_PREFIX};
use catalog::instance::{LABEL_BYTES_MAX, label};
use catalog::record::Record;
use serde_json::{Value, json};
use store_proto::mvccpb::KeyValue;

use crate::overview::table::{Cell, Style, printable, render_table};

/// The folder of the grants under the package and the Compose file.
const FOLDER_DEFAULT: &str = "/var/lib/muster/grants";

#[derive(Default)]
pub struct Survey {
    /// By name, with the revision of the last change.
    pub grants: BTreeMap<String, (i64, Result<Grant, String>)>,
    /// By host.
    usages: BTreeMap<String, Usage>,
    hosts: Vec<Host>,
    records: Vec<Record>,
    /// The create revision of each grant.
    created: BTreeMap<String, i64>,
}

pub(crate) enum Explanation {
    /// A grant names the service: the steps, and whether all pass.
    Granted(String, bool),
    /// No grant does: how to make one, and whether this host has an instance.
    Advice(String, bool),
}

impl Survey {
    pub(super) fn new(pairs: &[KeyValue]) -> Self {
        let mut survey = Self::default();
        for pair in pairs {
            let (key, value) = (String::from_utf8_lossy(&pair.key), &pair.value);
            if let Some(name) = key.strip_prefix(RIGHTS_PREFIX) {
                survey.created.insert(name.to_owned(), pair.create_revision);
                survey.grants.insert(
                    name.to_owned(),
                    (pair.mod_revision, Grant::from_json(name, value)),
                );
            } else if let Some(host) = key.strip_prefix(USAGE_PREFIX) {
                survey
                    .usages
                    .extend(serde_json::from_slice(value).map(|usage| (host.to_owned(), usage)));
            } else if key.starts_with(HOSTS_PREFIX) {
                survey.hosts.extend(Host::from_json(value));
            } else {
                survey.records.extend(Record::from_json(value));
            }
        }
        survey
    }

    pub fn grant(&self, name: &str) -> Option<&Grant> {
        self.grants.get(name)?.1.as_ref().ok()
    }

    /// The hosts that report a grant.
    fn uses<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a String, &'a Use)> {
        self.usages
            .iter()
            .filter_map(move |(host, usage)| Some((host, usage.grants.get(name)?)))
    }

    /// The host with this name, in any letter case.
    pub fn host(&self, name: &str) -> Result<&Host, String> {
        let found = self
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
            .judge(&self.records, &self.hosts, None)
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
        if self.hosts.is_empty() && self.uses(name).next().is_none() {
            return Vec::from_iter(grant.map(|_| "this host".to_owned()));
        }
        let wanted = self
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
                self.usages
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
            .hosts
            .iter()
            .filter(move |host| grant.is_some_and(|grant| grant.is_on(&host.name, host.role)));
        serving
            .filter(|host| !self.usages.contains_key(&host.name))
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
            value["folder"] = format!("{}/{name}", self.usages[host].folder).into();
            (host.clone(), value)
        };
        json!({"name": name, "grant": self.grant(name), "hosts": Value::from_iter(self.uses(name).map(host)), "problems": self.problems(name, None)})
    }

    /// Each problem once, with its hosts. `only` leaves out those of other services.
    fn problems(&self, name: &str, only: Option<&Service>) -> Vec<String> {
        if let Some((_, Err(reason))) = self.grants.get(name) {
            return vec![format!("its stored value is damaged: {reason}")];
        }
        let mut hosts = BTreeMap::<String, Vec<String>>::new();
        for host in self.late_hosts(name, 0) {
            hosts
                .entry("no report; check that `muster up` 0.3 or later runs there".to_owned())
                .or_default()
                .push(host);
        }
        for (host, one) in self.uses(name) {
            let services = one
                .services
                .iter()
                .filter(|(service, _)| only.is_none_or(|only| only == *service));
            let services = services.filter_map(|(service, calls)| {
                let failure = calls
                    .failure
                    .as_ref()
                    .map(|reason| format!("the last connection to {service} was closed: {reason}"));
                calls.problem.clone().or(failure)
            });
            for problem in services.chain(one.problem.clone()) {
                hosts.entry(problem).or_default().push(host.clone());
            }
        }
        hosts
            .into_iter()
            .map(|(problem, hosts)| format!("on {}: {problem}", hosts.join(", ")))
            .collect()
    }

    /// The problems of all grants, each after its grant's name.
    pub(super) fn all_problems(&self) -> impl Iterator<Item = String> {
        self.grants.keys().flat_map(|name| {
            self.problems(name, None)
                .into_iter()
                .map(move |one| format!("{name} {one}"))
        })
    }

    pub fn list(&self) -> String {
        if self.grants.is_empty() {
            return "no grants; add one with `muster grant add NAME --read PREFIX --connect SERVICE`".to_owned();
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
        table + &text(self.all_problems())
    }

    pub fn show(&self, name: &str) -> String {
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
                    &format!("{count} connection(s) from {host} to {to}"),
                )
            }));
        }
        lines.extend(
            self.problems(name, None)
                .iter()
                .map(|problem| step("problem", problem)),
        );
        let folder = format!("{}/{name}", self.folder());
        if grant.readable().chain(&grant.register).next().is_some() {
            lines.extend([
                String::new(),
                "For its keys, add this to a service in a Compose file:".to_owned(),
                mount(&folder),
            ]);
        }
        for service in &grant.connect {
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
    fn folder(&self) -> &str {
        let is_worker = |name: &String| {
            self.hosts
                .iter()
                .any(|host| host.name == *name && host.role == Role::Worker)
        };
        self.usages
            .iter()
            .find(|(host, _)| !is_worker(host))
            .map_or(FOLDER_DEFAULT, |(_, usage)| &usage.folder)
    }

    fn link_lines(&self, service: &Service, folder: &str) -> [String; 5] {
        let known = service
            .judge(&self.records, &self.hosts, None)
            .first()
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

    pub(super) fn explain(&self, asked: &Service, own: &str) -> Option<Explanation> {
        let role = self
            .hosts
            .iter()
            .find(|host| host.name == own)
            .map_or(Role::Member, |host| host.role);
        let mut granted = BTreeMap::<&Service, Vec<(&String, &Grant)>>::new();
        for (name, grant) in self
            .grants
            .keys()
            .filter_map(|name| Some((name, self.grant(name)?)))
        {
            for service in grant
                .connect
                .iter()
                .filter(|one| *one == asked || (one.name == asked.name && asked.port.is_none()))
            {
                granted.entry(service).or_default().push((name, grant));
            }
        }
        let is_here = granted.values().flatten().any(|(name, grant)| {
            grant.is_on(own, role) || self.uses(name).any(|(host, _)| host == own)
        });
        if granted.is_empty() || (role == Role::Worker && !is_here) {
            return self.advice(asked, own, role);
        }
        let (mut lines, mut passes) = (Vec::new(), true);
        for (service, grants) in granted {
            let verdicts = service.judge(&self.records, &self.hosts, None);
            lines.push(service.to_string());
            for (record, exclusion) in &verdicts {
                let verdict = exclusion
                    .as_ref()
                    .map_or("gets connections".to_owned(), |reason| {
                        format!("left out: {reason}")
                    });
                let name = record
                    .container
                    .as_ref()
                    .map_or(&record.instance, |one| &one.name);
                lines.push(step(
                    "instance",
                    &format!(
                        "{name} on {}, port {}: {verdict}",
                        record.node,
                        inner_port(record)
                    ),
                ));
            }
            let mut problems = Vec::from_iter(service.problem(&verdicts));
            let has_instance = problems.is_empty();
            for (name, grant) in grants {
                let open = self
                    .uses(name)
                    .filter_map(|(_, one)| Some(one.services.get(service)?.open))
                    .fold(0, usize::saturating_add);
                lines.push(step("grant", &format!("{name} on {}: {open} open connection(s); `muster grant show {name}` has the lines for Compose", hosts(grant))));
                problems.extend(
                    self.problems(name, Some(service))
                        .iter()
                        .filter(|_| has_instance)
                        .map(|one| format!("{name} {one}")),
                );
            }
            passes &= problems.is_empty();
            lines.extend(problems.iter().map(|problem| step("FAILED", problem)));
        }
        Some(Explanation::Granted(text(lines), passes))
    }

    fn advice(&self, asked: &Service, own: &str, role: Role) -> Option<Explanation> {
        let verdicts = asked.judge(&self.records, &self.hosts, None);
        let (record, exclusion) = verdicts.iter().min_by_key(|(_, exclusion)| exclusion)?;
        let (mut service, mut lines) = (asked.clone(), vec![String::new()]);
        match exclusion {
            Some(Exclusion::SeveralPorts(one)) => service = one.clone(),
            Some(Exclusion::Unnamed) => {
                let project = record
                    .container
                    .as_ref()
                    .and_then(|one| one.project.as_deref())
                    .unwrap_or("my");
                service.name = label(&format!("{project}-{}", asked.name), LABEL_BYTES_MAX);
                lines.push(format!("The name {asked} comes only from an image. First give the container the label muster.name={}.", service.name));
            }
            Some(Exclusion::NotUp(_) | Exclusion::NoWeight | Exclusion::NotTcp) => return None,
            Some(_) => lines.extend(asked.problem(&verdicts)),
            None => {}
        }
        let (name, hosts) = match role {
            Role::Member => (service.name.clone(), String::new()),
            Role::Worker => (format!("{}-{own}", service.name), format!(" --hosts {own}")),
        };
        let name = label(&name, LABEL_BYTES_MAX);
        lines.push(format!(
            "{asked} runs on {}. To call it from a container here, run this on a member:",
            record.node
        ));
        lines.push(format!(
            "  muster grant add {name} --connect {service}{hosts}"
        ));
        lines.push("Then add this service to the caller's Compose file, under the name that the application calls:".to_owned());
        let port = format!(":{}", inner_port(record));
        lines.extend(
            self.link_lines(&service, &format!("{}/{name}", self.folder()))
                .map(|line| line.replace(":PORT", &port)),
        );
        Some(Explanation::Advice(
            text(lines),
            verdicts.iter().any(|(record, _)| record.node == own),
        ))
    }
}

/// The kinds of right that a grant has, each with its list.
fn rights(grant: &Grant) -> impl Iterator<Item = (&'static str, String)> {
    let all = [
        ("read", joined(&grant.read)),
        ("write", joined(&grant.write)),
        ("register", joined(&grant.register)),
        ("route", joined(&grant.routes)),
        ("connect", joined(&grant.connect)),
    ];
    all.into_iter().filter(|(_, list)| !list.is_empty())
}

fn hosts(grant: &Grant) -> String {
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

fn step(name: &str, text: &str) -> String {
    format!("  {name:9} {text}")
}

fn text(lines: impl IntoIterator<Item = String>) -> String {
    lines
        .into_iter()
        .map(|line| printable(&line) + "\n")
        .collect()
}
