//! Parses `--docker-host` into engines and their node names, and finds the default socket.
//! Never connects.

use std::path::{Path, PathBuf};

use super::{ConfigError, invalid};

/// A container engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EngineEndpoint {
    /// Its URL, or `none`.
    pub host: String,
    /// Name of its host in keys and records; `None` asks the engine.
    pub node: Option<String>,
}

pub const DOCKER_HOST_DEFAULT: &str = "unix:///var/run/docker.sock";
/// The path at which gliderlabs registrator's image expects the socket.
const UPSTREAM_SOCKET: &str = "/tmp/docker.sock";
/// Default socket of `podman system service` (podman-system-service(1)): under `/run` for root, and under
/// `XDG_RUNTIME_DIR` for other users.
const PODMAN_SOCKET: &str = "podman/podman.sock";

/// Returns the default engine: Docker's socket, or else the first other known socket that exists.
#[must_use]
pub fn default_host() -> String {
    let runtime = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    let user_socket = runtime.map(|folder| folder.join(PODMAN_SOCKET));
    let root_socket = Path::new("/run").join(PODMAN_SOCKET);
    let docker = Path::new(DOCKER_HOST_DEFAULT.trim_start_matches("unix://"));
    let upstream = Path::new(UPSTREAM_SOCKET);
    let others = [
        Some(upstream).filter(|path| is_owned_by_root(path)),
        user_socket.as_deref().filter(|path| path.exists()),
        Some(&*root_socket).filter(|path| path.exists()),
    ];
    let other = others.into_iter().flatten().next();
    match other.filter(|_| !docker.exists()) {
        Some(path) => format!("unix://{}", path.display()),
        None => DOCKER_HOST_DEFAULT.to_owned(),
    }
}

/// Whether the path exists and is owned by root. Any user could create a socket in `/tmp`.
fn is_owned_by_root(path: &Path) -> bool {
    use std::os::unix::fs::MetadataExt as _;
    std::fs::symlink_metadata(path).is_ok_and(|file| file.uid() == 0)
}

const SCHEMES: [&str; 5] = ["unix://", "tcp://", "http://", "https://", "ssh://"];

/// Parses a comma-separated list of `URL` or `NODE=URL`.
pub(super) fn engines(text: &str) -> Result<Vec<EngineEndpoint>, ConfigError> {
    let mut engines: Vec<EngineEndpoint> = Vec::new();
    for part in text
        .split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
    {
        let (node, host) = match part.split_once('=') {
            Some((node, host)) if !node.contains("://") => (Some(node), host),
            _ => (None, part),
        };
        let known = host == "none" || SCHEMES.iter().any(|scheme| host.starts_with(scheme));
        if !known || node.is_some_and(str::is_empty) {
            let expected = "a list of unix://, tcp://, http://, https:// or ssh:// URLs, each optionally preceded by NODE=, or the word none";
            return Err(invalid("docker-host", part, expected));
        }
        let is_duplicate = |one: &EngineEndpoint| {
            one.host == host || (node.is_some() && one.node.as_deref() == node)
        };
        if engines.iter().any(is_duplicate) {
            return Err(invalid(
                "docker-host",
                part,
                "unique: each engine and node may be named once",
            ));
        }
        engines.push(EngineEndpoint {
            host: host.to_owned(),
            node: node.map(str::to_owned),
        });
    }
    if engines.is_empty() {
        return Err(invalid("docker-host", text, "at least one URL"));
    }
    Ok(engines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_or_several_engine_urls_are_parsed() {
        for (text, want) in [
            ("unix:///a.sock", "unix:///a.sock"),
            ("none", "none"),
            ("tcp://h:1, edge=ssh://me@h2", "tcp://h:1 edge=ssh://me@h2"),
            // An equals sign in a URL is the URL's.
            ("http://h:1/?a=b", "http://h:1/?a=b"),
        ] {
            let found = engines(text).unwrap();
            let shown = found.iter().map(|engine| match &engine.node {
                Some(node) => format!("{node}={}", engine.host),
                None => engine.host.clone(),
            });
            assert_eq!(shown.collect::<Vec<_>>().join(" "), want);
        }
        for (text, part) in [
            ("", "at least one"),
            ("/run/docker.sock", "URLs"),
            ("=unix:///a", "URLs"),
            ("a=unix:///a,a=unix:///b", "named once"),
            ("unix:///a,unix:///a", "named once"),
        ] {
            let why = engines(text).unwrap_err().to_string();
            assert!(why.contains(part), "{text}: {why}");
        }
    }
}
