//! Web servers in containers, and which of them respond through the proxy in front of them.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::OnceLock;

use crate::docker::{Container, Engine, Spec};
use crate::process::Process;
use crate::{http, port, programs};

/// Starts one web server container under `service`; the image is built once per process.
///
/// # Panics
/// When the image cannot be built or the container not be started.
#[track_caller]
#[must_use]
pub fn start(engine: &Engine, service: &str) -> Container {
    start_with(engine, &Spec::web(service))
}

/// [`start`] with further options.
///
/// # Panics
/// As [`start`].
#[track_caller]
#[must_use]
pub fn start_with(engine: &Engine, spec: &Spec) -> Container {
    static BUILT: OnceLock<Result<String, String>> = OnceLock::new();
    if let Err(reason) = BUILT.get_or_init(|| Engine::of_machine().build_web_image()) {
        panic!("{reason}");
    }
    engine.start(spec)
}

/// Starts the same server as a process, which answers as `instance`; returns it with its port.
#[must_use]
pub fn process(instance: &str) -> (Process, u16) {
    let port = port::free();
    let mut command = Command::new(programs::demo_web());
    command
        .env("INSTANCE", instance)
        .env("PORT", port.to_string());
    (Process::spawn(instance, &mut command), port)
}

/// The instances that answer behind `proxy`, asked `tries` times in a row.
///
/// # Errors
/// The first failed request.
pub fn instances_behind(proxy: SocketAddr, tries: usize) -> Result<BTreeSet<String>, String> {
    instances_of(proxy, &proxy.to_string(), tries)
}

/// The same for one of the proxy's hosts.
///
/// # Errors
/// The first failed request.
pub fn instances_of(
    proxy: SocketAddr,
    host: &str,
    tries: usize,
) -> Result<BTreeSet<String>, String> {
    let mut seen = BTreeSet::new();
    for _ in 0..tries {
        let response = http::get_from(proxy, host, "/")?;
        match (response.status, response.header("x-instance")) {
            (200, Some(instance)) => drop(seen.insert(instance.to_owned())),
            (status, _) => return Err(format!("status {status}")),
        }
    }
    Ok(seen)
}

/// Whether exactly these instances answer behind `proxy`, which has them take turns.
///
/// # Errors
/// Returns the instances that respond instead, or the first failed request.
pub fn are_behind(proxy: SocketAddr, instances: &BTreeSet<String>) -> Result<(), String> {
    let seen = instances_behind(proxy, 8 * instances.len())?;
    match seen == *instances {
        true => Ok(()),
        false => Err(format!("{seen:?} of {instances:?}")),
    }
}
