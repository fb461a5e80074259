//! An authenticated session with a Vault server: sends requests and reads all secrets below a path.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use http_client::{Client, TlsFiles};
use hyper::Method;
use hyper::header::{HeaderMap, HeaderValue};
use serde_json::{Map, Value};
use store_client::mirror::KeyRange;
use syntax::percent;
use tokio::time::Instant;

use super::leases::Lease;
use super::login::IssuedToken;
use super::responses;
use super::secrets::{Mount, insert_field, insert_secret};
use crate::complete::ReadResult;
use crate::diff::Keys;
use crate::error::{Reason, SourceError};
use crate::prefix;

/// An unsealed server responds within milliseconds.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum folders below one path. More indicates a looping proxy or a mistake.
const FOLDERS_MAX: usize = 10_000;
/// Redirects per request. A standby redirects to the active server, which may have changed meanwhile.
const REDIRECTS_MAX: usize = 2;
/// The hint for a read that may be incomplete.
const HINT: &str = "the last known keys stay in use. Grant the token's policy read and list on this path, or \
                    treat the visible keys as complete with --accept-partial";

/// A path below which all secrets are read.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Root {
    pub(super) path: String,
    /// Only the children are requested, as with `/secret/app/`.
    children_only: bool,
}

impl Root {
    pub(super) fn from_range(range: &KeyRange) -> Self {
        Self {
            path: prefix::root(range),
            children_only: range.start.ends_with(b"/"),
        }
    }
}

/// The current server and token. The token is valid on all servers of the cluster.
pub(super) struct Session {
    pub(super) client: Client,
    pub(super) tls: TlsFiles,
    pub(super) headers: HeaderMap,
    pub(super) issued: Option<IssuedToken>,
    /// When to renew or replace the token; `None` for never.
    pub(super) renew_at: Option<Instant>,
    /// Whether the last attempt at that has failed, which has been logged.
    pub(super) has_failed_refresh: bool,
    /// Known mounts, and whether the current read has looked each up. An engine can be upgraded to KV 2 at any time.
    pub(super) mounts: Vec<(Mount, bool)>,
    /// When the token was obtained.
    pub(super) issued_at: Instant,
    /// Whether a complete read has succeeded with this token.
    pub(super) has_read_all: bool,
    /// The secrets that this token's reads have created, by API path.
    pub(super) held: BTreeMap<String, Held>,
    /// Whether this token has looked itself up, so that a later denial means that it has ended.
    pub(super) may_look_up: bool,
}

/// A secret that is used until its lease ends, because another read would create another one.
pub(super) struct Held {
    secret: Map<String, Value>,
    lease: Lease,
    /// When to renew or replace it; `None` for never.
    due: Option<Instant>,
}

pub(super) fn is_denied(error: &SourceError) -> bool {
    error.reason == Reason::Refused
}

impl Session {
    /// Sends one request and follows redirects. Returns `None` if nothing is stored at the path.
    pub(super) async fn request(
        &mut self,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<Option<Value>, SourceError> {
        let mut headers = HeaderMap::new();
        // Vault Proxy may require this header as protection against request forgery.
        headers.insert("x-vault-request", HeaderValue::from_static("true"));
        if let Some(issued) = &self.issued {
            let token = HeaderValue::from_str(&issued.token);
            let token = token.map_err(|_| {
                SourceError::new("Vault: the token is not a valid HTTP header value")
                    .with_reason(Reason::Invalid)
            })?;
            headers.insert("x-vault-token", token);
        }
        let body = match body {
            Value::Null => Bytes::new(),
            body => Bytes::from(body.to_string()),
        };
        let uri = format!("/v1/{path}");
        let mut redirects = 0;
        loop {
            let name = self.client.name();
            let response = self
                .client
                .send_timeout(method.clone(), &uri, &headers, body.clone(), CALL_TIMEOUT)
                .await;
            let response = response.map_err(|reason| {
                let message = format!("Vault at {name}: {reason}");
                SourceError::hinted(
                    message,
                    "check that Vault is running there, or set other addresses with --node",
                )
            })?;
            let active = responses::redirect(&response, name.starts_with("https://"));
            let Some(active) = active.filter(|_| redirects < REDIRECTS_MAX) else {
                return responses::parse_response(&response, &name, path);
            };
            redirects += 1;
            let target = http_client::target(&active, "https", 8200);
            let target =
                target.map_err(|error| SourceError::new(format!("Vault at {name}: {error}")))?;
            let client = Client::new(target, &self.tls, self.headers.clone());
            self.client = client.map_err(|reason| SourceError::new(format!("Vault: {reason}")))?;
        }
    }

    pub(super) async fn get(&mut self, path: &str) -> Result<Option<Value>, SourceError> {
        self.request(Method::GET, path, &Value::Null).await
    }

    /// Looks up the mount of a path. If the token may not look it up, uses the last known mount, or assumes KV 1.
    async fn mount(&mut self, path: &str) -> Result<Mount, SourceError> {
        let known = self
            .mounts
            .iter()
            .find(|(mount, _)| mount.contains(path))
            .cloned();
        if let Some((mount, true)) = known {
            return Ok(mount);
        }
        let api_path = format!("sys/internal/ui/mounts/{}", percent::path(path));
        let mount = match self.get(&api_path).await {
            Ok(response) => response.as_ref().and_then(Mount::read),
            Err(error) if is_denied(&error) => None,
            Err(other) => return Err(other),
        };
        if let Some(mount) = &mount {
            self.mounts
                .retain(|(old, _)| !old.contains(path) && old.path != mount.path);
            self.mounts.push((mount.clone(), true));
        }
        let mount = mount.or(known.map(|(mount, _)| mount));
        Ok(mount.unwrap_or_else(|| Mount {
            path: format!("{path}/"),
            versioned: false,
        }))
    }

    /// Reads all secrets at and below a path.
    pub(super) async fn walk(&mut self, root: &Root) -> Result<ReadResult, SourceError> {
        let path = root.path.trim_matches('/');
        if path.is_empty() {
            return Err(SourceError::hinted(
                "Vault: a resource cannot read from the root path",
                "include at least the mount, as in keys: [/secret]",
            )
            .with_reason(Reason::Invalid));
        }
        let mount = self.mount(path).await?.seen_from(path);
        let mut keys = Keys::new();
        match self.secret(&mount, path, &mut keys).await {
            Err(error) if is_denied(&error) && root.children_only => {}
            // A token for the secret `app` is denied `app/host`, although that may be a field of the secret.
            Err(error) if is_denied(&error) => {
                self.field(&mount, path, &mut keys).await?;
                if !keys.is_empty() {
                    return Ok(ReadResult::Complete(keys));
                }
                // The usual policy for a folder, `app/*`, does not cover `app`. Only a listing with names proves a folder.
                match self.list(&mount, path).await {
                    Ok(names) if !names.is_empty() => {}
                    Err(other) if !is_denied(&other) => return Err(other),
                    _ => return Err(error),
                }
            }
            other => other?,
        }
        // Nothing is stored below a created secret, and its policy rarely allows a listing.
        if self.held.contains_key(path) {
            return Ok(ReadResult::Complete(keys));
        }
        let mut hidden = None;
        let mut pending = vec![path.to_owned()];
        let mut folders = 0;
        while let Some(folder) = pending.pop() {
            folders += 1;
            if folders > FOLDERS_MAX {
                let message = format!("Vault: more than {FOLDERS_MAX} folders below {path}");
                return Err(SourceError::new(message).with_reason(Reason::Invalid));
            }
            let names = match self.list(&mount, &folder).await {
                Ok(names) => names,
                Err(error) if is_denied(&error) => {
                    // A token for a single secret may have read but not list permission.
                    let reason = match folder == path {
                        true => Reason::Unconfirmed,
                        false => Reason::Hidden,
                    };
                    hidden = Some(error.with_reason(reason));
                    continue;
                }
                Err(other) => return Err(other),
            };
            let mut shows_all = true;
            for name in &names {
                let below = format!("{folder}/{}", name.trim_matches('/'));
                if name.ends_with('/') {
                    pending.push(below);
                    continue;
                }
                let count = keys.len();
                match self.secret(&mount, &below, &mut keys).await {
                    Err(error) if is_denied(&error) => {
                        hidden = Some(error.with_reason(Reason::Hidden));
                    }
                    other => other?,
                }
                shows_all &= keys.len() > count;
            }
            // A listed secret without data is either soft-deleted in KV 2, or the names or permissions changed during
            // the read. A second listing distinguishes the two.
            if !shows_all && hidden.is_none() && self.list(&mount, &folder).await? != names {
                let name = self.client.name();
                let message = format!("Vault at {name}: {folder} changed while it was read");
                return Err(SourceError::new(message).with_reason(Reason::Busy));
            }
        }
        if keys.is_empty() && !root.children_only {
            self.field(&mount, path, &mut keys).await?;
            if !keys.is_empty() {
                return Ok(ReadResult::Complete(keys));
            }
            // Vault checks the policy before it looks for a secret, so its 404 proves that the path itself holds none.
            if let Some(cause) = hidden.take_if(|cause| cause.reason == Reason::Unconfirmed) {
                let hint = Some(HINT.to_owned());
                return Ok(ReadResult::Unlisted(SourceError { hint, ..cause }));
            }
        }
        if hidden.is_none() && keys.is_empty() && !self.may_list(&mount, path).await? {
            let message = format!(
                "Vault at {}: {path}: the path is empty, or hidden from this token",
                self.client.name()
            );
            hidden = Some(SourceError::new(message).with_reason(Reason::Unconfirmed));
        }
        Ok(match hidden {
            None => ReadResult::Complete(keys),
            Some(cause) => ReadResult::Partial {
                visible: keys,
                error: SourceError {
                    hint: Some(HINT.to_owned()),
                    ..cause
                },
            },
        })
    }

    /// Names right below a folder; those of folders end with a slash
    /// (<https://developer.hashicorp.com/vault/api-docs/secret/kv/kv-v2>, "List secrets").
    async fn list(&mut self, mount: &Mount, folder: &str) -> Result<Vec<String>, SourceError> {
        // Proxies may refuse Vault's own method `LIST`.
        let at = format!("{}?list=true", percent::path(&mount.list(folder)));
        let list = self.get(&at).await?;
        let names = list
            .as_ref()
            .and_then(|list| list.pointer("/data/keys")?.as_array());
        let names = names.into_iter().flatten().filter_map(Value::as_str);
        let names = names.filter(|name| !name.trim_matches('/').is_empty());
        Ok(names.map(str::to_owned).collect())
    }

    /// Whether the token may list the path, which proves that an empty result is really empty.
    async fn may_list(&mut self, mount: &Mount, path: &str) -> Result<bool, SourceError> {
        let folder = format!("{}/", mount.list(path).trim_end_matches('/'));
        let body = serde_json::json!({"paths": [folder]});
        match self
            .request(Method::POST, "sys/capabilities-self", &body)
            .await
        {
            Ok(response) => Ok(response.as_ref().is_some_and(responses::may_list)),
            Err(error) if is_denied(&error) => Ok(false),
            Err(other) => Err(other),
        }
    }

    async fn secret(
        &mut self,
        mount: &Mount,
        path: &str,
        keys: &mut Keys,
    ) -> Result<(), SourceError> {
        if let Some(secret) = self.read(mount, path).await? {
            insert_secret(&format!("/{path}"), &secret, keys);
        }
        Ok(())
    }

    async fn read(
        &mut self,
        mount: &Mount,
        path: &str,
    ) -> Result<Option<Map<String, Value>>, SourceError> {
        let (at, versioned) = mount.secret(path);
        if at.ends_with('/') || !mount.contains(path) {
            // The mount itself holds no secret.
            return Ok(None);
        }
        if let Some(held) = self.held.get(&at) {
            return Ok(Some(held.secret.clone()));
        }
        let Some(response) = self.get(&percent::path(&at)).await? else {
            return Ok(None);
        };
        let data = if versioned { "/data/data" } else { "/data" };
        // A version that was deleted has no data.
        let secret = response.pointer(data).and_then(Value::as_object).cloned();
        if let (Some(secret), Some(lease)) = (secret.clone(), Lease::read(&at, &response)) {
            let due = lease.due_after().map(|wait| Instant::now() + wait);
            self.held.insert(at, Held { secret, lease, due });
        }
        Ok(secret)
    }

    /// Renews the leases that are due. Forgets the secrets that cannot be renewed, so that the next read replaces them.
    pub(super) async fn renew_leases(&mut self) -> Result<(), SourceError> {
        if self.held.is_empty() {
            return Ok(());
        }
        // Vault revokes a token's leases together with the token.
        match self.get("auth/token/lookup-self").await {
            Ok(_) => self.may_look_up = true,
            Err(error) if !is_denied(&error) => return Err(error),
            Err(_) if self.may_look_up => self.held.clear(),
            Err(_) => {}
        }
        let now = Instant::now();
        let due = self
            .held
            .iter()
            .filter(|(_, held)| held.due.is_some_and(|due| due <= now));
        let due: Vec<_> = due
            .map(|(path, held)| (path.clone(), held.lease.clone()))
            .collect();
        for (path, lease) in due {
            match (self.renew_lease(&lease).await?, self.held.get_mut(&path)) {
                (Some(wait), Some(held)) => held.due = Some(now + wait),
                _ => {
                    tracing::info!(
                        path,
                        "replacing a Vault secret whose lease cannot be extended"
                    );
                    self.held.remove(&path);
                }
            }
        }
        Ok(())
    }

    /// Returns the time until the next renewal, or `None` if the lease cannot be extended.
    async fn renew_lease(&mut self, lease: &Lease) -> Result<Option<Duration>, SourceError> {
        let Some(id) = &lease.id else {
            return Ok(None);
        };
        let body = serde_json::json!({"lease_id": id});
        match self.request(Method::PUT, "sys/leases/renew", &body).await {
            Ok(response) => Ok(response.and_then(|response| lease.due_after_renewal(&response))),
            // The lease has expired or was revoked, or the policy forbids renewals.
            Err(error) if matches!(error.reason, Reason::Refused | Reason::Invalid) => Ok(None),
            Err(other) => Err(other),
        }
    }

    /// When the token or a lease is due next.
    pub(super) fn next_renewal(&self) -> Option<Instant> {
        let leases = self.held.values().filter_map(|held| held.due);
        leases.chain(self.renew_at).min()
    }

    /// Reads the last element of `path` as a field of the parent secret.
    async fn field(
        &mut self,
        mount: &Mount,
        path: &str,
        keys: &mut Keys,
    ) -> Result<(), SourceError> {
        let Some((parent, _)) = path.rsplit_once('/') else {
            return Ok(());
        };
        match self.read(mount, parent).await {
            Ok(Some(secret)) => {
                insert_field(&format!("/{parent}"), &secret, &format!("/{path}"), keys);
                Ok(())
            }
            Ok(None) => Ok(()),
            Err(error) if is_denied(&error) => Ok(()),
            Err(other) => Err(other),
        }
    }

    /// Extends the token's TTL.
    pub(super) async fn renew(&mut self) -> Result<(), SourceError> {
        let renewed = self
            .request(
                Method::POST,
                "auth/token/renew-self",
                &serde_json::json!({}),
            )
            .await?;
        if let Some(issued) = renewed.as_ref().and_then(IssuedToken::read) {
            self.set_token(issued);
        }
        Ok(())
    }

    pub(super) fn set_token(&mut self, issued: IssuedToken) {
        if self.issued.as_ref().map(|current| &current.token) != Some(&issued.token) {
            self.issued_at = Instant::now();
            self.has_read_all = false;
            // The previous token is no longer renewed, and its leases end with it.
            self.held.clear();
            self.may_look_up = false;
        }
        self.renew_at = issued.renew_after().map(|wait| Instant::now() + wait);
        (self.issued, self.has_failed_refresh) = (Some(issued), false);
    }
}
