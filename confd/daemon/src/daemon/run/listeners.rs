//! Keeps the relay's listeners in step with the passes: an address listens before a file names it, and a resource is
//! rendered again when the relay loses or regains one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use confd_decide::agent::Done;
use confd_templates::render::relayed::Way;
use tokio::sync::{Notify, mpsc};
use tokio::task::spawn_blocking;

use super::Runner;
use crate::settings::confdir::CompiledResources;
use crate::settings::config::Config;
use crate::system::relay::Relay;

/// Time between two requests for the relay's state. It bounds how long a file names an address of another program.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The other hosts register their unpublished ports within a second, and confirm nothing.
const REGISTRATION_TIME: Duration = Duration::from_secs(3);

/// Hands the listeners of renders to the relay.
#[derive(Clone)]
pub(super) struct Delivery {
    relay: Arc<Relay>,
    /// Starts the polling.
    used: Arc<Notify>,
    /// A render has met a change since the last poll. The next poll may find it undone, and so see none.
    has_met_change: Arc<AtomicBool>,
}

impl Delivery {
    /// Runs `render`, and has the addresses of its output opened. Blocks.
    pub(super) fn render(&self, name: &str, render: impl Fn() -> Done) -> Done {
        let mut done = render();
        let (Done::Rendered(output) | Done::RenderedOlder(output, _)) = &mut done else {
            return done;
        };
        if output.result.is_err() {
            return done;
        }
        let read = output.reads.relay.clone();
        let table = read.as_ref().map(|read| read.to_table());
        let offered = self.relay.offer(name, table.unwrap_or_default());
        let Some(read) = read else { return done };
        self.used.notify_one();
        match offered {
            Ok(false) => {}
            Ok(true) => {
                let unbound = self.relay.sync();
                let is_closed = |address| unbound.contains_key(address);
                // The second render has the same listeners.
                if !read.listeners.keys().filter(|one| is_closed(*one)).eq(&read.closed) {
                    self.has_met_change.store(true, Ordering::Relaxed);
                    return render();
                }
            }
            Err(error) => output.notes.push(format!(
                "new instances of other hosts are not reached: write the table of the relay: {error}"
            )),
        }
        done
    }
}

pub(super) struct RelayWatch {
    /// `None` without a data folder.
    pub(super) relay: Option<Arc<Relay>>,
    /// `None` also for an agent that changes nothing.
    pub(super) delivery: Option<Delivery>,
    changes: mpsc::Receiver<()>,
}

impl RelayWatch {
    pub(super) fn start(config: &Config) -> Self {
        let relay = config.relay().map(Arc::new);
        // Capacity 1: one pending change is enough to trigger a render.
        let (sender, changes) = mpsc::channel(1);
        let delivery = relay.clone().filter(|_| !config.noop).map(|relay| {
            relay.adopt_files();
            let delivery = Delivery {
                relay,
                used: Arc::default(),
                has_met_change: Arc::default(),
            };
            tokio::spawn(poll(delivery.clone(), sender));
            delivery
        });
        Self {
            relay,
            delivery,
            changes,
        }
    }

    /// Waits until a render may leave out other instances. Cancel safe.
    pub(super) async fn changed(&mut self) {
        if self.changes.recv().await.is_none() {
            std::future::pending::<()>().await;
        }
    }
}

async fn poll(delivery: Delivery, changes: mpsc::Sender<()>) {
    let (relay, used) = (&delivery.relay, &delivery.used);
    let mut known = Arc::default();
    loop {
        while !relay.is_used() {
            used.notified().await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        let relay = relay.clone();
        let asked = spawn_blocking(move || {
            relay.refresh();
            relay.unbound()
        });
        if let Ok(unbound) = asked.await
            && (delivery.has_met_change.swap(false, Ordering::Relaxed) || unbound != known)
        {
            known = unbound;
            // Fails if a change is pending.
            let _ = changes.try_send(());
        }
    }
}

impl Runner {
    /// Tells the relay of the passes that have ended.
    pub(super) fn follow_passes(&mut self) {
        for name in self.machine.take_relayed() {
            if let Some((delivery, is_applied)) =
                (self.relay.delivery.as_ref()).zip(self.machine.runs_last_render(&name))
            {
                delivery.relay.pass_ended(&name, is_applied);
            }
        }
    }

    /// Stands in for the status, which tells the other hosts of a resource with `reach: fleet`.
    pub(super) fn ask_for_ports(&self) {
        let mut all = self.jobs.compiled_resources();
        let is_wanted = (self.config.onetime || !self.config.publish_status)
            && all.any(|one| one.resource.reach == Way::Loopback);
        let delivery = self.relay.delivery.as_ref().filter(|_| is_wanted);
        if delivery.is_some_and(|one| one.relay.ask_for_ports()) && self.config.onetime {
            // Nothing else runs yet.
            std::thread::sleep(REGISTRATION_TIME);
        }
    }

    /// Removes the listeners of the resources that are not among `all`.
    pub(super) fn retain_listeners(&self, all: &CompiledResources) {
        let Some(Delivery { relay, .. }) = &self.relay.delivery else {
            return;
        };
        relay.claim(all.keys().map(String::as_str));
        // A resource that does not load may have `for_each`, whose names are then unknown.
        let is_complete =
            self.config.only.is_none() && self.knows_names() && all.values().all(Result::is_ok);
        relay.retain(|name| all.contains_key(name), is_complete);
    }
}
