//! `migrate`: imports etcd's v2 keys into the data folder of a member of a new cluster.
//!
//! As with `etcdctl migrate`, the file `/a/b` becomes the key `/a/b`, and its indexes become its revisions. Unlike
//! there, a TTL becomes a lease, the source is only read and a new folder is created. Hidden files and empty directories are
//! imported too, so the v2 API still has them.

use std::path::PathBuf;

use agent::Failure;
use bytes::Bytes;
use clap::Args;
use store_machine::reply::KeyValue;
use store_machine::revision::{LeaseId, Revision};
use store_machine::snapshot::{Rebuild, SnapshotState};
use store_machine::{LeaseRecord, Limits, Machine};

use crate::bootstrap::{InitialCluster, Plan};
use crate::etcd2::{self, Content, Node, V2Data};

/// Locations of the user keys, users and roles in the tree.
const KEYS: &str = "/1";
const USERS: &str = "/2/users";
const ROLES: &str = "/2/roles";
/// The id of the first lease. Clients that choose an id mostly take a small one.
const LEASE_FIRST: i64 = 1 << 40;
/// The maximum TTL of a lease, as in etcd.
const TTL_SECONDS_MAX: i128 = 9_000_000_000;
const NANOS_PER_SECOND: i128 = 1_000_000_000;

/// `migrate --data-dir DIR --output-dir DIR`
#[derive(Debug, Args)]
pub(crate) struct Migrate {
    /// Data folder of the stopped etcd, or a backup of it; it is not modified
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// etcd's WAL folder, if it is separate
    #[arg(long)]
    wal_dir: Option<PathBuf>,
    /// Data folder to create; must be empty or not exist
    #[arg(long)]
    output_dir: Option<PathBuf>,
    /// Skip keys and directories that have a TTL
    #[arg(long)]
    no_ttl: bool,
    #[command(flatten)]
    cluster: InitialCluster,
    /// Not supported: keys are imported unchanged
    #[arg(long, default_value = "", hide = true)]
    transformer: String,
    /// Not supported: belongs to the unrelated `migrate` command of etcdutl 3.6
    #[arg(long, default_value = "", hide = true)]
    target_version: String,
    /// Ignored: belongs to the unrelated `migrate` command of etcdutl 3.6
    #[arg(long, hide = true)]
    force: bool,
}

/// The keys converted from the tree.
#[derive(Default)]
struct Converted {
    pairs: Vec<KeyValue>,
    leases: Vec<LeaseRecord>,
    /// The expiry time and the lease of each node from the root down to the current one, if it expires.
    inherited: Vec<Option<(i128, LeaseId)>>,
    /// The time of the migration, in nanoseconds since 1970.
    now: i128,
    /// Number of nodes with a TTL.
    expiring: u64,
    dirs: u64,
}

impl Migrate {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let needed = |folder: &Option<PathBuf>, flag: &str| {
            let missing = || Failure::new(format!("required flag(s) {flag:?} not set"));
            folder.clone().ok_or_else(missing)
        };
        let from = needed(&self.data_dir, "data-dir")?;
        let to = needed(&self.output_dir, "output-dir")?;
        if !self.transformer.is_empty() {
            return Err(Failure::new(
                "--transformer is not supported: keys are imported unchanged",
            )
            .hint("omit it, and change the keys afterwards"));
        }
        if !self.target_version.is_empty() {
            return Err(Failure::new(
                "--target-version is not supported: this command imports v2 keys, and muster's data folders have no \
                 etcd version",
            )
            .hint("omit it; use `snapshot restore` to import etcd 3 data"));
        }
        let plan = self.cluster.plan("migrate", Some(&to))?;
        plan.check_vacant("output-dir")?;
        let found = etcd2::read(&from, self.wal_dir.as_deref())?;
        let mut converted = Converted {
            now: agent::clock::unix_time().as_nanos().cast_signed(),
            ..Converted::default()
        };
        if let Some(root) = found.tree.get(KEYS) {
            root.walk(Vec::new(), |node, path| {
                converted.convert(node, path, self.no_ttl)
            });
        }
        let named = |path| found.tree.get(path).map_or(0, |dir| dir.children().count());
        let (users, roles) = (named(USERS), named(ROLES));
        if converted.pairs.is_empty() {
            println!("no v2 keys to migrate");
        } else {
            let machine = converted.machine(&plan, found.tree.index)?;
            plan.write(&machine)?;
            plan.print_summary(&format!("migrated {}", from.display()), &machine);
            let revision = machine.revision();
            eprintln!(
                "revision {revision}: etcd's last index; history before it is marked compacted"
            );
        }
        self.print_summary(&found, &converted, (users, roles));
        Ok(())
    }

    /// Reports the data that was skipped or changed.
    fn print_summary(&self, found: &V2Data, converted: &Converted, (users, roles): (usize, usize)) {
        for file in &found.skipped {
            eprintln!("skipped a damaged snapshot: {file}");
        }
        if found.torn {
            eprintln!(
                "the log ends in the middle of a record: that request was never acknowledged"
            );
        }
        if converted.dirs > 0 {
            let dirs = converted.dirs;
            eprintln!("{dirs} empty directories were imported as keys that end with a slash");
        }
        if converted.expiring > 0 {
            let (keys, outcome) = (
                converted.expiring,
                if self.no_ttl {
                    "were skipped"
                } else {
                    "keep the time that is left, which counts from the store's start"
                },
            );
            eprintln!("{keys} keys and directories had a time to live: they {outcome}");
        }
        if users + roles > 0 {
            eprintln!(
                "{users} users and {roles} roles of version 2 were not imported: create them again"
            );
        }
        if found.v3_requests > 0 {
            let requests = found.v3_requests;
            eprintln!(
                "the log has {requests} requests of version 3, whose keys were not imported: use `snapshot restore \
                 --skip-hash-check` on member/snap/db"
            );
        }
    }
}

impl Converted {
    /// Converts one node without its children. Returns false if those must be skipped.
    fn convert(&mut self, node: &Node, path: &[Vec<u8>], no_ttl: bool) -> bool {
        if node.expiry.is_some() {
            self.expiring += 1;
            if no_ttl {
                return false;
            }
        }
        self.inherited.truncate(path.len());
        let inherited = self.inherited.last().copied().flatten();
        // A node expires with its directory at the latest.
        let own = node
            .expiry
            .filter(|own| inherited.is_none_or(|(above, _)| *own < above));
        let expiry = own.map(|own| (own, self.grant(own))).or(inherited);
        self.inherited.push(expiry);
        let lease = expiry.map_or(LeaseId::NONE, |(_, lease)| lease);
        let key = |end: &[u8]| [b"/".as_slice(), &path.join(&b'/'), end].concat();
        match &node.content {
            Content::File(value) => self.add(node, key(b""), value.clone(), lease),
            // The v2 API keeps a directory's TTL on this key.
            Content::Dir(children)
                if (children.is_empty() || own.is_some()) && !path.is_empty() =>
            {
                self.dirs += u64::from(children.is_empty());
                self.add(node, key(b"/"), Bytes::new(), lease);
            }
            Content::Dir(_) => {}
        }
        true
    }

    /// Adds a lease for the time until `expiry`. A node that is already due expires after a second.
    fn grant(&mut self, expiry: i128) -> LeaseId {
        let seconds = ((expiry - self.now) / NANOS_PER_SECOND + 1).clamp(1, TTL_SECONDS_MAX);
        let id = LeaseId(LEASE_FIRST + self.leases.len() as i64);
        self.leases.push(LeaseRecord {
            id,
            ttl_seconds: seconds as i64,
            remaining_seconds: 0,
        });
        id
    }

    fn add(&mut self, node: &Node, key: Vec<u8>, value: Bytes, lease: LeaseId) {
        let revision = |index: u64| Revision(index.max(1).cast_signed());
        self.pairs.push(KeyValue {
            key: key.into(),
            value,
            create_revision: revision(node.created.min(node.modified)),
            mod_revision: revision(node.modified),
            version: 1,
            lease,
        });
    }

    /// Builds a machine with the converted keys and etcd's index as its revision.
    fn machine(&mut self, plan: &Plan, index: u64) -> Result<Machine, Failure> {
        let damaged = |expected| Failure::new(format!("migrate: expected {expected}"));
        self.pairs.sort_unstable_by(|one, other| {
            let sort_key = |pair: &KeyValue| (pair.mod_revision, pair.key.clone());
            sort_key(one).cmp(&sort_key(other))
        });
        let last = self.pairs.last().map_or(1, |pair| pair.mod_revision.0);
        let index = i64::try_from(index).unwrap_or(i64::MAX).max(last);
        let mut state = SnapshotState {
            revision: Revision(index),
            compacted: index,
            leases: self.leases.clone(),
            ..SnapshotState::default()
        };
        plan.reset_state(&mut state);
        let limits = Limits {
            quota_bytes: u64::MAX,
        };
        let mut rebuild = Rebuild::new(limits, state).map_err(damaged)?;
        for pair in &self.pairs {
            rebuild.record(pair.clone()).map_err(damaged)?;
        }
        rebuild.finish().map_err(damaged)
    }
}
