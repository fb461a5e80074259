//! The traits that each kind of registry implements.
//! Keys, values and guards have the same meaning as in [`crate::decide::plan`].

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::mpsc::Sender;

use super::{OverrideStore, RegistryError, SessionExpiry};
use crate::decide::agent::{Input, NameInput, NameRequest, Token};
use crate::decide::plan::Txn;

/// A connector for one kind of registry.
///
/// A registry may filter responses by permission. That is harmless for this node's keys, because the agent deletes only
/// keys that it has read. Overrides count as absent only if the registry proves that the user may read them all;
/// otherwise the backend reports [`Input::ReadDenied`]. Each backend documents its proof.
pub(crate) trait Backend: Send + Sync {
    /// Opens a session: claims this node and reads its keys. Does not retry.
    fn open(&mut self) -> BoxFuture<'_, Result<OpenedSession, RegistryError>>;

    /// Reads this node's keys under the prefixes `roots`, without opening a session. A registry that cannot return full
    /// values returns the value from `wanted` if it matches.
    fn read_node<'a>(
        &'a mut self,
        roots: &'a [String],
        wanted: &'a BTreeMap<String, String>,
    ) -> BoxFuture<'a, Result<BTreeMap<String, Vec<u8>>, RegistryError>>;

    fn override_store(&mut self) -> BoxFuture<'_, Result<Box<dyn OverrideStore>, RegistryError>>;
}

/// A new session and the initial inputs for the agent.
pub(crate) struct OpenedSession {
    pub(crate) session: Arc<dyn Session>,
    /// [`Input::Overrides`], or [`Input::ReadDenied`] when this user may not read them.
    pub(crate) overrides: Input,
    /// [`Input::Policies`] or [`Input::ReadDenied`]; `None` for a registry that holds no policies.
    pub(crate) policies: Option<Input>,
    /// [`Input::Leased`].
    pub(crate) leased: Input,
}

/// A session with a registry. It ends when [`Session::keep_alive`] returns or a request fails.
pub(crate) trait Session: Send + Sync {
    /// Commits one transaction, atomically if the registry supports that.
    fn commit(self: Arc<Self>, token: Token, txn: Txn) -> BoxFuture<'static, Outcome>;

    /// Lists the session's keys. Returns [`Input::LeaseKeys`], [`Input::LeaseValues`] or [`Input::ReadDenied`].
    fn list_keys(self: Arc<Self>) -> BoxFuture<'static, Outcome>;

    /// Publishes the agent's status, if the registry supports that. [`RegistryError::Rejected`] ends only the publishing.
    fn announce(self: Arc<Self>, value: String) -> BoxFuture<'static, Result<(), RegistryError>> {
        drop(value);
        std::future::ready(Ok(())).boxed()
    }

    /// Returns [`Input::Name`]. A registry that stores no claims refuses.
    fn name_request(self: Arc<Self>, request: NameRequest) -> BoxFuture<'static, Outcome> {
        let input = match request {
            NameRequest::Survey { service, .. } => NameInput::Surveyed {
                service,
                records: None,
            },
            NameRequest::Store { service, .. } => {
                let refusal = Some("this kind of registry stores no claims".to_owned());
                NameInput::Stored { service, refusal }
            }
        };
        std::future::ready(Ok(Input::Name(input))).boxed()
    }

    /// Reads the session's keys with their values. Returns [`Input::Leased`] or [`Input::ReadDenied`].
    fn reload(&self) -> BoxFuture<'_, Outcome>;

    /// Keeps the session alive, updates `expiry`, and sends changed overrides. Returns why the session ended.
    fn keep_alive<'a>(
        &'a self,
        expiry: &'a SessionExpiry,
        inputs: &'a Sender<Input>,
    ) -> BoxFuture<'a, RegistryError>;

    /// Renews the keys and does nothing else, also after the session has failed. Ends if they have expired, or if
    /// another agent has the node.
    fn renew_only(self: Arc<Self>) -> BoxFuture<'static, ()>;

    /// Releases the node. With `revoke`, also deletes the session's keys.
    fn close(&self, revoke: bool) -> BoxFuture<'_, Result<(), RegistryError>>;
}

/// The input that answers the agent's request, or the error that ends the session.
pub(crate) type Outcome = Result<Input, RegistryError>;
