//! Manual overrides; they win over every rule. An override takes a container, service or node out of traffic, or
//! changes its weight. Overrides live in the store, so they outlive containers and agents. An override attached to a
//! lease expires with it.

pub mod reservation;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::names;
use crate::record::State;
use crate::single::{self, Holder, Holders};
use crate::timestamp;

pub const PREFIX: &str = "/muster/overrides/";

/// Begins the names under which `muster deploy` keeps its stages. No container's name has a colon, and a worker may write
/// the container overrides of its node.
const UPDATE: &str = "deploy:";

/// Begins the name of a [`Target::shared`].
const SHARED: &str = "shared:";

/// The part that a container has in an update.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    /// Has no record. A draining one would already give its options to the route.
    Held,
    Serving,
    /// Has the next priority, so it gets only the requests that no other instance takes.
    Standby,
    Draining,
}

/// Stages by the id or the name of a container.
pub type Stages = BTreeMap<String, Stage>;

/// The scope of an override.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// A container by name, on one node.
    Container {
        node: String,
        /// Name of the container, without the leading slash.
        name: String,
    },
    /// A service, on all nodes.
    Service(String),
    /// All containers of a node.
    Node(String),
}

impl Target {
    /// The place for the stages of an update. Where two places name one container, the first by `scope` wins.
    #[must_use]
    pub fn update(node: &str, scope: &str) -> Self {
        Self::Container {
            node: node.to_owned(),
            name: format!("{UPDATE}{scope}"),
        }
    }

    /// Version 0.8 has written it when this node saw several Compose projects in a service that is named after its image. Such a
    /// name gets its first owner only from an operator.
    #[must_use]
    pub fn shared(node: &str, service: &str) -> Self {
        Self::Container {
            node: node.to_owned(),
            name: format!("{SHARED}{service}"),
        }
    }

    /// The service of a [`Self::shared`].
    #[must_use]
    pub fn shared_service(&self) -> Option<&str> {
        match self {
            Self::Container { name, .. } => name.strip_prefix(SHARED),
            Self::Service(_) | Self::Node(_) => None,
        }
    }

    #[must_use]
    pub fn key(&self) -> String {
        match self {
            Self::Container { node, name } => format!("{PREFIX}container/{node}/{name}"),
            Self::Service(name) => format!("{PREFIX}service/{name}"),
            Self::Node(name) => format!("{PREFIX}node/{name}"),
        }
    }

    /// Parses a key; `None` if it is not an override key.
    #[must_use]
    pub fn from_key(key: &str) -> Option<Self> {
        let (kind, rest) = key.strip_prefix(PREFIX)?.split_once('/')?;
        match kind {
            "container" => {
                let (node, name) = rest.split_once('/')?;
                Some(Self::Container {
                    node: node.to_owned(),
                    name: name.to_owned(),
                })
            }
            "service" => Some(Self::Service(rest.to_owned())),
            "node" => Some(Self::Node(rest.to_owned())),
            _ => None,
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Container { node, name } => write!(f, "container {name} on {node}"),
            Self::Service(name) => write!(f, "service {name}"),
            Self::Node(name) => write!(f, "node {name}"),
        }
    }
}

/// The overriding values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Override {
    /// [`State::Draining`] or [`State::Maintenance`]; `None` keeps the state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<State>,
    /// `None` keeps the weight.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weight: Option<u32>,
    /// Limits `state` to the container with this id. If absent, it applies to any container with the name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<String>,
    /// The operator's note.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Expiry time, RFC 3339, for registries without leases. If absent, only a lease expires the override.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    /// Only at a [`Target::update`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub stages: Stages,
    /// Only at a [`Target::update`]: the containers, by id, whose health check has passed for the command before the engine has run it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub checked: BTreeSet<String>,
    /// Only at a [`reservation::target`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reserved_for: Option<Holder>,
}

impl Override {
    #[must_use]
    pub fn to_json(&self) -> String {
        // Serialising strings and numbers cannot fail.
        serde_json::to_string(self).unwrap_or_default()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overrides {
    by_target: BTreeMap<Target, Override>,
    pub holders: Holders,
    /// The claims to names, by the registry's prefix together with the service.
    claims: names::Table,
}

impl Overrides {
    /// Parses keys and values, skipping invalid ones.
    #[must_use]
    pub fn read<'a>(entries: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> Self {
        let mut all = Self::default();
        for (key, value) in entries {
            if let Some((host, path)) = names::parse_key(key) {
                let entry = names::Entry::from_json(value).map(|entry| (host.to_owned(), entry));
                all.claims.entry(path.to_owned()).or_default().extend(entry);
                continue;
            }
            all.holders.extend(single::entry(key, value));
            all.by_target
                .extend(Target::from_key(key).zip(serde_json::from_slice(value).ok()));
        }
        all
    }

    /// Removes all claims to names, and returns those of the registry with this prefix.
    pub fn take_claims(&mut self, registry: &str) -> names::Table {
        let all = std::mem::take(&mut self.claims).into_iter();
        all.filter_map(|(path, entries)| Some((path.strip_prefix(registry)?.to_owned(), entries)))
            .collect()
    }

    /// Drops overrides that have expired at `now_ms` (Unix time). Also returns the milliseconds until the next expiry.
    #[must_use]
    pub fn active_at(mut self, now_ms: u64) -> (Self, Option<u64>) {
        let now_nanos = i64::try_from(now_ms)
            .unwrap_or(i64::MAX)
            .saturating_mul(1_000_000);
        let mut next: Option<u64> = None;
        self.by_target.retain(|_, override_value| {
            // An invalid time never expires: draining too long is safer than not draining.
            let until = override_value
                .until
                .as_deref()
                .and_then(timestamp::parse_nanos);
            let Some(until) = until else {
                return true;
            };
            let left_nanos = until.saturating_sub(now_nanos);
            let left_ms = u64::try_from(left_nanos).unwrap_or(0).div_ceil(1_000_000);
            if left_ms > 0 {
                next = Some(next.map_or(left_ms, |next| next.min(left_ms)));
            }
            left_ms > 0
        });
        (self, next)
    }

    /// Combines the overrides for one instance: the most specific weight and the most severe state. Also returns the
    /// target that set the state.
    #[must_use]
    pub fn for_instance(
        &self,
        node: &str,
        (container, id): (&str, &str),
        service: &str,
    ) -> (Override, Option<&Target>) {
        let narrow_last = [
            Target::Node(node.to_owned()),
            Target::Service(service.to_owned()),
            Target::Container {
                node: node.to_owned(),
                name: container.to_owned(),
            },
        ];
        let mut sum = Override::default();
        let mut source = None;
        for target in &narrow_last {
            let Some((target, one)) = self.by_target.get_key_value(target) else {
                continue;
            };
            sum.weight = one.weight.or(sum.weight);
            let is_other_container = one
                .container
                .as_ref()
                .is_some_and(|container_id| container_id != id);
            if one.state > sum.state && !is_other_container {
                sum.state = one.state;
                sum.reason.clone_from(&one.reason);
                source = Some(target);
            }
        }
        if let (None, Some((Stage::Draining, target))) =
            (sum.state, self.stage(node, (container, id)))
        {
            (sum.state, source) = (Some(State::Draining), Some(target));
        }
        (sum, source)
    }

    /// The stage of a container that takes part in an update, and the target that sets it.
    #[must_use]
    pub fn stage(&self, node: &str, (container, id): (&str, &str)) -> Option<(Stage, &Target)> {
        if self.by_target.is_empty() {
            return None;
        }
        // Compose's names are ASCII.
        let mut updates = self
            .by_target
            .range(Target::update(node, "")..Target::update(node, "\u{7f}"));
        updates.find_map(|(target, one)| {
            let stage = one.stages.get(id).or_else(|| one.stages.get(container))?;
            Some((*stage, target))
        })
    }

    /// Whether `muster deploy` runs on this node, or has left an update unfinished.
    #[must_use]
    pub fn has_update(&self, node: &str) -> bool {
        let updates = Target::update(node, "")..Target::update(node, "\u{7f}");
        self.by_target.range(updates).next().is_some()
    }

    /// Whether a container is among the [`Override::checked`] of an update on this node.
    #[must_use]
    pub fn is_checked(&self, node: &str, id: &str) -> bool {
        let mut updates =
            (self.by_target).range(Target::update(node, "")..Target::update(node, "\u{7f}"));
        updates.any(|(_, one)| one.checked.contains(id))
    }

    /// The containers that a killed update on this node has left unproven, by id, each with `PROJECT:SERVICE`. A running update
    /// also has the key of its project.
    pub fn unfinished<'a>(&'a self, node: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        let updates =
            (self.by_target).range(Target::update(node, "")..Target::update(node, "\u{7f}"));
        let abandoned = updates.filter_map(move |(target, one)| {
            let Target::Container { name, .. } = target else {
                return None;
            };
            let scope = name.strip_prefix(UPDATE)?;
            let project = Target::update(node, scope.split_once(':')?.0);
            let ids = one.stages.keys().map(move |id| (id.as_str(), scope));
            (!self.by_target.contains_key(&project)).then_some(ids)
        });
        abandoned.flatten()
    }

    /// The place for which this node has reserved a single service.
    #[must_use]
    pub fn reservation(&self, node: &str, service: &str) -> Option<&Holder> {
        let stored = self.by_target.get(&reservation::target(node, service))?;
        stored.reserved_for.as_ref()
    }

    /// Whether a holder or this node's reservation says which copy of a service gets connections.
    #[must_use]
    pub fn has_place(&self, node: &str, service: &str) -> bool {
        self.holders.contains_key(service) || self.reservation(node, service).is_some()
    }

    /// See [`Target::shared`].
    #[must_use]
    pub fn is_shared(&self, node: &str, service: &str) -> bool {
        !self.by_target.is_empty() && self.by_target.contains_key(&Target::shared(node, service))
    }

    /// Each target with its override, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&Target, &Override)> {
        self.by_target.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_name_is_read_as_it_was_first_stored() {
        let all = Overrides::read([("/muster/overrides/container/h/shared:db", &b"{}"[..])]);
        assert!(all.is_shared("h", "db"));
        assert!(!all.is_shared("h", "web") && !all.is_shared("g", "db"));
    }

    #[test]
    fn a_running_update_wins_over_its_fallback_and_an_id_over_a_name() {
        let stored = [
            (
                "/muster/overrides/container/h/deploy:shop",
                r#"{"stages":{"a":"draining","b":"serving","web":"held"}}"#,
            ),
            (
                "/muster/overrides/container/h/deploy:shop:web",
                r#"{"stages":{"b":"standby","c":"standby"}}"#,
            ),
        ];
        let all = Overrides::read(stored.map(|(key, value)| (key, value.as_bytes())));
        for (node, container, stage) in [
            ("h", ("web", "a"), Some(Stage::Draining)),
            ("h", ("other", "b"), Some(Stage::Serving)),
            ("h", ("other", "c"), Some(Stage::Standby)),
            ("h", ("web", "d"), Some(Stage::Held)),
            ("h", ("other", "d"), None),
            ("g", ("web", "a"), None),
        ] {
            assert_eq!(all.stage(node, container).map(|found| found.0), stage);
            let state = all.for_instance(node, container, "shop").0.state;
            assert_eq!(state.is_some(), stage == Some(Stage::Draining));
        }
    }

    #[test]
    fn keys_lead_back_to_their_targets() {
        let container = Target::Container {
            node: "n1".into(),
            name: "shop-web-1".into(),
        };
        for target in [
            container,
            Target::Service("a/b".into()),
            Target::Node("n.x".into()),
        ] {
            assert_eq!(Target::from_key(&target.key()), Some(target));
        }
        for key in [
            "/muster/overrides/",
            "/muster/overrides/pod/x",
            "/services/a/b",
            "/muster/overrides/container/x",
        ] {
            assert_eq!(Target::from_key(key), None, "{key}");
        }
    }

    #[test]
    fn overrides_expire_at_their_until_time() {
        let until = |seconds: u64| {
            let at = timestamp::format_millis(seconds * 1_000);
            format!(r#"{{"state":"draining","until":"{at}"}}"#).into_bytes()
        };
        let (soon, late) = (until(10), until(20));
        let stored = [
            (
                "/muster/overrides/node/never",
                &br#"{"state":"draining"}"#[..],
            ),
            ("/muster/overrides/node/soon", &soon),
            ("/muster/overrides/node/late", &late),
            ("/muster/overrides/node/odd", br#"{"until":"some day"}"#),
        ];
        for (now_ms, count, next) in [
            (0, 4, Some(10_000)),
            (9_999, 4, Some(1)),
            (10_000, 3, Some(10_000)),
            (20_000, 2, None),
        ] {
            let (left, ends) = Overrides::read(stored).active_at(now_ms);
            assert_eq!((left.iter().count(), ends), (count, next), "{now_ms}");
        }
    }

    #[test]
    fn the_narrowest_weight_and_the_furthest_state_hold() {
        let overrides = Overrides::read([
            (
                "/muster/overrides/node/n",
                &br#"{"state":"draining","reason":"reboot"}"#[..],
            ),
            ("/muster/overrides/service/web", br#"{"weight":10}"#),
            (
                "/muster/overrides/container/n/a",
                br#"{"weight":1,"state":"maintenance"}"#,
            ),
            ("/muster/overrides/container/n/b", b"no json"),
        ]);
        let of = |container, service| {
            let (sum, by) = overrides.for_instance("n", (container, "id"), service);
            (sum.state, sum.weight, by.map(ToString::to_string))
        };
        let node = Some("node n".to_owned());
        assert_eq!(
            of("a", "web"),
            (
                Some(State::Maintenance),
                Some(1),
                Some("container a on n".into())
            )
        );
        assert_eq!(
            of("b", "web"),
            (Some(State::Draining), Some(10), node.clone())
        );
        assert_eq!(of("b", "other"), (Some(State::Draining), None, node));
        let none = (Override::default(), None);
        assert_eq!(overrides.for_instance("m", ("a", "id"), "none"), none);
    }

    #[test]
    fn a_state_override_ends_with_its_container_and_a_weight_persists() {
        let stored = br#"{"state":"draining","weight":7,"container":"first"}"#;
        let overrides = Overrides::read([("/muster/overrides/container/n/a", &stored[..])]);
        for (id, state) in [("first", Some(State::Draining)), ("second", None)] {
            let (sum, _) = overrides.for_instance("n", ("a", id), "web");
            assert_eq!((sum.state, sum.weight), (state, Some(7)), "{id}");
        }
    }
}
