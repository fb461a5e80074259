//! Finds the socket of the engine that every part uses unless `--docker-host` names one.
//! Never connects.

use std::path::{Path, PathBuf};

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
