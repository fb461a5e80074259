//! Hashes and verifies passwords with bcrypt.
//!
//! A hash takes tens of milliseconds by design, so it runs on a blocking thread, with bounded concurrency and a bounded
//! queue.

use std::sync::Arc;

use thiserror::Error;
use tokio::sync::Semaphore;

/// Prefix of the dummy hash that is checked for unknown users, so that timing does not reveal which users exist. It has
/// the configured cost and matches no password.
const DUMMY_HASH_PREFIX: &str = "$2b$";

/// bcrypt would silently truncate longer passwords.
const PASSWORD_BYTES_MAX: usize = 72;

/// Maximum queued hashes. At about 50 ms each, a longer queue would exceed the request timeout.
const WAITING_MAX: usize = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub(crate) enum HashError {
    #[error("the password is longer than {PASSWORD_BYTES_MAX} bytes")]
    TooLong,
    #[error("too many passwords are being hashed")]
    Busy,
    /// bcrypt or the blocking task failed.
    #[error("the password could not be hashed")]
    Failed,
}

pub(crate) struct Passwords {
    cost: u32,
    /// Limits running hashes.
    running: Arc<Semaphore>,
    /// Limits running plus queued hashes.
    admitted: Arc<Semaphore>,
}

impl Passwords {
    pub(crate) fn new(cost: u32) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        // Use at most half of the cores, so that password guessing cannot starve other requests.
        let running = (cores / 2).max(1);
        Self {
            cost,
            running: Arc::new(Semaphore::new(running)),
            admitted: Arc::new(Semaphore::new(running + WAITING_MAX)),
        }
    }

    /// The hash of a password, in bcrypt's text form.
    pub(crate) async fn hash(&self, password: String) -> Result<String, HashError> {
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(HashError::TooLong);
        }
        let cost = self.cost;
        self.run(move || bcrypt::hash(password, cost).map_err(|_| HashError::Failed))
            .await?
    }

    /// Checks a password against a hash. Without a hash, takes the same time and returns false.
    pub(crate) async fn verify(
        &self,
        password: String,
        hash: Option<String>,
    ) -> Result<bool, HashError> {
        let has_hash = hash.is_some();
        let hash = hash.unwrap_or_else(|| dummy_hash(self.cost));
        let fits = self
            .run(move || bcrypt::verify(password, &hash).unwrap_or(false))
            .await?;
        Ok(fits && has_hash)
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, HashError> {
        let admitted = Arc::clone(&self.admitted).try_acquire_owned();
        let admitted = admitted.map_err(|_| HashError::Busy)?;
        let running = Arc::clone(&self.running).acquire_owned().await;
        let running = running.map_err(|_| HashError::Failed)?;
        // The task owns the permits, because it keeps running if the client disconnects.
        let with_permits = move || {
            let _permits = (admitted, running);
            work()
        };
        let done = tokio::task::spawn_blocking(with_permits).await;
        done.map_err(|_| HashError::Failed)
    }
}

/// Builds a well-formed hash with the given cost: 22 characters of salt and 31 of digest.
fn dummy_hash(cost: u32) -> String {
    format!("{DUMMY_HASH_PREFIX}{cost:02}${}", ".".repeat(22 + 31))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// bcrypt's minimum.
    const COST: u32 = 4;

    #[tokio::test]
    async fn a_password_matches_only_its_own_hash() {
        let passwords = Passwords::new(COST);
        let hash = passwords.hash("secret".into()).await.unwrap();
        assert!(hash.starts_with("$2b$04$"), "{hash}");
        for (password, hash, wanted) in [
            ("secret", Some(hash.clone()), true),
            ("other", Some(hash), false),
            ("secret", Some("no hash at all".to_owned()), false),
            ("secret", None, false),
            ("", None, false),
        ] {
            let fits = passwords.verify(password.into(), hash).await.unwrap();
            assert_eq!(fits, wanted, "{password}");
        }
        let long = passwords.hash("x".repeat(73)).await;
        assert_eq!(long, Err(HashError::TooLong));
    }

    /// Go's bcrypt writes the version `2a` instead of `2b`.
    #[tokio::test]
    async fn hashes_of_etcd_are_understood() {
        let hash = "$2a$04$/jXyoEAuJEUbQmcBUIpbaeGPKzNMTRtKnFyRx8rB3fEmSL0LKZLRG";
        let passwords = Passwords::new(COST);
        assert!(
            !passwords
                .verify("wrong".into(), Some(hash.into()))
                .await
                .unwrap()
        );
    }

    #[test]
    fn the_dummy_hash_for_unknown_users_is_valid_and_does_not_match() {
        assert!(bcrypt::verify("x", &dummy_hash(COST)).is_ok_and(|fits| !fits));
    }

    /// Otherwise a client could exceed the concurrency limit by cancelling and retrying.
    #[tokio::test]
    async fn cancelled_hashing_holds_its_permit_until_it_finishes() {
        let passwords = Passwords::new(COST);
        let places = passwords.running.available_permits();
        let (end, ended) = std::sync::mpsc::channel::<()>();
        let mut work = Box::pin(passwords.run(move || ended.recv().is_err()));
        assert!(futures::poll!(&mut work).is_pending());
        drop(work);
        assert_eq!(passwords.running.available_permits(), places - 1);
        drop(end);
        let all = u32::try_from(places).unwrap();
        assert!(passwords.running.acquire_many(all).await.is_ok());
    }

    #[tokio::test]
    async fn requests_beyond_the_queue_limit_are_refused_as_busy() {
        let passwords = Passwords::new(COST);
        let all = u32::try_from(passwords.admitted.available_permits()).unwrap();
        let _held = passwords.admitted.acquire_many(all).await.unwrap();
        let refused = passwords.hash("x".into()).await;
        assert_eq!(refused, Err(HashError::Busy));
    }
}
