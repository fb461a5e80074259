//! The sources of keys. Like the store's mirror, every backend delivers an initial listing followed by changes, so the
//! agent treats them all alike.

mod complete;
mod consul;
mod diff;
mod discovered;
mod env;
pub mod error;
mod file;
pub mod file_watch;
mod follow;
mod overlays;
mod prefix;
pub mod redis;
mod store;
mod vault;
mod zookeeper;

use std::task::{Context, Poll};

use store_client::connect;
use store_client::mirror::{Event, FeedStatus, KeyRange};
use tokio::sync::watch;

pub use self::consul::Consul;
pub use self::discovered::Discovered;
pub use self::env::Environment;
pub use self::env::environment;
pub use self::file::{FileError, Files};
pub use self::overlays::Overlays;
pub use self::redis::Redis;
pub use self::store::Store;
pub use self::store::sample_keys;
pub use self::vault::{Login, Vault};
pub use self::zookeeper::ZooKeeper;

/// A backend with its settings.
#[derive(Debug, Clone)]
pub enum BackendKind {
    /// muster or etcd.
    Store(connect::Options),
    Environment,
    /// YAML or JSON files.
    Files(Files),
    /// Consul's key-value store.
    Consul(Consul),
    Redis(Redis),
    Vault(Vault),
    ZooKeeper(ZooKeeper),
    /// Another backend whose servers are discovered through SRV records.
    Discovered(Discovered),
}

impl BackendKind {
    /// The name used with `--backend`.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Store(_) => "etcd",
            Self::Environment => "env",
            Self::Files(_) => "file",
            Self::Consul(_) => "consul",
            Self::Redis(_) => "redis",
            Self::Vault(_) => "vault",
            Self::ZooKeeper(_) => "zookeeper",
            Self::Discovered(found) => found.kind,
        }
    }
}

pub fn from_kind(kind: &BackendKind) -> Box<dyn Backend> {
    match kind {
        BackendKind::Store(connect) => Box::new(Store {
            connect: connect.clone(),
        }),
        BackendKind::Environment => Box::new(Environment::new(environment())),
        BackendKind::Files(files) => Box::new(files.clone()),
        BackendKind::Consul(consul) => Box::new(consul.clone()),
        BackendKind::Redis(redis) => Box::new(redis.clone()),
        BackendKind::Vault(vault) => Box::new(vault.clone()),
        BackendKind::ZooKeeper(zookeeper) => Box::new(zookeeper.clone()),
        BackendKind::Discovered(discovered) => Box::new(discovered.clone()),
    }
}

/// A factory for [`Source`]s.
pub trait Backend: Send + Sync {
    /// Opens a source for `ranges`. Returns immediately; the source retries while its server is unreachable. `seed`
    /// jitters the retries.
    fn open(&self, ranges: Vec<KeyRange>, seed: u64) -> Box<dyn Source>;
}

/// A running source. Dropping it stops it.
pub trait Source: Send {
    /// The next event. `None` means that nothing will ever change again.
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Event>>;

    /// The connection state and the current error.
    fn status(&self) -> watch::Receiver<FeedStatus>;

    /// Like [`Source::status`], without the backends that resources name.
    fn default_status(&self) -> watch::Receiver<FeedStatus> {
        self.status()
    }
}
