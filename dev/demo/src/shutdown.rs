//! Shutdown on Ctrl-C, SIGTERM or a closed terminal.
//! The signal interrupts all waits, so that the demo can clean up.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parts::wait;

/// 120 s: a wait takes seconds, but many times longer on a machine that is busy compiling.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(120);

/// Shared flag: whether shutdown was requested.
#[derive(Clone, Debug, Default)]
pub(crate) struct Shutdown(Arc<AtomicBool>);

impl Shutdown {
    /// Installs the signal handlers. No signal forces an exit: all waits have deadlines, and containers must be
    /// removed.
    pub(crate) fn install() -> Self {
        let shutdown = Self::default();
        let requested = shutdown.clone();
        let (ready_sender, ready) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            let Ok(runtime) = runtime else { return };
            runtime.block_on(async {
                use tokio::signal::unix::{SignalKind, signal};
                let (Ok(mut interrupt), Ok(mut terminate), Ok(mut hangup)) = (
                    signal(SignalKind::interrupt()),
                    signal(SignalKind::terminate()),
                    signal(SignalKind::hangup()),
                ) else {
                    return;
                };
                let _ = ready_sender.send(());
                loop {
                    tokio::select! {
                        // `recv` is cancel safe.
                        _ = interrupt.recv() => {}
                        _ = terminate.recv() => {}
                        _ = hangup.recv() => {}
                    }
                    if !requested.0.swap(true, Ordering::Relaxed) {
                        // Ignore write errors: stderr may have closed with the terminal.
                        use std::io::Write as _;
                        let _ = writeln!(std::io::stderr(), "\nstopping and cleaning up …");
                    }
                }
            });
        });
        // Wait for the handlers before starting anything. If they failed to install, signals kill the demo immediately.
        let _ = ready.recv();
        shutdown
    }

    pub(crate) fn requested(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Fails if shutdown was requested.
    pub(crate) fn check(&self) -> Result<(), String> {
        match self.requested() {
            true => Err("interrupted before the last step".to_owned()),
            false => Ok(()),
        }
    }

    /// Like [`wait::try_until`], but also fails on shutdown. An outer error from `probe` is retried until `deadline`;
    /// an inner error is returned immediately.
    pub(crate) fn wait_until<T>(
        &self,
        what: &str,
        deadline: Duration,
        mut probe: impl FnMut() -> Result<Result<T, String>, String>,
    ) -> Result<T, String> {
        wait::try_until(what, deadline, || match self.check() {
            Ok(()) => probe(),
            Err(ended) => Ok(Err(ended)),
        })?
    }
}
