//! Fills the table from the saved copy, and keeps this host's unconfirmed containers out of the answers.
//! `catalog::unconfirmed` has the rules.

use std::time::Duration;

use agent::clock::unix_millis;
use agent::process::boot_id;
use catalog::unconfirmed::{Boots, CHECK_INTERVAL, LEASE_WAIT, Unconfirmed};
use store_client::mirror::Snapshot;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::config::Config;
use crate::copy::SavedCopy;
use crate::handler::Handler;

/// Keys with the values that the table must get.
type Changes = Vec<(Vec<u8>, Vec<u8>)>;

#[derive(Debug)]
pub(crate) struct Local {
    /// The keys of the saved copy, until the store has been read.
    pub(crate) restored: Vec<String>,
    records: Unconfirmed,
    /// See [`Config::registered`].
    registered: Option<watch::Receiver<Option<String>>>,
    /// When the store was first read.
    listed_at: Option<Instant>,
    is_settled: bool,
    /// The newest registrations, and whether the store is still connected.
    live: Option<(Snapshot, bool)>,
    checks_at: Instant,
}

impl Local {
    /// `saved` is the copy and its age.
    pub(crate) fn restore(
        config: &Config,
        handler: &Handler,
        saved: Option<(SavedCopy, Duration)>,
    ) -> Self {
        let boots = saved.as_ref().map(|(copy, _)| &copy.origin.boots);
        let mut local = Self {
            restored: Vec::new(),
            records: Unconfirmed::new(config.settings.node.clone(), boot_id(), boots),
            registered: config.registered.clone(),
            listed_at: None,
            is_settled: false,
            live: None,
            checks_at: Instant::now(),
        };
        // A registrator that has caught up shows that the store will answer at once.
        let Some((copy, age)) = saved.filter(|_| !local.is_registered()) else {
            return local;
        };
        let mut table = handler.table_mut();
        for (key, value) in copy.keys {
            let (name, value) = (key.as_bytes(), value.as_bytes());
            table.record_change(name, Some(value));
            local.records.restore(name, value, false);
            local.restored.push(key);
        }
        for (key, value) in local.check() {
            table.record_change(&key, Some(&value));
        }
        table.set_revision(copy.revision);
        tracing::info!(
            age_seconds = age.as_secs(),
            "answering from the saved copy until the store has been read"
        );
        table.apply_pending(unix_millis());
        handler.freshness.restored(age);
        local
    }

    pub(crate) fn boots(&self) -> Boots {
        self.records.boots().clone()
    }

    /// Takes in the store's newest registrations, which the table already has.
    pub(crate) fn read(&mut self, live: &Snapshot) -> Changes {
        if self.listed_at.is_none() {
            self.listed_at = Some(Instant::now());
            self.records.list(live.values(), self.registered.is_some());
            if self.is_registered() {
                self.settle();
            }
        }
        self.records
            .retain(|key, value| live.get(key).is_some_and(|found| found.value == value));
        let mut changes = self.check();
        // An event may have put the same value again.
        let all = self.records.records();
        let down =
            all.filter(|(key, value)| live.get(key).is_some_and(|one| one.value[..] != value[..]));
        changes.extend(down.map(|(key, value)| (key.to_vec(), value.into_owned())));
        changes
    }

    pub(crate) fn connected(&mut self, is_connected: bool, live: &Snapshot) {
        self.live = Some((live.clone(), is_connected));
        self.update_contact();
    }

    fn update_contact(&mut self) {
        let has_engine = self.registered.is_none() || self.is_registered();
        match &self.live {
            Some((_, true)) if has_engine => self.records.regain_contact(),
            Some((live, _)) => self.records.lose_contact(live.values()),
            None => {}
        }
    }

    /// Waits until a record must be served differently. Cancel-safe.
    pub(crate) async fn changed(&mut self) -> Changes {
        loop {
            let (checks_at, is_watching) = (self.checks_at, self.records.is_watching());
            let is_starting = self.listed_at.is_some() && !self.is_settled;
            let waits_for_lease = is_starting && self.registered.is_none();
            let lease_end = self.listed_at.unwrap_or(checks_at) + LEASE_WAIT;
            let registered = async { self.registered.as_mut()?.changed().await.ok() };
            tokio::select! {
                // All arms only observe.
                () = sleep_until(checks_at), if is_watching => {}
                () = sleep_until(lease_end), if waits_for_lease => self.settle(),
                Some(()) = registered => {
                    if is_starting && self.is_registered() {
                        self.settle();
                    }
                    self.update_contact();
                }
                else => std::future::pending().await,
            }
            let changes = self.check();
            if !changes.is_empty() {
                return changes;
            }
        }
    }

    fn is_registered(&self) -> bool {
        let registered = self.registered.as_ref();
        registered.is_some_and(|node| node.borrow().is_some())
    }

    fn settle(&mut self) {
        self.is_settled = true;
        self.records.settle();
    }

    fn check(&mut self) -> Changes {
        self.checks_at = Instant::now() + CHECK_INTERVAL;
        self.records.check(place::is_present)
    }
}
