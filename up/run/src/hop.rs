//! Tells the fleet when the built-in proxy has stopped sending requests by the hop of version 0.2; see
//! [`catalog::fleet::hop`]. A reload is not enough: an earlier worker still takes requests on its open connections.

use std::sync::Arc;
use std::time::Duration;

use agent::process::Stat;
use tokio::sync::watch;

/// How often the earlier workers are looked for, while there are any.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Runs until confd stops.
pub(crate) async fn report(
    hop: Arc<fleet::Hop>,
    proxy: Arc<proxy::Service>,
    mut status: watch::Receiver<confd::Status>,
) {
    // The workers that may have a file with the hop; `None` until one without it is live.
    let mut earlier: Option<Vec<(i32, u64)>> = None;
    loop {
        let file = {
            let status = status.borrow_and_update();
            let own = status.resources.iter().find(|one| one.name == proxy::NAME);
            let routing = own.and_then(|one| one.routing.as_ref());
            routing.map(|one| (one.read.has_earlier_host, one.is_applied))
        };
        match file {
            Some((true, _)) => {
                earlier = None;
                hop.set_used(Some(true));
            }
            Some((false, true)) => {
                earlier.get_or_insert_with(|| proxy.earlier_workers());
            }
            _ => {}
        }
        if let Some(workers) = &mut earlier {
            workers.retain(|(pid, started)| {
                Stat::of(*pid).is_some_and(|now| now.started == *started && !now.has_ended)
            });
            // After a restart, the fleet knows better whether such workers had the hop.
            hop.set_used(workers.is_empty().then_some(false));
        }
        let is_waiting = earlier.as_ref().is_some_and(|workers| !workers.is_empty());
        tokio::select! {
            // Both arms only observe.
            changed = status.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(POLL_INTERVAL), if is_waiting => {}
        }
    }
}
