//! Lets the demo share a machine with other programs and other demos: free ports, a private work folder, and a lock
//! that keeps two demos from choosing the same port.

use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use parts::lock::Lock;
use parts::{programs, wait};

use crate::shutdown::Shutdown;

/// Default ports, used if free because users type them by hand.
pub(crate) const PROXY_PORT: u16 = 8080;
pub(crate) const STORE_PORT: u16 = 2379;
/// 100 ports from the default: far more than the number of concurrent demos.
const PORTS: u16 = 100;
/// Prefix of work folders; the demo's pid follows.
const FOLDER: &str = "muster-demo-";

/// Waits for the machine-wide lock that is held while choosing ports. Fails on timeout or shutdown.
pub(crate) fn lock_ports(shutdown: &Shutdown) -> Result<Lock, String> {
    shutdown.wait_until("another demo to start", wait::LONG * 2, || {
        Lock::try_take("demo").map(Ok)
    })
}

/// Points a muster command at the demo's store. The user's variables may name another.
pub(crate) fn use_store(command: &mut Command, endpoint: &str) {
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("ETCDCTL_") || text.starts_with("MUSTER_") {
            command.env_remove(&name);
        }
    }
    command.env("MUSTER_ENDPOINTS", endpoint);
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
