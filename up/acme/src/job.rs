//! Performs one step of the plan for one name. An order follows the status that the CA reports, so any orderer can
//! continue it from its stored URL and key.
//!
//! The store holds no copy of that status, which could differ from the CA's after a crash. A CA's replicas lag, so a
//! 404 or a garbled answer ends an order only if it lasts (`schedule::is_lost`).

mod uncollected;

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use agent::clock::unix_seconds;
use catalog::agent::FrontEnd;
use catalog::certificate::order::{ORDER_PREFIX, Order, Pending, REQUEST_PREFIX};
use catalog::certificate::{ORDERED_PREFIX, Stored, untrusted_key};
use certs::{Bundle, Leaf};
use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeStatus, ChallengeType,
    Identifier, NewOrder, OrderStatus,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use store_client::error::Error;
use store_client::ops::{self, Operation};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use transport::tls::rustls::pki_types::CertificateDer;

use crate::client::{self, RETRY_AFTER};
use crate::fault::{Fault, Scope};
use crate::flags::Config;
use crate::ledger::{self, Ledger};
use crate::schedule::{self, DAY, HOUR, Step};
use crate::self_check;
use crate::trust::Trust;
use crate::view::validity;

/// How long an order keeps its place while the CA works on it. It is continued later.
const POLLING_MAX: Duration = Duration::from_secs(90);
const POLL_FIRST: Duration = Duration::from_millis(25);
const POLL_MAX: Duration = Duration::from_secs(5);
/// The longest `Retry-After` that is followed while polling. It is a hint and no limit, and ZeroSSL sends a whole day.
const POLL_HINT_MAX: Duration = Duration::from_secs(10);
/// The waits for a replica of the CA that lags, before that counts as a failure.
const DOUBT_PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(2)];

/// What the jobs of one term share.
pub(crate) struct Context {
    pub(crate) config: Arc<Config>,
    pub(crate) ledger: Ledger,
    pub(crate) front_ends: watch::Receiver<Vec<FrontEnd>>,
    pub(crate) trust: Trust,
}

pub(crate) struct Job {
    pub(crate) context: Arc<Context>,
    pub(crate) account: Account,
    /// Those of `account`, sealed.
    pub(crate) credentials: Option<String>,
    pub(crate) name: String,
    pub(crate) order: Order,
    /// The name's certificate from this CA.
    pub(crate) own: Option<Leaf>,
    /// Its certificate from another CA, if clients trust it.
    pub(crate) foreign: Option<Leaf>,
}

#[derive(Debug)]
enum Stop {
    Fault(Fault),
    Store(Error),
}

impl From<Fault> for Stop {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Store(error)
    }
}

impl Job {
    /// Returns a fault that may concern all names, and stores one that concerns this name. Fails if the store refuses a write.
    pub(crate) async fn run(mut self, step: Step) -> Result<Option<Fault>, Error> {
        let result = match step {
            Step::Ask => self.ask().await,
            _ => {
                RETRY_AFTER
                    .scope(Cell::new(None), Box::pin(self.insist(step)))
                    .await
            }
        };
        let fault = match result {
            Ok(()) => return Ok(None),
            Err(Stop::Store(error)) => return Err(error),
            Err(Stop::Fault(fault)) => fault,
        };
        if matches!(fault.scope, Scope::Authority | Scope::Account) {
            return Ok(Some(fault));
        }
        let (own, now) = (self.own.as_ref().map(validity), unix_seconds());
        if schedule::is_lost(&self.order, &fault, own, now) {
            self.remove_record().await;
        }
        if !fault.repeats(self.order.error.as_deref()) {
            tracing::warn!(
                "failed to get a certificate for {}: {}",
                self.name,
                fault.text
            );
        }
        schedule::record_failure(&mut self.order, &fault, own, now);
        self.save(Vec::new()).await?;
        Ok(Some(fault).filter(|fault| fault.is_vague_limit))
    }

    async fn save(&self, further: Vec<Operation>) -> Result<(), Error> {
        let key = format!("{ORDER_PREFIX}{}", self.name);
        self.context.ledger.put(&key, &self.order, further).await
    }

    fn pending(&mut self) -> &mut Pending {
        self.order.pending.get_or_insert_default()
    }

    fn identifier(&self) -> Option<CertificateIdentifier<'static>> {
        let der = CertificateDer::from(&self.own.as_ref()?.der[..]);
        Some(CertificateIdentifier::try_from(&der).ok()?.into_owned())
    }

    async fn ask(&mut self) -> Result<(), Stop> {
        let answer = match self.identifier() {
            Some(identifier) => self.account.renewal_info(&identifier).await,
            None => Err(instant_acme::Error::Unsupported(
                "a certificate without a key identifier",
            )),
        };
        let seconds = |wait: Duration| i64::try_from(wait.as_secs()).unwrap_or(DAY);
        let (window, wait) = match answer {
            Ok((info, wait)) => {
                let window = info.suggested_window;
                (
                    Some((window.start.unix_timestamp(), window.end.unix_timestamp())),
                    seconds(wait),
                )
            }
            Err(instant_acme::Error::Unsupported(_)) => (None, DAY),
            // The certificate is renewed without a window too.
            Err(error) => (
                None,
                client::fault(&self.name, &error)
                    .retry_after
                    .map_or(0, seconds)
                    .max(HOUR),
            ),
        };
        if let Some(own) = &self.own {
            schedule::record_window(
                &mut self.order,
                (&self.name, validity(own)),
                window,
                (wait, unix_seconds()),
            );
        }
        Ok(self.save(Vec::new()).await?)
    }

    async fn insist(&mut self, mut step: Step) -> Result<(), Stop> {
        let mut pauses = DOUBT_PAUSES.into_iter();
        loop {
            match (Box::pin(self.obtain(step)).await, pauses.next()) {
                (Err(Stop::Fault(fault)), Some(pause)) if fault.scope == Scope::Doubt => {
                    sleep(pause).await;
                }
                (result, _) => return result,
            }
            step = Step::Continue;
        }
    }

    /// Once the CA may have issued, only the status `invalid` ends the order at once.
    async fn obtain(&mut self, step: Step) -> Result<(), Stop> {
        let name = self.name.clone();
        let doubt = |error: instant_acme::Error| client::fault(&name, &error).doubted();
        if self.continued(step).is_none() && Box::pin(self.collect()).await? {
            return Ok(());
        }
        let key = self.begin(step).await?;
        if let Some(url) = self.pending().certificate.clone() {
            let chain = client::download(&self.account, url).await.map_err(doubt)?;
            return self.store(&chain, &key, Vec::new()).await;
        }
        let mut order = match self.pending().url.clone() {
            Some(url) => self.account.order(url).await.map_err(doubt)?,
            None => {
                let order = self.create().await?;
                self.pending().url = Some(order.url().to_owned());
                self.pending().account = Some(self.account.id().to_owned());
                self.save(Vec::new()).await?;
                order
            }
        };
        if order.state().status == OrderStatus::Pending {
            self.prove(&mut order).await?;
            poll(&name, self.pending(), &mut order, OrderStatus::Pending).await?;
        }
        self.remove_record().await;
        self.finalize(&mut order, &key).await?;
        poll(&name, self.pending(), &mut order, OrderStatus::Processing).await?;
        match order.state().status {
            OrderStatus::Valid => {}
            OrderStatus::Invalid => return Err(rejection(&name, &mut order).await.into()),
            _ => {
                let summary = "the CA contradicts its status of the order";
                return Err(Fault::new(Scope::Doubt, summary, order.url()).into());
            }
        }
        self.pending()
            .certificate
            .clone_from(&order.state().certificate);
        self.save(Vec::new()).await?;
        let chain = order.certificate().await.map_err(doubt)?;
        self.store(&chain.unwrap_or_default(), &key, Vec::new())
            .await
    }

    /// Stores that a certificate may exist, and asks for it unless an earlier attempt has.
    async fn finalize(
        &mut self,
        order: &mut instant_acme::Order,
        key: &KeyPair,
    ) -> Result<(), Stop> {
        let (status, is_repeated) = (order.state().status, self.pending().finalized_at.is_some());
        if status == OrderStatus::Ready || (status != OrderStatus::Invalid && !is_repeated) {
            schedule::record_finalize(self.pending(), unix_seconds());
            self.pending().credentials = self.credentials.clone();
            self.save(Vec::new()).await?;
        }
        if status == OrderStatus::Ready
            && let Err(error) = order.finalize_csr(&request(&self.name, key)?).await
        {
            let fault = client::fault(&self.name, &error);
            // The earlier request may have succeeded.
            return Err(Stop::Fault(if is_repeated {
                fault.doubted()
            } else {
                fault
            }));
        }
        Ok(())
    }

    /// Stores the new certificate, and makes the `further` changes in the same transaction.
    async fn store(
        &mut self,
        chain: &str,
        key: &KeyPair,
        further: Vec<Operation>,
    ) -> Result<(), Stop> {
        let (name, config) = (self.name.clone(), self.context.config.clone());
        let unusable =
            |detail: &str| Fault::new(Scope::Doubt, "the CA sent an unusable certificate", detail);
        let bundle = Bundle::from_pem(chain, &key.serialize_pem(), &name)
            .map_err(|error| unusable(&error.to_string()))?;
        if !bundle.leaf.covers(&name) {
            return Err(unusable("it is for another name").into());
        }
        let stored = Stored {
            directory: Some(config.options.directory.clone()),
            ..bundle
                .seal(&config.key)
                .map_err(|error| key_fault(&error).doubted())?
        };
        schedule::record_certificate(&mut self.order, validity(&bundle.leaf), unix_seconds());
        let has_trusted = self
            .foreign
            .as_ref()
            .is_some_and(|held| unix_seconds() <= held.not_after);
        let mut writes =
            match has_trusted && !self.context.trust.accepts(&bundle.leaf, &stored.chain) {
                // Front ends prefer the trusted one while it is valid.
                true => vec![ledger::put(&untrusted_key(&name), &stored, 0)],
                false => vec![
                    ledger::put(&format!("{ORDERED_PREFIX}{name}"), &stored, 0),
                    ops::delete(untrusted_key(&name)),
                ],
            };
        writes.extend(further);
        self.save(writes).await?;
        match &self.order.error {
            Some(error) => tracing::warn!("got a certificate for {name}, but {error}"),
            None => tracing::info!("got a certificate for {name} from {}", bundle.leaf.issuer),
        }
        Ok(())
    }

    /// The order that this step continues. One of an earlier account cannot be continued.
    fn continued(&self, step: Step) -> Option<&Pending> {
        let pending = self.order.pending.as_ref()?;
        let is_own = pending
            .account
            .as_ref()
            .is_none_or(|id| id == self.account.id());
        (step == Step::Continue && is_own).then_some(pending)
    }

    /// Stores the start of the attempt, and returns the key of the new certificate.
    async fn begin(&mut self, step: Step) -> Result<KeyPair, Stop> {
        let sealing = self.context.config.key.clone();
        let pending = self.continued(step);
        let earlier =
            pending.and_then(|pending| KeyPair::from_pem(&sealing.open(&pending.key).ok()?).ok());
        let key = match earlier {
            Some(key) => key,
            None => {
                self.remove_record().await;
                let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
                    .map_err(|error| key_fault(&error))?;
                let sealed = sealing
                    .seal(&key.serialize_pem())
                    .map_err(|error| key_fault(&error))?;
                schedule::record_start(&mut self.order, sealed, unix_seconds());
                key
            }
        };
        self.order.retry_at = 0;
        self.save(vec![ops::delete(format!("{REQUEST_PREFIX}{}", self.name))])
            .await?;
        Ok(key)
    }

    async fn create(&self) -> Result<instant_acme::Order, Fault> {
        let identifiers = [Identifier::Dns(self.name.clone())];
        let plain = || match &self.context.config.options.profile {
            Some(profile) => NewOrder::new(&identifiers).profile(profile),
            None => NewOrder::new(&identifiers),
        };
        let fault = |error| match client::fault(&self.name, &error) {
            // There is no order to keep yet.
            fault if fault.scope == Scope::Doubt => Fault {
                scope: Scope::Order,
                ..fault
            },
            fault => fault,
        };
        if let Some(replaced) = self.identifier() {
            match self
                .account
                .new_order(&plain().replaces(replaced))
                .await
                .map_err(fault)
            {
                Err(refusal) if refusal.scope == Scope::Order => {}
                result => return result,
            }
        }
        self.account.new_order(&plain()).await.map_err(fault)
    }

    /// Prepares a challenge and tells the CA, unless an earlier orderer has.
    async fn prove(&mut self, order: &mut instant_acme::Order) -> Result<(), Stop> {
        let (name, context) = (self.name.clone(), self.context.clone());
        let fault = |error: instant_acme::Error| client::fault(&name, &error);
        let config = &context.config;
        for kind in [ChallengeType::Dns01, ChallengeType::Http01] {
            let mut authorizations = order.authorizations();
            let Some(mut authorization) = authorizations.next().await.transpose().map_err(fault)?
            else {
                return Ok(());
            };
            let is_started = authorization
                .challenges
                .iter()
                .any(|one| one.status != ChallengeStatus::Pending);
            if is_started || authorization.status != AuthorizationStatus::Pending {
                return Ok(());
            }
            let Some(mut challenge) = authorization.challenge(kind.clone()) else {
                continue;
            };
            let answer = challenge.key_authorization();
            if kind == ChallengeType::Http01 {
                self_check::wait(
                    &context.front_ends,
                    &config.store.endpoints,
                    &name,
                    answer.as_str(),
                )
                .await?;
            } else if let Some(provider) = &config.options.dns {
                self.pending().txt = Some(answer.dns_value());
                self.save(Vec::new()).await?;
                if !provider.present(&name, &answer.dns_value()).await? {
                    self.pending().txt = None;
                    continue;
                }
                sleep(config.options.dns_wait).await;
            } else {
                continue;
            }
            return Ok(challenge.set_ready().await.map_err(|error| match error {
                // Some CAs validate before they answer.
                instant_acme::Error::Api(problem) => {
                    client::from_challenge(&name, &problem, kind == ChallengeType::Dns01)
                }
                error => fault(error),
            })?);
        }
        let detail = "it needs an active zone at the provider of --acme-dns";
        Err(Fault::new(
            Scope::Order,
            "the CA validates this name only by DNS",
            detail,
        )
        .into())
    }

    async fn remove_record(&mut self) {
        let value = self
            .order
            .pending
            .as_mut()
            .and_then(|pending| pending.txt.take());
        if let (Some(value), Some(provider)) = (value, &self.context.config.options.dns)
            && let Err(fault) = provider.cleanup(&self.name, &value).await
        {
            tracing::warn!("the TXT record for {} stays: {}", self.name, fault.text);
        }
    }
}

fn key_fault(error: &dyn std::error::Error) -> Fault {
    Fault::new(
        Scope::Order,
        "no private key could be made",
        &error.to_string(),
    )
}

fn request(name: &str, key: &KeyPair) -> Result<Vec<u8>, Fault> {
    let mut params =
        CertificateParams::new([name.to_owned()]).map_err(|error| key_fault(&error))?;
    params.distinguished_name = DistinguishedName::new();
    let request = params
        .serialize_request(key)
        .map_err(|error| key_fault(&error))?;
    Ok(request.der().to_vec())
}

/// Polls while the order has this status, as often as the CA allows.
async fn poll(
    name: &str,
    pending: &Pending,
    order: &mut instant_acme::Order,
    status: OrderStatus,
) -> Result<(), Fault> {
    let (started, mut pause) = (Instant::now(), POLL_FIRST);
    while order.state().status == status {
        let asked = RETRY_AFTER.with(Cell::take);
        let wait = asked.unwrap_or_default().clamp(pause, POLL_HINT_MAX);
        if started.elapsed().saturating_add(wait) > POLLING_MAX {
            let scope = if schedule::is_overdue(pending, unix_seconds()) {
                Scope::Order
            } else {
                Scope::Step
            };
            return Err(Fault::new(
                scope,
                "the CA has not finished the order",
                order.url(),
            ));
        }
        sleep(wait).await;
        pause = (pause * 2).min(POLL_MAX);
        order
            .refresh()
            .await
            .map_err(|error| client::fault(name, &error).doubted())?;
    }
    Ok(())
}

/// Why an order is invalid. Its challenge has the more exact reason.
async fn rejection(name: &str, order: &mut instant_acme::Order) -> Fault {
    let mut problem = order.state().error.clone().map(|problem| (problem, false));
    if let Some(Ok(mut authorization)) = order.authorizations().next().await
        && let Ok(state) = authorization.refresh().await
    {
        problem = state
            .challenges
            .iter()
            .find_map(|one| Some((one.error.clone()?, one.r#type == ChallengeType::Dns01)))
            .or(problem);
    }
    let fault = match problem {
        Some((problem, is_by_dns)) => client::from_challenge(name, &problem, is_by_dns),
        None => Fault::new(
            Scope::Order,
            "the CA refused",
            "the order is invalid, and it gives no reason",
        ),
    };
    Fault {
        scope: Scope::Order,
        ..fault
    }
}
