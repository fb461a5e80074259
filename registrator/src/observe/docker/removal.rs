//! Changes containers for `drain --then remove` and `muster deploy`. The agent itself never changes one.

use bollard::query_parameters::RemoveContainerOptions;
use tokio::time::sleep;

use super::{Engine, RETRY_MIN, errors, one_line};
use crate::rules::container::Container;

/// 100 polls, 10 s: a removal takes less than a second, unless the container has written many files.
const REMOVAL_POLLS: usize = 100;

impl Engine {
    /// Sends any request, without a timeout. `None` if the engine does not know the object.
    pub(crate) async fn request(
        &self,
        method: &str,
        path: &str,
        body: Vec<u8>,
    ) -> Result<Option<Vec<u8>>, String> {
        let client = self.call(async |client| Ok(client.clone())).await;
        let client = client.map_err(|failure| failure.reason)?;
        match client.request(method, path, body.into()).await {
            Ok(body) => Ok(Some(body.into())),
            Err(error) if errors::is_not_found(&error) => Ok(None),
            Err(error) => Err(one_line(&error)),
        }
    }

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
        Err(format!("remove {}: {}", container.name, one_line(&error)))
    }
}
