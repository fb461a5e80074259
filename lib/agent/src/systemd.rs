//! Reports to systemd (`Type=notify`, `WatchdogSec=`) with sd_notify(3). Does nothing without systemd.
//! The `sd-notify` crate is not used because it cannot reach an abstract socket.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use tokio::sync::watch;

/// systemd's documentation recommends two pings per watchdog timeout.
const PINGS_PER_TIMEOUT: u32 = 2;

/// Reports an agent's status until dropped. `line` summarises a status; `is_alive` checks that the agent's loop still
/// responds. The agent is ready at once, so units ordered after it do not wait for an unreachable store.
pub async fn run<S, A: Future<Output = bool>>(
    mut status: watch::Receiver<S>,
    line: fn(&S) -> String,
    is_alive: impl Fn() -> A,
) {
    let mut last_line = line(&status.borrow_and_update());
    ready(&last_line);
    let report = async {
        while status.changed().await.is_ok() {
            let line = line(&status.borrow_and_update());
            if line != last_line {
                notify(&format!("STATUS={line}\n"));
                last_line = line;
            }
        }
    };
    tokio::join!(report, watchdog(is_alive));
}

pub fn ready(status: &str) {
    notify(&format!("READY=1\nSTATUS={status}\n"));
}

pub fn stopping() {
    notify("STOPPING=1\nSTATUS=stopping\n");
}

/// Pings the watchdog while `is_alive` returns true. Never returns.
pub async fn watchdog<A: Future<Output = bool>>(is_alive: impl Fn() -> A) {
    let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    let is_ours = number("WATCHDOG_PID").is_none_or(|pid| pid == u64::from(std::process::id()));
    let Some(micros) = number("WATCHDOG_USEC").filter(|micros| is_ours && *micros > 0) else {
        return std::future::pending().await;
    };
    let mut pings = tokio::time::interval(Duration::from_micros(micros) / PINGS_PER_TIMEOUT);
    loop {
        pings.tick().await;
        if is_alive().await {
            notify("WATCHDOG=1\n");
        }
    }
}

fn notify(lines: &str) {
    let Some(path) = std::env::var_os("NOTIFY_SOCKET") else {
        return;
    };
    let address = match path.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(&path),
    };
    let send = |address| UnixDatagram::unbound()?.send_to_addr(lines.as_bytes(), &address);
    if let Err(error) = address.and_then(send) {
        tracing::debug!(%error, "failed to notify systemd");
    }
}
