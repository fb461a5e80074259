//! The two sides that `followed.rs` compares: what a proxy's files say, and what the user has put in.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

/// The two resources of the proxy. Each has a template and a setting, and reads the protections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Resource {
    /// Lists the instances, in one file or in one for each service.
    Upstreams,
    Timeouts,
}

impl Resource {
    pub(crate) const ALL: [Self; 2] = [Self::Upstreams, Self::Timeouts];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Upstreams => "upstreams",
            Self::Timeouts => "timeouts",
        }
    }

    pub(super) fn of_file(name: &str) -> Self {
        Self::ALL[usize::from(name == Self::Timeouts.name())]
    }
}

/// The edition of a resource's template, and the value of its setting.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Settings {
    pub(crate) edition: String,
    pub(crate) limit: String,
}

/// An instance that is up.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Server {
    pub(crate) address: String,
    /// What it publishes: its service, routes, tags and attributes.
    pub(crate) names: Vec<String>,
}

/// By the name that confd has for the file.
pub(crate) type Files = BTreeMap<String, Rc<File>>;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct File {
    pub(crate) text: Arc<[u8]>,
    pub(crate) settings: Settings,
    pub(crate) servers: BTreeSet<Server>,
    /// The proxy accepts its files only if all have the same pair, as with a certificate and its key.
    pub(crate) pair: u64,
    /// The names that have their protection.
    pub(super) protected: BTreeSet<String>,
}

impl File {
    /// Reads the lines `edition NAME`, `limit VALUE`, `pair NUMBER`, `auth NAME` and `server ADDRESS NAME… ;`.
    pub(crate) fn parse(text: Arc<[u8]>) -> Rc<Self> {
        let mut file = Self::default();
        for line in String::from_utf8_lossy(&text).lines() {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["edition", name] => file.settings.edition = name.to_owned(),
                ["limit", value] => file.settings.limit = value.to_owned(),
                ["pair", number] => file.pair = number.parse().unwrap_or_default(),
                ["auth", name] => _ = file.protected.insert(name.to_owned()),
                ["server", address, ref names @ .., ";"] => {
                    file.servers.insert(Server {
                        address: address.to_owned(),
                        names: names.iter().map(|&name| name.to_owned()).collect(),
                    });
                }
                _ => unreachable!("no template has the line {line:?}"),
            }
        }
        Rc::new(Self { text, ..file })
    }

    pub(crate) fn differs_only_in_servers(&self, other: &Self) -> bool {
        (&self.settings, self.pair, &self.protected)
            == (&other.settings, other.pair, &other.protected)
    }
}

/// The current inputs, and the order in which they came.
#[derive(Debug, Default)]
pub(crate) struct Truth {
    pub(crate) servers: BTreeSet<Server>,
    settings: [Settings; 2],
    /// See [`File::pair`].
    pub(crate) pairs: [u64; 2],
    /// The resources whose own template or setting is invalid.
    invalid: BTreeSet<Resource>,
    /// Each service, route, tag and attribute: how many came before it, and whether it has a protection.
    names: BTreeMap<String, (usize, bool)>,
    /// For each earlier edition and limit, the number of names when it was last replaced.
    replaced: BTreeMap<(Resource, String), usize>,
}

impl Truth {
    pub(crate) const fn settings(&self, resource: Resource) -> &Settings {
        &self.settings[resource as usize]
    }

    pub(crate) fn set_settings(&mut self, resource: Resource, settings: Settings, is_valid: bool) {
        let before = std::mem::replace(&mut self.settings[resource as usize], settings.clone());
        for value in [before.edition, before.limit] {
            self.replaced.insert((resource, value), self.names.len());
        }
        for value in [settings.edition, settings.limit] {
            self.replaced.remove(&(resource, value));
        }
        if is_valid {
            self.invalid.remove(&resource);
        } else {
            self.invalid.insert(resource);
        }
    }

    /// The resources whose inputs the proxy would reject. Either half of an unequal pair may be the one.
    pub(super) fn invalid(&self) -> BTreeSet<Resource> {
        if self.pairs[0] == self.pairs[1] {
            self.invalid.clone()
        } else {
            Resource::ALL.into()
        }
    }

    pub(crate) fn add_name(&mut self, name: String, is_protected: bool) {
        self.names.insert(name, (self.names.len(), is_protected));
    }

    /// Whether the file has the current template, setting, pair and protections.
    pub(super) fn is_current(&self, resource: Resource, file: &File) -> bool {
        let protected = self
            .names
            .values()
            .filter(|(_, is_protected)| *is_protected);
        file.settings == *self.settings(resource)
            && file.pair == self.pairs[resource as usize]
            && file.protected.len() == protected.count()
    }

    /// Whether the file's template or keys are from before this name existed.
    pub(super) fn predates(&self, resource: Resource, file: &File, name: &str) -> bool {
        let (earlier_names, is_protected) = self.names[name];
        let was_replaced = |value: &String| {
            let replaced = self.replaced.get(&(resource, value.clone()));
            replaced.is_some_and(|names| *names <= earlier_names)
        };
        was_replaced(&file.settings.edition)
            || was_replaced(&file.settings.limit)
            || (is_protected && !file.protected.contains(name))
    }
}
