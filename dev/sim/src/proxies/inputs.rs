//! What the files of `simulate --proxies` are rendered from: records, settings, and the editions of the templates.
//!
//! Each change also goes into a [`Truth`], so that the checks need none of confd's code.

use std::collections::BTreeMap;

use bytes::Bytes;
use confd::settings::confdir::{CompiledResource, CompiledResources};
use confd_decide::agent::Fault;
use serde_json::json;
use store_client::mirror::{Change, KeyState, Snapshot};

use super::proxy::{MISSPELT, OCCUPIED};
use super::setup::{Setup, limit_key, pair_key};
use crate::invariants::followed::{Resource, Server, Settings, Truth};
use crate::rng::Rng;

const VALID_EDITIONS: [&str; 2] = ["first", "second"];
const INVALID_EDITIONS: [&str; 4] = [MISSPELT, OCCUPIED, "does-not-render", "does-not-parse"];
/// The first does not render.
const INVALID_LIMITS: [&str; 4] = ["many", MISSPELT, OCCUPIED, OCCUPIED];
/// Few services and instances keep a run fast, and each service is often down to its last instance.
const SERVICES_MAX: usize = 3;
const INSTANCES_MAX: usize = 3;

/// What an instance publishes.
#[derive(Debug, Clone, Default)]
struct Labels {
    service: String,
    hosts: Vec<String>,
    tag: Option<String>,
    attribute: Option<String>,
}

#[derive(Default)]
pub(super) struct Inputs {
    pub(super) truth: Truth,
    keys: BTreeMap<Bytes, KeyState>,
    revision: i64,
    /// The changes since [`Self::commit`].
    changes: Vec<Change>,
    /// The labels of each service's next instance.
    services: Vec<Labels>,
    /// By the number that gives an instance its name and address.
    instances: BTreeMap<u64, Labels>,
    serial: u64,
    editions: BTreeMap<(Resource, String), Result<CompiledResource, Fault>>,
}

impl Inputs {
    pub(super) fn new(rng: &mut Rng) -> Self {
        let mut inputs = Self {
            revision: 1,
            ..Self::default()
        };
        for resource in Resource::ALL {
            inputs.set(resource, Some(VALID_EDITIONS[0]), Some("60"));
            inputs.set_pair(resource, 0);
        }
        inputs.add_service(rng);
        inputs
    }

    /// The resources as they are on disk now.
    pub(super) fn load(&mut self, setup: &Setup) -> CompiledResources {
        let load = |resource: Resource| {
            let edition = &self.truth.settings(resource).edition;
            let compiled = self.editions.entry((resource, edition.clone()));
            let compiled = compiled.or_insert_with(|| setup.compile(resource, edition));
            (resource.name().to_owned(), compiled.clone())
        };
        Resource::ALL.map(load).into()
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        Snapshot::from_entries(self.revision - 1, self.keys.clone().into_iter().collect())
    }

    /// Ends the revision, and returns its changes.
    pub(super) fn commit(&mut self) -> Vec<Change> {
        self.revision += 1;
        std::mem::take(&mut self.changes)
    }

    pub(super) fn edit_template(&mut self, rng: &mut Rng) {
        let editions = if rng.once_in(2) {
            &VALID_EDITIONS[..]
        } else {
            &INVALID_EDITIONS
        };
        let edition = editions[rng.place(editions.len())];
        self.set(draw_resource(rng), Some(edition), None);
    }

    pub(super) fn change_setting(&mut self, rng: &mut Rng) {
        let limit = if rng.once_in(2) {
            rng.between(1, 99).to_string()
        } else {
            INVALID_LIMITS[rng.place(INVALID_LIMITS.len())].to_owned()
        };
        self.set(draw_resource(rng), None, Some(&limit));
    }

    /// Writes one half of a new pair, or the half that is missing.
    pub(super) fn renew_pair(&mut self, rng: &mut Rng) {
        let [first, second] = self.truth.pairs;
        if first == second {
            self.set_pair(draw_resource(rng), first + 1);
        } else {
            self.complete_pair();
        }
    }

    fn complete_pair(&mut self) {
        let [first, second] = self.truth.pairs;
        if first != second {
            let older = Resource::ALL[usize::from(second < first)];
            self.set_pair(older, first.max(second));
        }
    }

    fn set_pair(&mut self, resource: Resource, number: u64) {
        self.write(pair_key(resource), Some(&number.to_string()));
        self.truth.pairs[resource as usize] = number;
    }

    /// Replaces each invalid template and setting.
    pub(super) fn fix(&mut self, _: &mut Rng) {
        self.complete_pair();
        for resource in Resource::ALL {
            let Settings { edition, limit } = self.truth.settings(resource);
            let edition = (INVALID_EDITIONS.contains(&&**edition)).then_some(VALID_EDITIONS[0]);
            let limit = INVALID_LIMITS.contains(&&**limit).then_some("60");
            self.set(resource, edition, limit);
        }
    }

    fn set(&mut self, resource: Resource, edition: Option<&str>, limit: Option<&str>) {
        if limit.is_some() {
            self.write(limit_key(resource), limit);
        }
        let before = self.truth.settings(resource);
        let (edition, limit) = (
            edition.unwrap_or(&before.edition),
            limit.unwrap_or(&before.limit),
        );
        let is_valid = !INVALID_EDITIONS.contains(&edition) && !INVALID_LIMITS.contains(&limit);
        let settings = Settings {
            edition: edition.to_owned(),
            limit: limit.to_owned(),
        };
        self.truth.set_settings(resource, settings, is_valid);
    }

    pub(super) fn change_instances(&mut self, rng: &mut Rng) {
        let service = rng.place(self.services.len());
        let numbers = self.numbers_of(service);
        let Some(&number) = numbers.get(rng.place(numbers.len())) else {
            return self.add_instance(service);
        };
        match rng.below(16) {
            0 => self.add_service(rng),
            1 => {
                self.change_labels(service, rng);
                self.add_instance(service);
            }
            2 => {
                self.change_labels(service, rng);
                self.register(number, self.services[service].clone(), "up");
            }
            3..6 if numbers.len() < INSTANCES_MAX => self.add_instance(service),
            6 | 7 => self.register(number, self.instances[&number].clone(), "draining"),
            8 => self.register(number, self.instances[&number].clone(), "up"),
            9..12 => {
                self.remove_instance(number);
                self.add_instance(service);
            }
            _ => self.remove_instance(number),
        }
    }

    fn numbers_of(&self, service: usize) -> Vec<u64> {
        let name = &self.services[service].service;
        let instances = self.instances.iter();
        let own = instances.filter(|(_, labels)| labels.service == *name);
        own.map(|(number, _)| *number).collect()
    }

    fn add_service(&mut self, rng: &mut Rng) {
        if self.services.len() == SERVICES_MAX {
            for number in self.numbers_of(0) {
                self.remove_instance(number);
            }
            self.services.remove(0);
        }
        let labels = Labels {
            service: self.new_name("service", rng),
            hosts: vec![self.new_name("host", rng)],
            ..Labels::default()
        };
        self.services.push(labels);
        self.add_instance(self.services.len() - 1);
    }

    fn change_labels(&mut self, service: usize, rng: &mut Rng) {
        let kind = ["host", "tag", "attribute"][rng.place(3)];
        let name = self.new_name(kind, rng);
        let labels = &mut self.services[service];
        match kind {
            "host" => labels.hosts.push(name),
            "tag" => labels.tag = Some(name),
            _ => labels.attribute = Some(name),
        }
    }

    /// Every second name gets a protection, a key that both resources read.
    fn new_name(&mut self, kind: &str, rng: &mut Rng) -> String {
        self.serial += 1;
        let (name, is_protected) = (format!("{kind}{:03}", self.serial), rng.once_in(2));
        if is_protected {
            self.write(&format!("/settings/auth/{name}"), Some("on"));
        }
        self.truth.add_name(name.clone(), is_protected);
        name
    }

    fn add_instance(&mut self, service: usize) {
        self.serial += 1;
        self.register(self.serial, self.services[service].clone(), "up");
    }

    fn register(&mut self, number: u64, labels: Labels, state: &str) {
        let (instance, address) = (format!("instance{number}"), address(number));
        let route = |host: &String| json!({"host": host, "path": "/"});
        let routes: Vec<_> = labels.hosts.iter().map(route).collect();
        let meta: BTreeMap<_, _> = labels.attribute.iter().map(|name| ("a", name)).collect();
        let record = json!({"version": 1, "id": instance, "instance": instance, "name": labels.service, "node": "here",
            "address": address, "addresses": [{"address": address, "family": "ipv4"}], "port": 80, "proto": "tcp",
            "port_name": "80", "weight": 100, "priority": 10, "state": state, "tags": labels.tag.as_slice(), "meta": meta,
            "routes": routes, "updated_at": ""});
        self.write(&record_key(number, &labels), Some(&record.to_string()));
        let servers = &mut self.truth.servers;
        servers.retain(|server| server.address != address);
        if state == "up" {
            let names = [&labels.service].into_iter().chain(&labels.hosts);
            let names = names.chain(&labels.tag).chain(&labels.attribute);
            let names = names.cloned().collect();
            servers.insert(Server { address, names });
        }
        self.instances.insert(number, labels);
    }

    fn remove_instance(&mut self, number: u64) {
        if let Some(labels) = self.instances.remove(&number) {
            self.write(&record_key(number, &labels), None);
        }
        let address = address(number);
        self.truth
            .servers
            .retain(|server| server.address != address);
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

fn draw_resource(rng: &mut Rng) -> Resource {
    Resource::ALL[usize::from(rng.once_in(3))]
}

fn address(number: u64) -> String {
    format!("10.0.{}.{}", number / 256, number % 256)
}

fn record_key(number: u64, labels: &Labels) -> String {
    format!("/services/{}/instance{number}", labels.service)
}
