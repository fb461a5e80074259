//! `/v2/auth`: the v2 API for the users and roles that it shares with v3.
//! Each request is checked against the current state and translated into v3 auth changes. Messages and statuses are
//! etcd 2's.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use store_machine::auth::{Auth, AuthChange, ROOT, TOKEN_KEY_BYTES};

use crate::permissions::{self, Patterns};

/// The role for requests without credentials.
pub const GUEST: &str = "guest";

/// An error response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denied {
    /// The HTTP status.
    pub status: u16,
    pub text: String,
}

impl Denied {
    pub(crate) fn new(status: u16, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { status, text }
    }
}

/// The v3 changes for a request, and the response to send once they are applied.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// Applied in order.
    pub changes: Vec<AuthChange>,
    /// The HTTP status.
    pub status: u16,
    pub body: Option<Value>,
}

impl Change {
    fn new(changes: Vec<AuthChange>) -> Self {
        Self {
            changes,
            status: 200,
            body: None,
        }
    }
}

/// Parses an array of strings. Null counts as empty; any other value returns `None`.
pub(crate) fn names(value: &Value) -> Option<Vec<String>> {
    match value {
        Value::Null => Some(Vec::new()),
        Value::Array(list) => list
            .iter()
            .map(|item| item.as_str().map(str::to_owned))
            .collect(),
        _ => None,
    }
}

/// Parses the first JSON value in `body` and ignores trailing data.
fn parse(body: &[u8]) -> Result<Value, Denied> {
    let mut values = serde_json::Deserializer::from_slice(body).into_iter::<Value>();
    let value = values.next().and_then(Result::ok);
    value.filter(Value::is_object).ok_or_else(invalid_json)
}

fn invalid_json() -> Denied {
    Denied::new(400, "Invalid JSON in request body.")
}

/// A request to create or update a user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserRequest {
    name: String,
    /// Plaintext. The caller hashes it before [`UserRequest::change`].
    pub password: Option<String>,
    roles: Vec<String>,
    grant: Vec<String>,
    revoke: Vec<String>,
}

impl UserRequest {
    /// Fails if the body is invalid or names a user other than `name`.
    pub fn parse(name: &str, body: &[u8]) -> Result<Self, Denied> {
        let value = parse(body)?;
        let list = |field: &str| names(&value[field]).ok_or_else(invalid_json);
        let text = |field: &str| match &value[field] {
            Value::Null => Ok(None),
            Value::String(text) => Ok(Some(text.clone())),
            _ => Err(invalid_json()),
        };
        let request = Self {
            name: name.to_owned(),
            password: text("password")?.filter(|password| !password.is_empty()),
            roles: list("roles")?,
            grant: list("grant")?,
            revoke: list("revoke")?,
        };
        if text("user")?.unwrap_or_default() != name {
            let line = "User JSON name does not match the name in the URL";
            return Err(Denied::new(400, line));
        }
        let changes = !request.grant.is_empty() || !request.revoke.is_empty();
        if changes && !request.roles.is_empty() {
            let line = "User JSON contains both roles and grant/revoke";
            return Err(Denied::new(400, line));
        }
        Ok(request)
    }

    /// Plans the creation or update. `hash` is the hashed password, if one was given.
    pub fn change(self, auth: &Auth, hash: Option<String>) -> Result<Change, Denied> {
        let name = &self.name;
        let updates = !self.grant.is_empty() || !self.revoke.is_empty();
        match auth.user(name) {
            None if updates => Err(no_user(name)),
            Some(user) if updates || self.roles.is_empty() => {
                let roles = user.roles.clone();
                self.update(auth, roles, hash)
            }
            Some(_) => {
                let text = format!("auth: User {name} already exists.");
                Err(Denied::new(409, text))
            }
            None => self.create(auth, hash),
        }
    }

    fn create(self, auth: &Auth, hash: Option<String>) -> Result<Change, Denied> {
        let name = self.name;
        if hash.is_none() {
            let text = format!("auth: Cannot create user {name} with an empty password");
            return Err(Denied::new(400, text));
        }
        // Creating a user with roles returns 200, like an update.
        let status = if self.roles.is_empty() { 201 } else { 200 };
        let mut roles: BTreeSet<String> = self.roles.into_iter().collect();
        if name == ROOT {
            roles.insert(ROOT.to_owned());
        }
        let mut changes = vec![AuthChange::UserAdd {
            name: name.clone(),
            password: hash,
        }];
        for role in &roles {
            changes.push(grant(auth, &name, role)?);
        }
        let body = Some(json!({ "user": name, "roles": roles }));
        Ok(Change {
            changes,
            status,
            body,
        })
    }

    fn update(
        self,
        auth: &Auth,
        mut roles: BTreeSet<String>,
        hash: Option<String>,
    ) -> Result<Change, Denied> {
        let (user, mut changes) = (self.name, Vec::new());
        if let Some(password) = hash {
            let name = user.clone();
            changes.push(AuthChange::UserPassword { name, password });
        }
        for role in self.grant {
            changes.push(grant(auth, &user, &role)?);
            if !roles.insert(role.clone()) {
                let text = format!("auth: Granting duplicate role {role} for user {user}");
                return Err(Denied::new(409, text));
            }
        }
        for role in self.revoke {
            if !roles.remove(&role) {
                let text = format!("auth: Revoking ungranted role {role} for user {user}");
                return Err(Denied::new(409, text));
            }
            let user = user.clone();
            changes.push(AuthChange::UserRevoke { user, role });
        }
        if changes.is_empty() {
            let line = "auth: User not updated. Use grant/revoke/password to update the user.";
            return Err(Denied::new(400, line));
        }
        let body = json!({ "user": user, "roles": roles });
        Ok(Change {
            body: Some(body),
            ..Change::new(changes)
        })
    }
}

/// Fails for an unknown role, which v3 cannot grant.
fn grant(auth: &Auth, user: &str, role: &str) -> Result<AuthChange, Denied> {
    if role != ROOT && auth.role(role).is_none() {
        return Err(no_role(role));
    }
    Ok(AuthChange::UserGrant {
        user: user.to_owned(),
        role: role.to_owned(),
    })
}

fn no_user(name: &str) -> Denied {
    Denied::new(404, format!("auth: User {name} does not exist."))
}

fn no_role(name: &str) -> Denied {
    Denied::new(404, format!("auth: Role {name} does not exist."))
}

/// Lists all users with their roles and permissions.
#[must_use]
pub fn users(auth: &Auth) -> Value {
    let users: Vec<Value> = auth
        .users()
        .filter_map(|(name, _)| user_json(auth, name))
        .collect();
    json!({ "users": users })
}

pub fn user(auth: &Auth, name: &str) -> Result<Value, Denied> {
    user_json(auth, name).ok_or_else(|| no_user(name))
}

fn user_json(auth: &Auth, name: &str) -> Option<Value> {
    let user = auth.user(name)?;
    let names = user
        .roles
        .iter()
        .filter_map(|role| permissions::role_json(auth, role));
    let roles: Vec<Value> = names.collect();
    let mut value = json!({ "user": name });
    if !roles.is_empty() {
        value["roles"] = roles.into();
    }
    Some(value)
}

pub fn delete_user(auth: &Auth, name: &str) -> Result<Change, Denied> {
    if auth.enabled() && name == ROOT {
        let line = "auth: Cannot delete root user while auth is enabled.";
        return Err(Denied::new(403, line));
    }
    if auth.user(name).is_none() {
        return Err(Denied::new(
            404,
            format!("auth: User {name} does not exist"),
        ));
    }
    let name = name.to_owned();
    Ok(Change::new(vec![AuthChange::UserDelete { name }]))
}

/// Lists all roles. `root` is included even if it was never created.
#[must_use]
pub fn roles(auth: &Auth) -> Value {
    let names: BTreeSet<&str> = auth.roles().chain([ROOT]).collect();
    let roles = names
        .into_iter()
        .filter_map(|name| permissions::role_json(auth, name));
    json!({ "roles": roles.collect::<Vec<_>>() })
}

pub fn role(auth: &Auth, name: &str) -> Result<Value, Denied> {
    permissions::role_json(auth, name).ok_or_else(|| no_role(name))
}

/// Creates a role, or grants and revokes patterns on an existing one.
pub fn put_role(auth: &Auth, name: &str, body: &[u8]) -> Result<Change, Denied> {
    let value = parse(body)?;
    let patterns = |field: &str| Patterns::parse(&value[field]).ok_or_else(invalid_json);
    let [all, grant, revoke] = ["permissions", "grant", "revoke"].map(patterns);
    let (all, grant, revoke) = (all?, grant?, revoke?);
    if value["role"] != name {
        let line = "Role JSON name does not match the name in the URL";
        return Err(Denied::new(400, line));
    }
    let creates = grant.is_empty() && revoke.is_empty();
    if !creates && !all.is_empty() {
        let line = "Role JSON contains both permissions and grant/revoke";
        return Err(Denied::new(400, line));
    }
    not_root(name)?;
    match auth.role(name) {
        Some(_) if creates => {
            let text = format!("auth: Role {name} already exists.");
            Err(Denied::new(409, text))
        }
        None if creates => {
            let mut changes = vec![AuthChange::RoleAdd {
                name: name.to_owned(),
            }];
            changes.extend(permissions::changes(name, &[], &all, &revoke)?);
            Ok(Change {
                changes,
                status: 201,
                body: None,
            })
        }
        None => Err(no_role(name)),
        Some(before) => {
            let changes = permissions::changes(name, before, &grant, &revoke)?;
            if changes.is_empty() {
                let line = "auth: Role not updated. Use grant/revoke to update the role.";
                return Err(Denied::new(400, line));
            }
            Ok(Change::new(changes))
        }
    }
}

fn not_root(name: &str) -> Result<(), Denied> {
    if name == ROOT {
        let line = "auth: Cannot modify role root: is root role.";
        return Err(Denied::new(403, line));
    }
    Ok(())
}

pub fn delete_role(auth: &Auth, name: &str) -> Result<Change, Denied> {
    not_root(name)?;
    if auth.role(name).is_none() {
        return Err(Denied::new(
            404,
            format!("auth: Role {name} doesn't exist."),
        ));
    }
    let name = name.to_owned();
    Ok(Change::new(vec![AuthChange::RoleDelete { name }]))
}

/// Whether requests without credentials have the role `guest`. In v3 that name means nothing special, so a role that was
/// made for some users stays theirs.
#[must_use]
pub fn admits_guests(auth: &Auth) -> bool {
    auth.role(GUEST).is_some() && auth.users().all(|(_, user)| !user.roles.contains(GUEST))
}

/// Enables authentication. Unlike in etcd 2, a new role `guest` has no permissions, because they would cover v3's keys too.
///
/// # Errors
/// Fails if authentication is already enabled or the user `root` does not exist.
pub fn enable(auth: &Auth, token_key: [u8; TOKEN_KEY_BYTES]) -> Result<Change, Denied> {
    if auth.enabled() {
        return Err(Denied::new(409, "auth: already enabled"));
    }
    let Some(root) = auth.user(ROOT) else {
        let line = "auth: No root user available, please create one";
        return Err(Denied::new(409, line));
    };
    let mut changes = Vec::new();
    if !root.roles.contains(ROOT) {
        changes.push(grant(auth, ROOT, ROOT)?);
    }
    if auth.role(GUEST).is_none() {
        let name = GUEST.to_owned();
        changes.push(AuthChange::RoleAdd { name });
    }
    changes.push(AuthChange::Enable { token_key });
    Ok(Change::new(changes))
}

pub fn disable(auth: &Auth) -> Result<Change, Denied> {
    if !auth.enabled() {
        return Err(Denied::new(409, "auth: already disabled"));
    }
    Ok(Change::new(vec![AuthChange::Disable]))
}
