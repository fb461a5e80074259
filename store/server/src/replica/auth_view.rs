//! A shared copy of the auth state as of the driver's last turn.
//! Lets request handlers check credentials without waiting for the driver.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;
use store_machine::auth::Auth;

/// The driver updates this before it sends the replies of the turn that changed the state.
#[derive(Debug, Default)]
pub(crate) struct AuthView {
    /// Copy of the flag in `current`, readable without the lock.
    enabled: AtomicBool,
    /// Whether this member has caught up since it started. Until then, the state may predate enabling auth.
    caught_up: AtomicBool,
    current: RwLock<Arc<Auth>>,
}

impl AuthView {
    /// Whether auth is enabled. While it is disabled, calls only read atomic flags.
    pub(crate) fn enabled(&self) -> bool {
        self.enabled.load(Ordering::Relaxed)
    }

    /// Whether a `false` from `enabled` can be trusted. A member that has just started may have stale state.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.caught_up.load(Ordering::Relaxed)
    }

    /// Marks the view as caught up. Call after a linearizable request has succeeded.
    pub(crate) fn set_caught_up(&self) {
        self.caught_up.store(true, Ordering::Relaxed);
    }

    pub(crate) fn current(&self) -> Arc<Auth> {
        Arc::clone(&self.current.read())
    }

    pub(crate) fn set(&self, auth: &Arc<Auth>) {
        *self.current.write() = Arc::clone(auth);
        self.enabled.store(auth.enabled(), Ordering::Relaxed);
    }
}
