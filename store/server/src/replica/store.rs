//! Starts and stops a store: opens the data folder, recovers the state, and runs the driver, disk and peer threads.
//! Shutdown stops them in order.

mod bootstrap;
mod force_new_cluster;
mod joining;
mod recovery;

use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use store_machine::Limits;
use store_machine::snapshot::RestoreError;
use store_member::response::MemberInfo;
use store_member::{Config, Member};
use store_wal::{Disk, RealDisk, Wal, WalConfig};

use crate::config::cluster::ClusterState;
use crate::process::counters::Counters;
use crate::process::fatal::ExitOnPanic;
use crate::replica::auth_view::AuthView;
use crate::replica::disk::log::Log;
use crate::replica::disk::{DiskQueue, DiskThread};
use crate::replica::driver::inbox::{DriverMessage, Inbox};
use crate::replica::driver::lock::DriverLock;
use crate::replica::driver::outbox::Outbox;
use crate::replica::driver::{Driver, moment};
use crate::replica::handle::Handle;
use crate::replica::peers::Peers;
use crate::replica::peers::directory::Directory;
use crate::replica::store::bootstrap::Bootstrap;
use crate::replica::store::recovery::recover;

pub use self::bootstrap::{BootstrapError, FolderOwner};
pub use self::joining::JoinError;
pub use self::recovery::read;
pub use crate::replica::peers::{Dialer, PeerListener};

#[derive(Clone, Debug)]
pub struct StoreConfig {
    /// Name of this member.
    pub name: String,
    /// Created if it does not exist.
    pub data_dir: PathBuf,
    /// A separate folder for the log, if any.
    pub log_dir: Option<PathBuf>,
    /// Input to the ids of a new cluster.
    pub cluster_token: String,
    /// Names and peer URLs of the initial members, including this one. Member ids are derived from the URLs.
    pub members: Vec<(String, Vec<String>)>,
    /// Whether `members` was set explicitly. If so, a data folder that contradicts it is rejected.
    pub members_given: bool,
    /// Whether to bootstrap a new cluster or join an existing one.
    pub cluster_state: ClusterState,
    /// The advertised client URLs.
    pub client_urls: Vec<String>,
    /// Removes all other members and continues as a single-member cluster.
    pub force_new_cluster: bool,
    /// See [`Config::strict_reconfig`].
    pub strict_reconfig: bool,
    /// See [`Config::learners_max`].
    pub learners_max: usize,
    /// See [`Config::heartbeat_ms`].
    pub heartbeat_ms: u64,
    /// See [`Config::election_ms`].
    pub election_ms: u64,
    /// See [`Config::snapshot_count`].
    pub snapshot_count: u64,
    /// See [`Config::catch_up_entries`].
    pub catch_up_entries: u64,
    /// Snapshot files kept; at least 1.
    pub snapshots_max: usize,
    /// See [`WalConfig::segment_bytes`]; the largest request must fit into half of it.
    pub segment_bytes: u64,
    /// Bytes the state may take before writes are refused; `u64::MAX` = no bound.
    pub quota_bytes: u64,
    /// See [`Config::progress_ms`].
    pub progress_ms: u64,
    /// See [`Config::slow_sync_ms`].
    pub slow_sync_ms: u64,
    /// See [`Config::check_ms`].
    pub check_ms: u64,
    /// See [`Config::check_contents_ms`].
    pub check_contents_ms: u64,
    /// See [`Config::check_at_start`].
    pub check_at_start: bool,
    /// Sync before acknowledging. Without it a power cut loses acknowledged writes.
    pub fsync: bool,
    pub dialer: Dialer,
    /// Driver turns longer than this are logged. Zero disables the warning.
    pub slow_turn: Duration,
    /// See [`Counters::has_short_history`].
    pub short_history_folders: &'static [&'static str],
}

impl StoreConfig {
    /// etcd's defaults with the given data folder.
    #[must_use]
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        let member = Config::new(0, 1, 0);
        let data_dir = data_dir.into();
        let wal = WalConfig::new(&data_dir);
        Self {
            name: "default".to_owned(),
            data_dir,
            log_dir: None,
            cluster_token: "etcd-cluster".to_owned(),
            members: vec![(
                "default".to_owned(),
                vec!["http://localhost:2380".to_owned()],
            )],
            members_given: false,
            cluster_state: ClusterState::New,
            client_urls: vec!["http://localhost:2379".to_owned()],
            force_new_cluster: false,
            strict_reconfig: member.strict_reconfig,
            learners_max: member.learners_max,
            heartbeat_ms: member.heartbeat_ms,
            election_ms: member.election_ms,
            snapshot_count: member.snapshot_count,
            catch_up_entries: member.catch_up_entries,
            snapshots_max: wal.snapshots_max,
            segment_bytes: wal.segment_bytes,
            quota_bytes: member.limits.quota_bytes,
            progress_ms: member.progress_ms,
            slow_sync_ms: member.slow_sync_ms,
            check_ms: member.check_ms,
            check_contents_ms: member.check_contents_ms,
            check_at_start: member.check_at_start,
            fsync: true,
            dialer: Dialer::default(),
            slow_turn: Duration::ZERO,
            short_history_folders: &[],
        }
    }
}

/// Why a store failed to start. It is safe to fix the cause and start again.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    #[error("open the data folder")]
    Open(#[from] store_wal::OpenError),
    /// The flags contradict the data folder or the running cluster.
    #[error("determine this member's identity")]
    Bootstrap(#[from] BootstrapError),
    #[error("listen for peers")]
    Peers {
        #[source]
        source: std::io::Error,
    },
    /// The cluster has other members, but this one has no peer listener.
    #[error("start as one of {members} members without a peer listener")]
    NoPeerPort { members: usize },
    /// A snapshot cannot be decoded.
    #[error("read snapshot {index} of data folder {}", .dir.display())]
    Snapshot {
        dir: PathBuf,
        /// Last entry the snapshot covers.
        index: u64,
        #[source]
        source: RestoreError,
    },
    /// A snapshot's metadata does not match its content.
    #[error("read snapshot {index} of data folder {}: {part} is invalid", .dir.display())]
    SnapshotMark {
        dir: PathBuf,
        /// Last entry the snapshot covers, according to its metadata.
        index: u64,
        /// The invalid part.
        part: &'static str,
    },
    /// A log entry has an unknown kind.
    #[error("read entry {index} of data folder {}: unknown kind {kind}", .dir.display())]
    EntryKind { dir: PathBuf, index: u64, kind: u8 },
    /// A log entry has a valid checksum but cannot be replayed.
    #[error("read the log of data folder {}", .dir.display())]
    Replay {
        dir: PathBuf,
        #[source]
        source: store_member::ReplayError,
    },
    /// `--force-new-cluster` was given for a removed member.
    #[error("force a new cluster from data folder {}: it belongs to a member that was removed", .dir.display())]
    MemberRemoved { dir: PathBuf },
    #[error("write the removal of the other members to the log")]
    ForceNewCluster(#[source] store_wal::WalError),
    /// The settings contradict each other.
    #[error("start the member")]
    Member(#[from] store_member::member::OpenError),
    #[error("start the {thread} thread")]
    Thread {
        thread: &'static str,
        #[source]
        source: std::io::Error,
    },
}

impl StartError {
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Open(error) => error.hint(),
            Self::Snapshot { .. } | Self::SnapshotMark { .. } => Some(
                "keep a copy of the folder; restore a backup, or start the version that wrote it"
                    .to_owned(),
            ),
            Self::EntryKind { .. } | Self::Replay { .. } => {
                Some("start the newer version that wrote it".to_owned())
            }
            Self::MemberRemoved { .. } => Some(
                "use `muster utl backup` to create a standalone member from this data".to_owned(),
            ),
            Self::ForceNewCluster(error) => error.hint(),
            Self::Member(_) => {
                Some("the election timeout must be at least five heartbeat intervals".to_owned())
            }
            Self::Bootstrap(error) => Some(error.hint()),
            Self::NoPeerPort { .. } => Some(
                "set --listen-peer-urls so that the other members can reach this one".to_owned(),
            ),
            Self::Thread { .. } | Self::Peers { .. } => {
                Some("raise the limit on processes and threads".to_owned())
            }
        }
    }
}

/// A running store. Dropping it has the same effect as [`Store::stop`].
#[derive(Debug)]
pub struct Store {
    handle: Handle,
    inbox: Arc<Inbox>,
    threads: Vec<JoinHandle<()>>,
    /// `None` for a single member without a peer listener.
    peers: Option<Peers>,
}

impl Store {
    /// Opens the data folder, recovers and starts. Blocks during recovery, but returns before a leader is known: see
    /// [`Handle::ready`].
    pub fn start(config: &StoreConfig, listeners: Vec<PeerListener>) -> Result<Self, StartError> {
        if config.fsync {
            Self::start_on(RealDisk, config, listeners)
        } else {
            Self::start_on(
                crate::replica::unsynced::Unsynced(RealDisk),
                config,
                listeners,
            )
        }
    }

    /// Like [`Store::start`], with a custom disk.
    pub fn start_on<D: Disk>(
        disk: D,
        config: &StoreConfig,
        listeners: Vec<PeerListener>,
    ) -> Result<Self, StartError> {
        let epoch = Instant::now();
        let found = Wal::identity(&disk, &config.data_dir)?;
        let has_identity = found.is_some();
        let mut bootstrap = bootstrap::resolve(config, found)?;
        if !has_identity && !bootstrap.joining && bootstrap.members.len() > 1 {
            joining::check_new(config).map_err(BootstrapError::from)?;
        }
        let identity = bootstrap.identity;
        let dir = config.data_dir.clone();
        let mut wal_config = WalConfig::new(&dir).with_log(config.log_dir.as_deref());
        wal_config.snapshots_max = config.snapshots_max;
        wal_config.segment_bytes = config.segment_bytes;
        if let Some(expected) = bootstrap.unverified_cluster
            && let Some((_, machine, _)) = recovery::read_with_log(&disk, &wal_config)?
        {
            bootstrap::check_cluster(config, identity, expected, &machine.members())?;
        }
        let survivor = match config.force_new_cluster {
            true => force_new_cluster::plan(&disk, &wal_config)?,
            false => None,
        };
        let (mut wal, found) = Wal::open(disk, wal_config, identity)?;
        if bootstrap.joining && has_identity && found.snapshot.is_none() && found.entries.is_empty()
        {
            // The previous run ended before it received any data, so fetch the member list again.
            let joined = joining::join(config, Some(identity));
            bootstrap = joined.map_err(BootstrapError::from)?;
        }
        let first = bootstrap.members.clone();
        let member_config = member_config(config, bootstrap);
        let (machine, mut recovered) = recover(&dir, found)?;
        if let Some(survivor) = survivor {
            survivor.write(&mut wal, &mut recovered)?;
        }
        let took = epoch.elapsed();
        tracing::info!(
            cluster = format!("{:016x}", identity.cluster),
            member = format!("{:016x}", identity.member),
            // The entries of the log are applied later.
            snapshot_revision = machine.revision().0,
            entries = recovered.entries.len(),
            ms = took.as_millis(),
            "recovered"
        );
        let member = Member::open(member_config, machine, recovered, moment(epoch))?;
        bootstrap::check_folder(config, identity.member, &member.machine().members())?;

        let counters = Arc::new(Counters::default());
        let auth = Arc::new(AuthView::default());
        let inbox = Arc::new(Inbox::default());
        let queue = Arc::new(DiskQueue::default());
        let directory = Arc::new(Directory::new(identity.member, Arc::clone(&counters)));
        // Prefer the replicated membership, which includes later changes. Logs of early versions lack the URLs.
        let mut members = member.members();
        let reachable = |member: &MemberInfo| !member.peer_urls.is_empty();
        if !members.iter().all(reachable) || members.is_empty() {
            members = first;
        }
        directory.set(&members, member.removed_members().clone());
        let outbox = Arc::new(Outbox::new(Arc::clone(&directory), Arc::clone(&inbox)));
        let log = Arc::new(Mutex::new(Log::new(wal, Arc::clone(&counters))));
        let disk_thread = DiskThread::new(
            log,
            Arc::clone(&queue),
            Arc::clone(&inbox),
            Arc::clone(&outbox),
            Arc::clone(&counters),
        );
        let driver = Driver::new(
            member,
            Arc::clone(&inbox),
            queue,
            outbox,
            Arc::clone(&counters),
            Arc::clone(&auth),
            epoch,
        )
        .with_slow_turn(config.slow_turn)
        .with_short_history(config.short_history_folders)
        .with_manager(config.dialer.manager.clone());
        let driver_lock = Arc::new(DriverLock::new(Arc::clone(&inbox), driver));
        let handle = Handle::new(
            Arc::clone(&inbox),
            Arc::clone(&driver_lock),
            counters,
            (identity.cluster, identity.member),
            auth,
        );
        let is_isolated = listeners.is_empty() && config.dialer.manager.is_none();
        let peers = if members.len() == 1 && is_isolated {
            None
        } else if is_isolated {
            let members = members.len();
            return Err(StartError::NoPeerPort { members });
        } else {
            let dialer = config.dialer.clone();
            let started = Peers::start(identity, listeners, dialer, directory, Arc::clone(&inbox));
            Some(started.map_err(|source| StartError::Peers { source })?)
        };
        let threads = vec![
            spawn("store-disk", move || disk_thread.run())?,
            spawn("store-driver", move || driver_lock.run())?,
        ];
        Ok(Self {
            handle,
            inbox,
            threads,
            peers,
        })
    }

    #[must_use]
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Fails pending requests with `Stopped`, ends all watch streams, syncs the log and unlocks the data folder. Blocks
    /// until done.
    pub fn stop(self) {
        drop(self);
    }
}

/// Blocks, because the caller may delete the data folder next. A log that is still closing would treat that as a disk
/// failure.
impl Drop for Store {
    fn drop(&mut self) {
        self.inbox.push(DriverMessage::Stop);
        for thread in self.threads.drain(..) {
            // A panic in the thread would already have exited the process.
            let _ = thread.join();
        }
        if let Some(peers) = self.peers.take() {
            peers.stop();
        }
    }
}

fn spawn(
    name: &'static str,
    run: impl FnOnce() + Send + 'static,
) -> Result<JoinHandle<()>, StartError> {
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(move || {
            let _guard = ExitOnPanic(name);
            run();
        })
        .map_err(|source| StartError::Thread {
            thread: name,
            source,
        })
}

fn member_config(config: &StoreConfig, bootstrap: Bootstrap) -> Config {
    let identity = bootstrap.identity;
    Config {
        members: bootstrap.members,
        joining: bootstrap.joining,
        strict_reconfig: config.strict_reconfig,
        learners_max: config.learners_max,
        learners_checked: config.dialer.manager.is_none(),
        heartbeat_ms: config.heartbeat_ms,
        election_ms: config.election_ms,
        snapshot_count: config.snapshot_count,
        catch_up_entries: config.catch_up_entries,
        progress_ms: config.progress_ms,
        slow_sync_ms: config.slow_sync_ms,
        check_ms: config.check_ms,
        check_contents_ms: config.check_contents_ms,
        check_at_start: config.check_at_start,
        limits: Limits {
            quota_bytes: config.quota_bytes,
        },
        ..Config::new(identity.cluster, identity.member, rand::random())
    }
}

#[cfg(test)]
mod faulty;
#[cfg(test)]
mod tests;
