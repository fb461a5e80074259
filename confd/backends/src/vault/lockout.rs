//! Keeps a refused login from locking its role or user for all hosts. By default, Vault does that after five failures, and
//! forgets them 15 minutes after the last one (<https://developer.hashicorp.com/vault/docs/concepts/user-lockout>).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use confd_templates::render::hash::ContentHash;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::login::Request;
use crate::error::{Reason, SourceError};

/// Longer than Vault remembers a failure. Any shorter wait would add up to five.
const WAIT: Duration = Duration::from_secs(16 * 60);
pub(super) const HINT: &str = "correct the credentials, and restart confd. Otherwise it tries again in 16 minutes, because five \
                               failures lock a role or user for all hosts; `vault read sys/locked-users` shows such a lockout";

type Refusals = BTreeMap<String, (Instant, SourceError)>;

/// For the whole process, because each change of the resources opens the backend again.
static REFUSALS: Mutex<Refusals> = Mutex::new(BTreeMap::new());

/// A script may start confd again and again. Each start tries once, until this many have failed.
const STARTS_MAX: u32 = 3;
/// Holds a hash of the credentials, and the number of their refusals. Its time is that of the last one.
const FILE: &str = "vault-refusals";

/// One login with its credentials, at one Vault.
pub(super) struct Attempt {
    hash: String,
    file: Option<PathBuf>,
}

impl Attempt {
    pub(super) fn new(vault: &str, request: &Request, state_dir: Option<&Path>) -> Self {
        let text = format!("{vault} {} {}", request.path, request.body);
        Self {
            hash: ContentHash::of(text.as_bytes()).to_string(),
            file: state_dir.map(|folder| folder.join(FILE)),
        }
    }

    /// Fails while the login must not be repeated.
    pub(super) fn check(&self) -> Result<(), SourceError> {
        if let Some((_, refusal)) = recent().get(&self.hash) {
            return Err(refusal.clone());
        }
        match &self.file {
            Some(file) if self.saved_refusals() >= Some(STARTS_MAX) => {
                let text = format!(
                    "Vault has refused these credentials {STARTS_MAX} times, and five failures lock a role or user for all hosts"
                );
                let hint = format!(
                    "correct them, wait 16 minutes, or delete {} to try again now",
                    file.display()
                );
                Err(SourceError::hinted(text, hint).with_reason(Reason::Refused))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn refused(self, refusal: &SourceError) {
        if let Some(file) = &self.file {
            let content = format!("{} {}", self.hash, self.saved_refusals().unwrap_or(0) + 1);
            // Without a state folder, only this process waits.
            let _ = file
                .parent()
                .map_or(Ok(()), std::fs::create_dir_all)
                .and_then(|()| agent::atomic_file::replace(file, content.as_bytes()));
        }
        recent().insert(self.hash, (Instant::now(), refusal.clone()));
    }

    fn saved_refusals(&self) -> Option<u32> {
        let file = self.file.as_ref()?;
        let age = file.metadata().ok()?.modified().ok()?.elapsed().ok()?;
        let content = std::fs::read_to_string(file).ok()?;
        let count = content.strip_prefix(&self.hash)?.trim().parse().ok()?;
        (age < WAIT).then_some(count)
    }
}

fn recent() -> MutexGuard<'static, Refusals> {
    let mut refusals = REFUSALS.lock();
    refusals.retain(|_, (at, _)| at.elapsed() < WAIT);
    refusals
}
