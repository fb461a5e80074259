//! The client API: one method per ZooKeeper request.
//! Every request can also fail with a connection or session error; `session.rs` sends them.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};

use crate::Error;
use crate::servers::Servers;
use crate::session::{Call, Session, State, Watcher};
use crate::wire::{Acl, Reader, Stat, Writer, op};

/// Requests that are not sent yet. Beyond that, callers wait.
const CALLS_MAX: usize = 1_024;
/// Unread changes of one watch, a few megabytes. Beyond that the watch ends, and its reader reads everything again.
const CHANGES_MAX: usize = 65_536;

#[derive(Clone)]
pub struct Options {
    /// The requested session timeout. The servers clamp it to their limits.
    pub ttl: Duration,
    /// Name and password (the scheme `digest`).
    pub user: Option<(String, String)>,
    /// Whether the session and its ephemeral nodes outlive the last client by `ttl`.
    pub detached: bool,
}

impl Default for Options {
    /// An anonymous session with a 10 s timeout that closes with the last client.
    fn default() -> Self {
        Self {
            ttl: Duration::from_secs(10),
            user: None,
            detached: false,
        }
    }
}

impl std::fmt::Debug for Options {
    /// Never prints the password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Options")
            .field("ttl", &self.ttl)
            .field("user", &self.user.as_ref().map(|(name, _)| name))
            .field("detached", &self.detached)
            .finish()
    }
}

/// The lifetime of a new node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreateMode {
    /// Exists until it is deleted.
    Persistent,
    /// Exists until the session ends.
    Ephemeral,
}

/// A session handle. Clones share the session, which closes with the last one unless it is detached.
#[derive(Clone, Debug)]
pub struct Client {
    calls: mpsc::Sender<Call>,
    states: watch::Receiver<State>,
    /// The chroot path; empty for the root.
    root: Arc<str>,
    id: i64,
    ttl: Duration,
}

impl Client {
    /// Opens a session with one of `servers` (`host:port,host:port/chroot`), trying each once. Fails if the list is
    /// invalid or no server accepts.
    pub async fn connect(servers: &str, options: &Options) -> Result<Self, Error> {
        let servers = Servers::parse(servers)?;
        let user = options.user.as_ref();
        let digest = user.map(|(name, password)| format!("{name}:{password}"));
        let mut session = Session::new(servers.addresses, digest, options.detached, options.ttl);
        let connection = session.connect().await?;
        let (calls, calls_rx) = mpsc::channel(CALLS_MAX);
        let (sender, states) = watch::channel(State::Connected);
        let (id, ttl) = (session.id, session.ttl);
        tokio::spawn(session.run(connection, calls_rx, sender));
        Ok(Self {
            calls,
            states,
            root: servers.root.into(),
            id,
            ttl,
        })
    }

    /// The session id, which is the owner of its ephemeral nodes.
    #[must_use]
    pub fn session(&self) -> i64 {
        self.id
    }

    /// The negotiated session timeout.
    #[must_use]
    pub fn ttl(&self) -> Duration {
        self.ttl
    }

    /// Subscribes to the session state.
    #[must_use]
    pub fn states(&self) -> watch::Receiver<State> {
        self.states.clone()
    }

    fn path(&self, path: &str) -> Writer {
        Writer::default().bytes(self.full_path(path).as_bytes())
    }

    fn full_path(&self, path: &str) -> String {
        match (&*self.root, path) {
            ("", path) => path.to_owned(),
            (root, "/") => root.to_owned(),
            (root, path) => format!("{root}{path}"),
        }
    }

    async fn request(
        &self,
        op: i32,
        body: Writer,
        watch: Option<Watcher>,
    ) -> Result<Vec<u8>, Error> {
        let (responder, response_rx) = oneshot::channel();
        let call = Call {
            op,
            body: body.0,
            responder,
            watch,
        };
        // Both channels close only when the session ends.
        let close_reason = || match &*self.states.borrow() {
            State::Closed(error) => error.clone(),
            _ => Error::SessionExpired,
        };
        if self.calls.send(call).await.is_err() {
            return Err(close_reason());
        }
        response_rx.await.unwrap_or_else(|_| Err(close_reason()))
    }

    /// Returns a node's value, or [`Error::NoNode`].
    pub async fn get_data(&self, path: &str) -> Result<(Vec<u8>, Stat), Error> {
        let response = self.request(op::GET_DATA, self.path(path).bool(false), None);
        let response = response.await?;
        let mut reader = Reader(&response);
        Ok((reader.bytes()?.to_vec(), reader.stat()?))
    }

    /// Returns a node's metadata; `None` if the node does not exist.
    pub async fn exists(&self, path: &str) -> Result<Option<Stat>, Error> {
        let request = self.request(op::EXISTS, self.path(path).bool(false), None);
        match request.await {
            Ok(response) => Reader(&response).stat().map(Some),
            Err(Error::NoNode) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the names of a node's children, or [`Error::NoNode`].
    pub async fn list_children(&self, path: &str) -> Result<Vec<String>, Error> {
        let response = self.request(op::GET_CHILDREN, self.path(path).bool(false), None);
        Reader(&response.await?).strings()
    }

    /// Creates a node. Fails with [`Error::NodeExists`], or with [`Error::NoNode`] if the parent is missing.
    pub async fn create(
        &self,
        path: &str,
        value: &[u8],
        acl: Acl,
        kind: CreateMode,
    ) -> Result<(), Error> {
        let body = create(self.path(path), value, acl, kind);
        self.request(op::CREATE, body, None).await.map(drop)
    }

    /// Creates an empty node and its missing ancestors. Existing nodes are unchanged.
    pub async fn create_folder(&self, path: &str, acl: Acl) -> Result<(), Error> {
        let mut missing = vec![path];
        while let Some(path) = missing.last() {
            match self.create(path, b"", acl, CreateMode::Persistent).await {
                Ok(()) | Err(Error::NodeExists) => drop(missing.pop()),
                Err(Error::NoNode) => match path.rsplit_once('/') {
                    Some((parent, _)) if !parent.is_empty() => missing.push(parent),
                    _ => return Err(Error::NoNode),
                },
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Sets a node's value. Fails with [`Error::NoNode`], or with [`Error::BadVersion`] if `version` does not match.
    pub async fn set_data(
        &self,
        path: &str,
        value: &[u8],
        version: Option<i32>,
    ) -> Result<(), Error> {
        let body = self.path(path).bytes(value).int(version.unwrap_or(ANY));
        self.request(op::SET_DATA, body, None).await.map(drop)
    }

    /// Deletes a node. Fails with [`Error::NoNode`], [`Error::NotEmpty`], or [`Error::BadVersion`] if `version` does
    /// not match.
    pub async fn delete(&self, path: &str, version: Option<i32>) -> Result<(), Error> {
        let body = self.path(path).int(version.unwrap_or(ANY));
        self.request(op::DELETE, body, None).await.map(drop)
    }

    /// Watches a path and its descendants; the path need not exist. Servers before 3.6 return [`Error::Unimplemented`].
    pub async fn watch(&self, path: &str) -> Result<Watch, Error> {
        /// The watch mode that covers the whole subtree and keeps firing.
        const PERSISTENT_RECURSIVE: i32 = 1;
        let (sender, changes) = mpsc::channel(CHANGES_MAX);
        let watcher = Watcher {
            root: self.full_path(path),
            sender,
        };
        let body = self.path(path).int(PERSISTENT_RECURSIVE);
        self.request(op::ADD_WATCH, body, Some(watcher)).await?;
        Ok(Watch {
            changes,
            root: Arc::clone(&self.root),
        })
    }

    /// Starts an atomic batch of writes.
    #[must_use]
    pub fn transaction(&self) -> Transaction<'_> {
        Transaction {
            client: self,
            body: Writer::default(),
        }
    }
}

/// Matches any node version.
const ANY: i32 = -1;

fn create(path: Writer, value: &[u8], acl: Acl, kind: CreateMode) -> Writer {
    let flags = match kind {
        CreateMode::Persistent => 0,
        CreateMode::Ephemeral => 1,
    };
    path.bytes(value).acl(acl).int(flags)
}

/// Receives changes until the connection is lost.
#[derive(Debug)]
pub struct Watch {
    changes: mpsc::Receiver<String>,
    root: Arc<str>,
}

impl Watch {
    /// The path of the next created, changed or deleted node. `None` means that the connection was lost or the reader
    /// fell too far behind, and changes may have been missed. Cancel-safe.
    pub async fn changed(&mut self) -> Option<String> {
        let path = self.changes.recv().await?;
        Some(match path.strip_prefix(&*self.root) {
            Some("") => "/".to_owned(),
            Some(below) => below.to_owned(),
            None => path,
        })
    }
}

/// An atomic batch of writes.
#[derive(Debug)]
pub struct Transaction<'c> {
    client: &'c Client,
    body: Writer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The transaction's zxid, if it set a value. Servers do not return it for created nodes.
    pub mzxid: Option<i64>,
}

impl Transaction<'_> {
    fn add(&mut self, op: i32, write: impl FnOnce(Writer) -> Writer) {
        let body = std::mem::take(&mut self.body);
        self.body = write(body.int(op).bool(false).int(-1));
    }

    fn full_path(&self, path: &str) -> String {
        self.client.full_path(path)
    }

    /// Makes the transaction fail unless the node has this version.
    pub fn check(&mut self, path: &str, version: i32) {
        let path = self.full_path(path);
        self.add(op::CHECK, |body| body.bytes(path.as_bytes()).int(version));
    }

    pub fn create(&mut self, path: &str, value: &[u8], acl: Acl, kind: CreateMode) {
        let path = self.full_path(path);
        self.add(op::CREATE, |body| {
            create(body.bytes(path.as_bytes()), value, acl, kind)
        });
    }

    pub fn set_data(&mut self, path: &str, value: &[u8], version: i32) {
        let path = self.full_path(path);
        self.add(op::SET_DATA, |body| {
            body.bytes(path.as_bytes()).bytes(value).int(version)
        });
    }

    pub fn delete(&mut self, path: &str, version: i32) {
        let path = self.full_path(path);
        self.add(op::DELETE, |body| body.bytes(path.as_bytes()).int(version));
    }

    /// Sends the transaction. Returns the error of the first failed operation.
    pub async fn commit(self) -> Result<Committed, Error> {
        let body = self.body.int(ANY).bool(true).int(-1);
        let response = self.client.request(op::MULTI, body, None).await?;
        results(&response)
    }
}

/// Reads the results of a transaction, one for each write.
fn results(response: &[u8]) -> Result<Committed, Error> {
    const FAILED: i32 = -1;
    let mut reader = Reader(response);
    let mut mzxid = None;
    loop {
        let (op, last, _error) = (reader.int()?, reader.bool()?, reader.int()?);
        match op {
            _ if last => return Ok(Committed { mzxid }),
            // Operations before the failed one report code 0.
            FAILED => {
                if let Some(error) = Error::from_code(reader.int()?) {
                    return Err(error);
                }
            }
            op::CREATE => drop(reader.text()?),
            op::SET_DATA => mzxid = mzxid.max(Some(reader.stat()?.mzxid)),
            op::DELETE | op::CHECK => {}
            _ => return Err(Error::Malformed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_fails_with_the_write_that_failed() {
        let head = |body: Writer, op| body.int(op).bool(false).int(0);
        let failed = |body, code| head(body, -1).int(code);
        let body = failed(failed(failed(Writer::default(), 0), -103), -2);
        let body = body.int(-1).bool(true).int(-1);
        assert_eq!(results(&body.0), Err(Error::BadVersion));
        let body = head(Writer::default(), op::DELETE);
        let body = head(body, op::CREATE)
            .bytes(b"/a")
            .int(-1)
            .bool(true)
            .int(-1);
        assert_eq!(results(&body.0), Ok(Committed { mzxid: None }));
        assert_eq!(results(&body.0[..8]), Err(Error::Malformed));
    }
}
