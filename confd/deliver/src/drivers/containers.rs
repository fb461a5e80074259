//! Finds settings of the containers that the `docker` driver signals, with which a reload does not do what it seems to.

use std::path::{Path, PathBuf};
use std::time::Duration;

use confd_decide::reload::{DockerAction, Driver};
use serde_json::Value;

use super::docker;

/// The answer only serves warnings, so a slow engine must not hold up the pass.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(2);

/// One line for each such setting; `dests` are the files that the driver reloads for, and `reaches_fleet` says that one of
/// them has `reach: fleet`.
pub async fn container_warnings(
    driver: &Driver,
    dests: &[PathBuf],
    reaches_fleet: bool,
) -> Vec<String> {
    let Driver::Docker {
        label,
        action,
        host,
    } = driver
    else {
        return Vec::new();
    };
    // A restart mounts the files again.
    let signals = matches!(action, DockerAction::Signal(_));
    if !signals && !reaches_fleet {
        return Vec::new();
    }
    let mut found = Vec::new();
    for container in docker::inspect(label, host, INSPECT_TIMEOUT)
        .await
        .unwrap_or_default()
    {
        let name = container["Name"].as_str().unwrap_or_default();
        let name = name.trim_start_matches('/');
        if signals {
            found.extend(signal_warnings(name, &container, dests));
        }
        if reaches_fleet && has_own_network(&container) {
            found.push(format!(
                "container {name} has a network of its own, so it cannot connect to the loopback addresses that \
                 `reach: fleet` gives to other hosts' instances: run it with `--network host`, or call them through \
                 `muster grant add NAME --connect SERVICE`"
            ));
        }
    }
    found
}

/// One that shares another container's network may share that of the relay.
fn has_own_network(container: &Value) -> bool {
    let mode = container["HostConfig"]["NetworkMode"].as_str();
    mode.is_some_and(|mode| mode != "host" && !mode.starts_with("container:"))
}

fn signal_warnings(name: &str, container: &Value, dests: &[PathBuf]) -> Vec<String> {
    let mounts = container["Mounts"].as_array().into_iter().flatten();
    let sources = mounts.filter_map(|mount| mount["Source"].as_str());
    let alone = sources.filter(|source| dests.iter().any(|dest| is_same(Path::new(source), dest)));
    let stale = |source| {
        format!(
            "container {name} mounts the file {source} alone, so it keeps the old content: mount the file's folder, or \
             use `action: restart`"
        )
    };
    alone.map(stale).collect()
}

/// In a container, confd does not see the host's paths, and can only compare the names.
fn is_same(source: &Path, dest: &Path) -> bool {
    match source.canonicalize() {
        Ok(source) => dest.canonicalize().is_ok_and(|dest| dest == source),
        Err(_) => source.file_name() == dest.file_name(),
    }
}
