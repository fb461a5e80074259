//! Lets a single host keep its single services when its name changes. Their holders name the host, so the data folder
//! records the last name.
//!
//! This is safe only with the embedded store. A copy of the host then has a copy of the store too, and takes no service from
//! the original. In a fleet, a host's name does not change.

use std::path::{Path, PathBuf};
use std::time::Duration;

use catalog::single;
use etcd_client::{Compare, CompareOp, GetOptions, KvClient, Txn, TxnOp};
use store_client::connect::{self, Connector};
use tokio::sync::watch;
use tokio::time::sleep;

const NAME_FILE: &str = "node";
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Ends once the holders have the registrator's name for this host, or the registrator has stopped.
pub(crate) async fn follow(
    data_dir: PathBuf,
    store: connect::Options,
    mut status: watch::Receiver<registrator::Status>,
) {
    let file = data_dir.join(NAME_FILE);
    loop {
        let named = status.wait_for(|status| !status.node.is_empty()).await;
        let Ok(name) = named.map(|status| status.node.clone()) else {
            return;
        };
        match Box::pin(adopt_name(&file, &store, &name)).await {
            Ok(()) => return,
            Err(error) => tracing::debug!(%error, "cannot record this host's name"),
        }
        sleep(RETRY_PAUSE).await;
        if status.has_changed().is_err() {
            return;
        }
    }
}

/// Writes the file last, so that the next start finishes an interrupted rename.
async fn adopt_name(file: &Path, store: &connect::Options, name: &str) -> Result<(), String> {
    match std::fs::read_to_string(file) {
        Ok(former) if former == name => return Ok(()),
        Ok(former) if !former.is_empty() => {
            let connection = Connector::new(store.clone()).connect().await;
            let kv = connection
                .map_err(|error| error.to_string())?
                .client
                .kv_client();
            let renamed = rename_holders(kv, &former, name).await;
            renamed.map_err(|error| error.to_string())?;
        }
        _ => {}
    }
    let written = agent::atomic_file::replace(file, name.as_bytes());
    written.map_err(|error| error.to_string())
}

async fn rename_holders(
    mut kv: KvClient,
    former: &str,
    name: &str,
) -> Result<(), etcd_client::Error> {
    let all = Some(GetOptions::new().with_prefix());
    for pair in kv.get(single::PREFIX, all).await?.kvs() {
        let entry = single::entry(&String::from_utf8_lossy(pair.key()), pair.value());
        let Some((service, mut holder)) = entry.filter(|(_, holder)| holder.host == former) else {
            continue;
        };
        name.clone_into(&mut holder.host);
        // An operator's move at this moment wins.
        let unchanged = Compare::mod_revision(pair.key(), CompareOp::Equal, pair.mod_revision());
        let put = TxnOp::put(pair.key(), holder.to_json(), None);
        if kv
            .txn(Txn::new().when([unchanged]).and_then([put]))
            .await?
            .succeeded()
        {
            tracing::info!("this host was called {former}; {service} now belongs to {holder}");
        }
    }
    Ok(())
}
