//! The state of authentication as of the last turn of the driver, for those that must not wait for it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use store_machine::auth::Auth;

/// Written by the driver, before the replies of the turn in which it changed; read by everybody.
#[derive(Debug, Default)]
pub(crate) struct View {
    /// The same as in `current`, to be had without a lock.
    enabled: AtomicBool,
    /// This member has caught up since it started. Before, the state may be one from before authentication was on.
    settled: AtomicBool,
    current: RwLock<Arc<Auth>>,
}

impl View {
    /// Whether anybody asks who calls. All that a call costs while nobody does.
    pub(crate) fn enabled(&self) -> bool {
        self.enabled.load(Ordering::Relaxed)
    }

    /// Whether "nobody asks" is to be believed: a member that has just started may not know yet that somebody does.
    pub(crate) fn settled(&self) -> bool {
        self.settled.load(Ordering::Relaxed)
    }

    /// A linearizable request was answered.
    pub(crate) fn settle(&self) {
        self.settled.store(true, Ordering::Relaxed);
    }

    /// The state.
    pub(crate) fn current(&self) -> Arc<Auth> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// A new state.
    pub(crate) fn set(&self, auth: &Arc<Auth>) {
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::clone(auth);
        self.enabled.store(auth.enabled(), Ordering::Relaxed);
    }
}
