//! The replicated authentication state: users, roles, permissions and the enabled flag.
//!
//! `needs.rs` lists the permissions that a request requires, `authorize.rs` checks them, `permission.rs` merges key ranges
//! and `encoding.rs` holds the encodings. This module sees only password hashes; the server issues and verifies tokens.

mod authorize;
mod change;
mod encoding;
mod needs;
mod permission;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

pub use authorize::Actor;
pub use change::AuthChange;
pub use needs::{Access, Need};
pub use permission::{Permission, PermissionKind};

use crate::auth::permission::Ranges;

/// Name of the user and of the role that are required to enable authentication. The role permits everything.
pub const ROOT: &str = "root";

/// The auth revision of a store whose users and roles have never changed.
const FIRST_REVISION: u64 = 1;

/// Bytes of the key that signs simple tokens.
pub const TOKEN_KEY_BYTES: usize = 32;

#[derive(Clone, PartialEq, Eq)]
pub struct User {
    /// The bcrypt hash; `None` if the user authenticates only by certificate.
    pub password: Option<String>,
    pub roles: BTreeSet<String>,
    /// The auth revision at which the user was created or its password last set. Earlier logins are invalid.
    pub generation: u64,
    /// Derived from `roles`.
    grants: Arc<Grants>,
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The hash is omitted because it allows offline password guessing.
        f.debug_struct("User")
            .field("roles", &self.roles)
            .field("generation", &self.generation)
            .finish_non_exhaustive()
    }
}

/// The combined permissions of a user's roles.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Grants {
    root: bool,
    read: Ranges,
    write: Ranges,
}

/// The replicated state of authentication.
#[derive(Clone, PartialEq, Eq)]
pub struct Auth {
    enabled: bool,
    /// Incremented by each change. Tokens and commands record the revision at which they were created.
    revision: u64,
    users: BTreeMap<String, User>,
    /// Each role's permissions, sorted by start key.
    roles: BTreeMap<String, Vec<Permission>>,
    /// Signs simple tokens. Regenerated each time authentication is enabled.
    token_key: [u8; TOKEN_KEY_BYTES],
}

impl Default for Auth {
    fn default() -> Self {
        Self {
            enabled: false,
            revision: FIRST_REVISION,
            users: BTreeMap::new(),
            roles: BTreeMap::new(),
            token_key: [0; TOKEN_KEY_BYTES],
        }
    }
}

impl fmt::Debug for Auth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Auth")
            .field("enabled", &self.enabled)
            .field("revision", &self.revision)
            .field("users", &self.users)
            .field("roles", &self.roles)
            .finish_non_exhaustive()
    }
}

impl Auth {
    /// Builds the state from roles and users imported from another store. That store's tokens stay valid only if
    /// `token_key` is the same.
    #[must_use]
    pub fn from_parts(
        (enabled, revision): (bool, u64),
        token_key: [u8; TOKEN_KEY_BYTES],
        mut roles: BTreeMap<String, Vec<Permission>>,
        users: BTreeMap<String, (Option<String>, BTreeSet<String>)>,
    ) -> Self {
        for permissions in roles.values_mut() {
            permissions.sort_by(|a, b| a.keys.start.cmp(&b.keys.start));
        }
        let mut auth = Self {
            enabled,
            // The first revision is reserved for a state without users.
            revision: revision.max(FIRST_REVISION + 1),
            users: BTreeMap::new(),
            roles,
            token_key,
        };
        for (name, (password, roles)) in users {
            let user = User {
                password,
                generation: auth.revision,
                grants: auth.grants(&roles),
                roles,
            };
            auth.users.insert(name, user);
        }
        auth
    }

    #[must_use]
    pub const fn enabled(&self) -> bool {
        self.enabled
    }

    /// Returns the auth revision, which starts at 1 and increases with each change.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    #[must_use]
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name)
    }

    /// All users by name.
    pub fn users(&self) -> impl Iterator<Item = (&str, &User)> {
        self.users.iter().map(|(name, user)| (&name[..], user))
    }

    /// Permissions of a role.
    #[must_use]
    pub fn role(&self, name: &str) -> Option<&[Permission]> {
        self.roles.get(name).map(|permissions| &permissions[..])
    }

    /// Names of all roles, in order.
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        self.roles.keys().map(|name| &name[..])
    }

    /// Signs simple tokens. Secret.
    #[must_use]
    pub const fn token_key(&self) -> &[u8; TOKEN_KEY_BYTES] {
        &self.token_key
    }

    /// Whether the authentication state has never been changed.
    fn is_pristine(&self) -> bool {
        self.revision == FIRST_REVISION && !self.enabled
    }

    /// Merges the permissions of `roles`.
    fn grants(&self, roles: &BTreeSet<String>) -> Arc<Grants> {
        let mut grants = Grants {
            root: roles.contains(ROOT),
            ..Grants::default()
        };
        for permission in roles
            .iter()
            .filter_map(|role| self.roles.get(role))
            .flatten()
        {
            if permission.kind.reads() {
                grants.read.add(&permission.keys);
            }
            if permission.kind.writes() {
                grants.write.add(&permission.keys);
            }
        }
        Arc::new(grants)
    }

    /// Recomputes the grants of every user that has `role`.
    fn refresh_role(&mut self, role: &str) {
        let mut users = std::mem::take(&mut self.users);
        for user in users.values_mut().filter(|user| user.roles.contains(role)) {
            user.grants = self.grants(&user.roles);
        }
        self.users = users;
    }
}
