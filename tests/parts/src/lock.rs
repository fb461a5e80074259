//! Locks between test processes. cargo-nextest runs each test in a process of its own.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};

use crate::wait;

/// An abstract socket: it needs no file, holds for all users of a network namespace, and ends with its process.
#[must_use]
pub struct Lock {
    _socket: UnixListener,
}

impl Lock {
    /// Takes the lock if it is free.
    ///
    /// # Errors
    /// When it is taken.
    pub fn try_take(name: &str) -> Result<Self, String> {
        SocketAddr::from_abstract_name(format!("muster-{name}"))
            .and_then(|address| UnixListener::bind_addr(&address))
            .map(|socket| Self { _socket: socket })
            .map_err(|cause| cause.to_string())
    }

    /// Waits for the lock.
    ///
    /// # Panics
    /// When its holder hangs.
    #[track_caller]
    pub fn take(name: &str) -> Self {
        let what = format!("the lock {name}");
        wait::until(&what, wait::LONG * 3, || Self::try_take(name))
    }
}
