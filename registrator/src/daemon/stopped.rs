//! Finds the dead containers that no event names: those that had stopped before the agent started, and replacements that the
//! engine could not start. The engine forgets whether a container was told to stop, so a file lists those that were not.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, SystemTime};

use catalog::report::Ending;
use tokio::sync::{mpsc, watch};

use crate::decide::agent::{Action, Input};
use crate::decide::status::Status;
use crate::observe::docker::Engine;
use crate::settings::config::{Config, Registry};

/// Each costs a request to the engine, and a host may keep thousands.
const STOPPED_MAX: usize = 1000;
const UNSTARTED_MAX: usize = 32;
/// With two runs of the watch, a site that cannot start is told within three minutes.
const UNSTARTED_INTERVAL: Duration = Duration::from_secs(30);

/// By the container's short id.
type Endings = BTreeMap<String, Ending>;

/// Does nothing if the registry has no statuses. Never returns.
pub(super) async fn find(
    config: &Config,
    engine: &Engine,
    mut status: watch::Receiver<Status>,
    inputs: &mpsc::Sender<Input>,
) {
    let has_statuses = config.publish_status && config.registry == Registry::Etcd;
    if has_statuses && status.wait_for(|status| status.synced).await.is_ok() {
        let name = format!("ended-{}.json", status.borrow().node);
        let file = config.state_dir.as_ref().map(|folder| folder.join(name));
        let saved = file.as_deref().and_then(load).unwrap_or_default();
        for id in engine.stopped_now(STOPPED_MAX).await {
            if let Ok(Some(container)) = engine.inspect_now(&id).await {
                let ending = saved.get(container.short_id()).copied();
                // Fails only during shutdown.
                let _ = inputs
                    .send(Input::Stopped(Box::new(container), ending))
                    .await;
            }
        }
        tokio::join!(
            save_endings(file.as_deref(), saved, status.clone()),
            find_unstarted(engine, &status, inputs)
        );
    }
    std::future::pending::<()>().await;
}

/// Without the file, the exit statuses decide.
fn load(file: &Path) -> Option<Endings> {
    serde_json::from_slice(&std::fs::read(file).ok()?).ok()
}

async fn save_endings(
    file: Option<&Path>,
    mut saved: Endings,
    mut status: watch::Receiver<Status>,
) {
    while let Some(file) = file
        && status.changed().await.is_ok()
    {
        let current = endings(&status.borrow());
        if current != saved {
            let (file, json) = (file.to_owned(), serde_json::to_vec(&current));
            let write = move || agent::private_file::replace(&file, &json?, SystemTime::now());
            if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
                tracing::info!("cannot save the list of dead containers: {error}");
            }
            saved = current;
        }
    }
}

/// The containers that have exited and are a warning.
fn endings(status: &Status) -> Endings {
    let exited = status
        .report
        .outages
        .iter()
        .filter(|one| one.since.is_some());
    let dead = exited.filter(|one| {
        one.ending == Ending::Failed || (one.ending == Ending::Finished && !one.routes.is_empty())
    });
    dead.map(|one| (one.id.clone(), one.ending)).collect()
}

/// Asks the engine only once a container has been removed.
async fn find_unstarted(
    engine: &Engine,
    status: &watch::Receiver<Status>,
    inputs: &mpsc::Sender<Input>,
) {
    loop {
        tokio::time::sleep(UNSTARTED_INTERVAL).await;
        if !status.borrow().actions.contains_key(Action::Destroy.name()) {
            continue;
        }
        for id in engine.unstarted_now(UNSTARTED_MAX).await {
            if let Ok(Some(container)) = engine.inspect_now(&id).await
                && container
                    .setup
                    .exit
                    .as_ref()
                    .is_some_and(|exit| exit.fault.is_some())
            {
                // Fails only during shutdown.
                let _ = inputs.send(Input::Stopped(Box::new(container), None)).await;
            }
        }
    }
}
