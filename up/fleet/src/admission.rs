//! Invitations, and the decision whether a host may join. The shell writes the result in one transaction, on the
//! condition that neither the table nor the invitation has changed.

use std::net::{IpAddr, SocketAddr};

use catalog::fleet::{Host, Limits, Role, VERSION};
use catalog::timestamp::format_millis;
use ring::hmac;
use serde::{Deserialize, Serialize};

use crate::token::{hex, invitation_id, unhex};

/// Certificates of the local CA and the order of records depend on the clocks. Two minutes allow a clock set by hand.
const CLOCK_DIFFERENCE_MS_MAX: u64 = 120_000;

/// The leader pings every host in each round, and each host holds the whole table.
pub const HOSTS_MAX: usize = 500;

/// The length of a host name in DNS.
const NAME_BYTES_MAX: usize = 253;

/// What an invitation grants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InvitationOptions {
    pub role: Role,
    #[serde(flatten)]
    pub limits: Limits,
    /// The name of the host whose place the new one takes.
    pub replace: Option<String>,
    pub expires_at_ms: u64,
}

/// An invitation in the store. It does not hold the secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    pub version: u32,
    pub id: String,
    pub terms: InvitationOptions,
    /// `None` for any number.
    pub uses_max: Option<u32>,
    pub uses: u32,
    /// HMAC of the secret and the terms. Its key derives from the sealing key, which a member gets when it joins, so
    /// the right to write to the store is not enough to obtain it.
    proof: String,
}

impl Invitation {
    #[must_use]
    pub fn new(secret: &str, terms: InvitationOptions, uses_max: Option<u32>, key: &[u8]) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, key);
        Self {
            version: VERSION,
            id: invitation_id(secret),
            proof: hex(hmac::sign(&key, &signed(secret, &terms)).as_ref()),
            terms,
            uses_max,
            uses: 0,
        }
    }

    fn is_for(&self, secret: &str, key: &[u8]) -> bool {
        let key = hmac::Key::new(hmac::HMAC_SHA256, key);
        hmac::verify(&key, &signed(secret, &self.terms), &unhex(&self.proof)).is_ok()
    }

    #[must_use]
    pub fn is_used_up(&self) -> bool {
        self.uses_max.is_some_and(|most| self.uses >= most)
    }
}

/// Names each field, so that a later version can add one without voiding open invitations.
fn signed(secret: &str, terms: &InvitationOptions) -> Vec<u8> {
    let InvitationOptions {
        role,
        limits,
        replace,
        expires_at_ms,
    } = terms;
    let fields = (
        secret,
        role,
        &limits.routes,
        &limits.services,
        replace,
        expires_at_ms,
    );
    serde_json::to_vec(&fields).unwrap_or_default()
}

/// What a joining host says.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Application {
    pub secret: String,
    pub name: String,
    pub socket: SocketAddr,
    pub program: String,
    pub now_ms: u64,
}

/// What the admitting member knows.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// Of the key that the joining host has presented.
    pub id: &'a str,
    pub certificate: &'a str,
    /// The one with the secret's id.
    pub invitation: Option<&'a Invitation>,
    /// The ids of the invitations that existed when a host with the applicant's name was removed.
    pub before_removal: &'a [String],
    pub hosts: &'a [Host],
    pub key: &'a [u8],
    pub own_address: IpAddr,
    pub program: &'a str,
    pub now_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// It is in the table already: an earlier join was interrupted.
    Resume(Host),
    /// Write both. `replaces` is the host that has the name now.
    Admit {
        host: Host,
        invitation: Box<Invitation>,
        replaces: Option<Box<Host>>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the fleet does not know this token: it is wrong, or was revoked")]
    Unknown,
    #[error("the token expired at {0}")]
    Expired(String),
    #[error("the token has been used as often as it allows")]
    UsedUp,
    #[error("{0} was removed from the fleet after this token was made")]
    Removed(String),
    #[error("the fleet runs muster {fleet}, and this host {own}")]
    Version { fleet: String, own: String },
    #[error("this host's clock is {seconds} s {direction} the fleet's")]
    Clock {
        seconds: u64,
        direction: &'static str,
    },
    #[error("{0:?} is not a valid name for a host")]
    BadName(String),
    #[error("the fleet already has a host called {0}")]
    NameTaken(String),
    #[error("the token is for replacing {wanted}, and this host is called {own}")]
    OtherName { wanted: String, own: String },
    #[error("other hosts cannot reach this one at {0}")]
    BadAddress(IpAddr),
    #[error("the host {name} already has the address {socket}")]
    AddressTaken { name: String, socket: SocketAddr },
    #[error("the fleet has {HOSTS_MAX} hosts, which is the limit")]
    Full,
}

impl Refusal {
    #[must_use]
    pub fn hint(&self) -> String {
        match self {
            Self::UsedUp => {
                "run `muster invite` on a member for a new token; with --uses, one token admits several hosts".to_owned()
            }
            Self::Unknown | Self::Expired(_) | Self::Removed(_) => {
                "run `muster invite` on a member for a new token".to_owned()
            }
            Self::Version { .. } => {
                "install the fleet's version here, or upgrade the fleet first".to_owned()
            }
            Self::Clock { .. } => {
                "set both clocks, for example with `timedatectl set-ntp true`".to_owned()
            }
            Self::BadName(_) => {
                "set --node to a name of letters, digits, dots, dashes and underscores".to_owned()
            }
            Self::NameTaken(name) | Self::AddressTaken { name, .. } => format!(
                "if this is {name} after a reinstallation, join with a token from `muster invite --replace {name}`; \
                 otherwise choose another {}",
                if matches!(self, Self::NameTaken(_)) {
                    "name with --node"
                } else {
                    "address with --fleet-address"
                }
            ),
            Self::OtherName { wanted, .. } => format!("add --node {wanted}"),
            Self::BadAddress(_) => "set this host's address with --fleet-address".to_owned(),
            Self::Full => "remove hosts with `muster hosts remove`".to_owned(),
        }
    }
}

pub fn decide(application: &Application, context: &Context<'_>) -> Result<Decision, Refusal> {
    let invitation = context
        .invitation
        .filter(|one| one.is_for(&application.secret, context.key));
    let invitation = invitation.ok_or(Refusal::Unknown)?;
    let terms = &invitation.terms;
    if let Some(known) = context.hosts.iter().find(|host| host.id == context.id) {
        // The table alone must not raise a worker to a member, who gets the sealing key.
        let is_granted = known.role == terms.role && !known.leaving;
        return is_granted
            .then(|| Decision::Resume(known.clone()))
            .ok_or(Refusal::Unknown);
    }
    if context.now_ms >= terms.expires_at_ms {
        return Err(Refusal::Expired(format_millis(terms.expires_at_ms)));
    }
    if invitation.is_used_up() {
        return Err(Refusal::UsedUp);
    }
    // An unused invitation to replace a host is meant for its successor.
    if terms.replace.is_none() && context.before_removal.contains(&invitation.id) {
        return Err(Refusal::Removed(application.name.clone()));
    }
    check_host(application, context)?;
    let is_named = |name: &str| name.eq_ignore_ascii_case(&application.name);
    let replaces = context.hosts.iter().find(|host| is_named(&host.name));
    match (&terms.replace, replaces) {
        (Some(wanted), _) if !is_named(wanted) => {
            let (wanted, own) = (wanted.clone(), application.name.clone());
            return Err(Refusal::OtherName { wanted, own });
        }
        (None, Some(other)) => return Err(Refusal::NameTaken(other.name.clone())),
        (_, None) if context.hosts.len() >= HOSTS_MAX => return Err(Refusal::Full),
        _ => {}
    }
    let socket = application.socket;
    let mut others = context.hosts.iter().filter(|host| !is_named(&host.name));
    if let Some(other) = others.find(|host| host.socket() == socket) {
        let name = other.name.clone();
        return Err(Refusal::AddressTaken { name, socket });
    }
    Ok(Decision::Admit {
        host: Host {
            version: VERSION,
            id: context.id.to_owned(),
            name: replaces.map_or(&application.name, |old| &old.name).clone(),
            role: terms.role,
            address: socket.ip(),
            port: socket.port(),
            certificate: context.certificate.to_owned(),
            limits: terms.limits.clone(),
            leaving: false,
            joined_at: format_millis(context.now_ms),
        },
        invitation: Box::new(Invitation {
            uses: invitation.uses.saturating_add(1),
            ..invitation.clone()
        }),
        replaces: replaces.cloned().map(Box::new),
    })
}

fn check_host(application: &Application, context: &Context<'_>) -> Result<(), Refusal> {
    if !application
        .program
        .split('.')
        .take(2)
        .eq(context.program.split('.').take(2))
    {
        let (fleet, own) = (context.program.to_owned(), application.program.clone());
        return Err(Refusal::Version { fleet, own });
    }
    let difference = application.now_ms.abs_diff(context.now_ms);
    if difference > CLOCK_DIFFERENCE_MS_MAX {
        let is_ahead = application.now_ms > context.now_ms;
        return Err(Refusal::Clock {
            seconds: difference / 1000,
            direction: if is_ahead { "ahead of" } else { "behind" },
        });
    }
    if !is_name(&application.name) {
        return Err(Refusal::BadName(application.name.clone()));
    }
    let address = application.socket.ip();
    is_reachable(address, context.own_address)
        .then_some(())
        .ok_or(Refusal::BadAddress(address))
}

#[must_use]
pub fn is_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(is_allowed)
}

/// Whether `address` can mean the same on every host. Loopback does so only in a fleet on one machine.
#[must_use]
pub fn is_reachable(address: IpAddr, own: IpAddr) -> bool {
    let is_special = match address {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast() || ip.octets()[0] == 0,
        IpAddr::V6(ip) => ip.is_unicast_link_local() || ip.to_ipv4_mapped().is_some(),
    };
    !is_special
        && !address.is_unspecified()
        && !address.is_multicast()
        && (own.is_loopback() || !address.is_loopback())
}

#[cfg(test)]
#[path = "admission_tests.rs"]
mod tests;
