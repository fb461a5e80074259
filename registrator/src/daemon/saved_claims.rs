//! Keeps the claims to names in a file of the state folder. After a reboot, the agent then knows the owners before the store answers.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

use crate::decide::status::{SavedClaims, Status};
use crate::settings::config::Config;

/// The least time between two writes, and the pause after a failure.
const PAUSE: Duration = Duration::from_millis(500);

pub(super) fn path(config: &Config, node: &str) -> Option<PathBuf> {
    Some(
        config
            .state_dir
            .as_ref()?
            .join(format!("names-{node}.json")),
    )
}

pub(super) fn load(file: &Path) -> Option<SavedClaims> {
    let read = std::fs::read(file).and_then(|json| Ok(serde_json::from_slice(&json)?));
    read.inspect_err(|error| {
        if error.kind() != ErrorKind::NotFound {
            tracing::warn!(
                "{}: {error}; the owners of names are unknown until the store answers",
                file.display()
            );
        }
    })
    .ok()
}

/// Never returns.
pub(super) async fn save(file: Option<PathBuf>, mut status: watch::Receiver<Status>) {
    let mut saved = Arc::<SavedClaims>::default();
    let mut has_failed = false;
    while let Some(file) = &file {
        let is_new =
            |status: &Status| !Arc::ptr_eq(&status.claims, &saved) && status.claims != saved;
        let Ok(current) = status
            .wait_for(is_new)
            .await
            .map(|status| Arc::clone(&status.claims))
        else {
            break;
        };
        let (path, json) = (file.clone(), serde_json::to_vec(&*current));
        match tokio::task::spawn_blocking(move || agent::atomic_file::replace(&path, &json?)).await
        {
            Ok(Ok(())) => (saved, has_failed) = (current, false),
            Ok(Err(error)) if !std::mem::replace(&mut has_failed, true) => {
                tracing::warn!("cannot save {}: {error}", file.display());
            }
            _ => {}
        }
        sleep(PAUSE).await;
    }
    std::future::pending::<()>().await;
}
