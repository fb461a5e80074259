//! The request to stop: SIGTERM or Ctrl-C.
//! The first one starts a clean shutdown, and a second one ends the process with [`FORCED`].

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::Failure;

/// Exit status after a second signal: the shell's status for an interrupted program.
pub const FORCED: u8 = 130;

/// Receives the signals from its creation on.
#[derive(Debug)]
pub struct Shutdown {
    interrupt: Signal,
    terminate: Signal,
}

impl Shutdown {
    /// Installs the handlers. Must be called inside a tokio runtime.
    pub fn listen() -> Result<Self, Failure> {
        let listen =
            |kind| signal(kind).map_err(|cause| Failure::during("listen for signals", &cause));
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
        })
    }

    /// Waits for either signal. Safe to cancel: a received signal stays pending.
    pub async fn requested(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

/// Waits for one signal. If the handlers cannot be installed, it never completes and the signals keep their default
/// action.
pub async fn interrupted() {
    match Shutdown::listen() {
        Ok(mut shutdown) => shutdown.requested().await,
        Err(_) => std::future::pending().await,
    }
}
