//! Supervises the `--exec` service of an embedded agent, as in `muster up`.
//! Also adds the resource of the built-in proxy.

use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::decide::agent::Fault;
use crate::decide::child::Settings;
use crate::deliver::supervisor::{Change, SupervisorCommand, supervise};
use crate::settings::confdir::{CompiledResources, built_in};
use crate::settings::config::Config;
use crate::settings::front::certificates::{Certificates, load};
use crate::settings::front::{Front, NAME};

/// Handle to the task that supervises the service.
#[derive(Debug)]
pub(super) struct ExecService {
    commands: mpsc::Sender<SupervisorCommand>,
    supervisor: JoinHandle<()>,
}

impl ExecService {
    /// Spawns the supervisor, which starts the service once all files are in place.
    pub(super) fn start(settings: Settings, changes: mpsc::Receiver<Change>) -> Self {
        // Capacity 1: the only message is the request to stop.
        let (sender, orders) = mpsc::channel(1);
        Self {
            commands: sender,
            supervisor: tokio::spawn(supervise(settings, changes, orders)),
        }
    }

    /// Stops the service and waits for it to exit.
    pub(super) async fn stop(self) {
        // Both fail only if the supervisor has already ended.
        let _ = self.commands.send(SupervisorCommand::Stop).await;
        let _ = self.supervisor.await;
    }
}

/// Loads the certificates of `--proxy-certs`, if it is set.
fn certificates(front: &Front) -> std::io::Result<Option<Certificates>> {
    let Some((_, folder)) = &front.tls else {
        return Ok(None);
    };
    let found = load(folder, &front.folder)?;
    for fault in &found.faults {
        tracing::warn!("skipping certificate: {fault}");
    }
    Ok(Some(found))
}

/// Adds the resource of the built-in proxy, if it is enabled.
pub(super) fn add_front(compiled_resources: &mut CompiledResources, config: &Config) {
    let Some(front) = &config.front else {
        return;
    };
    let certificates = match certificates(front) {
        Ok(certificates) => certificates,
        Err(error) => {
            let message = format!("read the certificates of --proxy-certs: {error}");
            let fault = Fault::new(message);
            compiled_resources.insert(NAME.to_owned(), Err(fault));
            return;
        }
    };
    let (text, sources) = front.resource(certificates.as_ref());
    let compiled = built_in(NAME, &text, &sources, &config.defaults);
    if compiled_resources
        .insert(NAME.to_owned(), compiled)
        .is_some()
    {
        let folder = config.confdir.display();
        tracing::warn!(
            "ignoring resource {NAME} in {folder}: --proxy uses this name; rename the resource"
        );
    }
}
