//! The demo's `muster up --proxy` process. It is stopped with SIGTERM on every path, because SIGKILL would leave its
//! nginx running.

use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use parts::process::{Process, Signal};
use parts::{http, wait};

use crate::host;
use crate::shutdown::{STEP_TIMEOUT, Shutdown};

pub(crate) struct MusterUp {
    process: Process,
}

impl MusterUp {
    /// Starts `binary` with its folders in `work`. Its nginx listens on `proxy` and routes only `host_name`.
    pub(crate) fn spawn(
        binary: &Path,
        work: &Path,
        endpoint: &str,
        proxy: SocketAddr,
        host_name: &str,
    ) -> Result<Self, String> {
        let mut command = Command::new(binary);
        command
            .arg("up")
            .arg("--data-dir")
            .arg(work.join("data"))
            .args(["--listen-client-urls", endpoint])
            .args(["--proxy", "nginx", "--proxy-listen", &proxy.to_string()])
            // Other containers on this machine may have labels for a front end.
            .args(["--routes", host_name])
            // Without this flag, the demo would run the resources in /etc/confd.
            .arg("--confdir")
            .arg(work.join("confd"));
        if let Some(address) = host::engine_address() {
            command.arg("--docker-host").arg(address);
        }
        let mut command = host::with_parent_death_signal(&command);
        // A separate process group: the demo handles Ctrl-C and stops the client first.
        let process = Process::spawn("muster up", command.process_group(0));
        Ok(Self { process })
    }

    /// Waits until nginx answers on `proxy`.
    pub(crate) fn wait_ready(
        &mut self,
        proxy: SocketAddr,
        shutdown: &Shutdown,
    ) -> Result<(), String> {
        shutdown.wait_until("muster up to be ready", STEP_TIMEOUT, || {
            if let Err(reason) = self.check_running() {
                return Ok(Err(reason));
            }
            http::get(proxy, "/").map_err(|_| self.tail())?;
            Ok(Ok(()))
        })
    }

    /// Fails if it has exited.
    pub(crate) fn check_running(&mut self) -> Result<(), String> {
        match self.process.exited() {
            Some(status) => Err(format!("muster up exited: {status}\n{}", self.tail())),
            None => Ok(()),
        }
    }

    /// Sends SIGTERM. Fails unless it exits with 0 in time.
    pub(crate) fn stop(&mut self) -> Result<(), String> {
        self.process.signal(Signal::TERM);
        let status = wait::try_until("muster up to exit after SIGTERM", STEP_TIMEOUT, || {
            let status = self.process.exited();
            status.ok_or_else(|| "still running".to_owned())
        })?;
        match status.success() {
            true => Ok(()),
            false => self.check_running(),
        }
    }

    /// The last lines of its output.
    pub(crate) fn tail(&self) -> String {
        self.process.tail()
    }
}

impl Drop for MusterUp {
    fn drop(&mut self) {
        // It is still running only after an interruption or an error, which has been reported.
        let _ = self.stop();
    }
}
