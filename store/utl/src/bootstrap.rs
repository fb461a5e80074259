//! Creates the data folder of a member of a new cluster from existing data. Shared by `restore`, `backup` and
//! `migrate`.

use std::path::{Path, PathBuf};

use agent::Failure;
use bytes::Bytes;
use clap::Args;
use sha2::{Digest as _, Sha256};
use store_machine::auth::Auth;
use store_machine::revision::Index;
use store_machine::snapshot::{Rebuild, SnapshotState};
use store_machine::{Limits, Machine, MemberRecord};
use store_member::record::Voters;
use store_server::config::cluster::{self, InitialMember};
use store_server::process::identity;
use store_wal::{Identity, RealDisk, Vote, Wal, WalConfig};

use crate::progress::Progress;
use crate::table::size;

/// The log index of the restored state. One above the first entry of every cluster, so that a member started without
/// the restored folder has a different log.
const INDEX: u64 = 2;

/// The term of that entry.
const TERM: u64 = 1;

/// Size of the snapshot chunks passed to the WAL.
const CHUNK_BYTES: usize = 256 << 10;

/// The initial members of the new cluster.
#[derive(Debug, Args)]
pub(crate) struct InitialCluster {
    /// Name of the member
    #[arg(long, default_value = "default")]
    pub(crate) name: String,
    /// All members of the new cluster: name=peer URL, separated by commas
    #[arg(long, default_value = "default=http://localhost:2380")]
    initial_cluster: String,
    /// Cluster token, from which the new IDs are derived
    #[arg(long, default_value = "etcd-cluster")]
    initial_cluster_token: String,
    /// Peer URLs of this member
    #[arg(long, default_value = "http://localhost:2380")]
    initial_advertise_peer_urls: String,
}

impl InitialCluster {
    /// Plans this member's data folder, by default `NAME.etcd`.
    pub(crate) fn plan(
        &self,
        operation: &'static str,
        dir: Option<&Path>,
    ) -> Result<Plan, Failure> {
        let members = cluster::initial_members(
            &self.name,
            &self.initial_advertise_peer_urls,
            Some(&self.initial_cluster),
        );
        let members =
            members.map_err(|error| Failure::during(operation, &error).maybe_hint(error.hint()))?;
        let own = |member: &InitialMember| member.name == self.name;
        let listed = members.iter().map(|member| {
            let record = MemberRecord {
                name: member.name.clone(),
                peer_urls: member.urls(),
                ..MemberRecord::default()
            };
            (own(member), record)
        });
        let named = || PathBuf::from(format!("{}.etcd", self.name));
        let dir = dir.map_or_else(named, Path::to_owned);
        let token = self.initial_cluster_token.clone();
        Ok(Plan::new(operation, dir, token, listed.collect()))
    }
}

/// The data folder to create.
pub(crate) struct Plan {
    operation: &'static str,
    pub(crate) dir: PathBuf,
    /// A separate WAL folder, if any.
    pub(crate) log_dir: Option<PathBuf>,
    pub(crate) identity: Identity,
    token: String,
    members: Vec<MemberRecord>,
}

/// Converts a folder flag. As in etcd, an empty value means unset.
pub(crate) fn folder(flag: &str) -> Option<PathBuf> {
    (!flag.is_empty()).then(|| PathBuf::from(flag))
}

impl Plan {
    /// The local member is marked `true` in `listed`. Member IDs are derived from the peer URLs and the token.
    pub(crate) fn new(
        operation: &'static str,
        dir: PathBuf,
        token: String,
        listed: Vec<(bool, MemberRecord)>,
    ) -> Self {
        let mut own = 0;
        let members = listed.into_iter().map(|(is_own, mut member)| {
            member.id = identity::member_id(&member.peer_urls, &token);
            if is_own {
                own = member.id;
            }
            member.peer_urls.sort_unstable();
            member
        });
        let mut members: Vec<_> = members.collect();
        members.sort_unstable_by_key(|member| member.id);
        let ids: Vec<u64> = members.iter().map(|member| member.id).collect();
        Self {
            operation,
            dir,
            log_dir: None,
            identity: identity::for_member(&ids, own),
            token,
            members,
        }
    }

    /// Resets the members, the log position and the token key in `state` for the new cluster.
    pub(crate) fn reset_state(&self, state: &mut SnapshotState) {
        state.applied = Index(INDEX);
        state.lease_term = 0;
        state.members = self.members.clone();
        state.removed = Vec::new();
        state.auth = self.with_token_key(&state.auth);
    }

    /// Returns a copy of `machine` with [`Plan::reset_state`] applied.
    pub(crate) fn rebuild(&self, machine: &Machine) -> Result<Machine, Failure> {
        let damaged = |expected| Failure::new(format!("{}: expected {expected}", self.operation));
        let mut content = machine.snapshot_begin();
        let mut state = content.state();
        self.reset_state(&mut state);
        let limits = Limits {
            quota_bytes: u64::MAX,
        };
        let mut rebuild = Rebuild::new(limits, state).map_err(damaged)?;
        while let Some(pairs) = content.records() {
            for pair in pairs {
                rebuild.record(pair).map_err(damaged)?;
            }
        }
        rebuild.finish().map_err(damaged)
    }

    /// Sets the key that signs auth tokens. Members are restored independently but need the same key, so it is derived
    /// from shared data: the users' password hashes and the new cluster's ID and token.
    fn with_token_key(&self, auth: &Auth) -> Auth {
        if *auth == Auth::default() {
            return auth.clone();
        }
        let mut key = Sha256::new();
        key.update(self.identity.cluster.to_be_bytes());
        key.update(&self.token);
        for (name, user) in auth.users() {
            key.update(name);
            key.update(user.password.as_deref().unwrap_or_default());
        }
        let roles = auth.roles().map(|name| {
            let permissions = auth.role(name).unwrap_or_default().to_vec();
            (name.to_owned(), permissions)
        });
        let users = auth.users().map(|(name, user)| {
            let parts = (user.password.clone(), user.roles.clone());
            (name.to_owned(), parts)
        });
        let numbers = (auth.enabled(), auth.revision());
        Auth::from_parts(
            numbers,
            key.finalize().into(),
            roles.collect(),
            users.collect(),
        )
    }

    /// Fails early if the target folder is not empty.
    pub(crate) fn check_vacant(&self, flag: &str) -> Result<(), Failure> {
        let found = Wal::conflicting_file(&RealDisk, &self.wal());
        let found = found
            .map_err(|error| Failure::during(self.operation, &error).maybe_hint(error.hint()))?;
        let Some(found) = found else {
            return Ok(());
        };
        let dir = self.dir.display();
        Err(Failure::new(format!(
            "{flag} {:?} not empty or could not be read: found {found:?}",
            dir.to_string()
        ))
        .hint("choose a folder that is empty or does not exist yet"))
    }

    fn wal(&self) -> WalConfig {
        WalConfig::new(&self.dir).with_log(self.log_dir.as_deref())
    }

    /// Writes the data folder.
    pub(crate) fn write(&self, machine: &Machine) -> Result<(), Failure> {
        let voters = Voters {
            voters: self.members.iter().map(|member| member.id).collect(),
            ..Voters::default()
        };
        let vote = Vote {
            term: TERM,
            vote: 0,
            commit: INDEX,
        };
        let mut content = machine.snapshot_begin();
        let bytes = content.bytes_left();
        let (mut progress, mut done) = (Progress::new(), 0);
        let result = Wal::restore(
            &RealDisk,
            self.wal(),
            self.identity,
            (INDEX, TERM),
            &voters.encode(),
            vote,
            &mut || {
                let chunk = content.chunk(CHUNK_BYTES).map(Bytes::from);
                done += chunk.as_ref().map_or(0, |chunk| chunk.len() as u64);
                let name = || format!("{} to restore", size(bytes.cast_signed()));
                progress.show(done.min(bytes), bytes, name);
                chunk
            },
        );
        progress.clear();
        result.map_err(|error| {
            let operation = format!("{} into {}", self.operation, self.dir.display());
            Failure::during(&operation, &error).maybe_hint(error.hint())
        })
    }

    /// Prints a summary to stderr, where etcdutl logs it.
    pub(crate) fn print_summary(&self, done: &str, machine: &Machine) {
        for member in &self.members {
            // Scripts wait for this text from etcdutl.
            let urls = member.peer_urls.join(",");
            eprintln!("added member {:x} {urls}", member.id);
        }
        eprintln!(
            "{done} into {}: member {:x} of cluster {:x}, {} keys, {} leases",
            self.dir.display(),
            self.identity.member,
            self.identity.cluster,
            machine.keys(),
            machine.leases().len(),
        );
    }
}
