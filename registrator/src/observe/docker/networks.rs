//! Asks the engine for its networks. An inspection tells neither the drivers of a container's networks,
//! nor which others exist.

use engine_client::Error;

use super::{Engine, inspect};
use crate::rules::container::Container;

impl Engine {
    /// Adds what the engine's list of networks says about a container's, such as their drivers. They stay unknown if the engine or a socket proxy refuses.
    pub(crate) async fn read_drivers(&self, container: &mut Container) -> Result<(), String> {
        let response = self.call(
            async |client| match client.library.list_networks(None).await {
                Err(
                    Error::DockerResponseServerError { .. }
                    | Error::JsonDataError { .. }
                    | Error::JsonSerdeError { .. },
                ) => Ok(Vec::new()),
                listed => listed,
            },
        );
        let all = response.await.map_err(|failure| failure.reason)?;
        for network in &mut container.networks {
            let listed = all
                .iter()
                .find(|one| one.name.as_ref() == Some(&network.name));
            network.driver = listed.and_then(|one| inspect::driver(one, network));
        }
        let names: Vec<&str> = all
            .iter()
            .filter_map(|listed| listed.name.as_deref())
            .collect();
        container.setup.unknown_network = self.preference.unknown_network(container, &names);
        Ok(())
    }
}
