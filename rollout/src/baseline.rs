//! Measures how the routed instances answer before `deploy` or `config` changes anything.

use tokio::time::sleep;

use crate::decide::errors::Routed;
use crate::decide::trial::SETTLE;

/// If a first look shows errors, waits and takes a `second` one, which tells whether they still go on.
pub(crate) async fn complete(first: &mut Routed, second: impl Future<Output = Option<Routed>>) {
    if first.has_errors() {
        sleep(SETTLE).await;
        first.adopt_present(&second.await.unwrap_or_default());
    }
}
