//! Notes in the store that the built-in proxy has served a registry. The key has no lease, so `muster doctor` warns if no
//! proxy is left. Without it, routes that nothing serves could also be meant for a proxy that confd does not know.

use std::time::Duration;

use store_client::connect::{Connector, Options};
use store_client::failure::is_denial;
use tokio::time::{sleep, timeout};

const TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_secs(5);

/// Returns once the key is written, or the store has denied that.
pub(super) async fn expect_proxy(store: Options, registry: String) {
    let key = catalog::expected::proxy_key(&registry);
    loop {
        let write = async {
            let connection = Connector::new(store.clone()).connect().await.ok()?;
            Some(connection.client.kv_client().put(&*key, "{}", None).await)
        };
        match timeout(TIMEOUT, Box::pin(write)).await {
            Ok(Some(Ok(_))) => return,
            Ok(Some(Err(error))) if is_denial(&error) => return,
            _ => sleep(PAUSE).await,
        }
    }
}
