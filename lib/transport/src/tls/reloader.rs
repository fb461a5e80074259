//! Reloads a TLS configuration when its files change.
//!
//! File contents are compared after each file system event, and once a minute for file systems without events. Open
//! connections keep their configuration, and new ones use the latest. Invalid files, such as a half-replaced pair, are
//! logged once and ignored.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use agent::clock::unix_seconds;
use notify::event::{AccessKind, AccessMode};
use notify::{EventKind, RecommendedWatcher, RecursiveMode, Watcher as _};
use parking_lot::RwLock;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::error::TlsError;
use super::material::{Expiry, Material};
use super::self_signed::SelfSigned;
use super::settings::Settings;

/// Delay after an event, because a certificate and its key are replaced one after the other.
const DEBOUNCE: Duration = Duration::from_millis(200);

/// Polling interval in the absence of events.
const POLL_INTERVAL: Duration = Duration::from_mins(1);

/// A file that expires within this time causes a warning.
const EXPIRY_WARNING_SECONDS: i64 = 30 * DAY;

/// Seconds.
const DAY: i64 = 24 * 60 * 60;

/// Holds the latest valid TLS configuration of the client or peer ports.
#[derive(Debug)]
pub struct TlsReloader {
    /// `client` or `peer`, for logs and metrics.
    name: &'static str,
    settings: Settings,
    /// The self-signed certificate, if any. It is renewed before it expires.
    self_signed: Option<SelfSigned>,
    current: RwLock<Arc<Material>>,
}

/// The content of each file, or `None` if it is unreadable.
type Content = BTreeMap<PathBuf, Option<Vec<u8>>>;

impl TlsReloader {
    /// Loads the files. Fails if they are missing or invalid.
    pub fn new(
        name: &'static str,
        settings: Settings,
        self_signed: Option<SelfSigned>,
    ) -> Result<Arc<Self>, TlsError> {
        if let Some(self_signed) = &self_signed {
            self_signed.ensure()?;
        }
        let material = Material::load(&settings)?;
        let reloader = Arc::new(Self {
            name,
            settings,
            self_signed,
            current: RwLock::new(Arc::new(material)),
        });
        reloader.warn_of_expiry();
        Ok(reloader)
    }

    /// The configuration for new connections.
    #[must_use]
    pub fn material(&self) -> Arc<Material> {
        Arc::clone(&self.current.read())
    }

    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// `client` or `peer`, for logs and metrics.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Days until each part expires. Negative if it has expired.
    #[must_use]
    pub fn days_left(&self) -> Vec<(&'static str, f64)> {
        let now = unix_seconds();
        let days = |expiry: &Expiry| {
            let left = expiry.at.saturating_sub(now);
            (expiry.part.name(), left as f64 / DAY as f64)
        };
        self.material().expiries.iter().map(days).collect()
    }

    /// Watches and reloads the files. Never returns.
    pub async fn run(self: Arc<Self>) {
        let files: Vec<PathBuf> = self.settings.files().cloned().collect();
        if files.is_empty() {
            return std::future::pending().await;
        }
        let changed = Arc::new(Notify::new());
        // Dropping the watcher would stop the events.
        let _watcher = watch(&files, &changed);
        let mut last_content = content(&files).await;
        let mut last_error = String::new();
        loop {
            if timeout(POLL_INTERVAL, changed.notified()).await.is_ok() {
                sleep(DEBOUNCE).await;
            }
            if let Some(own) = &self.self_signed
                && let Err(error) = own.ensure()
            {
                tracing::warn!("failed to renew the {} certificate: {error}", self.name);
            }
            let now = content(&files).await;
            if now == last_content {
                continue;
            }
            last_content = now;
            self.reload(&mut last_error);
        }
    }

    fn reload(&self, last_error: &mut String) {
        match Material::load(&self.settings) {
            Ok(material) => {
                *self.current.write() = Arc::new(material);
                last_error.clear();
                tracing::info!(ports = self.name, "reloaded the changed TLS files");
                self.warn_of_expiry();
            }
            Err(error) => {
                let text = match std::error::Error::source(&error) {
                    Some(source) => format!("{error}: {source}"),
                    None => error.to_string(),
                };
                if text != *last_error {
                    tracing::warn!(
                        ports = self.name,
                        hint = error.hint(),
                        "failed to reload the changed TLS files, keeping the previous ones: {text}"
                    );
                    *last_error = text;
                }
            }
        }
    }

    fn warn_of_expiry(&self) {
        let now = unix_seconds();
        for expiry in &self.material().expiries {
            let left = expiry.at.saturating_sub(now);
            let part = expiry.part.name();
            let days = left / DAY;
            if left <= 0 {
                tracing::warn!(ports = self.name, part, days, "a TLS file has expired");
            } else if left < EXPIRY_WARNING_SECONDS {
                tracing::warn!(ports = self.name, part, days, "a TLS file expires soon");
            }
        }
    }
}

/// Watches the parent folders, because files are replaced by renaming, and container mounts use symlinks.
fn watch(files: &[PathBuf], changed: &Arc<Notify>) -> Option<RecommendedWatcher> {
    let changed = Arc::clone(changed);
    let handler = move |event: notify::Result<notify::Event>| {
        let reading = |kind: &EventKind| match kind {
            EventKind::Access(AccessKind::Close(AccessMode::Write)) => false,
            EventKind::Access(_) => true,
            _ => false,
        };
        // Ignore reads, including our own.
        if !event.is_ok_and(|event| reading(&event.kind)) {
            changed.notify_one();
        }
    };
    let watched = notify::recommended_watcher(handler).and_then(|mut watcher| {
        let folders: BTreeSet<&Path> = files.iter().filter_map(|file| folder(file)).collect();
        for folder in folders {
            watcher.watch(folder, RecursiveMode::NonRecursive)?;
        }
        Ok(watcher)
    });
    watched
        .inspect_err(|error| {
            tracing::warn!("failed to watch the TLS files, polling every minute instead: {error}");
        })
        .ok()
}

fn folder(file: &Path) -> Option<&Path> {
    let folder = file.parent()?;
    Some(if folder.as_os_str().is_empty() {
        Path::new(".")
    } else {
        folder
    })
}

async fn content(files: &[PathBuf]) -> Content {
    let files = files.to_vec();
    let read = tokio::task::spawn_blocking(move || {
        let read = |file: PathBuf| {
            let bytes = agent::input::read(&file).ok();
            (file, bytes)
        };
        files.into_iter().map(read).collect()
    });
    read.await.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_do_not_fit_change_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let own = SelfSigned {
            folder: folder.path().to_owned(),
            hosts: vec!["localhost".to_owned()],
            years: 1,
            as_client: false,
        };
        let files = own.files();
        let settings = Settings {
            certificate: Some(files.clone()),
            ..Settings::default()
        };
        let reloader = TlsReloader::new("client", settings, Some(own.clone())).unwrap();
        let before = reloader.material();
        let mut last_error = String::new();
        // The certificate has been replaced, but its key has not.
        let key = std::fs::read(&files.key).unwrap();
        std::fs::remove_file(&files.certificate).unwrap();
        own.ensure().unwrap();
        let newer_key = std::fs::read(&files.key).unwrap();
        std::fs::write(&files.key, key).unwrap();
        reloader.reload(&mut last_error);
        assert!(Arc::ptr_eq(&before, &reloader.material()));
        assert!(
            last_error.contains("the key does not match the certificate"),
            "{last_error}"
        );
        std::fs::write(&files.key, newer_key).unwrap();
        reloader.reload(&mut last_error);
        assert!(!Arc::ptr_eq(&before, &reloader.material()));
        assert!(last_error.is_empty());
    }

    #[test]
    fn reading_a_file_does_not_trigger_a_reload() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("f");
        std::fs::write(&file, "1").unwrap();
        let changed = Arc::new(Notify::new());
        let _watcher = watch(std::slice::from_ref(&file), &changed).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .unwrap();
        runtime.block_on(async {
            std::fs::read(&file).unwrap();
            let short = Duration::from_millis(50);
            assert!(timeout(short, changed.notified()).await.is_err());
            std::fs::write(&file, "2").unwrap();
            let long = Duration::from_secs(10);
            assert!(timeout(long, changed.notified()).await.is_ok());
        });
    }
}
