//! `backup`: copies a stopped member's data folder into the folder of a new single-member cluster.
//!
//! As in etcd, the copy gets new IDs, so it cannot join the original cluster. Unlike in etcd, it starts without
//! `--force-new-cluster`. It contains all keys regardless of `--with-v3`, because v2 and v3 share one keyspace.

use std::path::{Path, PathBuf};

use agent::Failure;
use clap::Args;
use store_machine::MemberRecord;
use store_server::replica::store;

use crate::bootstrap::{self, Plan};

/// The default peer URL.
const PEER_URL: &str = "http://localhost:2380";

/// `backup --data-dir DIR --backup-dir DIR`
#[derive(Debug, Args)]
pub struct Backup {
    /// Data folder of the member
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// Folder to create the backup in; must be empty or not exist
    #[arg(long)]
    backup_dir: Option<PathBuf>,
    /// Accepted and ignored: v2 and v3 share one keyspace
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    with_v3: Option<bool>,
    /// The member's WAL folder, if it is separate
    #[arg(
        long,
        value_name = "FOLDER",
        default_value = "",
        hide_default_value = true
    )]
    wal_dir: String,
    /// WAL folder for the backup [default: in the backup folder]
    #[arg(
        long,
        value_name = "FOLDER",
        default_value = "",
        hide_default_value = true
    )]
    backup_wal_dir: String,
}

impl Backup {
    /// Runs the backup. Validates all inputs before it touches the destination.
    pub fn run(self) -> Result<(), Failure> {
        let needed = |folder: Option<PathBuf>, flag: &str| {
            folder.ok_or_else(|| Failure::new(format!("required flag(s) {flag:?} not set")))
        };
        let from = needed(self.data_dir, "data-dir")?;
        let to = needed(self.backup_dir, "backup-dir")?;
        let found = store::read(&from, bootstrap::folder(&self.wal_dir).as_deref());
        let found =
            found.map_err(|error| Failure::during("back up", &error).maybe_hint(error.hint()))?;
        let Some((identity, machine)) = found else {
            return Err(not_a_data_dir(&from));
        };
        let mut own = machine
            .member(identity.member)
            .cloned()
            .unwrap_or_else(|| MemberRecord {
                name: "default".to_owned(),
                ..MemberRecord::default()
            });
        if own.peer_urls.is_empty() {
            own.peer_urls.push(PEER_URL.to_owned());
        }
        own.learner = false;
        // The timestamp gives each backup different IDs.
        let now = agent::clock::unix_time();
        let token = format!("backup-{}", now.as_nanos());
        let mut plan = Plan::new("back up", to, token, vec![(true, own)]);
        plan.log_dir = bootstrap::folder(&self.backup_wal_dir);
        plan.check_vacant("backup-dir")?;
        let rebuilt = plan.rebuild(&machine)?;
        plan.write(&rebuilt)?;
        plan.print_summary(&format!("copied {}", from.display()), &rebuilt);
        Ok(())
    }
}

/// The error for a folder that is not a muster data folder. Recognizes etcd's folders.
fn not_a_data_dir(dir: &Path) -> Failure {
    let display = dir.display();
    if dir.join("member").is_dir() {
        return Failure::new(format!("{display} is the data folder of an etcd")).hint(format!(
            "use `muster utl migrate` for its v2 keys, and `muster utl snapshot restore --skip-hash-check \
             {display}/member/snap/db` for its v3 keys"
        ));
    }
    Failure::new(format!("{display} is not the data folder of a member"))
        .hint("pass the folder that the store was started with (--data-dir)")
}
