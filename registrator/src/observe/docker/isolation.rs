//! Asks the engine whether it keeps its containers' addresses from the host,
//! as a rootless engine and Docker Desktop do.

use super::wire::Info;
use super::{Engine, NO_ENGINE, inspect};
use crate::decide::agent::Input;
use crate::rules::advice::Isolation;

impl Engine {
    /// `None` also if the engine does not tell, as behind a socket proxy that forbids `/info`.
    pub(crate) async fn isolation(&self) -> Option<Isolation> {
        if &*self.host == NO_ENGINE {
            return None;
        }
        let response = self.call(async |client| client.json::<Info>("/info").await);
        inspect::isolation(&response.await.ok()?)
    }

    /// Sends the answer to the agent. It runs in a task, because a socket proxy may delay the request.
    pub(super) fn report_isolation(&self) {
        let engine = self.clone();
        tokio::spawn(async move {
            if let Some(isolation) = engine.isolation().await {
                engine.send(Input::Isolation(isolation)).await;
            }
        });
    }
}
