//! Where keys come from. Every backend delivers a first listing and then changes, as the mirror does, so the agent
//! knows no difference between them.

mod complete;
mod consul;
mod diff;
mod discovered;
mod env;
mod file;
mod follow;
mod overlays;
mod prefix;
pub(crate) mod redis;
mod store;
pub(crate) mod trouble;
mod vault;
mod written;
mod zookeeper;

#[cfg(test)]
mod contract_tests;
#[cfg(test)]
mod played;

use std::task::{Context, Poll};

use store_client::connect;
use store_client::mirror::{Event, FeedStatus, KeyRange};
use tokio::sync::watch;

pub use self::consul::Consul;
pub use self::discovered::Discovered;
pub use self::env::Environment;
pub(crate) use self::env::environment;
pub use self::file::{FileFault, Files};
pub(crate) use self::overlays::Overlays;
pub use self::redis::Redis;
pub use self::store::Store;
pub use self::vault::{Login, Vault};
pub use self::zookeeper::ZooKeeper;

/// Where keys come from.
#[derive(Debug, Clone)]
pub enum BackendKind {
    /// A store.
    Store(connect::Options),
    /// The environment.
    Environment,
    /// Files of YAML.
    Files(Files),
    /// Consul's key-value store.
    Consul(Consul),
    /// Redis.
    Redis(Redis),
    /// Vault.
    Vault(Vault),
    /// `ZooKeeper`.
    ZooKeeper(ZooKeeper),
    /// One of these with servers that SRV records name.
    Discovered(Discovered),
}

impl BackendKind {
    /// As `--backend` names it.
    pub(crate) fn name(&self) -> &'static str {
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

/// The backend of a kind.
pub(crate) fn of(kind: &BackendKind) -> Box<dyn Backend> {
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

/// A kind of source.
pub trait Backend: Send + Sync {
    /// Opens a source of these ranges. Does not wait: while there is nothing to reach it keeps trying. `seed` spreads the
    /// retries of many agents.
    fn open(&self, ranges: Vec<KeyRange>, seed: u64) -> Box<dyn Source>;
}

/// A running source; dropping it ends it.
pub trait Source: Send {
    /// The next event. `None` means that nothing will ever change again.
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Event>>;

    /// How the source is doing.
    fn status(&self) -> watch::Receiver<FeedStatus>;
}
