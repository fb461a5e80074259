//! A second process that undoes the update of a linked service if the command dies. The store alone cannot do that: the
//! old version may be stopped, and the callers' pools keep their connections to the new one.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};

/// Tells a run that it is the deputy for this service.
const SERVICE_VARIABLE: &str = "DEPLOY_DEPUTY_FOR";

/// Dropping it sends the process to work, as the command's death does.
pub(crate) struct Deputy(Child);

impl Deputy {
    /// Starts this program again, with the same arguments.
    pub(crate) fn start(service: &str) -> io::Result<Self> {
        let mut words = std::env::args_os();
        let mut command = Command::new("/proc/self/exe");
        command.arg0(words.next().unwrap_or_default()).args(words);
        // A signal to the command's process group must not reach it.
        command.env(SERVICE_VARIABLE, service).process_group(0);
        command.stdout(Stdio::null()).stderr(Stdio::null());
        command.stdin(Stdio::piped()).spawn().map(Self)
    }

    pub(crate) fn dismiss(mut self) {
        // Fails only if it has ended already.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// In a deputy, waits until the command has closed the pipe, and returns the service. Otherwise returns `None` at once.
pub(crate) async fn await_duty() -> Option<String> {
    let service = std::env::var(SERVICE_VARIABLE).ok()?;
    // A failed read also means that the command is gone.
    let _ = tokio::task::spawn_blocking(|| io::copy(&mut io::stdin(), &mut io::sink())).await;
    Some(service)
}
