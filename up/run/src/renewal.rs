//! Renews the leases of this host's records while muster stops or starts. Their owners cannot reach the store then, and a
//! slow disk or a large store can make that last longer than a TTL, although the relay still serves the instances.
//!
//! Nothing renews them once muster has stopped, or after a reboot.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use catalog::fleet::Role;
use catalog::grant;
use etcd_client::{Client, GetOptions};
use fleet::{Folder, VoterCall};
use store_client::lease::LeaseId;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

/// Before each round. A start that fails at once renews nothing, however often it is repeated.
const PAUSE: Duration = Duration::from_secs(1);
/// A voter that takes longer has failed, and the next round finds another.
const ROUND_TIMEOUT: Duration = Duration::from_secs(5);
/// The time that the systemd unit allows for a start. No health check runs meanwhile.
const DURATION_MAX: Duration = Duration::from_secs(600);

/// Renews until it is dropped.
pub(crate) struct Renewal {
    _end: oneshot::Sender<()>,
}

impl Renewal {
    /// Uses a thread of its own, because all others may be waiting for the disk.
    pub(crate) fn start(data_dir: PathBuf) -> Self {
        let (_end, ended) = oneshot::channel();
        let renew = move || {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            runtime.enable_all().build()?.block_on(async {
                tokio::select! {
                    // Both are safe to cancel.
                    () = Box::pin(run(&data_dir)) => {}
                    _ = ended => {}
                }
            });
            std::io::Result::Ok(())
        };
        // Without it, the records still last for their TTL.
        let _ = std::thread::Builder::new().spawn(renew);
        Self { _end }
    }
}

/// Returns at once unless the host is in a fleet and its relay runs.
async fn run(data_dir: &Path) {
    if !relay::is_listening(data_dir).await {
        return;
    }
    let Ok(Some(voters)) = VoterCall::new(&Folder(data_dir.to_owned())) else {
        return;
    };
    // A member may renew any lease. A worker renews that of a sidecar through the sidecar's grant.
    let grants = match voters.state.role {
        Role::Member => Vec::new(),
        Role::Worker => grant_names(data_dir),
    };
    let rounds = async {
        let mut leases = None;
        loop {
            sleep(PAUSE).await;
            // The next round repeats a failed one.
            let _ = timeout(
                ROUND_TIMEOUT,
                Box::pin(round(&voters, &grants, &mut leases)),
            )
            .await;
        }
    };
    let _ = timeout(DURATION_MAX, rounds).await;
}

fn grant_names(data_dir: &Path) -> Vec<String> {
    let folders = std::fs::read_dir(data_dir.join(grant::FOLDER)).into_iter();
    let names = (folders.flatten().flatten()).flat_map(|one| one.file_name().into_string());
    Vec::from_iter(names.filter(|name| grant::check_name(name).is_ok()))
}

/// The first round that reaches the store fills `leases`.
async fn round(
    voters: &VoterCall,
    grants: &[String],
    leases: &mut Option<BTreeSet<LeaseId>>,
) -> Option<()> {
    let connect = async |grant| {
        store_client::dial::over(voters.open(grant).await?)
            .await
            .ok()
    };
    let client = connect(None).await?;
    if leases.is_none() {
        *leases = Some(leases_of(&client, &voters.state.name).await?);
    }
    let mut remaining = renew_all(&client, leases.clone()?).await;
    for grant in grants {
        if !remaining.is_empty()
            && let Some(client) = connect(Some(grant.clone())).await
        {
            remaining = renew_all(&client, remaining).await;
        }
    }
    Some(())
}

async fn leases_of(client: &Client, node: &str) -> Option<BTreeSet<LeaseId>> {
    let mut kv = client.kv_client().max_decoding_message_size(usize::MAX);
    let all = Some(GetOptions::new().with_prefix());
    let found = kv.get(grant::RECORDS, all).await.ok()?;
    let own = found
        .kvs()
        .iter()
        .filter(|pair| pair.lease() != 0 && fleet::is_record_of(&[node], pair.key(), pair.value()));
    Some(own.map(etcd_client::KeyValue::lease).collect())
}

/// Returns the leases that this client cannot find or renew.
async fn renew_all(client: &Client, leases: BTreeSet<LeaseId>) -> BTreeSet<LeaseId> {
    let mut remaining = BTreeSet::new();
    for id in leases {
        if renew_if_due(client, id).await.is_none() {
            remaining.insert(id);
        }
    }
    remaining
}

/// An owner renews after a third of the TTL. Waiting for half of it leaves the leases of a quick restart as they are.
async fn renew_if_due(client: &Client, id: LeaseId) -> Option<()> {
    let mut leases = client.lease_client();
    let found = leases.time_to_live(id, None).await.ok()?;
    // An unknown lease has the TTL -1, and its renewal fails.
    if found.ttl() <= found.granted_ttl() / 2 {
        leases.keep_alive(id).await.ok()?;
    }
    Some(())
}
