//! Changes the servers of a running haproxy through its runtime API, as `confd/decide/src/reload/haproxy.rs` plans it. A removed server
//! gets no more requests at once, and is deleted in the background when its connections have ended.

use std::borrow::Cow;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bstr::ByteSlice as _;
use confd_decide::agent::Sent;
use confd_decide::bundle;
use confd_decide::reload::haproxy::{
    Backend, Ledger, States, changed_backends, concatenate, parse_states, without_user_timeout,
};
use confd_decide::resource::Resource;
use tokio::sync::Mutex;

use super::haproxy::send_command;

/// Between two attempts to delete a busy server. Its idle connections close within this time.
const DELETION_INTERVAL: Duration = Duration::from_secs(1);

/// What one resource knows of its haproxy. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Runtime(Arc<Mutex<Shared>>);

#[derive(Debug, Default)]
struct Shared {
    ledger: Ledger,
    /// Whether a task deletes the removed servers.
    is_deleting: bool,
}

impl Runtime {
    /// The backends that need commands, if haproxy runs on the content `old` and shall run on `new`. Blocks.
    pub fn plan(
        &self,
        resource: &Resource,
        old: &[u8],
        new: &[u8],
    ) -> Result<Vec<Backend>, String> {
        let ahead = self.0.blocking_lock().ledger.ahead.clone();
        let texts = |content| {
            let parts = bundle::split(resource, content);
            let parts = parts.ok_or("haproxy's running configuration is unknown")?;
            let texts = parts.into_iter().map(|(_, text)| text.unwrap_or_default());
            Ok::<Vec<Cow<'_, [u8]>>, &str>(texts.collect())
        };
        let (old, new) = (texts(old)?, texts(new)?);
        let files: Vec<_> = (old.iter().zip(&new))
            .map(|(old, new)| (old.to_str_lossy(), new.to_str_lossy()))
            .collect();
        if let [(old, new)] = files.as_slice() {
            return changed_backends(old, new, &ahead);
        }
        let (old, new) = concatenate(files.iter().map(|(old, new)| (&**old, &**new)))?;
        changed_backends(&old, &new, &ahead)
    }

    /// Changes the servers before their file is in place.
    pub async fn send_ahead(&self, socket: &Path, backends: &[Backend]) -> Sent {
        match update(&mut self.0.lock().await.ledger, socket, backends).await {
            Ok(()) => Sent::All,
            // The reload step repeats the commands, and logs the reason.
            Err(_) => Sent::Some,
        }
    }

    /// Changes the servers for a file that is in place. The error is the reason why a reload is needed instead.
    pub(super) async fn apply(&self, socket: &Path, backends: &[Backend]) -> Result<(), String> {
        let mut shared = self.0.lock().await;
        update(&mut shared.ledger, socket, backends).await?;
        shared.ledger.settle(backends);
        // At once for these backends, because a single run ends before the task begins.
        let mut removed = shared.ledger.removed();
        removed.retain(|(name, _)| backends.iter().any(|backend| backend.name == *name));
        for server in &removed {
            delete(&mut shared.ledger, socket, server).await;
        }
        if !shared.ledger.removed().is_empty() && !std::mem::replace(&mut shared.is_deleting, true)
        {
            tokio::spawn(delete_later(Arc::downgrade(&self.0), socket.to_owned()));
        }
        Ok(())
    }

    /// Call this before a reload, whose process has only the servers of the file.
    pub(super) async fn forget(&self) {
        self.0.lock().await.ledger = Ledger::default();
    }
}

async fn update(ledger: &mut Ledger, socket: &Path, backends: &[Backend]) -> Result<(), String> {
    let mut changed = Vec::new();
    for backend in backends {
        ledger.ahead.insert(backend.name.clone());
        let states = states(socket, backend).await?;
        let commands = ledger.commands(backend, &states)?;
        for command in &commands {
            execute(socket, command).await?;
        }
        ledger.note_sent(backend, &states);
        changed.extend((!commands.is_empty()).then_some(backend));
    }
    // Most commands may print text on success, so only the states show their effect.
    for backend in changed {
        let missing = ledger.commands(backend, &states(socket, backend).await?)?;
        if let Some(command) = missing.first() {
            return Err(format!("{command} had no effect"));
        }
    }
    Ok(())
}

async fn send(socket: &Path, command: &str) -> Result<String, String> {
    let response = send_command(socket, command).await;
    response.map_err(|fault| fault.message)
}

async fn states(socket: &Path, backend: &Backend) -> Result<States, String> {
    parse_states(&send(socket, &format!("show servers state {}", backend.name)).await?)
}

async fn execute(socket: &Path, command: &str) -> Result<(), String> {
    let mut response = send(socket, command).await?;
    if let Some(shorter) = without_user_timeout(command, &response) {
        response = send(socket, &shorter).await?;
    }
    if command.starts_with("add server") && !response.contains("registered") {
        return Err(format!("{command}: {}", response.trim()));
    }
    Ok(())
}

async fn delete(ledger: &mut Ledger, socket: &Path, server: &(String, String)) {
    if let Some(command) = ledger.deletion(server) {
        // A haproxy that does not answer will start without the server.
        let response = send(socket, &command).await.unwrap_or_default();
        ledger.note_deletion(server, &response);
    }
}

/// Ends when no removed server is left, or when the resource is gone.
async fn delete_later(shared: Weak<Mutex<Shared>>, socket: PathBuf) {
    loop {
        tokio::time::sleep(DELETION_INTERVAL).await;
        let Some(shared) = shared.upgrade() else {
            return;
        };
        let removed = {
            let mut shared = shared.lock().await;
            let removed = shared.ledger.removed();
            shared.is_deleting = !removed.is_empty();
            removed
        };
        if removed.is_empty() {
            return;
        }
        for server in &removed {
            // A change waits for one command at most.
            delete(&mut shared.lock().await.ledger, &socket, server).await;
        }
    }
}
