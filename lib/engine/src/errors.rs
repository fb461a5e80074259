//! Classifies the engine's errors,
//! and adds a remedy to those about its socket.

use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use bollard::errors::Error;
use procfs::process::{MountInfo, Process};

/// 1.41: Docker 20.10, the oldest engine that is tested.
pub const API_MIN: (u32, u32) = (1, 41);

/// Returns the connection error with a remedy, if one is known.
pub(crate) fn with_hint(host: &str, error: &Error) -> String {
    let kind = io_kind(error);
    let reason = reason(error);
    let Some(path) = host.strip_prefix("unix://") else {
        return format!("{host}: {reason}");
    };
    if kind == Some(ErrorKind::PermissionDenied) {
        format!("{path}: {reason}; {}", permission_advice(path))
    } else if kind == Some(ErrorKind::NotFound) {
        format!(
            "{path}: there is no such socket; start the engine, mount its socket there, or set --docker-host"
        )
    } else if kind == Some(ErrorKind::ConnectionRefused) && was_replaced(path) {
        format!(
            "{path}: the engine has recreated its socket, and this container still has the old one: restart this container; \
             mount the socket's folder instead of the socket to avoid it (-v /run:/host/run, \
             --docker-host unix:///host/run/docker.sock)"
        )
    } else {
        reason
    }
}

/// The kind of the error if the engine could not be connected to, and so has not received the request.
#[must_use]
pub fn connect_error(error: &Error) -> Option<ErrorKind> {
    io_kind(error).filter(|_| matches!(error, Error::HyperLegacyError { err } if err.is_connect()))
}

fn io_kind(error: &Error) -> Option<ErrorKind> {
    match error {
        Error::IOError { err } => Some(err.kind()),
        _ => agent::causes(error).find_map(|cause| cause.downcast_ref().map(io::Error::kind)),
    }
}

/// Says which line gives this user access to the socket.
fn permission_advice(path: &str) -> String {
    const GROUP_WRITE: u32 = 0o020;
    match std::fs::metadata(path) {
        Ok(socket) if socket.mode() & GROUP_WRITE != 0 => {
            let group = socket.gid();
            format!(
                "the socket belongs to group {group}: add `group_add: [\"{group}\"]` to this service in the Compose file, \
                 pass `--group-add {group}` to docker run, or on a host add this user to the group (usermod -aG, \
                 SupplementaryGroups=)"
            )
        }
        _ => "no group gives access to the socket: add `user: root` to this service in the Compose file, pass \
              `--user root` to docker run, or on a host run as the socket's owner"
            .to_owned(),
    }
}

/// The error and its causes on one line, without the HTTP client's wrapping.
#[must_use]
pub fn reason(error: &Error) -> String {
    let line = match error {
        Error::HyperLegacyError { err } => agent::chain(agent::causes(err).next().unwrap_or(err)),
        _ => agent::chain(error),
    };
    line.replace('\n', " ")
}

/// Whether the error means that the container does not exist. Podman 4.3 returns 500 instead of 404 if the container is
/// removed during the request.
#[must_use]
pub fn is_not_found(error: &Error) -> bool {
    match error {
        Error::DockerResponseServerError {
            status_code,
            message,
        } => *status_code == 404 || message.contains("no such container"),
        _ => false,
    }
}

/// Whether the socket is a bind mount whose source file has been deleted.
fn was_replaced(path: &str) -> bool {
    let mounts = Process::myself().and_then(|process| process.mountinfo());
    let real = std::fs::canonicalize(path).unwrap_or_else(|_| path.into());
    mounts.is_ok_and(|mounts| is_deleted_mount(&mounts.0, &real))
}

/// The kernel appends `//deleted` to the source path of such a mount.
fn is_deleted_mount(mounts: &[MountInfo], path: &Path) -> bool {
    mounts
        .iter()
        .any(|mount| mount.mount_point == path && mount.root.ends_with("//deleted"))
}

/// Returns a warning if the API version is older than [`API_MIN`].
#[must_use]
pub fn version_warning(api: &str) -> Option<&'static str> {
    let number = |text: &str| text.parse::<u32>().ok();
    let version = api.split_once('.');
    let version = version.and_then(|(major, minor)| Some((number(major)?, number(minor)?)));
    let is_old = version.is_some_and(|version| version < API_MIN);
    is_old.then_some("is older than Docker 20.10, the oldest that is tested: upgrade it")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_that_is_not_for_this_user_names_its_group() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let gid = file.as_file().metadata().unwrap().gid();
        let host = format!("unix://{}", file.path().display());
        for (mode, line) in [
            (0o660, format!("`group_add: [\"{gid}\"]`")),
            (0o660, format!("--group-add {gid}")),
            (0o600, "`user: root`".to_owned()),
        ] {
            let permissions = std::os::unix::fs::PermissionsExt::from_mode(mode);
            file.as_file().set_permissions(permissions).unwrap();
            let actual = with_hint(&host, &io::Error::from(ErrorKind::PermissionDenied).into());
            assert!(actual.contains(&line), "{actual}");
        }
        let actual = with_hint(
            "unix:///nowhere",
            &io::Error::from(ErrorKind::NotFound).into(),
        );
        assert!(actual.contains("--docker-host"), "{actual}");
        assert_eq!(with_hint(&host, &io::Error::other("busy").into()), "busy");
    }

    #[tokio::test]
    async fn the_cause_is_found_below_the_client_library_s_errors() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let host = format!("unix://{}", file.path().display());
        let client = crate::Client::open(&host, None, None).unwrap();
        drop(file);
        let error = client.library.ping().await.unwrap_err();
        assert!(
            with_hint(&host, &error).contains("no such socket"),
            "{error}"
        );
        assert_eq!(
            with_hint("tcp://h:1", &error),
            "tcp://h:1: No such file or directory (os error 2)"
        );
    }

    #[test]
    fn a_recreated_socket_is_distinguished_from_a_stopped_engine() {
        let mounts = [
            "619 600 0:24 /docker.sock//deleted /var/run/docker.sock rw,nosuid - tmpfs tmpfs rw",
            "620 600 0:24 /other.sock /run/other.sock rw,nosuid - tmpfs tmpfs rw",
        ]
        .map(|line| MountInfo::from_line(line).unwrap());
        assert!(is_deleted_mount(&mounts, Path::new("/var/run/docker.sock")));
        assert!(!is_deleted_mount(&mounts, Path::new("/run/other.sock")));
        assert!(!is_deleted_mount(&mounts, Path::new("/run/docker.sock")));
        assert!(!is_deleted_mount(&[], Path::new("/run/docker.sock")));
    }

    #[test]
    fn a_missing_container_is_distinguished_from_an_engine_error() {
        for (status_code, message, is_gone) in [
            (404, "No such container: a", true),
            // Recorded from Podman 4.3.1.
            (
                500,
                "container 194b does not exist in database: no such container",
                true,
            ),
            (500, "disk I/O error", false),
        ] {
            let message = message.to_owned();
            let error = Error::DockerResponseServerError {
                status_code,
                message,
            };
            assert_eq!(is_not_found(&error), is_gone, "{error}");
        }
    }

    #[test]
    fn an_old_engine_is_reported_as_too_old() {
        for (api, old) in [
            ("1.40", true),
            ("1.41", false),
            ("1.51", false),
            ("2.0", false),
            ("", false),
        ] {
            assert_eq!(version_warning(api).is_some(), old, "{api}");
        }
    }
}
