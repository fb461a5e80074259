//! Removes a container for `drain --then remove`.
//! The agent itself never changes one.

use engine_client::query_parameters::RemoveContainerOptions;
use tokio::time::sleep;

use super::{Engine, RETRY_MIN};
use crate::rules::container::Container;

/// 100 polls, 10 s: a removal takes less than a second, unless the container has written many files.
const REMOVAL_POLLS: usize = 100;

impl Engine {
    /// Removes a stopped container, and keeps its volumes.
    pub(crate) async fn remove_now(&self, container: &Container) -> Result<(), String> {
        let client = self.connect().await?;
        let options = None::<RemoveContainerOptions>;
        let removed = client.library.remove_container(&container.id, options);
        let Err(error) = removed.await else {
            return Ok(());
        };
        // After `docker run --rm`, the engine is removing it already.
        for _ in 0..REMOVAL_POLLS {
            if self.inspect_now(&container.id).await?.is_none() {
                return Ok(());
            }
            sleep(RETRY_MIN).await;
        }
        Err(format!(
            "remove {}: {}",
            container.name,
            engine_client::reason(&error)
        ))
    }
}
