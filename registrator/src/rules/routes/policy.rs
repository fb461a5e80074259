//! Named sets of route options that labels refer to: the operator's policies from the store, and the middlewares and
//! snippets in the labels of the engine's containers. They are kept as they were written, and the label readers apply
//! them, so records need no policy. `policy/file.rs` reads the operator's files.

pub mod file;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::caddy::directive::Directive;
use super::effects::Effects;
use super::middlewares::Chain;
use super::traefik::neighbours::Routers;
use super::{Claims, Context, caddy, login_ports, native, static_config, traefik};

/// The policy `NAME` is the JSON value of this prefix and its name.
pub const PREFIX: &str = "/muster/policies/";
/// The TLS options of the routers that name none.
pub(super) const DEFAULT_TLS: &str = "default";
/// Follows the name of one of Traefik's entry points in the name of the policy for all its routers.
pub(crate) const ENTRY_POINT: &str = "@entrypoint";
/// 8: deeper nesting of policies, chains and imports is treated as a cycle.
pub(super) const CHAINS_MAX: usize = 8;
/// 4,096 uses by one container: chains that each name several others would multiply without a bound.
const USES_MAX: usize = 4_096;

/// Settings by key.
pub type Fields = BTreeMap<String, String>;

/// One name may have several forms: Traefik has separate names for middlewares and TLS options.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Policy {
    /// As in the labels below `muster.route.`.
    #[serde(skip_serializing_if = "Fields::is_empty")]
    pub options: Fields,
    /// As in the labels below `traefik.http.middlewares.NAME.`, with lower-case keys.
    #[serde(skip_serializing_if = "Fields::is_empty")]
    pub middleware: Fields,
    /// Traefik's TLS options. Only whether they ask for a client certificate is used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<Fields>,
    /// The directives of a Caddy snippet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snippet: Option<Vec<Directive>>,
}

/// Policies by name. `None` is a value that this version cannot read.
pub type Policies = BTreeMap<String, Option<Policy>>;

/// Parses the keys and values below [`PREFIX`].
pub fn read<'a>(stored: impl IntoIterator<Item = (&'a [u8], &'a [u8])>) -> Policies {
    let policy = |(key, value): (&[u8], &[u8])| {
        let name = str::from_utf8(key).ok()?.strip_prefix(PREFIX)?;
        Some((name.to_owned(), serde_json::from_slice(value).ok()))
    };
    stored.into_iter().filter_map(policy).collect()
}

/// The name under which a policy is stored.
#[must_use]
pub fn canonical_name(name: &str) -> String {
    let name = name.trim().to_ascii_lowercase();
    name.strip_suffix("@file").unwrap_or(&name).to_owned()
}

/// The middlewares and snippets that labels define for other containers. Each has the name under which
/// [`References`] lists it, and the name of the policy that replaces it.
pub(crate) fn in_labels(labels: &Fields) -> Vec<(String, String, Policy)> {
    let all = traefik::shared(labels, false).into_iter();
    let named = |(key, policy): (String, Policy)| {
        let snippet = key.strip_prefix('(').and_then(|key| key.strip_suffix(')'));
        let name = snippet.or(key.ends_with("@docker").then_some(key.as_str()))?;
        Some((key.clone(), name.to_owned(), policy))
    };
    all.chain(caddy::shared(labels)).filter_map(named).collect()
}

impl Policy {
    pub(super) fn apply(
        &self,
        name: &str,
        definitions: &Definitions,
        effects: &mut Effects,
        found: &mut Claims,
        depth: usize,
    ) -> Result<(), String> {
        if depth > CHAINS_MAX || !found.references.count_use() {
            return Err(format!("{name} refers to itself, or to too many others"));
        }
        if self.options.is_empty() && self.middleware.is_empty() && self.snippet.is_none() {
            return Err(format!("the policy {name} has no options for routes"));
        }
        native::apply(name, &self.options, definitions, effects, found, depth + 1)
            .map_err(|reason| format!("the policy {name}: {reason}"))?;
        if let Some(snippet) = &self.snippet {
            let options = caddy::options_of(name, snippet, definitions, found, depth + 1)
                .map_err(|reason| format!("the policy {name}: {reason}"))?;
            found.merge(&mut effects.options, options, name);
        }
        let mut chain = Chain {
            definitions,
            effects,
            found,
        };
        chain.apply_defined(name, &self.middleware, depth)
    }

    /// Adds the forms of another definition of its name. Returns false if both have one form, with different settings.
    pub(crate) fn join(&mut self, other: Self) -> bool {
        fn join<T: Default + PartialEq>(own: &mut T, other: T) -> bool {
            if *own == T::default() {
                *own = other;
                return true;
            }
            other == T::default() || other == *own
        }
        join(&mut self.options, other.options)
            && join(&mut self.middleware, other.middleware)
            && join(&mut self.tls, other.tls)
            && join(&mut self.snippet, other.snippet)
    }

    /// Keeps what an earlier policy of this name had in Traefik's other kind of name: TLS options, or a middleware.
    pub fn keep_other_kind(&mut self, earlier: &Self) {
        if self.tls.is_none() {
            self.tls.clone_from(&earlier.tls);
        } else if self.middleware.is_empty() {
            self.middleware.clone_from(&earlier.middleware);
        }
    }

    /// `None` if it has no TLS options.
    pub(super) fn asks_for_certificates(&self) -> Option<bool> {
        let fields = self.tls.as_ref()?;
        let asks = |(key, value): (&String, &String)| {
            key.starts_with("clientauth") && value != "NoClientCert"
        };
        Some(fields.iter().any(asks))
    }

    /// Its settings, one per line.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        fn directives(all: &[Directive], indent: usize, lines: &mut Vec<String>) {
            for one in all {
                lines.push(format!(
                    "{:indent$}{} {}",
                    "",
                    one.name,
                    one.arguments.join(" ")
                ));
                directives(&one.block, indent + 2, lines);
            }
        }
        let fields = self.options.iter().chain(&self.middleware);
        let mut lines: Vec<String> = fields
            .map(|(key, value)| format!("{key}: {value}"))
            .collect();
        let tls = self.tls.iter().flatten();
        lines.extend(tls.map(|(key, value)| format!("tls.{key}: {value}")));
        directives(self.snippet.as_deref().unwrap_or_default(), 0, &mut lines);
        lines
    }

    /// The names of its options, middlewares or directives.
    #[must_use]
    pub fn kinds(&self) -> BTreeSet<&str> {
        let keys = self.options.keys().chain(self.middleware.keys());
        let kinds = keys.filter_map(|key| key.split('.').next());
        let directives = self.snippet.iter().flatten().map(|one| one.name.as_str());
        kinds
            .chain(directives)
            .chain(self.tls.as_ref().map(|_| "tls"))
            .collect()
    }
}

/// What a container's labels need from outside of the container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct References {
    /// The policies, middlewares and snippets that were looked up.
    pub names: BTreeSet<String>,
    /// Whether the result may change once all definitions have been read.
    pub is_in_doubt: bool,
    /// Whether a name was not found that a container which has not been inspected yet may define.
    pub awaits_containers: bool,
    uses: usize,
}

impl References {
    pub(crate) fn join(&mut self, other: Self) {
        self.names.extend(other.names);
        self.is_in_doubt |= other.is_in_doubt;
        self.awaits_containers |= other.awaits_containers;
    }

    /// Returns false once there have been too many uses.
    pub(super) fn count_use(&mut self) -> bool {
        self.uses += 1;
        self.uses <= USES_MAX
    }
}

/// Everything that labels can refer to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Definitions {
    pub policies: Policies,
    /// Whether the policies have never been read, so that an unknown name may still exist.
    pub lacks_policies: bool,
    /// Whether some of the engine's containers have not been inspected yet.
    pub lacks_containers: bool,
    /// By container: its middlewares as `NAME@docker`, its snippets as `(NAME)`, its services, the login services that it asks,
    /// and the protections of its sites. No entry is empty.
    containers: BTreeMap<String, BTreeMap<String, Policy>>,
    /// By container: its routers, if they may keep requests from the routes of others.
    routers: BTreeMap<String, Routers>,
    /// By container that is a Traefik: the policies of its entry points. They only close routes, because any container
    /// can define them.
    entry_points: BTreeMap<String, BTreeMap<String, Policy>>,
}

impl Context {
    /// Notes what a container defines; `labels` is `None` if it does not run. Returns the names that this changes.
    pub fn share(
        &mut self,
        container: &str,
        labels: Option<&Fields>,
        env: &[String],
    ) -> Vec<String> {
        let mut shared = BTreeMap::new();
        if let Some(labels) = labels {
            shared = traefik::shared(labels, self.needs_traefik_enable());
            shared.extend(caddy::shared(labels));
            shared.extend(login_ports::shared(labels));
            shared.extend(super::nginx_proxy::shared(env));
        }
        let containers = &mut self.definitions.containers;
        let before = containers.remove(container).unwrap_or_default();
        let names = before.keys().chain(shared.keys());
        let changed = names.filter(|name| before.get(*name) != shared.get(*name));
        let mut changed: Vec<String> = changed.cloned().collect();
        if !shared.is_empty() {
            containers.insert(container.to_owned(), shared);
        }
        let routers = labels.and_then(|labels| Routers::new(labels, self.needs_traefik_enable()));
        let before = self.definitions.routers.remove(container);
        if before != routers {
            changed.extend(before.iter().chain(&routers).flat_map(Routers::names));
        }
        self.definitions
            .routers
            .extend(routers.map(|routers| (container.to_owned(), routers)));
        let is_replaced = labels.is_some() && !static_config::reads_the_store(env);
        let points = static_config::of_environment(if is_replaced { env } else { &[] });
        if self
            .definitions
            .entry_points
            .remove(container)
            .unwrap_or_default()
            != points
        {
            changed.push(ENTRY_POINT.to_owned());
        }
        self.share_entry_points(container, points);
        changed
    }

    /// Notes the policies of a Traefik's entry points.
    pub(crate) fn share_entry_points(
        &mut self,
        container: &str,
        policies: BTreeMap<String, Policy>,
    ) {
        if !policies.is_empty() {
            let all = &mut self.definitions.entry_points;
            all.entry(container.to_owned())
                .or_default()
                .extend(policies);
        }
    }
}

impl Definitions {
    pub(super) fn policy(&self, name: &str, found: &mut Claims) -> Result<&Policy, String> {
        let name = canonical_name(name);
        found.references.names.insert(name.clone());
        found.references.is_in_doubt |= self.lacks_policies;
        match self.policies.get(&name) {
            Some(Some(policy)) => Ok(policy),
            Some(None) => Err(format!("the policy {name} is not valid; apply it again")),
            None if self.lacks_policies => {
                Err(format!("the policy {name} cannot be read from the store"))
            }
            None => Err(format!(
                "there is no policy {name}; add it with `muster policy apply FILE`"
            )),
        }
    }

    /// Finds the operator's policy `name`, or else what the containers define as `key`.
    pub(super) fn shared(
        &self,
        key: &str,
        name: &str,
        found: &mut Claims,
    ) -> Result<&Policy, String> {
        if self.policies.contains_key(&canonical_name(name)) {
            return self
                .policy(name, found)
                .map_err(|reason| format!("cannot be used: {reason}"));
        }
        let references = &mut found.references;
        references.names.insert(key.to_owned());
        references.is_in_doubt |= self.lacks_containers;
        let mut all = self
            .containers
            .values()
            .filter_map(|shared| shared.get(key));
        let Some(first) = all.next() else {
            references.is_in_doubt |= self.lacks_policies;
            references.awaits_containers |= self.lacks_containers;
            return Err(format!(
                "is defined neither on a running container nor as the policy {name}"
            ));
        };
        match all.all(|other| other == first) {
            true => Ok(first),
            false => Err("is defined differently on two containers".to_owned()),
        }
    }

    fn refer_to_containers(&self, names: impl IntoIterator<Item = String>, found: &mut Claims) {
        found.references.names.extend(names);
        found.references.is_in_doubt |= self.lacks_containers;
        found.references.awaits_containers |= self.lacks_containers;
    }

    /// The containers' routers that may match one of these hosts.
    pub(super) fn routers_for(&self, hosts: &[String], found: &mut Claims) -> Vec<&Routers> {
        self.refer_to_containers(Routers::names_for(hosts), found);
        let all = self.routers.values();
        let mut all: Vec<_> = all.filter(|routers| routers.may_match(hosts)).collect();
        all.sort();
        all.dedup();
        all
    }

    /// The policies of the containers' entry points that the operator has not applied.
    pub(super) fn missing_entry_points(&self, found: &mut Claims) -> Vec<(&String, &Policy)> {
        self.refer_to_containers([ENTRY_POINT.to_owned()], found);
        let all = self.entry_points.values().flatten();
        all.filter(|(name, _)| !self.policies.contains_key(*name))
            .collect()
    }

    /// Fails if Traefik's TLS options with this name may ask for a client certificate.
    pub(super) fn check_tls_options(&self, name: &str, found: &mut Claims) -> Result<(), String> {
        let is_default = canonical_name(name) == DEFAULT_TLS;
        if is_default && self.implied(found, |name| name == DEFAULT_TLS).is_empty() {
            return Ok(());
        }
        let unknown =
            |reason| format!("its tls.options may ask for a client certificate: {reason}");
        match self
            .policy(name, found)
            .map_err(unknown)?
            .asks_for_certificates()
        {
            None if is_default => Ok(()),
            Some(false) => Ok(()),
            Some(true) => Err(format!(
                "its tls.options {name} ask for a client certificate, which is not supported"
            )),
            None => Err(format!(
                "its tls.options name the policy {name}, which has no TLS options"
            )),
        }
    }

    /// All distinct definitions of `key`.
    pub(super) fn of_containers(&self, key: &str, found: &mut Claims) -> Vec<&Policy> {
        self.refer_to_containers([key.to_owned()], found);
        let mut all: Vec<_> = self
            .containers
            .values()
            .filter_map(|shared| shared.get(key))
            .collect();
        all.dedup();
        all
    }

    /// The policies that apply without a label that names them, with names for which `applies` is true.
    pub(super) fn implied(&self, found: &mut Claims, applies: impl Fn(&str) -> bool) -> Vec<&str> {
        if self.lacks_policies {
            found.references.names.insert(DEFAULT_TLS.to_owned());
            found.references.is_in_doubt = true;
        }
        let names = self.policies.keys().map(String::as_str);
        names.filter(|name| applies(name)).collect()
    }

    /// What a route that uses the policy would report: why it is closed, and which settings are left out.
    #[must_use]
    pub fn review(&self, name: &str) -> Vec<String> {
        let (mut found, mut effects) = (Claims::default(), Effects::default());
        let policy = match self.policy(name, &mut found) {
            Ok(policy) => policy,
            Err(reason) => return vec![reason],
        };
        let mut notes = Vec::new();
        match policy.asks_for_certificates() {
            Some(true) => {
                notes.push("closes its routes: client certificates are not supported".to_owned());
            }
            Some(false) => notes.push("its TLS versions and ciphers are not applied".to_owned()),
            None => {}
        }
        if let Some(snippet) = &policy.snippet {
            caddy::review(name, snippet, self, &mut found);
        } else if (policy.tls.is_none() || !policy.middleware.is_empty())
            && let Err(reason) = policy.apply(name, self, &mut effects, &mut found, 0)
        {
            notes.push(format!("closes its routes: {reason}"));
        }
        let reported = found.faults.into_iter().chain(found.unsupported);
        notes.extend(reported.map(|text| text.trim_start_matches("label ").to_owned()));
        notes
    }
}
