//! `muster up` registers an unpublished port only once a template names its service, and only a render shows those names.
//! So a render with a new name is held back until the registrator has answered, and is repeated with the records that it lacked.
//! The machine sees one slow render.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use catalog::grant::RECORDS;
use catalog::served::named_service;
use confd_backends::BackendKind;
use confd_decide::agent::Done;
use confd_templates::render::left_out::LeftOut;
use confd_templates::render::reads::Read;
use store_client::mirror::Snapshot;
use tokio::sync::watch;
use tokio::time::timeout;

use super::{Job, Jobs, StepResult};
use crate::settings::config::Config;
use crate::system::demand;

/// 5 s for the stored records to arrive through the watch. They never do if this confd reads another store.
const WATCH_TIMEOUT: Duration = Duration::from_secs(5);

/// The way to the registrator of this host's `muster up`.
pub(super) struct Registrator {
    socket: PathBuf,
    /// The machine's newest keys.
    keys: watch::Sender<Snapshot>,
}

/// What a pass needs to ask.
#[derive(Default)]
pub(super) struct Asking {
    /// The services that the resource has asked for. Passes on to the next job.
    pub(super) asked: BTreeSet<String>,
    /// For the second render. `None` if the machine has chosen other keys than its newest, and so holds new records back.
    pub(super) left_out: Option<Arc<LeftOut>>,
}

impl Jobs {
    pub(in crate::daemon::run) fn with_registrator(self, config: &Config) -> Self {
        let asks = matches!(config.backend, BackendKind::Store(_)) && !config.noop;
        let data_dir = config.fleet_data.as_deref().filter(|_| asks);
        let registrator = data_dir.map(|data_dir| Registrator {
            socket: demand::socket(data_dir),
            keys: watch::Sender::default(),
        });
        Self {
            registrator,
            ..self
        }
    }

    pub(in crate::daemon::run) fn follow_keys(&self, keys: Option<&Snapshot>) {
        if let Some((registrator, keys)) = self.registrator.as_ref().zip(keys)
            && !self.is_newest(keys)
        {
            registrator.keys.send_replace(keys.clone());
        }
    }

    pub(super) fn is_newest(&self, keys: &Snapshot) -> bool {
        let registrator = self.registrator.as_ref();
        registrator.is_some_and(|registrator| registrator.keys.borrow().is_clone_of(keys))
    }

    /// Returns the result unless it has to wait for records, or its render starts again.
    pub(super) fn with_demanded_records(&mut self, mut result: StepResult) -> Option<StepResult> {
        let (Some(registrator), Some(job)) = (&self.registrator, self.jobs.get_mut(&result.name))
        else {
            return Some(result);
        };
        if let Some(completed) = result.completed_keys.take()
            && let Some(left_out) = job.asking.left_out.take()
        {
            self.render(result.name, result.pass, completed, left_out, None);
            return None;
        }
        let names = new_names(job, &result.done);
        job.asking.asked.extend(names.iter().cloned());
        let keys = job.snapshot.as_ref();
        let Some(keys) = keys.filter(|_| !names.is_empty() && registrator.socket.exists()) else {
            return Some(result);
        };
        let (socket, newest) = (registrator.socket.clone(), registrator.keys.subscribe());
        let (keys, results) = (keys.clone(), self.results_tx.clone());
        self.running_steps += 1;
        tokio::spawn(async move {
            match demand::ask(&socket, &names).await {
                Ok(instances) => result.completed_keys = complete(keys, &instances, newest).await,
                Err(error) => tracing::debug!(%error, "muster up did not answer a demand"),
            }
            // Fails only during shutdown.
            let _ = results.send(result).await;
        });
        None
    }
}

/// The services that a render has named for the first time.
fn new_names(job: &Job, done: &Done) -> BTreeSet<String> {
    let (Done::Rendered(output) | Done::RenderedOlder(output, _)) = done else {
        return BTreeSet::new();
    };
    let reads = &output.reads;
    let patterns = reads
        .entries()
        .filter(|read| matches!(read, Read::Pattern(_)));
    let prefix = &job.compiled.resource.prefix;
    let patterns = patterns.map(|read| format!("{prefix}{}", read.literal_prefix()));
    let services = reads
        .instances
        .iter()
        .flat_map(|read| read.prefixes.iter().cloned());
    let names = services.chain(patterns).filter_map(|folder| {
        let name = named_service(&folder, RECORDS)?;
        (!job.asking.asked.contains(name)).then(|| name.to_owned())
    });
    names.collect()
}

/// `keys` with the records of these instances; `None` if it has them all.
async fn complete(
    mut keys: Snapshot,
    instances: &BTreeSet<String>,
    mut newest: watch::Receiver<Snapshot>,
) -> Option<Snapshot> {
    let wanted = instances
        .iter()
        .map(|instance| format!("{RECORDS}{instance}"));
    let missing: Vec<String> = wanted
        .filter(|key| keys.get(key.as_bytes()).is_none())
        .collect();
    let has_all = |newest: &Snapshot| {
        missing
            .iter()
            .all(|key| newest.get(key.as_bytes()).is_some())
    };
    drop(timeout(WATCH_TIMEOUT, newest.wait_for(has_all)).await);
    let (newest, count) = (newest.borrow(), keys.len());
    for key in missing {
        if let Some(record) = newest.get(key.as_bytes()) {
            keys.insert(key.into(), record.clone());
        }
    }
    (keys.len() > count).then_some(keys)
}
