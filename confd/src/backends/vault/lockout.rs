//! Keeps a refused login from locking its role or user for all hosts. By default, Vault does that after five failures, and
//! forgets them 15 minutes after the last one (<https://developer.hashicorp.com/vault/docs/concepts/user-lockout>).

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::login::Request;
use crate::backends::error::SourceError;

/// Longer than Vault remembers a failure. Any shorter wait would add up to five.
const WAIT: Duration = Duration::from_secs(16 * 60);
pub(super) const HINT: &str = "correct the credentials, and restart confd. Otherwise it tries again in 16 minutes, because five \
                               failures lock a role or user for all hosts; `vault read sys/locked-users` shows such a lockout";

type Refusals = BTreeMap<String, (Instant, SourceError)>;

/// For the whole process, because each change of the resources opens the backend again.
static REFUSALS: Mutex<Refusals> = Mutex::new(BTreeMap::new());

/// One login with its credentials, at one Vault.
pub(super) struct Attempt(String);

impl Attempt {
    pub(super) fn new(vault: &str, request: &Request) -> Self {
        Self(format!("{vault} {} {}", request.path, request.body))
    }

    /// Fails with the last refusal while it must not be repeated.
    pub(super) fn check(&self) -> Result<(), SourceError> {
        recent()
            .get(&self.0)
            .map_or(Ok(()), |(_, refusal)| Err(refusal.clone()))
    }

    pub(super) fn refused(self, refusal: &SourceError) {
        recent().insert(self.0, (Instant::now(), refusal.clone()));
    }
}

fn recent() -> MutexGuard<'static, Refusals> {
    let mut refusals = REFUSALS.lock().unwrap_or_else(PoisonError::into_inner);
    refusals.retain(|_, (at, _)| at.elapsed() < WAIT);
    refusals
}
