//! Who may reach a route. [`Access::covers`] is the order: open is the weakest, and closed the strictest. No method loosens an access.
//!
//! Code that applies or shows protections matches on [`Protection`], so a new kind does not compile until each of them handles it.

use std::collections::BTreeMap;
use std::mem::discriminant;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::{Auth, ForwardAuth, RouteError, is_default};

/// 256 networks: more than the largest content delivery networks publish.
const NETWORKS_MAX: usize = 256;
/// Enough for a label's name and one sentence.
const REASON_CHARS_MAX: usize = 300;
const ALL_ADDRESSES: [&str; 2] = ["0.0.0.0/0", "::/0"];

/// `Ord` only serves to sort routes.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub enum Access {
    #[default]
    Open,
    /// A client must pass each of them.
    Restricted(Protections),
    /// Every client is refused.
    Closed {
        /// For people.
        reason: Option<String>,
        /// The protections other than a password, which the record still lists.
        listed: Protections,
    },
}

/// At most one of each kind, in the order of the kinds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Protections(Vec<Protection>);

/// The kinds are in the order in which a proxy applies them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protection {
    /// The networks of the clients that are served, such as `10.0.0.0/8`.
    Allowlist(Vec<String>),
    Password(Auth),
    Login(ForwardAuth),
}

impl Access {
    /// `reason` goes into the record, so it must not quote a secret.
    #[must_use]
    pub fn closed(reason: &str) -> Self {
        let mut access = Self::Open;
        access.close(reason);
        access
    }

    /// Whether it refuses every client that `other` refuses.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        self.covers_by(other, Protection::covers)
    }

    /// Whether it covers `earlier` if any users, networks or login service may take the place of the earlier ones. A revoked
    /// password must stop working, but one kind of protection does not stand in for another.
    #[must_use]
    pub fn replaces(&self, earlier: &Self) -> bool {
        self.covers_by(earlier, Protection::has_kind_of)
    }

    fn covers_by(&self, other: &Self, is_enough: fn(&Protection, &Protection) -> bool) -> bool {
        match (self, other) {
            (Self::Closed { .. }, _) | (_, Self::Open) => true,
            (Self::Open, _) | (_, Self::Closed { .. }) => false,
            (Self::Restricted(own), Self::Restricted(wanted)) => {
                let is_met = |wanted: &Protection| own.0.iter().any(|own| is_enough(own, wanted));
                wanted.0.iter().all(is_met)
            }
        }
    }

    /// Whether some client is refused. An IP allowlist of all addresses only makes a private name public.
    #[must_use]
    pub fn is_protected(&self) -> bool {
        self.is_closed() || self.protections().iter().any(Protection::refuses_clients)
    }

    #[must_use]
    pub fn is_closed(&self) -> bool {
        matches!(self, Self::Closed { .. })
    }

    /// Why every client is refused, if that is so.
    #[must_use]
    pub fn closed_reason(&self) -> Option<&str> {
        let Self::Closed { reason, .. } = self else {
            return None;
        };
        let unknown = "its access settings are invalid or unsupported";
        Some(reason.as_deref().unwrap_or(unknown))
    }

    /// Among the instances of one route, the highest decides. A closed instance closes no other one.
    pub(crate) fn precedence(&self) -> u8 {
        match self {
            Self::Closed { .. } => 0,
            Self::Open => 1,
            Self::Restricted(_) => 2,
        }
    }

    #[must_use]
    pub fn protections(&self) -> &[Protection] {
        match self {
            Self::Open => &[],
            Self::Restricted(listed) | Self::Closed { listed, .. } => &listed.0,
        }
    }

    /// Empty if clients may have any address.
    #[must_use]
    pub fn allowlist(&self) -> &[String] {
        match self.protections() {
            [Protection::Allowlist(networks), ..] => networks,
            _ => &[],
        }
    }

    #[must_use]
    pub fn password(&self) -> Option<&Auth> {
        self.protections()
            .iter()
            .find_map(|protection| match protection {
                Protection::Password(auth) => Some(auth),
                _ => None,
            })
    }

    #[must_use]
    pub fn login(&self) -> Option<&ForwardAuth> {
        self.protections()
            .iter()
            .find_map(|protection| match protection {
                Protection::Login(login) => Some(login),
                _ => None,
            })
    }

    /// Refuses every client. `reason` replaces an earlier one.
    pub fn close(&mut self, reason: &str) {
        let mut listed = self.protections().to_vec();
        listed.retain(|protection| !matches!(protection, Protection::Password(_)));
        *self = Self::Closed {
            reason: Some(reason.chars().take(REASON_CHARS_MAX).collect()),
            listed: Protections(listed),
        };
    }

    /// Also refuses the clients that `more` refuses. If one route cannot express both, it is closed, and the error says why.
    pub fn tighten(&mut self, more: &Self) -> Result<(), &'static str> {
        let mut result = Ok(());
        for protection in more.protections() {
            result = result.and(self.add(protection));
        }
        if let Some(reason) = more.closed_reason().or(result.err())
            && !self.is_closed()
        {
            self.close(reason);
        }
        result
    }

    /// Takes the kinds of protection that it lacks. Closed `defaults` close it, unless it has a password of its own.
    pub fn inherit(&mut self, defaults: &Self) {
        if let Some(reason) = defaults.closed_reason()
            && !self.is_closed()
            && self.password().is_none()
        {
            self.close(reason);
        }
        for protection in defaults.protections() {
            if !self
                .protections()
                .iter()
                .any(|own| own.has_kind_of(protection))
            {
                self.insert(protection);
            }
        }
    }

    fn add(&mut self, more: &Protection) -> Result<(), &'static str> {
        if let Self::Restricted(listed) | Self::Closed { listed, .. } = self
            && let Some(own) = listed.0.iter_mut().find(|own| own.has_kind_of(more))
        {
            return own.tighten(more);
        }
        self.insert(more);
        Ok(())
    }

    /// Adds a protection of a kind that it lacks.
    fn insert(&mut self, protection: &Protection) {
        match (&mut *self, protection) {
            (Self::Open, _) => *self = protection.clone().into(),
            (Self::Closed { .. }, Protection::Password(_)) => {}
            (Self::Restricted(listed) | Self::Closed { listed, .. }, _) => {
                listed.0.push(protection.clone());
                listed.0.sort();
            }
        }
    }

    /// Checks that every value is valid and canonical.
    pub fn check(&self) -> Result<(), RouteError> {
        self.protections().iter().try_for_each(Protection::check)
    }
}

impl From<Protection> for Access {
    fn from(protection: Protection) -> Self {
        match protection {
            Protection::Allowlist(networks) if networks.is_empty() => Self::Open,
            protection => Self::Restricted(Protections(vec![protection])),
        }
    }
}

impl Protection {
    /// The name of its kind.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Allowlist(_) => "IP allowlist",
            Self::Password(_) => "password",
            Self::Login(_) => "login",
        }
    }

    /// The allowlist of these networks, in its canonical form.
    #[must_use]
    pub fn allowing(networks: &Vec<IpNet>) -> Self {
        let merged = IpNet::aggregate(networks);
        Self::Allowlist(merged.iter().map(ToString::to_string).collect())
    }

    fn has_kind_of(&self, other: &Self) -> bool {
        discriminant(self) == discriminant(other)
    }

    fn refuses_clients(&self) -> bool {
        match self {
            Self::Allowlist(networks) => {
                let is_listed = |all: &&str| networks.iter().any(|network| network == all);
                !ALL_ADDRESSES.iter().all(is_listed)
            }
            Self::Password(_) | Self::Login(_) => true,
        }
    }

    fn covers(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Allowlist(own), Self::Allowlist(wide)) => inside(own, wide).len() == own.len(),
            (Self::Allowlist(_) | Self::Password(_) | Self::Login(_), _) => self == other,
        }
    }

    /// `more` is of the same kind.
    fn tighten(&mut self, more: &Self) -> Result<(), &'static str> {
        if self == more {
            return Ok(());
        }
        let common = match (&*self, more) {
            // Two networks are either disjoint, or one contains the other.
            (Self::Allowlist(own), Self::Allowlist(more)) => {
                [inside(own, more), inside(more, own)].concat()
            }
            (Self::Allowlist(_), _) => Vec::new(),
            (Self::Password(_), _) => {
                return Err("the address has two different authentication settings");
            }
            (Self::Login(_), _) => {
                return Err("the address has two different forward auth services");
            }
        };
        if common.is_empty() {
            return Err("its IP allowlists have no address in common");
        }
        *self = Self::allowing(&common);
        Ok(())
    }

    fn check(&self) -> Result<(), RouteError> {
        let is_canonical = |text: &String| {
            let network = text.parse::<IpNet>();
            network.is_ok_and(|network| network.trunc().to_string() == *text)
        };
        match self {
            Self::Allowlist(networks)
                if networks.len() > NETWORKS_MAX || !networks.iter().all(is_canonical) =>
            {
                Err(RouteError::Option {
                    name: "IP allowlist",
                    reason: "it must be at most 256 networks like 10.0.0.0/8",
                })
            }
            Self::Allowlist(_) | Self::Password(_) => Ok(()),
            Self::Login(login) => {
                super::options::check_headers(&login.request_headers)?;
                login.check().map_err(|reason| RouteError::Option {
                    name: "forward auth service",
                    reason,
                })
            }
        }
    }
}

/// The networks of `narrow` that lie within one of `wide`.
fn inside(narrow: &[String], wide: &[String]) -> Vec<IpNet> {
    let parse = |text: &String| text.parse::<IpNet>().ok();
    let wide: Vec<IpNet> = wide.iter().filter_map(parse).collect();
    let is_inside = |network: &IpNet| wide.iter().any(|wide| wide.contains(network));
    narrow.iter().filter_map(parse).filter(is_inside).collect()
}

/// The fields in a record. A closed route has a password without users, so that a reader that knows passwords refuses everyone.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Stored {
    #[serde(skip_serializing_if = "Option::is_none")]
    auth: Option<StoredAuth>,
    #[serde(skip_serializing_if = "is_default")]
    allow: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    forward_auth: Option<ForwardAuth>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct StoredAuth {
    users: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

impl From<Stored> for Access {
    fn from(stored: Stored) -> Self {
        let (password, closure) = match stored.auth {
            Some(StoredAuth { users, reason }) => match Auth::from_stored(users) {
                Some(auth) => (Some(auth), None),
                None => (None, Some(reason)),
            },
            None => (None, None),
        };
        let listed = [
            (!stored.allow.is_empty()).then_some(Protection::Allowlist(stored.allow)),
            password.map(Protection::Password),
            stored.forward_auth.map(Protection::Login),
        ];
        let listed = Protections(listed.into_iter().flatten().collect());
        match closure {
            Some(reason) => Self::Closed { reason, listed },
            None if listed.0.is_empty() => Self::Open,
            None => Self::Restricted(listed),
        }
    }
}

impl From<Access> for Stored {
    fn from(access: Access) -> Self {
        let mut stored = Self::default();
        let listed = match access {
            Access::Open => return stored,
            Access::Restricted(listed) => listed,
            Access::Closed { reason, listed } => {
                stored.auth.get_or_insert_default().reason = reason;
                listed
            }
        };
        for protection in listed.0 {
            match protection {
                Protection::Allowlist(networks) => stored.allow = networks,
                Protection::Password(auth) => {
                    stored.auth.get_or_insert_default().users = auth.into_stored();
                }
                Protection::Login(login) => stored.forward_auth = Some(login),
            }
        }
        stored
    }
}

#[cfg(test)]
#[path = "access_tests.rs"]
mod tests;
