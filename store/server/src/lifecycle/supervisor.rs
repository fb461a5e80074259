//! Reports the store's state to systemd (`Type=notify`, `WatchdogSec=`).
//! Implements sd_notify(3), which sends text datagrams to a socket.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use crate::replica::handle::Handle;

/// Does nothing if the process does not run under systemd.
#[derive(Debug, Default)]
pub(crate) struct Supervisor {
    socket: Option<(UnixDatagram, SocketAddr)>,
    /// The watchdog timeout, if enabled.
    watchdog_timeout: Option<Duration>,
}

impl Supervisor {
    /// Reads `NOTIFY_SOCKET`, `WATCHDOG_PID` and `WATCHDOG_USEC`.
    pub(crate) fn of_environment(variable: impl Fn(&str) -> Option<String>) -> Self {
        let Some(path) = variable("NOTIFY_SOCKET") else {
            return Self::default();
        };
        let address = match path.strip_prefix('@') {
            Some(name) => SocketAddr::from_abstract_name(name),
            None => SocketAddr::from_pathname(&path),
        };
        let socket = address.and_then(|address| Ok((UnixDatagram::unbound()?, address)));
        let socket = socket
            .inspect_err(|error| tracing::warn!(%error, path, "failed to open systemd's notification socket"))
            .ok();
        let of_us =
            variable("WATCHDOG_PID").is_none_or(|pid| pid == std::process::id().to_string());
        let watchdog_timeout = variable("WATCHDOG_USEC")
            .filter(|_| of_us)
            .and_then(|us| us.parse().ok())
            .map(Duration::from_micros);
        Self {
            socket,
            watchdog_timeout,
        }
    }

    fn notify(&self, line: &str) {
        if let Some((socket, address)) = &self.socket
            && let Err(error) = socket.send_to_addr(line.as_bytes(), address)
        {
            tracing::debug!(%error, line, "failed to notify systemd");
        }
    }

    pub(crate) fn ready(&self) {
        self.notify("READY=1\nSTATUS=serving");
    }

    pub(crate) fn stopping(&self) {
        self.notify("STOPPING=1\nSTATUS=stopping");
    }

    /// Pings the watchdog while the store responds. Never returns.
    pub(crate) async fn watch(&self, handle: Handle) {
        let Some(watchdog_timeout) = self.watchdog_timeout.filter(|_| self.socket.is_some()) else {
            return std::future::pending().await;
        };
        loop {
            // Twice per timeout, as systemd's documentation recommends.
            tokio::time::sleep(watchdog_timeout / 2).await;
            // This goes through the driver, so a hung store stops the pings.
            if handle.status().await.is_ok() {
                self.notify("WATCHDOG=1");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn systemd_is_told_where_it_says() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify");
        let systemd = UnixDatagram::bind(&path).unwrap();
        let variable = |name: &str| match name {
            "NOTIFY_SOCKET" => Some(path.to_str().unwrap().to_owned()),
            "WATCHDOG_USEC" => Some("2000000".to_owned()),
            _ => None,
        };
        let supervisor = Supervisor::of_environment(variable);
        assert_eq!(supervisor.watchdog_timeout, Some(Duration::from_secs(2)));
        supervisor.ready();
        supervisor.stopping();
        let mut said = [0; 64];
        let bytes = systemd.recv(&mut said).unwrap();
        assert!(said[..bytes].starts_with(b"READY=1\n"));
        let bytes = systemd.recv(&mut said).unwrap();
        assert!(said[..bytes].starts_with(b"STOPPING=1\n"));
        // Without systemd, this is a no-op.
        Supervisor::of_environment(|_| None).ready();
    }
}
