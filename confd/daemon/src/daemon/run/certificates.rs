//! Notices when a proxy's certificates change without a key: the folder of `--proxy-certs` has changed, or a certificate
//! has begun or ended.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use certs::Supply;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::folder_poll;
use crate::settings::config::Config;

/// The clock may be set, or the host suspended, during a longer sleep.
const SLEEP_SECONDS_MAX: i64 = 60;

pub(super) struct CertificateWatch {
    pub(super) supply: Arc<Supply>,
    folder_changes: mpsc::Receiver<()>,
}

impl CertificateWatch {
    /// Reads the folder, if there is one, so that the first render has its certificates.
    pub(super) fn start(config: &Config) -> Self {
        let supply = supply(config);
        // Capacity 1: one pending change is enough to trigger a render.
        let (sender, folder_changes) = mpsc::channel(1);
        if let Some(path) = config.built_in.as_ref().and_then(|one| one.certificates()) {
            let mut folder = Folder {
                path: path.to_owned(),
                searched: Vec::new(),
                stamp: 0,
                supply: supply.clone(),
            };
            folder.read();
            tokio::spawn(poll(folder, sender));
        }
        Self {
            supply,
            folder_changes,
        }
    }

    /// Waits until a render may choose other certificates. Cancel safe.
    pub(super) async fn changed(&mut self) {
        let supply = &self.supply;
        let due = async {
            while let Some(left) = supply.next_change().map(|time| time - supply.now()) {
                if left <= 0 {
                    return supply.clear_next_change();
                }
                let seconds = left.min(SLEEP_SECONDS_MAX).cast_unsigned();
                sleep(Duration::from_secs(seconds)).await;
            }
            // The agent calls again after each render.
            std::future::pending::<()>().await;
        };
        tokio::select! {
            // A change stays in the channel until received.
            Some(()) = self.folder_changes.recv() => {}
            // Changes state only when it completes.
            () = due => {}
        }
    }
}

/// The certificates of the store and the local CA.
fn supply(config: &Config) -> Arc<Supply> {
    let domains = config.private_domains.clone();
    Arc::new(Supply::new(config.sealing_key.clone(), domains))
}

struct Folder {
    path: PathBuf,
    /// The folders that the last read searched.
    searched: Vec<PathBuf>,
    /// Their state before that read. A new subfolder therefore causes a second one.
    stamp: u64,
    supply: Arc<Supply>,
}

impl Folder {
    fn read(&mut self) {
        self.stamp = folder_poll::stamp(&self.path, &self.searched);
        match certs::folder::read(&self.path) {
            Ok(found) => {
                self.searched.clone_from(&found.folders);
                self.supply.set_folder(found);
            }
            Err(error) => self.supply.set_folder_fault(format!(
                "keeping the last certificates of {}: {error}",
                self.path.display()
            )),
        }
    }
}

async fn poll(mut folder: Folder, changes: mpsc::Sender<()>) {
    loop {
        folder_poll::changed(&folder.path, &folder.searched, folder.stamp).await;
        let read = tokio::task::spawn_blocking(move || {
            folder.read();
            folder
        });
        // Fails only during shutdown.
        let Ok(returned) = read.await else { return };
        folder = returned;
        // Fails if a change is pending, or the agent has ended.
        let _ = changes.try_send(());
    }
}
