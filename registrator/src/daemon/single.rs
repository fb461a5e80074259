//! Names the holder of each single service that has none. `catalog::single` has the rules.
//! It connects to the store only while it has such a service.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::agent::line;
use catalog::diagnosis::report::ClaimFailure;
use catalog::layout::Kind;
use catalog::record::{Record, State};
use catalog::single::{self, Holder};
use etcd_client::{Compare, CompareOp, GetOptions, Txn, TxnOp};
use store_client::connect::Connector;
use store_client::failure::describe;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use crate::decide::agent::Input;
use crate::decide::status::Status;
use crate::settings::config::{Config, Registry};

const CLAIM_TIMEOUT: Duration = Duration::from_secs(10);
/// After a claim, for the holder to come back through the overrides. Also the pause after a failure.
const PAUSE: Duration = Duration::from_secs(1);

/// Never returns.
pub(super) async fn claim_all(
    config: &Config,
    mut status: watch::Receiver<Status>,
    inputs: &mpsc::Sender<Input>,
) {
    loop {
        let wanted = status.wait_for(|status| status.store.up && !status.unclaimed.is_empty());
        let Ok(wanted) = wanted.await.map(|status| status.unclaimed.clone()) else {
            return std::future::pending().await;
        };
        let claimed = timeout(CLAIM_TIMEOUT, Box::pin(claim(config, &wanted))).await;
        let failures = match claimed.unwrap_or_else(|_| Err(failed("the store does not answer"))) {
            Ok(failures) => failures,
            Err(reason) => wanted
                .into_keys()
                .map(|service| (service, reason.clone()))
                .collect(),
        };
        // Fails only during shutdown.
        let _ = inputs.send(Input::ClaimFailures(failures)).await;
        sleep(PAUSE).await;
    }
}

/// Returns the services whose claim has failed, each with the reason.
async fn claim(
    config: &Config,
    wanted: &BTreeMap<String, Holder>,
) -> Result<BTreeMap<String, ClaimFailure>, ClaimFailure> {
    let native = config
        .rules
        .layouts
        .iter()
        .find(|one| one.kind() == Kind::Native);
    let native = native.filter(|_| config.registry == Registry::Etcd);
    let root = native.ok_or(ClaimFailure::Unsupported)?.root();
    let connection = Connector::new(config.store.clone()).connect().await;
    let mut kv = connection
        .map_err(|error| failed(&error.to_string()))?
        .client
        .kv_client();
    let mut failures = BTreeMap::new();
    for (service, own) in wanted {
        let claim = async {
            let found = kv
                .get(
                    format!("{root}{service}/"),
                    Some(GetOptions::new().with_prefix()),
                )
                .await?;
            // A copy that serves without the label has held the service first, and has the data.
            let records = found.kvs().iter().filter_map(|pair| {
                Some((
                    pair.create_revision(),
                    Record::from_json(pair.value()).ok()?,
                ))
            });
            let first = records
                .filter(|(_, one)| one.state != State::Starting)
                .min_by_key(|(created, _)| *created);
            let holder = first.map_or_else(|| own.clone(), |(_, record)| Holder::of(&record));
            let key = single::key(service);
            let is_free = Compare::create_revision(key.as_str(), CompareOp::Equal, 0);
            kv.txn(
                Txn::new()
                    .when([is_free])
                    .and_then([TxnOp::put(key, holder.to_json(), None)]),
            )
            .await
        };
        if let Err(error) = claim.await {
            failures.insert(service.clone(), failed(&describe(&error)));
        }
    }
    Ok(failures)
}

fn failed(reason: &str) -> ClaimFailure {
    ClaimFailure::Store(line(reason))
}
