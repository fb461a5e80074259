//! Authorization: checks an actor against the permissions that a request needs.
//! Every decision to allow or deny a request is made here.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::Machine;
use crate::auth::needs::{Access, Need};
use crate::auth::{Auth, User};
use crate::error::Refusal;

/// The identity behind a request. A request without an actor is unauthenticated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Actor {
    /// An internal request of the store.
    Store,
    User {
        /// The name authenticated by the member that received the request.
        name: Arc<str>,
        /// The [`Auth::revision`] at the time of authentication.
        revision: u64,
    },
    /// The receiving member has already authorized the request, because it touches more keys than the client needs
    /// permission for. Valid until users or roles change.
    Preauthorized {
        /// The [`Auth::revision`] at the time of authorization.
        revision: u64,
    },
}

impl Auth {
    /// Checks that `actor` satisfies `need`.
    ///
    /// # Errors
    /// - `UserEmpty` if there is no actor.
    /// - `AuthOldRevision` if users or roles have changed since the actor was authenticated.
    /// - `UserNotFound` if an unknown user needs the root role.
    /// - `PermissionDenied` otherwise.
    pub fn check(&self, actor: Option<&Actor>, need: &Need<'_>) -> Result<(), Refusal> {
        self.check_with(actor, need, &mut |_, _| Ok(()))
    }

    /// Checks a key read or write against a single role's permissions. Used for anonymous clients.
    pub fn check_role(&self, role: &str, need: &Need<'_>) -> Result<(), Refusal> {
        let grants = self.grants(&BTreeSet::from([role.to_owned()]));
        let allowed = match need {
            Need::Read(start, end) => grants.read.contains(start, end),
            Need::Write(start, end) => grants.write.contains(start, end),
            _ => false,
        };
        if allowed {
            Ok(())
        } else {
            Err(Refusal::PermissionDenied)
        }
    }

    /// Like [`Auth::check`], but delegates needs that concern a lease's keys to `leases`.
    fn check_with(
        &self,
        actor: Option<&Actor>,
        need: &Need<'_>,
        leases: &mut dyn FnMut(&User, &Need<'_>) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        if !self.enabled {
            return Ok(());
        }
        let (name, revision) = match actor {
            Some(Actor::Store) => return Ok(()),
            Some(Actor::Preauthorized { revision }) if *revision < self.revision => {
                return Err(Refusal::AuthOldRevision);
            }
            Some(Actor::Preauthorized { .. }) => return Ok(()),
            Some(Actor::User { name, revision }) => (name, *revision),
            None => return Err(Refusal::UserEmpty),
        };
        let user = self.users.get(&name[..]);
        let root = user.is_some_and(|user| user.grants.root);
        let allowed = match need {
            Need::Nothing | Need::Identity => true,
            Need::Root if user.is_none() => return Err(Refusal::UserNotFound),
            Need::Root => root,
            Need::SelfOrRoot(requested) => root || **requested == **name,
            Need::OwnRole(role) => root || user.is_some_and(|user| user.roles.contains(&role[..])),
            Need::Read(..)
            | Need::Write(..)
            | Need::ReadLease(_)
            | Need::WriteLease(_)
            | Need::ReadAllLeases => {
                // As in etcd, only key access checks the auth revision. Otherwise each change by an administrator would
                // invalidate their own signed token.
                if revision < self.revision {
                    return Err(Refusal::AuthOldRevision);
                }
                match (user, need) {
                    (None, _) => false,
                    (Some(_), _) if root => true,
                    (Some(user), Need::Read(start, end)) => user.grants.read.contains(start, end),
                    (Some(user), Need::Write(start, end)) => user.grants.write.contains(start, end),
                    (Some(user), need) => return leases(user, need),
                }
            }
        };
        if allowed {
            Ok(())
        } else {
            Err(Refusal::PermissionDenied)
        }
    }
}

impl Machine {
    /// Checks that `actor` is permitted `access`. Always succeeds while authentication is disabled.
    ///
    /// # Errors
    /// As [`Auth::check`].
    pub fn authorize(&self, actor: Option<&Actor>, access: Access<'_>) -> Result<(), Refusal> {
        if !self.auth.enabled {
            return Ok(());
        }
        access.needs(&mut |need| {
            self.auth.check_with(actor, &need, &mut |user, need| {
                self.check_leases(user, need)
            })
        })
    }

    /// Checks the user's permission for every key attached to one lease, or to all leases.
    fn check_leases(&self, user: &User, need: &Need<'_>) -> Result<(), Refusal> {
        use crate::request::RangeEnd::Single;
        let allowed = match need {
            Need::WriteLease(id) => {
                let keys = self.leases.keys(*id);
                keys.iter()
                    .all(|key| user.grants.write.contains(key, &Single))
            }
            Need::ReadLease(id) => {
                let keys = self.leases.keys(*id);
                keys.iter()
                    .all(|key| user.grants.read.contains(key, &Single))
            }
            Need::ReadAllLeases => self.leases.iter().all(|lease| {
                let keys = self.leases.keys(lease.id);
                keys.iter()
                    .all(|key| user.grants.read.contains(key, &Single))
            }),
            // `check_with` handles the other needs.
            _ => false,
        };
        if allowed {
            Ok(())
        } else {
            Err(Refusal::PermissionDenied)
        }
    }
}
