//! Measures how the routed instances answer before `deploy` or `config` changes anything.

use tokio::time::sleep;

use crate::errors::{Routed, SETTLE};

/// 10 s in all, like the default watch. An instance that fails steadily is then unlikely to show errors only in the watch.
const OBSERVATIONS_MAX: usize = 5;

/// Tells the user why nothing happens meanwhile.
pub(crate) const WAITING: &str =
    "routes have had 5xx in the last minute; measuring for up to 10 s whether that goes on";

/// If the `first` observation shows errors, observes again until it is clear whether they still go on.
pub(crate) async fn complete(first: &mut Routed, mut observe: impl AsyncFnMut() -> Routed) {
    if !first.has_errors() {
        return;
    }
    let mut later = Routed::default();
    for _ in 0..OBSERVATIONS_MAX {
        sleep(SETTLE).await;
        later = observe().await;
        let had_gap = first.front_ends != later.front_ends;
        first.skip_gap(&later);
        if !had_gap && !first.is_unclear(&later) {
            break;
        }
    }
    first.adopt_present(&later);
}
