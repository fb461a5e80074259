//! What the files of `simulate --proxies` are rendered from: records, settings, and the editions of a template.
//!
//! A service or route gets its protection, a key below `/settings/auth/`, before its first record.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use catalog::record::{Record, State};
use confd::decide::defaults::Defaults;
use confd::decide::resource;
use confd::render::engine::{CompileOptions, Engine, GoTemplates, Sources, Tera};
use confd::render::hash::ContentHash;
use confd::settings::confdir::CompiledResource;
use serde_json::json;
use store_client::mirror::{Change, KeyState, Snapshot};

use crate::invariants::followed::Content;
use crate::rng::Rng;

/// The resource that lists the instances.
pub(super) const UPSTREAMS: &str = "upstreams";
/// A resource that has a setting and the protections, and shares the reload.
pub(super) const TIMEOUTS: &str = "timeouts";
/// The lines that render, and that the proxy rejects.
pub(super) const REJECTED: [&str; 2] = ["limit 0\n", "keepaliv 32\n"];
/// The first line of each edition of the template. The proxy rejects the last one.
const EDITIONS: [&str; 3] = ["keepalive 16\n", "keepalive 32\n", REJECTED[1]];
const SETTINGS: [&str; 2] = ["/settings/limit", "/timeouts/limit"];
/// One value does not render, and the proxy rejects the other.
const INVALID_VALUES: [&str; 2] = ["many", "0"];

/// The setting, the protections, and the rest of [`UPSTREAMS`]. The Tera template reads services, and the Go template plain keys.
const TERA: [&str; 3] = [
    "limit {{ getv(key=\"KEY\") | must_int }}\n",
    "{% for name in ls(path=\"/settings/auth\") %}auth {{ name }}\n{% endfor %}",
    "{% for instance in services(state=\"up\") %}server {{ instance.name }} {{ instance.address }}\
     {% for route in instance.routes %} {{ route.host }}{% endfor %} ;\n{% endfor %}",
];
const GO: [&str; 3] = [
    "limit {{atoi (getv \"KEY\")}}\n",
    "{{range ls \"/settings/auth\"}}auth {{.}}\n{{end}}",
    "{{range getvs \"/services/*/*\"}}{{$record := json .}}{{if eq $record.state \"up\"}}\
     server {{$record.name}} {{$record.address}}{{range $record.routes}} {{.host}}{{end}} ;\n{{end}}{{end}}",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reload {
    /// Checks the files, also while the proxy is stopped.
    Nginx,
    Haproxy,
    /// Fails in the same way for a stopped proxy as for an invalid file.
    Command,
}

/// The user's choices, which are fixed for a run.
#[derive(Debug)]
pub(super) struct Setup {
    pub(super) reload: Reload,
    pub(super) absent: &'static str,
    /// The resources' lines for their check and verification.
    commands: &'static str,
    is_go: bool,
}

impl Setup {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let commands = ["", "check_cmd: check {{src}}\n", "verify_cmd: verify\n"];
        Self {
            reload: [Reload::Nginx, Reload::Haproxy, Reload::Command][rng.place(3)],
            absent: ["fault", "fine"][rng.place(2)],
            commands: commands[rng.place(commands.len())],
            is_go: rng.once_in(2),
        }
    }

    fn compile(&self, name: &str, keys: &str, source: String) -> CompiledResource {
        let Self {
            absent, commands, ..
        } = self;
        let reload = match self.reload {
            Reload::Nginx => format!("reload: {{driver: nginx, absent: {absent}}}"),
            Reload::Haproxy => {
                format!("reload: {{driver: haproxy_master, socket: /master, absent: {absent}}}")
            }
            Reload::Command => "reload_cmd: reload".to_owned(),
        };
        let text = format!("src: {name}\ndest: /etc/{name}\nkeys: {keys}\n{commands}{reload}\n");
        let parsed = resource::parse(&format!("{name}.yaml"), &text, &Defaults::default());
        let engine: &dyn Engine = if self.is_go { &GoTemplates } else { &Tera };
        let version = ContentHash::of(source.as_bytes());
        let sources = Sources::from([(name.to_owned(), source.into_bytes())]);
        let template = engine.compile(name, &sources, &CompileOptions { trim_blocks: false });
        CompiledResource {
            resource: Arc::new(parsed.unwrap_or_else(|error| unreachable!("{name}: {error}"))),
            template: template
                .unwrap_or_else(|error| unreachable!("{name}: {error}"))
                .into(),
            version,
            files: Vec::new(),
        }
    }
}

pub(super) struct Inputs {
    keys: BTreeMap<Bytes, KeyState>,
    revision: i64,
    /// What a file should list at the last revision.
    pub(super) content: Content,
    /// The changes since [`Self::commit`].
    changes: Vec<Change>,
    /// The hosts of each service's next instance.
    routes: BTreeMap<String, Vec<String>>,
    /// Makes names and addresses unique.
    serial: u64,
    pub(super) editions: Vec<CompiledResource>,
    edition: usize,
    pub(super) timeouts: CompiledResource,
}

impl Inputs {
    pub(super) fn new(setup: &Setup) -> Self {
        let [setting, protections, rest] = if setup.is_go { GO } else { TERA };
        let edition = |line: &str| {
            let source = [
                line,
                &setting.replace("KEY", SETTINGS[0]),
                protections,
                rest,
            ]
            .concat();
            setup.compile(UPSTREAMS, "[/settings, /services]", source)
        };
        let mut inputs = Self {
            keys: BTreeMap::new(),
            revision: 1,
            content: Content::default(),
            changes: Vec::new(),
            routes: BTreeMap::new(),
            serial: 0,
            editions: EDITIONS.map(edition).into(),
            edition: 0,
            timeouts: setup.compile(
                TIMEOUTS,
                "[/timeouts, /settings/auth]",
                setting.replace("KEY", SETTINGS[1]) + protections,
            ),
        };
        for key in SETTINGS {
            inputs.write(key, Some("60"));
        }
        inputs.add_service();
        inputs
    }

    /// The newest version of each resource.
    pub(super) fn resources(&self) -> [(&'static str, &CompiledResource); 2] {
        [
            (UPSTREAMS, &self.editions[self.edition]),
            (TIMEOUTS, &self.timeouts),
        ]
    }

    pub(super) fn is_valid(&self) -> bool {
        self.are_upstreams_valid() && self.are_timeouts_valid()
    }

    pub(super) fn are_timeouts_valid(&self) -> bool {
        !self.is_invalid(SETTINGS[1])
    }

    pub(super) fn are_upstreams_valid(&self) -> bool {
        self.edition < EDITIONS.len() - 1 && !self.is_invalid(SETTINGS[0])
    }

    fn is_invalid(&self, key: &str) -> bool {
        let value = &self.keys[key.as_bytes()].value;
        INVALID_VALUES.iter().any(|invalid| value == invalid)
    }

    pub(super) fn records(&self) -> impl Iterator<Item = (&Bytes, &KeyState)> {
        let keys = self.keys.iter();
        keys.filter(|(key, _)| key.starts_with(b"/services/"))
    }

    /// Ends the revision, and returns its keys and changes.
    pub(super) fn commit(&mut self) -> (Snapshot, Vec<Change>) {
        let entries = self.keys.clone().into_iter().collect();
        self.revision += 1;
        self.content = Content::of(self.keys.iter());
        let snapshot = Snapshot::from_entries(self.revision - 1, entries);
        (snapshot, std::mem::take(&mut self.changes))
    }

    pub(super) fn edit_template(&mut self, rng: &mut Rng) {
        self.edition = rng.place(EDITIONS.len());
    }

    pub(super) fn change_setting(&mut self, rng: &mut Rng) {
        let key = SETTINGS[usize::from(rng.once_in(4))];
        if !self.is_invalid(key) && rng.once_in(2) {
            self.write(key, Some(INVALID_VALUES[rng.place(2)]));
        } else {
            self.write(key, Some(&rng.between(1, 99).to_string()));
        }
    }

    pub(super) fn change_instances(&mut self, rng: &mut Rng) {
        let services: Vec<String> = self.routes.keys().cloned().collect();
        let service = &services[rng.place(services.len())];
        let prefix = format!("/services/{service}/");
        let mut keys = self.keys.iter();
        let first = keys.find(|(key, _)| key.starts_with(prefix.as_bytes()));
        let record = first.and_then(|(_, entry)| Record::from_json(&entry.value).ok());
        match (rng.below(12), record) {
            (0, _) => self.add_service(),
            (1, _) => {
                self.add_route(service);
                self.add_instance(service);
            }
            (2 | 3, _) | (_, None) => self.add_instance(service),
            (4 | 5, Some(mut record)) => {
                record.state = State::Draining;
                self.write(&(prefix + &record.instance), Some(&record.to_json()));
            }
            (choice, Some(record)) => {
                self.write(&(prefix + &record.instance), None);
                if choice > 8 {
                    self.add_instance(service);
                }
            }
        }
    }

    fn add_service(&mut self) {
        let service = self.protected_name("service");
        self.add_route(&service);
        self.add_instance(&service);
    }

    fn add_route(&mut self, service: &str) {
        let host = self.protected_name("host");
        let hosts = self.routes.entry(service.to_owned()).or_default();
        hosts.push(host);
    }

    fn protected_name(&mut self, kind: &str) -> String {
        self.serial += 1;
        let name = format!("{kind}{}", self.serial);
        self.write(&format!("/settings/auth/{name}"), Some("on"));
        name
    }

    fn add_instance(&mut self, service: &str) {
        self.serial += 1;
        let instance = format!("instance{}", self.serial);
        let address = format!("10.0.{}.{}", self.serial / 256, self.serial % 256);
        let route = |host: &String| json!({"host": host, "path": "/"});
        let routes: Vec<_> = self.routes[service].iter().map(route).collect();
        let record = json!({"version": 1, "id": instance, "instance": instance, "name": service, "node": "here",
            "address": address, "addresses": [{"address": address, "family": "ipv4"}], "port": 80, "proto": "tcp",
            "port_name": "80", "weight": 100, "priority": 10, "state": "up", "tags": [], "meta": {}, "routes": routes,
            "updated_at": ""});
        let key = format!("/services/{service}/{instance}");
        self.write(&key, Some(&record.to_string()));
    }

    fn write(&mut self, key: &str, value: Option<&str>) {
        let key = Bytes::copy_from_slice(key.as_bytes());
        let before = self.keys.remove(&key);
        let after = value.map(|value| KeyState {
            value: Bytes::copy_from_slice(value.as_bytes()),
            create_revision: before
                .as_ref()
                .map_or(self.revision, |before| before.create_revision),
            mod_revision: self.revision,
        });
        self.keys
            .extend(after.clone().map(|after| (key.clone(), after)));
        self.changes.push(Change { key, before, after });
    }
}
