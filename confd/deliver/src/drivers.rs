//! Executes the reload drivers that `confd/decide/src/reload.rs` describes. A driver notifies the service and returns once the
//! service has accepted or rejected the new file. A service that is stopped, starting, paused or busy has done neither: its
//! fault is `unheard`, and the reload stays due.

mod container_signal;
mod containers;
mod docker;
mod exec;
mod handlers;
mod haproxy;
mod http;
mod in_flight;
mod includes;
mod peers;
mod process;
mod runtime;
mod systemd;

use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;

pub use self::containers::container_warnings;
pub use self::docker::{inspect, start};
pub(crate) use self::exec::Running;
pub use self::http::status;
pub use self::in_flight::{in_flight, relayed_in_flight};
pub use self::includes::Includes;
pub use self::peers::{request_peers, sees_proxy};
pub use self::process::nginx_master;
pub(crate) use self::process::signal_number;
pub use self::runtime::Runtime;
use confd_decide::agent::{Fault, FaultKind};
use confd_decide::reload::Driver;
use confd_decide::reload::ahead_file;
use confd_decide::reload::haproxy::Backend;
use confd_decide::resource::Resource;

use crate::command;

/// For the driver `haproxy_runtime`: the result of [`Runtime::plan`] for the file in place.
pub struct Planned {
    pub runtime: Runtime,
    pub backends: Result<Vec<Backend>, String>,
}

/// Reloads the service. Fails if the reload is rejected or cannot be confirmed.
pub async fn reload(
    resource: &Resource,
    driver: &Driver,
    planned: Option<Planned>,
) -> Result<(), Fault> {
    let limit = resource.reload_cmd_timeout;
    match tokio::time::timeout(limit, perform(resource, driver, planned)).await {
        Ok(result) => result,
        Err(_) => Err(Fault::new(format!("the reload timed out after {limit:?}"))
            .with_hint("check whether the service hangs, or raise reload_cmd_timeout")),
    }
}

/// Waits until the service that a reload has found absent or paused runs. Returns its age if the reload would restart it.
pub async fn await_service(driver: Driver) -> Option<Duration> {
    let interval = match driver {
        Driver::Systemd { .. } | Driver::Docker { .. } => MANAGER_POLL_INTERVAL,
        _ => ABSENT_POLL_INTERVAL,
    };
    loop {
        tokio::time::sleep(interval).await;
        match &driver {
            Driver::Signal {
                pid_file, signal, ..
            } => {
                let signal = signal_number(signal)?;
                if process::is_responsive(pid_file, signal) {
                    let age = process::age(process::read_pid(pid_file).ok()?);
                    return age.filter(|_| handlers::is_restart(signal));
                }
            }
            Driver::Nginx(nginx) if process::is_responsive(&nginx.pid_file, Signal::HUP) => {
                return None;
            }
            Driver::HaproxyMaster { socket, .. }
            | Driver::HaproxyRuntime {
                master: Some(socket),
                ..
            } if !haproxy::is_absent(socket).await => return None,
            Driver::Systemd { unit, .. } if !systemd::is_absent(unit, BUSY_MAX).await => {
                return None;
            }
            Driver::Docker { label, host, .. } if !docker::has_paused(label, host).await => {
                return None;
            }
            _ => {}
        }
    }
}

async fn perform(
    resource: &Resource,
    driver: &Driver,
    planned: Option<Planned>,
) -> Result<(), Fault> {
    let limit = resource.reload_cmd_timeout;
    match driver {
        Driver::Signal {
            pid_file,
            signal,
            may_be_absent,
        } => process::signal_when_ready(pid_file, signal, *may_be_absent, limit).await,
        Driver::Systemd { unit, action } => systemd::reload(unit, action, limit).await,
        Driver::Docker {
            label,
            action,
            host,
        } => docker::reload(label, action, host, limit).await,
        Driver::Http { url, method } => http::request(method, url).await.map(drop),
        Driver::Nginx(settings) => process::nginx(settings, resource).await,
        Driver::HaproxyMaster {
            socket,
            may_be_absent,
        } => haproxy::reload_master(socket, *may_be_absent, limit).await,
        Driver::HaproxyRuntime { socket, master } => {
            update_haproxy(resource, socket, master.as_deref(), planned).await?;
            if resource.reach.is_built_in() {
                // It exists only if servers were sent ahead.
                let _ = std::fs::remove_file(ahead_file(&resource.dest));
            }
            Ok(())
        }
    }
}

/// Brings haproxy to the file in place, without a reload if possible.
async fn update_haproxy(
    resource: &Resource,
    socket: &Path,
    master: Option<&Path>,
    planned: Option<Planned>,
) -> Result<(), Fault> {
    let limit = resource.reload_cmd_timeout;
    if let Some(Planned { runtime, backends }) = planned {
        let Err(reason) = async { runtime.apply(socket, &backends?).await }.await else {
            tracing::info!(resource = resource.name, "changed without a reload");
            return Ok(());
        };
        tracing::info!(resource = resource.name, "reload needed: {reason}");
        runtime.forget().await;
    }
    match (master, &resource.reload_cmd) {
        (Some(master), _) => haproxy::reload_master(master, false, limit).await,
        (None, Some(command)) => {
            let command = command::expand(command, &resource.dest, &resource.dest);
            Ok(command::run("reload_cmd", &command, limit).await?)
        }
        // Unreachable: parsing rejects such a resource.
        (None, None) => Err(fault(
            "cannot reload haproxy: neither `master` nor `reload_cmd` is set",
        )),
    }
}

/// Whether the nginx or haproxy of the resource's driver has finished its start.
pub async fn has_workers(resource: &Resource) -> bool {
    match &resource.reload {
        Some(Driver::Nginx(settings)) => process::has_workers(&settings.pid_file).await,
        Some(
            Driver::HaproxyMaster { socket, .. }
            | Driver::HaproxyRuntime {
                master: Some(socket),
                ..
            },
        ) => {
            let processes = haproxy::await_master(socket).await;
            processes.is_ok_and(|found| !found.workers.is_empty())
        }
        Some(Driver::HaproxyRuntime { socket, .. }) => {
            haproxy::send_command(socket, "show info").await.is_ok()
        }
        _ => false,
    }
}

/// Polls `url` until it returns a 2xx response whose body satisfies `is_wanted`. Returns the last error when
/// `reload_cmd_timeout` expires.
pub async fn verify(
    resource: &Resource,
    url: &str,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<(), Fault> {
    let mut last = fault("no response within reload_cmd_timeout");
    let request = async {
        loop {
            match http::request("GET", url).await {
                Ok(response) if is_wanted(&response) => return,
                Ok(response) => {
                    let excerpt: String = response.trim().chars().take(DISPLAY_CHARS_MAX).collect();
                    last = fault_with_hint(
                        format!("{url}: the response {excerpt:?} does not appear in the file"),
                        "the service still uses an older file, or the URL does not return config_hash()",
                    );
                }
                // The new file may be why the service does not listen.
                Err(fault) => last = fault.with_kind(FaultKind::Failed),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    match tokio::time::timeout(resource.reload_cmd_timeout, request).await {
        Ok(()) => Ok(()),
        Err(_) => Err(last),
    }
}

/// Returns the body of a GET response. Fails unless the status is 2xx.
pub async fn fetch(url: &str) -> Result<String, Fault> {
    http::request("GET", url).await
}

/// How much of a response an error message shows. Enough for the expected hash.
const DISPLAY_CHARS_MAX: usize = 80;

/// Poll interval while a service reloads. 20 ms is about the time that new workers need to start.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Poll interval for a service that does not run, which may last for days. For up to this long, the service runs on the file
/// that it has read at its start.
const ABSENT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The same where each poll runs `systemctl` or asks the engine.
const MANAGER_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a reload waits for a service that is paused or busy. The file cannot change meanwhile, and a shorter wait would
/// report a large proxy that is only loading.
const BUSY_MAX: Duration = Duration::from_secs(10);

const RESUME_HINT: &str = "confd reloads the service as soon as it continues";

/// [`BUSY_MAX`] for a reload with this timeout. Two such waits end before the timeout, which counts as a rejection.
fn busy_max(timeout: Duration) -> Duration {
    BUSY_MAX.min(timeout / 3)
}

fn fault(message: impl Into<String>) -> Fault {
    Fault::new(message)
}

fn fault_with_hint(message: impl Into<String>, hint: &str) -> Fault {
    Fault::new(message).with_hint(hint)
}
