//! Writes the file for Prometheus' `file_sd`. It has the same content as `/prometheus/targets`, and is replaced
//! atomically on every change.

use std::path::Path;

use agent::atomic_file;
use tokio::sync::watch;

use crate::decide::status::Status;

/// Keeps the file up to date. Safe to cancel: a leftover temporary file is overwritten next time.
pub(crate) async fn run(path: Option<&Path>, mut status: watch::Receiver<Status>) {
    let Some(path) = path else {
        return std::future::pending().await;
    };
    let mut written: Option<String> = None;
    loop {
        if status.changed().await.is_err() {
            return std::future::pending().await;
        }
        // Before the first sync, the list would be incomplete.
        let text = {
            let status = status.borrow_and_update();
            status.synced.then(|| status.targets())
        };
        let Some(text) = text.filter(|text| written.as_ref() != Some(text)) else {
            continue;
        };
        match replace(path, &text).await {
            Ok(()) => written = Some(text),
            Err(error) => tracing::warn!("write {}: {error}", path.display()),
        }
    }
}

async fn replace(path: &Path, text: &str) -> std::io::Result<()> {
    let (path, text) = (path.to_owned(), text.to_owned());
    let write = move || atomic_file::replace_unsynced(&path, atomic_file::PUBLIC, text.as_bytes());
    tokio::task::spawn_blocking(write).await?
}
