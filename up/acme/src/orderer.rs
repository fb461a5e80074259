//! The orderer's life: it campaigns, and while it is elected it follows the store, plans, and runs jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use agent::clock::unix_seconds;
use catalog::agent::{CONFD_PREFIX, FrontEnd};
use catalog::certificate::order::{
    ACCOUNT_PREFIX, Account, ELECTION, ORDER_PREFIX, Order, REQUEST_PREFIX,
};
use catalog::certificate::{
    CHALLENGE_KEY, Challenge, ORDERED_PREFIX, PREFIX, VERSION, untrusted_key,
};
use catalog::hash::fnv_1a;
use certs::sealing::SealError;
use futures::FutureExt as _;
use store_client::channel::Connection;
use store_client::error::Error;
use store_client::lease::{Lease, lease_id};
use store_client::link::Link;
use store_client::mirror::{Feed, FeedOptions, KeyRange, Snapshot, Update};
use store_client::session::Session;
use store_client::{elect, lock, ops};
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep};

use crate::client;
use crate::fault::{Fault, Scope, registered_domain};
use crate::flags::Config;
use crate::forward_proxy::ForwardProxy;
use crate::job::{Context, Job};
use crate::ledger::{self, Ledger};
use crate::plan::{Pace, Plan, State};
use crate::schedule::{self, Step};
use crate::trust::Trust;
use crate::view::{self, View};

/// How long orders wait after the ordering host has died.
const SESSION_SECONDS: i64 = 10;
/// The front ends answer challenges for this long after the last orderer has stopped, so a restart reloads none of them.
const CHALLENGE_SECONDS: i64 = 3_600;
/// How often that lease is renewed and the folder is read. A jump of the clock is noticed as soon.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// A limit that this many domains meet in a row is taken for one of the account, so that the CA is not asked for every name.
const LIMITED_DOMAINS_MAX: usize = 3;

/// The running task.
pub struct Orderer {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Orderer {
    /// Must be called inside a tokio runtime.
    #[must_use]
    pub fn start(config: Arc<Config>) -> Self {
        let (stop, stopped) = oneshot::channel();
        Self {
            stop,
            task: tokio::spawn(run(config, stopped)),
        }
    }

    /// Resigns. The next orderer continues the orders in progress.
    pub async fn stop(self) {
        drop(self.stop);
        let _ = self.task.await;
    }
}

async fn run(config: Arc<Config>, mut stopped: oneshot::Receiver<()>) {
    if let Err(error) = ForwardProxy::from_environment() {
        tracing::warn!("connecting to the CA without a proxy: {error}");
    }
    if let Some(domain) = config.options.refused_contact() {
        tracing::warn!(
            hint = "give --acme your own email address",
            "Let's Encrypt refuses addresses at {domain} for a new account"
        );
    }
    let mut reported = None;
    loop {
        let mut session = None;
        let term = async {
            let Err(error) = Box::pin(campaign(&config, &mut session)).await;
            if reported.replace(error.message.clone()).as_ref() != Some(&error.message) {
                tracing::warn!(
                    hint = error.hint.as_deref(),
                    "this process orders no certificates for now: {error}"
                );
            }
            sleep(RETRY_INTERVAL).await;
        };
        let is_stopped = tokio::select! {
            // Safe to cancel: each step is stored before it has an effect.
            () = term => false,
            _ = &mut stopped => true,
        };
        if let Some(session) = session {
            // A store that is away must not delay the shutdown; the lease then expires.
            let _ = tokio::time::timeout(RETRY_INTERVAL, session.close()).await;
        }
        if is_stopped {
            return;
        }
    }
}

async fn campaign(
    config: &Arc<Config>,
    session: &mut Option<Session>,
) -> Result<Infallible, Error> {
    let link = Link::new(Connection::open(&config.store).await?).await?;
    let session = session.insert(Session::open(&link, SESSION_SECONDS, RETRY_INTERVAL).await?);
    let account_key = format!(
        "{ACCOUNT_PREFIX}{:016x}",
        fnv_1a(config.options.directory.bytes())
    );
    let held = elect::campaign(
        &link,
        ELECTION.as_bytes(),
        account_key.clone().into(),
        session.lease(),
    )
    .await?;
    let (front_ends, announced) = watch::channel(Vec::new());
    let context = Arc::new(Context {
        config: config.clone(),
        ledger: Ledger::new(link.clone(), held),
        front_ends: announced,
        trust: Trust::new(&config.options),
    });
    let scope = view::Scope {
        registry: &config.registry,
        directory: &config.options.directory,
        private_domains: &config.private_domains,
        domains: &config.options.domains,
        key: &config.key,
        trust: &context.trust,
    };
    let settings = State {
        is_lets_encrypt: config.options.is_lets_encrypt(),
        has_dns: config.options.dns.is_some(),
        ..State::default()
    };
    let term = Term {
        context: &context,
        link: &link,
        view: View::new(scope, settings),
        snapshot: Snapshot::from_entries(0, Vec::new()),
        front_ends,
        account_key,
        account: Account::default(),
        client: None,
        running: BTreeMap::new(),
        jobs: JoinSet::new(),
        began: Instant::now(),
        pace: Pace::default(),
        limited_domains: BTreeSet::new(),
    };
    tokio::select! {
        // Both are safe to cancel. Dropping the term aborts its jobs.
        result = Box::pin(term.run()) => result,
        () = lock::wait_lost(session, &link, context.ledger.held()) => Err(Error::failed("it has lost the election")),
    }
}

type Outcome = (String, Step, Result<Option<Fault>, Error>);

/// The time in which this process is elected.
struct Term<'a> {
    context: &'a Arc<Context>,
    link: &'a Link,
    view: View<'a>,
    snapshot: Snapshot,
    front_ends: watch::Sender<Vec<FrontEnd>>,
    account_key: String,
    account: Account,
    client: Option<instant_acme::Account>,
    /// The names with a job. A finished one stays until the mirror has reached the revision of its last write.
    running: BTreeMap<String, Option<i64>>,
    jobs: JoinSet<Outcome>,
    began: Instant,
    pace: Pace,
    /// The domains that have met a vague limit since the CA last answered otherwise.
    limited_domains: BTreeSet<String>,
}

impl Term<'_> {
    async fn run(mut self) -> Result<Infallible, Error> {
        let config = &self.context.config;
        let prefixes = [config.registry.as_str(), PREFIX, CONFD_PREFIX];
        let mut feed = Feed::start(FeedOptions {
            connect: config.store.clone(),
            ranges: prefixes
                .map(|prefix| KeyRange::prefix(prefix.as_bytes()))
                .to_vec(),
            seed: self.context.ledger.held().token.unsigned_abs(),
        });
        while self.snapshot.revision() < self.context.ledger.written() {
            self.take(feed.next().await)?;
        }
        let stored = self.snapshot.get(self.account_key.as_bytes());
        let stored = stored.and_then(|stored| serde_json::from_slice(&stored.value).ok());
        self.account = stored.unwrap_or_else(|| Account {
            version: VERSION,
            directory: config.options.directory.clone(),
            ..Account::default()
        });
        self.check_key()?;
        // New flags may have mended the cause, so only the CA's own wait is kept.
        self.account.retry_at = schedule::pause(&self.account, true, unix_seconds());
        let mut upkeep_at = Instant::now();
        loop {
            if Instant::now() >= upkeep_at {
                self.read_folder().await;
                self.announce_challenge().await?;
                upkeep_at = Instant::now() + UPKEEP_INTERVAL;
            }
            if let Some(error) = self.view.unusable.take() {
                tracing::warn!(
                    hint = "restore the sealing key to keep them",
                    "stored certificates are unusable, so their names are ordered again: {error}"
                );
            }
            let wait = Box::pin(self.act()).await?;
            tokio::select! {
                // All arms are safe to cancel.
                update = feed.next() => self.take(update)?,
                Some(outcome) = self.jobs.join_next() => {
                    self.finish(outcome.map_err(|error| Error::failed(error.to_string()))?).await?;
                }
                () = sleep(wait.min(UPKEEP_INTERVAL)) => {}
            }
            while let Some(update) = feed.next().now_or_never() {
                self.take(update)?;
            }
        }
    }

    /// Fails if a running front end has the key that sealed the account, and this process has another. It would replace
    /// every certificate with one that this front end cannot open.
    fn check_key(&self) -> Result<(), Error> {
        let opened = self
            .account
            .credentials
            .as_ref()
            .map(|sealed| self.context.config.key.open(sealed));
        let Some(Err(SealError::OtherKey { sealed, own })) = opened else {
            return Ok(());
        };
        let has_key = |one: &&FrontEnd| {
            one.proxy
                .authority
                .as_ref()
                .is_some_and(|pem| certs::authority::is_of_key(pem, &sealed))
        };
        match self.view.front_ends().iter().find(has_key) {
            Some(one) => Err(Error::failed(format!(
                "it has the sealing key {own}, and {} has {sealed}",
                one.name
            ))
            .hint("give all proxies the same --sealing-key")),
            None => Ok(()),
        }
    }

    fn take(&mut self, update: Option<Update>) -> Result<(), Error> {
        let update = update.ok_or_else(|| Error::failed("the watch has ended"))?;
        let mut has_status = false;
        for change in update.changes() {
            let key = String::from_utf8_lossy(&change.key);
            has_status |= key.starts_with(CONFD_PREFIX);
            self.view.apply(&key, change.after.as_ref());
        }
        if has_status {
            self.front_ends.send_replace(self.view.front_ends());
        }
        self.snapshot = update.snapshot().clone();
        Ok(())
    }

    async fn read_folder(&mut self) {
        let Some(folder) = self.context.config.folder.clone() else {
            return;
        };
        // The proxy reports a folder that cannot be read. Its last certificates stay.
        if let Ok(Ok(found)) =
            tokio::task::spawn_blocking(move || certs::folder::read(&folder)).await
        {
            self.view.set_files(
                found
                    .bundles
                    .into_iter()
                    .map(|bundle| bundle.leaf)
                    .collect(),
            );
        }
    }

    /// Keeps the account's thumbprint in the store, under a lease that every orderer renews.
    async fn announce_challenge(&self) -> Result<(), Error> {
        let Some(client) = &self.client else {
            return Ok(());
        };
        let failed = |error: store_client::lease::LeaseError| Error::failed(agent::chain(&error));
        let id = lease_id(ELECTION, CHALLENGE_SECONDS);
        let acquired = Lease::acquire(self.link.client(), id, CHALLENGE_SECONDS)
            .await
            .map_err(failed)?;
        acquired
            .lease
            .renew(self.link.client())
            .await
            .map_err(failed)?;
        let challenge = Challenge {
            version: VERSION,
            thumbprint: client.key_thumbprint().to_owned(),
            domains: self.context.config.options.domains.clone(),
        };
        let stored = self.snapshot.get(CHALLENGE_KEY.as_bytes());
        if !acquired.adopted
            || stored
                .and_then(|stored| Challenge::from_json(&stored.value))
                .as_ref()
                != Some(&challenge)
        {
            self.context
                .ledger
                .write(vec![ledger::put(CHALLENGE_KEY, &challenge, id)])
                .await?;
        }
        Ok(())
    }

    /// Plans and starts what is due. Returns how long nothing more will be.
    async fn act(&mut self) -> Result<Duration, Error> {
        let revision = self.snapshot.revision();
        self.running
            .retain(|_, written| written.is_none_or(|written| written > revision));
        let requests = self.view.state(unix_seconds()).requests.clone();
        let is_requested = requests.iter().any(|name| !self.running.contains_key(name));
        if self.client.is_none()
            && schedule::pause(&self.account, is_requested, unix_seconds()) <= unix_seconds()
        {
            self.open_account().await?;
        }
        let running: BTreeSet<String> = self.running.keys().cloned().collect();
        let mut plan =
            self.view
                .state(unix_seconds())
                .plan(&self.account, &running, unix_seconds());
        if self.client.is_none() {
            let reason = self.account.error.clone().unwrap_or_default();
            plan.refused = requests
                .difference(&running)
                .map(|name| (name.clone(), reason.clone()))
                .collect();
            plan.wake_at = plan.wake_at.min(self.account.retry_at);
        }
        let wait = Duration::from_secs((plan.wake_at - unix_seconds()).max(1).unsigned_abs());
        self.perform(plan).await?;
        Ok(wait)
    }

    async fn open_account(&mut self) -> Result<(), Error> {
        let config = &self.context.config;
        let before = self.account.clone();
        match client::open(&config.options, &config.key, schedule::credentials(&before)).await {
            Ok((client, credentials)) => {
                self.client = Some(client);
                schedule::record_account(&mut self.account, credentials);
            }
            Err(fault) => self.record_outage(&fault),
        }
        self.save_account(&before).await?;
        self.announce_challenge().await
    }

    fn record_outage(&mut self, fault: &Fault) {
        if !fault.repeats(self.account.error.as_deref()) {
            tracing::warn!(
                "no certificate can be ordered from {}: {}",
                self.account.directory,
                fault.text
            );
        }
        if fault.scope == Scope::Account {
            self.client = None;
            // Their refusals would count against the account too, or against the next one.
            self.jobs = JoinSet::new();
            let written = self.context.ledger.written();
            self.running
                .values_mut()
                .for_each(|job| *job = Some(written));
        }
        schedule::record_outage(&mut self.account, fault, unix_seconds());
    }

    async fn save_account(&self, before: &Account) -> Result<(), Error> {
        match *before == self.account {
            true => Ok(()),
            false => {
                self.context
                    .ledger
                    .put(&self.account_key, &self.account, Vec::new())
                    .await
            }
        }
    }

    fn order(&self, name: &str) -> Order {
        self.view.of(name).0.cloned().unwrap_or_else(|| Order {
            version: VERSION,
            directory: self.account.directory.clone(),
            ..Order::default()
        })
    }

    async fn perform(&mut self, plan: Plan) -> Result<(), Error> {
        let ledger = &self.context.ledger;
        for (name, reason) in plan.refused {
            if self.running.contains_key(&name) {
                continue;
            }
            let order = Order {
                refusal: Some(reason),
                ..self.order(&name)
            };
            let request = ops::delete(format!("{REQUEST_PREFIX}{name}"));
            ledger
                .put(&format!("{ORDER_PREFIX}{name}"), &order, vec![request])
                .await?;
            self.running.insert(name, Some(ledger.written()));
        }
        for name in plan
            .forget
            .iter()
            .filter(|name| !self.running.contains_key(*name))
        {
            let mut keys = vec![format!("{ORDER_PREFIX}{name}"), untrusted_key(name)];
            // Another CA's certificate has no history here, and may still be valid.
            if self.view.foreign(name).is_none() {
                keys.push(format!("{ORDERED_PREFIX}{name}"));
            }
            ledger
                .write(keys.into_iter().map(ops::delete).collect())
                .await?;
        }
        for (name, step) in plan.start {
            let Some(account) = self.client.clone() else {
                break;
            };
            let job = Job {
                context: self.context.clone(),
                account,
                credentials: self.account.credentials.clone(),
                order: Order {
                    refusal: None,
                    ..self.order(&name)
                },
                own: self.view.of(&name).1.cloned(),
                foreign: self.view.trusted_foreign(&name).cloned(),
                name: name.clone(),
            };
            self.running.insert(name.clone(), None);
            let delay = self.pace.delay(self.began.elapsed());
            self.jobs.spawn(async move {
                sleep(delay).await;
                (name, step, Box::pin(job.run(step)).await)
            });
        }
        let before = self.account.clone();
        for (service, reason) in &plan.held_back {
            if before.held_back.get(service) != Some(reason) {
                tracing::warn!("names of the service {service} are not ordered: {reason}");
            }
        }
        self.account.held_back = plan.held_back;
        self.save_account(&before).await
    }

    async fn finish(&mut self, (name, step, result): Outcome) -> Result<(), Error> {
        let domain = registered_domain(&name).to_owned();
        self.running
            .insert(name, Some(self.context.ledger.written()));
        let before = self.account.clone();
        match result? {
            Some(fault) if fault.is_vague_limit => {
                self.limited_domains.insert(domain);
                if self.limited_domains.len() >= LIMITED_DOMAINS_MAX {
                    self.record_outage(&fault);
                }
            }
            Some(fault) => self.record_outage(&fault),
            None if step != Step::Ask => {
                self.limited_domains.clear();
                schedule::record_answer(&mut self.account, unix_seconds());
            }
            None => {}
        }
        self.save_account(&before).await
    }
}
