//! Lets the demo share a machine with other programs and other demos: free ports, a private work folder, and a lock
//! that keeps two demos from choosing the same port.

use std::net::TcpListener;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::path::Path;
use std::process::Command;

use parts::{programs, wait};

use crate::shutdown::Shutdown;

/// 100 ports from the default: far more than the number of concurrent demos.
const PORTS: u16 = 100;
/// Prefix of work folders; the demo's pid follows.
const FOLDER: &str = "muster-demo-";

/// A machine-wide lock held while choosing ports. The kernel releases it if the demo is killed.
pub(crate) struct PortLock {
    _socket: UnixListener,
}

impl PortLock {
    /// Waits for the lock. Fails on timeout or shutdown.
    pub(crate) fn wait(shutdown: &Shutdown) -> Result<Self, String> {
        let name = SocketAddr::from_abstract_name("muster-demo")
            .map_err(|cause| format!("create the lock socket address: {cause}"))?;
        shutdown.wait_until("another demo to start", wait::LONG * 2, || {
            let socket = UnixListener::bind_addr(&name).map_err(|cause| cause.to_string())?;
            Ok(Ok(Self { _socket: socket }))
        })
    }
}

/// Returns the first free port from `default_port`, and prints a note if that is a different port.
pub(crate) fn free_port(default_port: u16, component: &str) -> Result<u16, String> {
    let mut ports = default_port..default_port.saturating_add(PORTS);
    let free = ports.find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok());
    let port = free.ok_or_else(|| {
        format!("no free port found from {default_port}\nhint: `ss -ltnp` lists the ports in use")
    })?;
    if port != default_port {
        println!("port {default_port} is taken: {component} listens on {port}");
    }
    Ok(port)
}

/// Creates a work folder that is removed on drop. Also removes the folders of killed demos.
pub(crate) fn work_folder() -> Result<tempfile::TempDir, String> {
    let all = std::env::temp_dir();
    for entry in std::fs::read_dir(&all).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        let owner = name.strip_prefix(FOLDER).and_then(|rest| {
            let (pid, _) = rest.split_once('-')?;
            pid.parse::<u32>().ok()
        });
        if owner.is_some_and(|pid| !Path::new("/proc").join(pid.to_string()).exists()) {
            // This fails for another user's folder, which may stay.
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
    tempfile::Builder::new()
        .prefix(&format!("{FOLDER}{}-", std::process::id()))
        .tempdir()
        .map_err(|cause| format!("create a work folder in {}: {cause}", all.display()))
}

/// Wraps the command in setpriv(1), if installed, so that it gets SIGTERM when the demo is killed.
pub(crate) fn with_parent_death_signal(command: &Command) -> Command {
    let setpriv = Path::new("/usr/bin/setpriv");
    if !setpriv.is_file() {
        let mut same = Command::new(command.get_program());
        same.args(command.get_args());
        return same;
    }
    let mut wrapped = Command::new(setpriv);
    wrapped.args(["--pdeathsig", "TERM", "--"]);
    wrapped.arg(command.get_program()).args(command.get_args());
    wrapped
}

/// The engine address of the current Docker context, so that muster uses the same engine.
pub(crate) fn engine_address() -> Option<String> {
    let mut command = Command::new(programs::system("docker"));
    let format = "{{.Endpoints.docker.Host}}";
    let output = command.args(["context", "inspect", "--format", format]);
    let output = output
        .output()
        .ok()
        .filter(|output| output.status.success())?;
    let address = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    (!address.is_empty()).then_some(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_taken_port_is_passed_over() {
        let taken = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let usual = taken.local_addr().unwrap().port();
        let port = free_port(usual, "somebody").unwrap();
        assert!(port > usual, "{port} after {usual}");
    }
}
