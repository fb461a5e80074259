//! Collects the certificate of an order that cannot be continued: its account or CA was replaced, or it was given up.
//! A failure here never delays the new order.

use agent::clock::unix_seconds;
use catalog::certificate::order::{Pending, REQUEST_PREFIX};
use catalog::certificate::{ORDERED_PREFIX, Stored};
use certs::Bundle;
use instant_acme::OrderStatus;
use rcgen::KeyPair;
use store_client::ops;

use super::{Job, Stop, key_fault};
use crate::flags::Config;
use crate::ledger;
use crate::{client, schedule};

enum Lookup {
    /// The chain, as PEM.
    Issued(String),
    NotIssued,
}

impl Job {
    /// Returns whether it has stored a certificate.
    pub(super) async fn collect(&mut self) -> Result<bool, Stop> {
        schedule::set_aside(&mut self.order);
        let Some(pending) = self.order.uncollected.clone() else {
            return Ok(false);
        };
        let (name, context) = (self.name.clone(), self.context.clone());
        let config = &context.config;
        let chain = match look_up(config, &pending).await {
            Some(Lookup::Issued(chain)) => chain,
            Some(Lookup::NotIssued) => {
                self.order.uncollected = None;
                return Ok(false);
            }
            None => return Ok(false),
        };
        let pem = config.key.open(&pending.key).unwrap_or_default();
        let (Ok(key), Ok(bundle)) = (
            KeyPair::from_pem(&pem),
            Bundle::from_pem(&chain, &pem, &name),
        ) else {
            return Ok(false);
        };
        self.order.uncollected = None;
        let held = self.own.iter().chain(&self.foreign);
        let covered_until = held
            .map(|leaf| leaf.not_after)
            .fold(unix_seconds(), i64::max);
        if bundle.leaf.not_after < covered_until || !bundle.leaf.covers(&name) {
            return Ok(false);
        }
        if pending.directory.as_ref() == Some(&config.options.directory) {
            let request = ops::delete(format!("{REQUEST_PREFIX}{name}"));
            return self.store(&chain, &key, vec![request]).await.map(|()| true);
        }
        if !context.trust.accepts(&bundle.leaf, &chain) {
            return Ok(false);
        }
        // A user's request stays, because it asks for a certificate from the present CA.
        let stored = Stored {
            directory: pending.directory,
            ..bundle
                .seal(&config.key)
                .map_err(|error| key_fault(&error))?
        };
        let put = ledger::put(&format!("{ORDERED_PREFIX}{name}"), &stored, 0);
        self.save(vec![put]).await?;
        tracing::info!("got a certificate for {name} from {}", bundle.leaf.issuer);
        Ok(true)
    }
}

/// `None` if the CA does not say.
async fn look_up(config: &Config, pending: &Pending) -> Option<Lookup> {
    let credentials = pending.credentials.as_ref()?;
    let account = client::reopen(&config.options, &config.key, credentials).await?;
    if let Some(url) = pending.certificate.clone() {
        return client::download(&account, url)
            .await
            .ok()
            .map(Lookup::Issued);
    }
    let mut order = account.order(pending.url.clone()?).await.ok()?;
    match order.state().status {
        OrderStatus::Valid | OrderStatus::Processing => {
            order.certificate().await.ok()?.map(Lookup::Issued)
        }
        _ => Some(Lookup::NotIssued),
    }
}
