//! A prefix that a session reads and follows for the agent: the overrides, or the policies. Each has its own watch,
//! because a user may be allowed to read only one of them.

use catalog::overrides::{self, Overrides};
use etcd_client::Client;
use store_client::mirror::{Event, Follow};
use tokio::sync::Mutex;
use tokio::sync::mpsc::Sender;
use tokio::time::sleep;

use super::DENIED_RETRY;
use super::call::follow;
use crate::decide::agent::{Input, Restricted};
use crate::registry::RegistryError;
use crate::rules::routes::policy;

pub(super) struct Watched {
    prefix: &'static str,
    data: Restricted,
    input: fn(&Event) -> Input,
    /// `None` while this user may not read the prefix. Only `run` locks it.
    changes: Mutex<Option<Follow>>,
}

impl Watched {
    pub(super) async fn overrides(client: &Client) -> Result<(Input, Self), RegistryError> {
        Self::open(
            client,
            overrides::PREFIX,
            Restricted::Overrides,
            overrides_of,
        )
        .await
    }

    pub(super) async fn policies(client: &Client) -> Result<(Input, Self), RegistryError> {
        Self::open(client, policy::PREFIX, Restricted::Policies, policies_of).await
    }

    /// Also returns the content, or [`Input::ReadDenied`]. A successful response is complete: the store rejects a range
    /// unless the user may read all of it (etcd documentation, "Role-based access control").
    async fn open(
        client: &Client,
        prefix: &'static str,
        data: Restricted,
        input: fn(&Event) -> Input,
    ) -> Result<(Input, Self), RegistryError> {
        let (first, changes) = match Box::pin(follow(client, prefix)).await {
            Ok((listed, changes)) => (input(&listed), Some(changes)),
            Err(RegistryError::Denied(reason)) => (Input::ReadDenied { data, reason }, None),
            Err(error) => return Err(error),
        };
        let watched = Self {
            prefix,
            data,
            input,
            changes: Mutex::new(changes),
        };
        Ok((first, watched))
    }

    /// Sends the content after each change. Returns why the watch failed.
    pub(super) async fn run(&self, client: &Client, inputs: &Sender<Input>) -> RegistryError {
        let mut changes = self.changes.lock().await;
        loop {
            let event = match &mut *changes {
                Some(changes) => match changes.next().await {
                    Ok(event) if event.changes().is_empty() => continue,
                    Ok(event) => event,
                    Err(error) => {
                        return RegistryError::Failed(format!(
                            "the watch on {} failed: {error}",
                            self.data
                        ));
                    }
                },
                None => {
                    sleep(DENIED_RETRY).await;
                    let Ok((listed, granted)) = Box::pin(follow(client, self.prefix)).await else {
                        continue;
                    };
                    *changes = Some(granted);
                    listed
                }
            };
            // Fails only during shutdown.
            drop(inputs.send((self.input)(&event)).await);
        }
    }
}

fn overrides_of(event: &Event) -> Input {
    let entries = event.snapshot().iter();
    let entries =
        entries.filter_map(|(key, state)| Some((str::from_utf8(key).ok()?, &state.value[..])));
    Input::Overrides(Overrides::read(entries))
}

fn policies_of(event: &Event) -> Input {
    let entries = event.snapshot().iter();
    Input::Policies(policy::read(
        entries.map(|(key, state)| (&key[..], &state.value[..])),
    ))
}
