//! Connects to an engine. If no engine was named and no known socket existed at the start, each attempt looks for one again.

use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::timeout;

use crate::address::EngineTls;
use crate::client::Client;
use crate::errors;

/// 5 s: an engine that does not answer a ping by then is stuck.
pub const PING_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct Dialer {
    /// The engine's URL. It never changes once an engine has answered: while Docker restarts, a Podman beside it must not
    /// replace its containers in the registry.
    host: OnceLock<String>,
    /// Finds the URL while `host` is empty.
    search: fn() -> String,
    tls: Option<EngineTls>,
    /// ssh(1) configuration file, for `ssh://`.
    ssh_config: Option<PathBuf>,
}

impl Dialer {
    /// Without a `host`, each attempt calls `search` for the URL, until an engine has answered.
    #[must_use]
    pub fn new(
        host: Option<String>,
        search: fn() -> String,
        tls: Option<EngineTls>,
        ssh_config: Option<PathBuf>,
    ) -> Self {
        Self {
            host: host.map(OnceLock::from).unwrap_or_default(),
            search,
            tls,
            ssh_config,
        }
    }

    /// Returns a client whose engine has answered a ping.
    pub async fn connect(&self) -> Result<Client, String> {
        let host = self.host();
        let client = Client::open(&host, self.tls.as_ref(), self.ssh_config.as_deref())?;
        ping(&host, &client).await?;
        self.host.get_or_init(|| {
            tracing::info!("engine: found at {host}");
            host
        });
        Ok(client)
    }

    pub async fn ping(&self, client: &Client) -> Result<(), String> {
        ping(&self.host(), client).await
    }

    fn host(&self) -> String {
        self.host.get().cloned().unwrap_or_else(self.search)
    }
}

async fn ping(host: &str, client: &Client) -> Result<(), String> {
    match timeout(PING_TIMEOUT, client.library.ping()).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(errors::with_hint(host, &error)),
        Err(_) => Err(format!(
            "{host}: no answer to a ping within {PING_TIMEOUT:?}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;
    use crate::socket::tests::serve;

    thread_local! {
        static FOUND: RefCell<String> = const { RefCell::new(String::new()) };
    }

    #[tokio::test]
    async fn a_socket_that_appears_later_is_found_and_then_kept() {
        let folder = tempfile::tempdir().unwrap();
        let (docker, podman) = (folder.path().join("docker"), folder.path().join("podman"));
        let dialer = Dialer::new(None, || FOUND.with_borrow(String::clone), None, None);
        FOUND.set(format!("unix://{}", docker.display()));
        let error = dialer.connect().await.unwrap_err();
        assert!(error.contains("docker: there is no such socket"), "{error}");

        serve(&podman, 0);
        FOUND.set(format!("unix://{}", podman.display()));
        dialer.connect().await.unwrap();

        std::fs::remove_file(&podman).unwrap();
        serve(&docker, 0);
        FOUND.set(format!("unix://{}", docker.display()));
        let error = dialer.connect().await.unwrap_err();
        assert!(error.contains("podman: there is no such socket"), "{error}");
    }
}
