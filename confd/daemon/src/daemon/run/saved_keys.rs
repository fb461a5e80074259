//! Stands between the source and the agent, for all resources alike. It looks at the processes of this host's containers,
//! and under `muster up` follows those containers without the store. There, and beside the built-in proxy, it also saves
//! the keys, and uses them at the next start until the store and the registrator have caught up.
//! `confd/decide/src/saved_keys.rs` chooses the keys, and `confd/decide/src/served_keys.rs` makes events of them.

use std::time::Duration;

use agent::process::boot_id;
use catalog::unconfirmed::{CHECK_INTERVAL, LEASE_WAIT, Unconfirmed};
use confd_decide::agent::Effect;
use confd_decide::own_containers::OwnContainers;
use confd_decide::saved_keys::{Origin, SavedKeys, StandIn};
use confd_decide::served_keys::ServedKeys;
use confd_deliver::saved_file::SavedFile;
use store_client::mirror::{Event, FeedStatus, KeyRange, Reason, Snapshot};
use tokio::sync::watch;
use tokio::time::Instant;

use super::host::hostname;
use super::{Runner, boots, sleep_until};
use crate::settings::config::Config;

/// File name in the state directory.
const NAME: &str = "proxy-keys.json";
/// A reachable store is read within 300 ms, so a normal start never serves saved keys.
const STORE_WAIT: Duration = Duration::from_millis(300);
/// Time for the registrator's last write to arrive through the watch.
const WATCH_WAIT: Duration = Duration::from_millis(200);
/// After an outage this long, the host's lease may have expired. Its registrator then gets the same time to write the
/// records again. An election is shorter.
const RETURN_WAIT: Duration = Duration::from_secs(5);
/// The proxy also reads muster's own keys, such as the locks of routes.
const OWN_PREFIX: &[u8] = b"/muster/";
/// The keys of the backends that resources name begin with this.
const NAMED_SPACES: &[u8] = b"(";

pub(super) struct Saved {
    /// confd's `--prefix`.
    prefix: String,
    stand_in: StandIn,
    served: ServedKeys,
    phase: Phase,
    /// When the processes of unconfirmed records are checked next.
    checks_at: Instant,
    /// See [`Config::registered`].
    registered: Option<watch::Receiver<Option<String>>>,
    /// See [`Config::own_containers`].
    own: Option<watch::Receiver<Option<OwnContainers>>>,
    /// Whether the store's records are doubted at the start, until the registrator has confirmed them.
    awaits_registrator: bool,
    /// The status of the default backend.
    feed: watch::Receiver<FeedStatus>,
    /// The source has refused confd, and has sent no keys since.
    is_refused: bool,
    /// The resources have changed without a listing, so other ranges may be unread.
    is_outdated: bool,
    /// The revision of the source's last event.
    revision: Option<i64>,
    /// `None` if no keys are saved.
    file: Option<SavedFile>,
    /// What the file says beside its keys.
    written: Option<(Origin, Vec<KeyRange>)>,
    /// The file names no ranges, so it has those of the built-in proxy.
    has_proxy_ranges: bool,
}

/// The progress of the start, or of a return to the store.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Waits for the store until then.
    Waiting(Instant),
    /// Serves the saved keys.
    Alone,
    /// Has read the store, and waits for a registrator to confirm its records: until then, if that time is known.
    Listed(Option<Instant>),
    Settled,
    /// Lost the store at this time.
    CutOff(Instant),
}

impl Saved {
    /// Reads the file of the last run.
    pub(super) fn open(config: &Config) -> Self {
        let built_in = config.built_in.as_ref();
        let is_host = (config.is_of_up || built_in.is_some()) && !config.onetime && !config.noop;
        let folder = config.state_dir.as_ref().filter(|_| is_host);
        let mut file = folder.and_then(|folder| SavedFile::open(folder.join(NAME)));
        if let Some(file) = file.take_if(|_| config.backend.name() == "vault") {
            file.delete();
        }
        let prefix = config.defaults.prefix.clone();
        let found = file.as_ref().and_then(SavedFile::read::<SavedKeys<'_>>);
        let found = found.filter(|found| found.origin.prefix == prefix);
        let origin = found.as_ref().map(|found| &found.origin);
        let registered = config.registered.clone();
        let current = registered.as_ref().and_then(|node| node.borrow().clone());
        let is_current = current.is_some() || !is_host;
        // The registrator learns its node's name from the engine, which may be away.
        let saved_node = origin.filter(|_| registered.is_some());
        let node = current.or_else(|| Some(saved_node?.node.clone()));
        // Any other confd may not know this host's name in records, so only the boot id and the bridge tell the host.
        let node = node.or_else(|| is_host.then(|| hostname(config)));
        let boots = match &file {
            Some(_) => origin.map(|origin| origin.boots.clone()),
            None => boots::remember(config),
        };
        let local = Unconfirmed::new(node.unwrap_or_default(), boot_id(), boots.as_ref());
        // The programs of custom templates outlive confd, like a proxy that it adopts.
        let has_rebooted = local.has_rebooted();
        let is_serving = built_in.map_or(!has_rebooted, |proxy| proxy.is_adopted());
        let found = found.filter(|_| !is_current);
        let ranges = found.as_ref().map(SavedKeys::ranges);
        let has_proxy_ranges = matches!(ranges, Some(None));
        let mut served = ServedKeys::default();
        served.cover(ranges.flatten().unwrap_or_default());
        let mut stand_in = StandIn::new(found, local, is_serving);
        let phase = if is_current {
            stand_in.settle();
            Phase::Settled
        } else {
            Phase::Waiting(Instant::now() + STORE_WAIT)
        };
        Self {
            prefix,
            stand_in,
            served,
            phase,
            checks_at: Instant::now(),
            awaits_registrator: registered.is_some() && (built_in.is_some() || has_rebooted),
            registered,
            own: config.own_containers.clone(),
            feed: watch::channel(FeedStatus::default()).1,
            is_refused: false,
            is_outdated: false,
            revision: None,
            file,
            written: None,
            has_proxy_ranges,
        }
    }

    /// The revision of the source's last event; `None` before the first.
    pub(super) fn revision(&self) -> Option<i64> {
        self.revision
    }

    /// Takes in what the source has sent, if anything, and returns what the agent must see.
    fn next(&mut self, event: Option<Event>) -> Option<Event> {
        let feed = self.feed.borrow_and_update().clone();
        let is_connected = feed.endpoint.is_some();
        if let Some(event) = &event {
            self.revision = Some(event.snapshot().revision());
            self.served.receive(event.snapshot());
            self.is_refused &= !(is_connected && self.served.is_listed());
        }
        self.is_refused |= feed.reason == Some(Reason::Refused) && feed.denied.is_empty();
        let live = self.served.live();
        if let Some(live) = &live {
            self.follow(live, is_connected, event.as_ref());
        } else if let Some(named) = self.served.named() {
            self.stand_in.follow(named, true);
            self.stand_in.local.track(named.values());
        }
        // Later, a change of keys does not wait for a look at every process.
        let is_listing = matches!(event, Some(Event::Listed { .. }));
        if self.phase != Phase::Settled || is_listing || self.checks_at <= Instant::now() {
            self.check();
        }
        if let Some(own) = self.own.as_mut().filter(|_| self.stand_in.has_saved_keys()) {
            self.stand_in.own.clone_from(&own.borrow_and_update());
        }
        let saved = self.stand_in.saved().filter(|_| self.phase == Phase::Alone);
        let known = live.or_else(|| Some(self.served.with_named(saved?)));
        let is_known = known.is_some();
        let is_outdated = std::mem::take(&mut self.is_outdated);
        if let Some(file) = self.file.as_ref().filter(|_| self.is_refused) {
            self.written = None;
            file.delete();
        }
        let base = known.or_else(|| self.served.named().cloned())?;
        let corrected = self.stand_in.corrected(&base);
        let is_corrected = corrected.is_some();
        let keys = corrected.unwrap_or(base);
        let event = self.served.serve(keys.clone(), is_corrected, event);
        if is_known && !self.is_refused {
            let has_changed = event.iter().any(|event| !event.changes().is_empty());
            self.save(keys, &feed.denied, has_changed);
        }
        // The agent renders new resources only after an event.
        event.or_else(|| self.served.repeat().filter(|_| is_outdated))
    }

    fn follow(&mut self, live: &Snapshot, is_connected: bool, event: Option<&Event>) {
        let has_contact = is_connected && self.has_engine();
        let (now, registered) = (Instant::now(), self.registered.as_ref());
        let local = &mut self.stand_in.local;
        if matches!(self.phase, Phase::Waiting(_) | Phase::Alone) {
            local.list(live.values(), self.awaits_registrator);
            self.phase = Phase::Listed(None);
        }
        match has_contact {
            true => local.regain_contact(),
            false => local.lose_contact(live.values()),
        }
        match (self.phase, is_connected) {
            (Phase::Settled, false) if registered.is_some() => {
                self.stand_in.save(live);
                self.phase = Phase::CutOff(now);
            }
            (Phase::CutOff(since), true) if now - since >= RETURN_WAIT => {
                self.phase = Phase::Listed(Some(now + RETURN_WAIT));
            }
            (Phase::CutOff(_), true) => {
                self.stand_in.settle();
                self.phase = Phase::Settled;
            }
            _ => {}
        }
        if let Phase::Listed(end) = self.phase {
            let wait = match registered {
                None => Some(LEASE_WAIT),
                Some(node) => node.borrow().is_some().then_some(WATCH_WAIT),
            };
            self.phase = Phase::Listed(end.or(wait.map(|wait| now + wait)));
        }
        self.stand_in.follow(live, registered.is_some());
        let local = &mut self.stand_in.local;
        if let Some(Event::Advanced { changes, .. }) = event {
            let keys = changes.iter().map(|change| &change.key[..]);
            local.track(keys.filter_map(|key| Some((key, &live.get(key)?.value[..]))));
        } else {
            local.track(live.values());
        }
    }

    /// Saves the keys, without the ranges that the source has `denied`.
    fn save(&mut self, keys: Snapshot, denied: &[KeyRange], has_changed: bool) {
        let Some(file) = &self.file else { return };
        let origin = Origin {
            boots: self.stand_in.local.boots().clone(),
            node: self.stand_in.local.node.clone(),
            prefix: self.prefix.clone(),
        };
        let mut ranges = self.served.covered().to_vec();
        ranges.retain(|range| !denied.contains(range));
        let header = (origin, ranges);
        if has_changed || self.written.as_ref() != Some(&header) {
            self.written = Some(header.clone());
            file.save(move || serde_json::to_vec(&SavedKeys::new(header.0, &header.1, &keys)));
        }
    }

    /// False while the registrator of this process cannot confirm records.
    fn has_engine(&self) -> bool {
        let registered = self.registered.as_ref();
        registered.is_none_or(|node| node.borrow().is_some())
    }

    /// Looks at the processes of the unconfirmed records. Returns whether one must be served differently.
    fn check(&mut self) -> bool {
        self.checks_at = Instant::now() + CHECK_INTERVAL;
        !self.stand_in.local.check(place::is_present).is_empty()
    }

    /// Waits until [`Self::next`] may have news without an event. Cancel safe.
    pub(super) async fn changed(&mut self) {
        let end = match self.phase {
            Phase::Alone if self.is_outdated => return,
            Phase::CutOff(_) if self.is_outdated && self.feed.borrow().error.is_some() => return,
            Phase::Waiting(end) => Some(end),
            Phase::Listed(end) => end,
            Phase::Alone | Phase::Settled | Phase::CutOff(_) => None,
        };
        loop {
            let checks_at = self.stand_in.local.is_watching().then_some(self.checks_at);
            let registered = async {
                let node = self.registered.as_mut()?;
                node.changed().await.ok()?;
                Some(node.borrow().clone())
            };
            let uses_own =
                self.stand_in.has_saved_keys() && !matches!(self.phase, Phase::Waiting(_));
            let own = async { self.own.as_mut().filter(|_| uses_own)?.changed().await.ok() };
            tokio::select! {
                // All arms only observe.
                Some(()) = own => return,
                Ok(()) = self.feed.changed() => return,
                () = sleep_until(end) => break,
                () = sleep_until(checks_at) => if self.check() { return },
                Some(node) = registered => {
                    if let Some(node) = node {
                        self.stand_in.local.node = node;
                    }
                    return;
                }
            }
        }
        if let Phase::Listed(_) = self.phase {
            self.stand_in.settle();
            self.phase = Phase::Settled;
            return;
        }
        self.phase = Phase::Alone;
        if self.is_refused {
            self.stand_in.forget();
        } else if self.stand_in.has_saved_keys() {
            tracing::warn!("the store has not been read yet: rendering from the saved keys");
        }
    }
}

impl Runner {
    /// The ranges that a source refuses to let confd read. Their keys must leave the state folder.
    pub(super) fn refused_ranges(&self) -> Vec<KeyRange> {
        if self.saved.is_refused {
            return vec![KeyRange::prefix(b"")];
        }
        let mut ranges = self.saved.feed.borrow().denied.clone();
        // The status does not say which of the backends that resources name has refused.
        if self.source_status.borrow().reason == Some(Reason::Refused) {
            ranges.push(KeyRange::prefix(NAMED_SPACES));
        }
        ranges
    }

    /// Takes an event of the source, or with `None` the news of [`Saved::changed`].
    pub(super) fn stored(&mut self, event: Option<Event>, effects: &mut Vec<Effect>) {
        if let Some(event) = self.saved.next(event) {
            let event = self.trial.participant.filter(event);
            self.event(event, effects);
        }
    }

    /// Follows a change of the resources, which need these ranges. `feed` is the status of a new source's default backend.
    pub(super) fn want_ranges(
        &mut self,
        ranges: Vec<KeyRange>,
        feed: Option<watch::Receiver<FeedStatus>>,
    ) {
        let (built_in, custom): (Vec<_>, Vec<_>) = (self.jobs.compiled_resources())
            .map(|compiled| &*compiled.resource)
            .chain(self.instances.bases())
            .partition(|resource| resource.reach.is_built_in());
        let saved = &mut self.saved;
        saved.stand_in.has_custom_templates = !custom.is_empty();
        if std::mem::take(&mut saved.has_proxy_ranges) {
            let own = KeyRange::prefix(OWN_PREFIX);
            let ranges = built_in.iter().flat_map(|proxy| proxy.scope().ranges());
            saved.served.cover(ranges.chain([own]).collect());
        }
        saved.served.want(ranges, feed.is_some());
        if let Some(feed) = feed {
            saved.feed = feed;
        }
        saved.is_outdated = !saved.served.is_listed();
    }
}
